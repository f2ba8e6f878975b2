"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
/** The version of this client. */ const VERSION = "0.2.0";
exports.VERSION = VERSION;
