/** The version of this client. */
export const VERSION: string = "0.1.2";
