/// <reference lib="esnext.disposable" preserve="true" />

/**
 * The client of TranDB for Node, Deno and browsers. `Client` is the place to start.
 *
 * @module
 */

export type { CallOptions, Integer, Value } from "./arguments.ts";
export { newId } from "./bytes.ts";
export { Client } from "./client.ts";
export type { Outcome, WriteOptions } from "./committer.ts";
export type { CampaignOptions, Election } from "./election.ts";
export { Entry, fencingToken, type KeyInfo, KeyValue } from "./entry.ts";
export {
  ConflictError,
  type FailedCheck,
  InvalidArgumentError,
  LeaseEndedError,
  type Problem,
  ResultLostError,
  TranDBError,
  UnavailableError,
  UnknownOutcomeError,
  UnmetConditionError,
} from "./errors.ts";
export type { DeadLetter } from "./job_layout.ts";
export type { JobQueue, PushOptions, WorkOptions } from "./job_queue.ts";
export type { Lock, LockOptions } from "./lock.ts";
export type { Check, Committed, Lifetime, Operations, PutLifetime, Read, SessionLike, Write } from "./operations.ts";
export { type Bounds, compareKeys, type KeyRange, type Page, type Selection, type VersionedRange } from "./range.ts";
export type { RateLimit, RateLimitOptions } from "./rate_limit.ts";
export type {
  ConsistencyOptions,
  FolderPage,
  IterationOptions,
  KeyPage,
  LoopOptions,
  PageOptions,
  Reader,
} from "./reader.ts";
export type { Session, SessionOptions } from "./session.ts";
export type { ClientOptions, Fetch, TlsOptions } from "./settings.ts";
export type { Snapshot, SnapshotOptions } from "./snapshot.ts";
export type { Stale, StaleOptions, StaleReader } from "./stale.ts";
export type { RangeOptions, Transaction, TransactionOptions } from "./transaction.ts";
export { key, type KeyPart, parseKey } from "./tuple_key.ts";
export { VERSION } from "./version.ts";
export type { Change, Watch, WatchEvent, WatchOptions } from "./watch.ts";
export type { Worker } from "./worker.ts";
export type { ConditionalOptions, DeleteRangeOptions, KeyValues, PutOptions } from "./writer.ts";
