// Generated from ../src by `just _javascript-client`. Do not edit.
import { type Moment } from "./time.js";
/** The time for which the server keeps an outcome. */
export declare const OUTCOME_KEPT_MS = 600000;
/** Returns whether another copy of a write may be sent. That leaves the copy five minutes to arrive. */
export declare function mayRepeat(firstSent: Moment): boolean;
/** Returns whether the server certainly knows of the write, if it has committed. */
export declare function isRemembered(firstSent: Moment): boolean;
/** The writes whose id the caller has got in an error, and may repeat or ask for. */
export declare class UnsettledWrites {
    #private;
    add(id: string, firstSent: Moment): void;
    firstSent(id: string): Moment | undefined;
}
