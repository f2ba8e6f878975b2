"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The worker of a queue.
//
// The key of a job begins with its due time, so a listing has the oldest job first. A worker leases a job by
// overwriting its value with one more attempt and a time until which other workers pass over it, and renews that lease
// while the job runs. The job's transaction requires the key and deletes it, so only one run commits, whatever became
// of the leases. A failed job moves to a later key or to the dead letters. If its worker dies, the lease ends by itself.
const { KeyValue } = require("./entry.js");
const { isWrongDatabase, onCode, TranDBError } = require("./errors.js");
const { formatDeadLetter, jobName, jobValue, parseJob, parseName } = require("./job_layout.js");
const { fromJson } = require("./json.js");
const { KeyWaiter } = require("./key_waiter.js");
const { childController, now, sleep } = require("./time.js");
const { LEASE_SECONDS, OUTAGE_PAUSE_MS, pauseMsAfter } = require("./worker.js");
const RENEWAL_MS = 3000;
const PAGE_SIZE = 64;
/** A scan returns to the oldest job this long after its first lease. */ const SCAN_MS = 200;
/** A worker that has been busy for this long closes its watch. */ const BUSY_MS = 1000;
const NO_RESULT = "the last attempt has no result: its worker has stopped, or could not store the error";
class QueueWorker {
  #context;
  #jobs;
  #dead;
  #handler;
  #attempts;
  /** By key. */ #running = new Map();
  #watch;
  #idleUntil = 0;
  constructor(context, prefix, handler, attempts){
    this.#context = context;
    this.#jobs = `${prefix}jobs/`;
    this.#dead = `${prefix}dead/`;
    this.#handler = handler;
    this.#attempts = attempts;
  }
  async run(concurrency, stopping, stopped, fail) {
    void this.#renewLeases(stopped);
    // A generator serves its readers in turn.
    const leases = this.#leaseJobs(stopping, fail);
    await Promise.all(Array.from({
      length: concurrency
    }, async ()=>{
      for await (const job of leases)await this.#runJob(job);
    }));
  }
  /** Leases one job for each request of its readers, until the stop. */ async *#leaseJobs(stopping, fail) {
    while(!stopping.aborted){
      let [nextDue, scanEnd, toSkip] = [
        Infinity,
        Infinity,
        0
      ];
      if (now() > this.#idleUntil + BUSY_MS) this.#watch?.ended.abort();
      const delayed = this.#jobs + String(Date.now() + 1).padStart(13, "0");
      const due = {
        prefix: this.#jobs,
        end: delayed
      };
      try {
        const scan = {
          pageSize: PAGE_SIZE,
          consistent: false,
          signal: stopping
        };
        for await (const entry of this.#context.internal.entries(due, scan)){
          if (stopping.aborted || now() > scanEnd) {
            nextDue = 0;
            break;
          }
          const job = parseJob(entry.key.slice(this.#jobs.length), entry.value);
          if (!job) {
            await this.#bury(entry);
          } else if (this.#running.has(entry.key)) {
            continue;
          } else if (job.leasedUntil > Date.now()) {
            nextDue = Math.min(nextDue, job.leasedUntil);
          } else if (toSkip > 0) {
            toSkip--;
          } else {
            scanEnd = Math.min(scanEnd, now() + SCAN_MS);
            const leased = renewed({
              ...job,
              attempts: Math.min(job.attempts + 1, 999)
            });
            if (await this.#replace(entry, [
              {
                op: "put",
                key: entry.key,
                value: jobValue(leased)
              }
            ])) yield leased;
            else [nextDue, toSkip] = [
              0,
              Math.floor(Math.random() * PAGE_SIZE / 2)
            ];
          }
        }
        if (nextDue > Date.now()) nextDue = Math.min(nextDue, await this.#firstDue(delayed, stopping));
        await this.#waitForChange(nextDue - Date.now(), stopping);
      } catch (error) {
        if (isWrongDatabase(error)) return fail(error);
        if (!stopping.aborted) console.warn(`trandb: the worker of ${this.#jobs} will try again: ${error}`);
        await sleep(OUTAGE_PAUSE_MS, stopping);
      }
    }
  }
  /** Returns the due time of the first job from the key `start` on. It reads no job's value. */ async #firstDue(start, signal) {
    const scan = {
      pageSize: 1,
      consistent: false,
      signal
    };
    for await (const { key } of this.#context.internal.keys({
      prefix: this.#jobs,
      start
    }, scan)){
      const name = parseName(key.slice(this.#jobs.length));
      if (name) return name.due;
      const entry = await this.#context.internal.get(key);
      if (entry) await this.#bury(entry);
    }
    return Infinity;
  }
  /** Writes unless `entry` has changed, and returns whether it has written. */ #replace({ key, version }, writes) {
    const commit = this.#context.internal.commit({
      checks: [
        {
          key,
          version
        }
      ],
      writes
    });
    return commit.then(()=>true, onCode("conflict", false));
  }
  /** Makes a dead letter of a value that is no job. A failure must not hold up the jobs behind it. */ async #bury(entry) {
    const key = this.#dead + entry.key.slice(this.#jobs.length);
    const value = formatDeadLetter("the key or the value is no job", entry.value);
    await this.#replace(entry, [
      {
        op: "delete",
        key: entry.key
      },
      {
        op: "put",
        key,
        value
      }
    ]).catch((error)=>{
      console.warn(`trandb: ${entry.key} is no job, and this worker could not move it: ${error}`);
    });
  }
  async #runJob(job) {
    if (job.attempts > this.#attempts) return await this.#fail(job, NO_RESULT);
    const key = this.#jobs + jobName(job);
    this.#running.set(key, job);
    try {
      await this.#context.transaction((tx)=>{
        tx.requireExists(key);
        tx.delete(key);
        return this.#handler(tx, fromJson(new KeyValue(key, job.payload)));
      }).finally(()=>this.#running.delete(key));
    } catch (error) {
      console.warn(`trandb: attempt ${job.attempts} of ${key} has failed:`, error);
      if (!(error instanceof TranDBError && error.status === 507)) return await this.#fail(job, describe(error));
      // A full database costs no attempt. The jobs behind this one may free memory while it waits.
      const waiting = {
        ...job,
        attempts: job.attempts - 1,
        leasedUntil: Date.now() + 1000 * LEASE_SECONDS
      };
      await this.#writeIfLeased(job, [
        {
          op: "put",
          key,
          value: jobValue(waiting)
        }
      ]);
    }
  }
  /** A job that cannot be moved, as in a full database, is taken again after its lease. */ async #fail(job, error) {
    const later = {
      ...job,
      due: Date.now() + pauseMsAfter(job.attempts),
      leasedUntil: 0
    };
    const moved = job.attempts >= this.#attempts ? {
      key: this.#dead + jobName(job),
      value: formatDeadLetter(error, job.payload)
    } : {
      key: this.#jobs + jobName(later),
      value: jobValue(later)
    };
    await this.#writeIfLeased(job, [
      {
        op: "delete",
        key: this.#jobs + jobName(job)
      },
      {
        op: "put",
        ...moved
      }
    ]);
  }
  async #renewLeases(stopped) {
    while(!stopped.aborted){
      await Promise.all([
        ...this.#running
      ].map(([key, job])=>{
        return this.#writeIfLeased(job, [
          {
            op: "put",
            key,
            value: jobValue(renewed(job))
          }
        ]);
      }));
      await sleep(RENEWAL_MS, stopped);
    }
  }
  /** Writes unless the job has ended, or another attempt has begun. */ async #writeIfLeased(job, writes) {
    const key = this.#jobs + jobName(job);
    try {
      // The first try can conflict with a renewal that was under way.
      for(let tries = 0; tries < 2; tries++){
        const entry = await this.#context.internal.get(key);
        if (!entry || parseJob(jobName(job), entry.value)?.attempts !== job.attempts) return;
        if (await this.#replace(entry, writes)) return;
      }
    } catch (error) {
      console.warn(`trandb: the worker could not update ${key}: ${error}`);
    }
  }
  async #waitForChange(timeoutMs, stopping) {
    if (timeoutMs <= 0) return;
    if (!this.#watch || this.#watch.ended.signal.aborted) {
      const ended = childController(stopping);
      this.#watch = {
        waiter: new KeyWaiter(this.#context, {
          prefix: this.#jobs
        }, ended.signal),
        ended
      };
    }
    // The waiter throws only the reason of its signal.
    await this.#watch.waiter.waitForChange(stopping, timeoutMs).catch(()=>{});
    this.#idleUntil = now();
  }
}
/**
 * The lease includes the pause, which then also follows the death of a worker. The jitter separates a job that has
 * killed its worker from the other jobs of that worker.
 */
function renewed(job) {
  const timeMs = (1000 * LEASE_SECONDS + pauseMsAfter(job.attempts)) * (1 + Math.random() / 2);
  return {
    ...job,
    leasedUntil: Date.now() + Math.floor(timeMs)
  };
}
/** A function can throw any value, even one that `String` refuses. */ function describe(error) {
  try {
    return String(error);
  } catch  {
    return "an error without a text";
  }
}
exports.QueueWorker = QueueWorker;
