// Generated from ../src by `just _javascript-client`. Do not edit.
import type { AsyncLocalStorage } from "node:async_hooks";
/** A value for each task. */
export type TaskLocal<T> = Pick<AsyncLocalStorage<T>, "getStore" | "enterWith"> & {
    run<R>(value: T, work: () => R): R;
};
/** Without tasks, `enterWith` sets the value of all code, and the value of `run` lasts until the first `await`. */
export declare function createTaskLocal<T>(): TaskLocal<T>;
/**
 * Returns a promise like `promise`, and the function that ends this arrangement. Each task that awaits the returned
 * promise calls `onResume`, just before it continues with the value.
 *
 * A call of `enterWith` there reaches only that task. Before the `await` it would also reach the task's caller, and
 * the tasks that the caller starts next, as in `Promise.all([a(), b()])`.
 */
export declare function onAwaited<T>(promise: Promise<T>, onResume: (value: T) => void): [Promise<T>, () => void];
