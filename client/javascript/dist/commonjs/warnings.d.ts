// Generated from ../src by `just _javascript-client`. Do not edit.
type Kind = "rounded ttl" | "invalid text" | "dropped transaction";
/** Prints the first warning of each kind in a process. */
export declare function warnOnce(kind: Kind, message: string): void;
export {};
