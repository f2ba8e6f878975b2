// Generated from ../src by `just _javascript-client`. Do not edit.
/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The client of TranDB for Node, Deno and browsers. `Client` is the place to start.
 *
 * @module
 */
export type { CallOptions, Integer, Value } from "./arguments.js";
export { newId } from "./bytes.js";
export { Client } from "./client.js";
export type { Outcome, WriteOptions } from "./committer.js";
export type { CampaignOptions, Election } from "./election.js";
export { Entry, fencingToken, type KeyInfo, KeyValue } from "./entry.js";
export { ConflictError, type FailedCheck, InvalidArgumentError, LeaseEndedError, type Problem, ResultLostError, TranDBError, UnavailableError, UnknownOutcomeError, UnmetConditionError, } from "./errors.js";
export type { DeadLetter } from "./job_layout.js";
export type { JobQueue, PushOptions, WorkOptions } from "./job_queue.js";
export type { Lock, LockOptions } from "./lock.js";
export type { Check, Committed, Lifetime, Operations, PutLifetime, Read, SessionLike, Write } from "./operations.js";
export { type Bounds, compareKeys, type KeyRange, type Page, type Selection, type VersionedRange } from "./range.js";
export type { RateLimit, RateLimitOptions } from "./rate_limit.js";
export type { ConsistencyOptions, FolderPage, IterationOptions, KeyPage, LoopOptions, PageOptions, Reader, } from "./reader.js";
export type { Session, SessionOptions } from "./session.js";
export type { ClientOptions, Fetch, TlsOptions } from "./settings.js";
export type { Snapshot, SnapshotOptions } from "./snapshot.js";
export type { Stale, StaleOptions, StaleReader } from "./stale.js";
export type { RangeOptions, Transaction, TransactionOptions } from "./transaction.js";
export { key, type KeyPart, parseKey } from "./tuple_key.js";
export { VERSION } from "./version.js";
export type { Change, Watch, WatchEvent, WatchOptions } from "./watch.js";
export type { Worker } from "./worker.js";
export type { ConditionalOptions, DeleteRangeOptions, KeyValues, PutOptions } from "./writer.js";
