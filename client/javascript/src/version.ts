/** The version of this client. */
export const VERSION: string = "0.2.0";
