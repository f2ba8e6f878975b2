// The guards of locks. Each write in the scope of a lock carries the header `Trandb-Lock`, by which the server refuses
// the write once the lock is lost.

import { LeaseEndedError } from "./errors.ts";
import { createTaskLocal } from "./tasks.ts";

/** The guards of the current task, the outermost first. */
const scope = createTaskLocal<readonly Guard[]>();

/** The lock of a guard. */
interface GuardedLock {
  /** The identity of the lock's client. */
  readonly owner: object;
  readonly key: string;
  readonly version: string;
  readonly session: object | undefined;
  readonly onLoss: () => void;
}

/** The check of one lock in the writes of its scope. */
export class Guard {
  readonly #lock: GuardedLock;
  readonly #writes = new Set<Promise<unknown>>();
  #release: Promise<unknown> | undefined;
  /** Whether the scope is the function of `withLock`. Only its end or an orderly release removes the guard. */
  #isBlock = false;
  #hasEnded = false;

  constructor(lock: GuardedLock) {
    this.#lock = lock;
  }

  /** Returns the guards that the current task has for a client. */
  static of(owner: object): Guard[] {
    return Guard.#current.filter((guard) => guard.#lock.owner === owner);
  }

  /** Runs `work`, and all tasks that it starts, without guards. */
  static outside<T>(work: () => T): T {
    return scope.run([], work);
  }

  /** Takes the current task out of the scopes of a session's locks. */
  static leaveSession(session: object): void {
    Guard.#leave((guard) => guard.#lock.session === session && !guard.#isBlock);
  }

  /** Calls `send` with the header of the guards. A write that begins during a release waits for its outcome. */
  static async write<T>(guards: readonly Guard[], send: (headers?: Record<string, string>) => Promise<T>): Promise<T> {
    for (let releasing; (releasing = guards.find((guard) => guard.#release));) await releasing.#release;
    const held = guards.filter((guard) => !guard.#hasEnded)
      .filter((guard, index, all) => all.findIndex((other) => other.#lock.key === guard.#lock.key) === index);
    const checks = held.map((guard) => `${encodeURIComponent(guard.#lock.key)}=${guard.#lock.version}`);
    const write = send(held.length > 0 ? { "trandb-lock": checks.join(", ") } : undefined);
    for (const guard of held) guard.#writes.add(write);
    try {
      return await write;
    } catch (error) {
      const failed = error instanceof LeaseEndedError ? error.problem?.failed ?? [] : [];
      for (const guard of held) if (failed.some(({ key }) => key === guard.#lock.key)) guard.#lock.onLoss();
      throw error;
    } finally {
      for (const guard of held) guard.#writes.delete(write);
    }
  }

  /** Guards the current task. The guard replaces that of an earlier, lost lock of the same key. */
  enter(isBlock: boolean): void {
    const { owner, key } = this.#lock;
    this.#isBlock = isBlock;
    Guard.#leave((guard) => guard.#lock.owner === owner && guard.#lock.key === key && !guard.#isBlock);
    scope.enterWith([...Guard.#current, this]);
  }

  /** Takes the current task out of the scope. The tasks that it has started stay inside. */
  leave(isBlock: boolean): void {
    if (isBlock === this.#isBlock) Guard.#leave((guard) => guard === this);
  }

  /**
   * Calls `remove` once the guarded writes have ended, since the lock's removal would fail them. The guard ends for
   * all tasks if the holder has given the lock up in time, and `remove` does not find it lost.
   */
  release(isGivenUp: boolean, remove: () => Promise<boolean>): Promise<boolean> {
    const removal = this.#writes.size > 0 ? Promise.allSettled(this.#writes).then(remove) : remove();
    this.#release = removal.catch(() => true).then((wasHeld) => {
      this.#hasEnded ||= isGivenUp && wasHeld;
      this.#release = undefined;
    });
    return removal;
  }

  static get #current(): Guard[] {
    return scope.getStore()?.filter((guard) => !guard.#hasEnded) ?? [];
  }

  static #leave(isLeft: (guard: Guard) => boolean): void {
    const guards = Guard.#current;
    if (guards.some(isLeft)) scope.enterWith(guards.filter((guard) => !isLeft(guard)));
  }
}
