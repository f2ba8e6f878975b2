"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
const { checkCount, checkDefined, checkFields } = require("./arguments.js");
const { encodeUtf8 } = require("./bytes.js");
const { InvalidArgumentError, onCode } = require("./errors.js");
const { jobName, jobValue, namedPrefix, newJob, parseDeadLetter } = require("./job_layout.js");
const { toJson } = require("./json.js");
const { QueueWorker } = require("./queue_worker.js");
const { Worker } = require("./worker.js");
/** A full database may refuse to overwrite a larger value. */ const JOB_BYTES_MAX = 1024 * 1024;
const DELAY_MS_MAX = 1000 * (2 ** 32 - 1);
/** A queue whose jobs are JSON values. Workers of all languages can share it. */ class JobQueue {
  #context;
  #prefix;
  /** Use `client.queue`. */ constructor(context, name){
    this.#context = context;
    this.#prefix = namedPrefix("queue", name);
  }
  /** Adds a job. With `tx` the call needs no `await`, and an invalid job throws at once. */ push(job, options = {}, ...rest) {
    const { tx, delayMs = 0 } = checkFields(options, [
      "tx",
      "delayMs"
    ], rest);
    checkDefined(options, [
      "tx"
    ]);
    const payload = encodeUtf8(toJson(job));
    if (payload.length > JOB_BYTES_MAX) {
      throw new InvalidArgumentError(`A job has at most ${JOB_BYTES_MAX} bytes. Store its data under another key.`);
    }
    const stored = newJob(payload, checkCount("delayMs", delayMs, 0, DELAY_MS_MAX));
    return Promise.resolve((tx ?? this.#context.client).put(`${this.#prefix}jobs/${jobName(stored)}`, jobValue(stored)));
  }
  /**
   * Starts to call `handler` for each job, in the background. The writes of `tx` commit once for each job. Other
   * effects may happen more than once. A job that fails runs again after a growing pause.
   */
  work(handler, options = {}, ...rest) {
    const { concurrency = 1, attempts = 10 } = checkFields(options, [
      "concurrency",
      "attempts"
    ], rest);
    // A handler with one parameter would mistake the transaction for its job.
    if (typeof handler !== "function" || handler.length === 1) {
      throw new InvalidArgumentError("The handler must be a function with the two parameters (tx, job).");
    }
    checkCount("concurrency", concurrency, 1, 2 ** 16);
    const worker = new QueueWorker(this.#context, this.#prefix, handler, checkCount("attempts", attempts, 1, 100));
    return new Worker(this.#context, (...controls)=>worker.run(concurrency, ...controls));
  }
  /** Counts the jobs that are delayed, due or running. The count may miss or repeat a job that moves meanwhile. */ count() {
    return this.#context.client.count(`${this.#prefix}jobs/`, {
      consistent: false
    });
  }
  /** Iterates over the dead letters, oldest first. */ async *deadLetters() {
    const dead = `${this.#prefix}dead/`;
    for await (const { key, value } of this.#context.client.entries(dead, {
      consistent: false
    })){
      yield parseDeadLetter(key.slice(dead.length), value);
    }
  }
  /** Turns a dead letter into a new job. Returns `false` if the dead letter does not exist. */ async retryDeadLetter(id) {
    const key = `${this.#prefix}dead/${id}`;
    const entry = await this.#context.client.get(key);
    if (!entry) return false;
    const job = newJob(parseDeadLetter(id, entry.value).value);
    const put = {
      op: "put",
      key: `${this.#prefix}jobs/${jobName(job)}`,
      value: jobValue(job)
    };
    const commit = this.#context.client.commit({
      checks: [
        {
          key,
          exists: true
        }
      ],
      writes: [
        {
          op: "delete",
          key
        },
        put
      ]
    });
    return await commit.then(()=>true, onCode("conflict", false));
  }
  /** Deletes a dead letter, and returns whether it existed. */ deleteDeadLetter(id) {
    return this.#context.client.deleteIfExists(`${this.#prefix}dead/${id}`);
  }
}
exports.JobQueue = JobQueue;
