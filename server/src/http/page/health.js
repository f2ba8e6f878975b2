// The state of shards and resources, and the findings that follow from it.

// `trandb doctor` and the alert rules have the same thresholds.
const FULL_SHARE = 0.9;
const LAG_ENTRIES_MAX = 10_000;
const CERTIFICATE_DAYS_MIN = 14;
// `trandb doctor` has the same rule for uneven shards.
const UNEVEN_FACTOR = 3;
const UNEVEN_BYTES_MIN = 64 * 2 ** 20;

/** Returns the replicas and the state of a Raft group. */
function replicationOf(group, cluster) {
  const isRemote = group.role === "none";
  const replicas = group.voters.map((node) => {
    const member = [...cluster.members, ...(cluster.removed ?? [])].find((candidate) => candidate.node === node);
    const isUp = member?.state === "up";
    const name = member ? visible(member.name) : `#${node}`;
    const lag = node === cluster.node ? group.lag : group.lagging[node];
    return { name, state: member?.state ?? "removed", isUp, leads: isUp && node === group.leader, lag: isUp ? (lag ?? 0) : 0 };
  });
  replicas.sort((a, b) => (a.name < b.name ? -1 : 1));
  const up = replicas.filter(({ isUp }) => isUp).length;
  const lag = Math.max(group.lag, ...replicas.map((replica) => replica.lag));
  const hasLeader = group.leader !== null;
  const [, tone, state] = [
    [cluster.fingerprints?.some(({ shard, diverged }) => diverged && shard === group.shard), "problem", "diverged"],
    [!hasLeader && replicas.length > 0 && up * 2 <= replicas.length, "problem", "no majority"],
    [!hasLeader, "problem", "no leader"],
    [lag > LAG_ENTRIES_MAX, "warning", "lagging"],
    [up < replicas.length, "warning", `${up} of ${replicas.length} up`],
    [group.changing, "blue", "moving"],
    [isRemote, "", "on other nodes"],
    [true, "good", "healthy"],
  ].find(([applies]) => applies);
  return { replicas, lag, tone, state, isRemote };
}

/** Returns each shard with its size and load, and in a cluster with its replication. */
function shardsOf(cluster, scrape) {
  const groups = new Map(cluster.groups.map((group) => [group.shard, group]));
  return scrape.samples("shard_reads_total").map((_, id) => {
    const sample = (name) => scrape.sample(`shard_${name}`, `shard="${id}"`);
    return {
      id,
      keys: sample("keys")?.value,
      bytes: sample("stored_bytes")?.value,
      reads: sample("reads_total").rate,
      writes: sample("writes_total")?.rate ?? 0,
      inDoubt: sample("transactions_in_doubt")?.value ?? 0,
      ...(groups.has(id) && replicationOf(groups.get(id), cluster)),
    };
  });
}

/** Returns the use of each limited resource. The disk has no `limit` without a data directory. */
function resourcesOf(scrape) {
  const get = (name) => scrape.value(name);
  const diskUsed = get("disk_size_bytes") - get("disk_free_bytes");
  return [
    ["Memory", get("stored_bytes"), get("stored_max_bytes"), formatBytes, "Delete keys, or raise `--memory-limit`."],
    ["Outcomes", get("outcomes_bytes"), get("outcomes_max_bytes"), formatBytes, "Let clients acknowledge the outcomes of their writes, or raise `--memory-limit`."],
    ["Old values", get("old_values_bytes"), get("old_values_max_bytes"), formatBytes, "Close snapshots: see `trandb snapshot list`."],
    ["Disk", diskUsed, get("disk_size_bytes"), formatBytes, "Free space on the disk of `--data-dir`."],
    ["Connections", get("connections"), get("connections_max"), formatCount, "Reuse connections, or raise `--connections-max`."],
    ["Bodies in flight", get("in_flight_bytes"), get("in_flight_max_bytes"), formatBytes, "Raise `--in-flight-limit`."],
  ].map(([name, used, limit, format, remedy]) => ({ name, used, limit, format, remedy, share: used / limit }));
}

const finding = (tone, sentence, advice) => ({ tone, sentence, advice });

/** Returns at least one finding, the most urgent first. `others` are findings from other sources. */
function findingsOf(cluster, scrape, shards, errors, others) {
  const found = [...clusterFindings(cluster, shards), ...nodeFindings(scrape, errors), ...others];
  if (found.length > 0) return found.sort((a, b) => (b.tone === "problem") - (a.tone === "problem"));
  const serving = cluster.clustered
    ? "Every node is up, every shard on this node has a leader,"
    : `This server holds ${counted(shards.length, "shard")},`;
  return [finding("good", "All is well.", `${serving} and no transaction is in doubt.`)];
}

function* clusterFindings(cluster, shards) {
  const inState = (state) => shards.filter((shard) => shard.state === state);
  const about = (some, singular, plural) => subject("Shard", some.map(({ id }) => id), singular, plural);
  for (const [state, tone, predicate, advice] of [
    ["no majority", "problem", "no majority", "Reads and writes of these keys fail. Start the missing nodes, or check this node's network."],
    ["no leader", "problem", "no leader", "An election takes up to a second. If this lasts, run `trandb doctor`."],
    ["diverged", "problem", "replicas that differ", "This is a defect: report it with `trandb doctor --bundle`."],
    ["lagging", "warning", "a lagging replica", "If this lasts, check the disks and the network."],
  ]) {
    const some = inState(state);
    if (some.length > 0) yield finding(tone, `${about(some, "has", "have")} ${predicate}.`, advice);
  }
  const doubtful = shards.filter(({ inDoubt }) => inDoubt > 0);
  if (doubtful.length > 0) {
    yield finding("problem", `${about(doubtful, "has", "have")} transactions in doubt.`, "They are resolved when their shards are available again.");
  }
  const sizes = cluster.partitions && !cluster.shard_bytes?.includes(null) ? cluster.shard_bytes ?? [] : [];
  const largest = Math.max(0, ...sizes);
  const othersMean = (sizes.reduce((sum, bytes) => sum + bytes, 0) - largest) / (sizes.length - 1);
  if (largest >= UNEVEN_BYTES_MIN && largest > UNEVEN_FACTOR * othersMean) {
    const sentence = `Shard ${sizes.indexOf(largest)} holds ${formatBytes(largest)}, and the others ${formatBytes(othersMean)} on average.`;
    yield finding("warning", sentence, "A partition always stays in one shard. Check that the nodes of this shard have enough memory.");
  }
  const map = cluster.groups.find(({ shard }) => shard === null);
  if (map?.leader === null) {
    yield finding("problem", "The cluster map has no leader.", "Members and replicas cannot change.");
  }
  // The findings of this node name its own disk and memory.
  const me = cluster.members.find(({ node }) => node === cluster.node)?.name;
  for (const { member, kind, detail, remedy } of cluster.problems ?? []) {
    const isOnlyInCluster = ["shards_declined", "resharding_stalled", "copy_fails", "node_cut_off", "replica_lags", "transfer_fails"].includes(kind);
    if (member !== me || isOnlyInCluster) yield finding("problem", `Node ${visible(member)}: ${detail}.`, remedy);
  }
  const removed = (cluster.removed ?? []).filter(({ holds }) => holds > 0).map(({ name }) => visible(name));
  if (removed.length > 0) {
    yield finding("warning", `${subject("Node", removed, "is", "are")} being removed.`, "A removed node ends by itself once other nodes hold its shards.");
  }
  const isServing = shards.every(({ tone }) => tone !== "problem");
  // The words are those of `trandb cluster status`.
  for (const [state, singular, plural] of [["dead", "is", "are"], ["silent", "is", "are"], ["left", "has", "have"]]) {
    const names = cluster.members.filter((member) => member.state === state).map(({ name }) => visible(name));
    if (names.length === 0) continue;
    const effect = isServing && !shards.some(({ isRemote }) => isRemote) ? "Every shard still has a majority. " : "";
    const them = names.length === 1 ? "it" : "them";
    const advice = `${effect}Start the ${names.length === 1 ? "node" : "nodes"} again${isServing ? `, or remove ${them} with \`trandb cluster remove\`` : ""}.`;
    yield finding("warning", `${subject("Node", names, singular, plural)} ${state}.`, advice);
  }
  if (cluster.clustered && cluster.node === null) {
    yield finding("problem", "This node has not joined a cluster.", "Its log names the peers that it waits for.");
  } else if (!cluster.ready && isServing) {
    yield finding("warning", "This node is not ready.", "Its replicas are catching up or moving, or a disk does not respond.");
  }
}

function* nodeFindings(scrape, errors) {
  if (scrape.value("disk_stalled") > 0) {
    yield finding("problem", "This server's disk does not respond.", "Check the disk of `--data-dir`.");
  }
  if (scrape.value("disk_full") > 0) {
    yield finding("problem", "This server's disk is full.", "Writes of values are refused. Free space on the disk of `--data-dir`, or delete keys.");
  }
  for (const { name, share, remedy } of resourcesOf(scrape)) {
    if (share > FULL_SHARE) yield finding("problem", `${name}: ${Math.floor(share * 100)} % of the limit is used.`, remedy);
  }
  const slowed = scrape.samples("token_delayed_requests_total").filter(({ rate }) => rate > 0).map(({ token }) => visible(token));
  if (slowed.length > 0) {
    yield finding("warning", `${subject("Token", slowed, "is", "are")} being slowed.`, "This server is saturated. It delays its busiest tokens, so that the others get their share.");
  }
  if (errors.length > 0) yield finding("warning", "Requests are failing.", `Errors: ${errors.join(", ")}.`);
  for (const { setting, value } of scrape.samples("reload_failing")) {
    if (value > 0) yield finding("problem", `The ${setting} files are invalid.`, "Their previous content is in use. The log names the fault.");
  }
  for (const { listener, value } of scrape.samples("tls_certificate_expiry_timestamp_seconds")) {
    const days = Math.ceil((value - Date.now() / 1000) / 86_400);
    if (days > CERTIFICATE_DAYS_MIN) continue;
    const [tone, when] = days > 0 ? ["warning", `expires within ${counted(days, "day")}`] : ["problem", "has expired"];
    yield finding(tone, `The certificate of the ${listener} port ${when}.`, "Replace its files. The server reloads them.");
  }
}
