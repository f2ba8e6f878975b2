"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// Refuses calls of a client from inside the function of one of its transactions.
const { InvalidArgumentError } = require("./errors.js");
const { createTaskLocal } = require("./tasks.js");
const runs = createTaskLocal();
/** Runs the function of a transaction. A refused call fails the function, even if the function catches the error. */ async function runFunction(owner, work) {
  const run = {
    owner,
    hasEnded: false
  };
  const outer = runs.getStore()?.filter(({ hasEnded })=>!hasEnded) ?? [];
  try {
    const result = await runs.run([
      ...outer,
      run
    ], work);
    if (run.mistake) throw run.mistake;
    return result;
  } finally{
    run.hasEnded = true;
  }
}
/** Throws if the caller is the function of a transaction of this client. */ function checkOutsideFunction(owner, action) {
  const run = runs.getStore()?.find((run)=>run.owner === owner && !run.hasEnded);
  if (!run) return;
  throw run.mistake = new InvalidArgumentError(`The function of a transaction ${action} through the client, which is outside the transaction. Nothing was ` + "written. Use tx instead, as in tx.get and tx.put. To work outside the transaction, use a second client.");
}
exports.runFunction = runFunction;
exports.checkOutsideFunction = checkOutsideFunction;
