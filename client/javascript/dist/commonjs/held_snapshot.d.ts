// Generated from ../src by `just _javascript-client`. Do not edit.
import type { Sender } from "./sender.js";
export declare const HOLD_SECONDS = 30;
/** A snapshot that is renewed until it is closed, its client closes, or this object is garbage collected. */
export interface HeldSnapshot {
    readonly id: string;
    /** It never rejects. */
    close(): Promise<void>;
}
/** The parts of a client that a held snapshot uses. */
type Holder = {
    sender: Sender;
    closing: AbortSignal;
    cleanups: Set<() => Promise<unknown>>;
};
export declare function holdSnapshot({ sender, closing, cleanups }: Holder, id: string): HeldSnapshot;
/** Rethrows the error of a page, with advice if the loop's snapshot is gone. */
export declare function explainLostMoment(cause: unknown): never;
export {};
