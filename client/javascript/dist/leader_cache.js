// Generated from ../src by `just _javascript-client`. Do not edit.
// A cache of the shards' leaders, which saves a hop between nodes.
//
// In a *lookup*, each endpoint reports the shards that it leads itself. So a leader in the cache has responded to this
// client, whatever address it advertises. An outdated entry is harmless, because any node serves any key.
import { Sharding } from "./sharding.js";
import { now } from "./time.js";
/** A client with fewer calls would gain less than a lookup costs. */ const LOOKUP_CALLS_MIN = 8;
const LOOKUP_INTERVAL_MS = 5000;
/** Shorter than the interval, so that lookups do not overlap. */ export const LOOKUP_TIMEOUT_MS = 2000;
/** Longer than the interval, so that the lookups of a busy client leave no gap. */ const ANSWER_AGE_MS_MAX = 6000;
const SILENCE_MS_MAX = 500;
/** The leaders of a cluster, as far as the client knows them. */ export class LeaderCache {
  #byShard = new Map();
  #answeredAt = new Map();
  /** The start of the first call that was routed to a leader since its last answer to a call. */ #silentSince = new Map();
  #sharding = new Sharding(1, []);
  #callsSinceLookup = 0;
  #lookedUpAt = -Infinity;
  /** Returns the leader of the key's shard, if it is responsive. That leader then owes an answer. */ route(key) {
    const shard = this.#sharding.shardOf(key);
    const leader = shard === undefined ? undefined : this.#byShard.get(shard);
    const time = now();
    if (!leader || time >= this.#answeredAt.get(leader) + ANSWER_AGE_MS_MAX) return undefined;
    if (!this.#silentSince.has(leader)) this.#silentSince.set(leader, time);
    return time < this.#silentSince.get(leader) + SILENCE_MS_MAX ? leader : undefined;
  }
  /** Records the answer to a call with a key. A leader that is cut off still answers other requests. */ recordAnswer(endpoint) {
    this.#answeredAt.set(endpoint, now());
    this.#silentSince.delete(endpoint);
  }
  /** Counts a call, and returns whether its caller must start a lookup. */ claimLookup() {
    if (++this.#callsSinceLookup < LOOKUP_CALLS_MIN || now() < this.#lookedUpAt + LOOKUP_INTERVAL_MS) return false;
    this.#callsSinceLookup = 0;
    this.#lookedUpAt = now();
    return true;
  }
  forget(endpoint) {
    for (const [shard, leader] of this.#byShard){
      if (leader === endpoint) this.#byShard.delete(shard);
    }
  }
  /** Replaces the earlier report of `endpoint`. */ update(endpoint, { node, groups, partitions = [] }) {
    const shards = groups.filter(({ shard })=>shard !== null);
    const led = shards.filter(({ leader })=>node !== null && leader === node);
    // A node that is cut off or still joining may have an outdated number of shards.
    if (led.length > 0) this.#sharding = new Sharding(shards.length, partitions);
    this.forget(endpoint);
    this.#answeredAt.set(endpoint, now());
    for (const { shard } of led)this.#byShard.set(shard, endpoint);
  }
}
