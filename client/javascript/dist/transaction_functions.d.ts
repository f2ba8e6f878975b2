// Generated from ../src by `just _javascript-client`. Do not edit.
/** Runs the function of a transaction. A refused call fails the function, even if the function catches the error. */
export declare function runFunction<T>(owner: object, work: () => T | Promise<T>): Promise<T>;
/** Throws if the caller is the function of a transaction of this client. */
export declare function checkOutsideFunction(owner: object, action: "reads" | "writes" | "begins a transaction"): void;
