// Generated from ../src by `just _javascript-client`. Do not edit.
// Periodic jobs.
//
// A run commits the start of its period to two keys. It requires that `last` is unchanged, so only one of several
// concurrent runs commits. `recent` tells whether a period is done. It expires, which limits the delay that a clock in
// the future causes. The lock only avoids double work.
import { parseInteger } from "./entry.js";
import { isWrongDatabase } from "./errors.js";
import { Lock } from "./lock.js";
import { onAbort, sleep } from "./time.js";
import { LEASE_SECONDS, OUTAGE_PAUSE_MS, pauseMsAfter } from "./worker.js";
/** The timer of a sleeper misses a suspend, and a step of the wall clock. */ const SLEEP_MS_MAX = 600_000;
export async function runPeriods(context, prefix, period, work, stopping, stopped, fail) {
  const periodStart = ()=>Math.floor(Date.now() / 1000 / period) * period;
  async function runIfDue(tx) {
    await tx.get(`${prefix}last`);
    // In the transaction, the expiry of this key would cause a conflict.
    const done = await context.internal.get(`${prefix}recent`);
    const start = periodStart();
    if (stopped.aborted || done && (parseInteger(done.value) ?? -1) >= start) return;
    tx.put(`${prefix}last`, String(start));
    tx.put(`${prefix}recent`, String(start), {
      ttl: 2 * period
    });
    return work(tx);
  }
  async function runAndRelease(lock) {
    const release = ()=>lock.release().catch(()=>{});
    // A run that outlasts the stop must not hold up the other processes.
    const detach = onAbort(stopped, release);
    await context.transaction(runIfDue).finally(detach).finally(release);
  }
  for(let failures = 0; !stopping.aborted;){
    const end = periodStart() + period;
    let pauseMs;
    let lock = null;
    try {
      lock = await Lock.tryAcquire(context, `${prefix}lock`, {
        ttl: LEASE_SECONDS
      });
      if (lock) await runAndRelease(lock);
      pauseMs = lock ? SLEEP_MS_MAX : OUTAGE_PAUSE_MS;
      failures = 0;
    } catch (error) {
      // An error of the user's function may come from another client.
      if (!lock && isWrongDatabase(error)) return fail(error);
      console.warn(`trandb: the periodic job ${prefix} has failed:`, error);
      pauseMs = pauseMsAfter(++failures);
    }
    await sleep(Math.min(pauseMs, 1000 * end - Date.now()), stopping);
  }
}
