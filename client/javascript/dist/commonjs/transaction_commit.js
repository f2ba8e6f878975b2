"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// The commit of a transaction's state, and the difference between a lost race and a failure of its own steps.
const { checkId } = require("./arguments.js");
const { earlierCallError } = require("./committer.js");
const { ConflictError, TranDBError, UnmetConditionError } = require("./errors.js");
const { emptyCommitted } = require("./operations.js");
/** Commits. A `ConflictError` that is no `UnmetConditionError` means that another run may succeed. */ async function commitState(client, state, options) {
  const { id, signal } = options;
  if (id !== undefined) checkId(id);
  const { reads, conditions, writes } = await completePlan(client, state, {
    signal
  }).catch(async (error)=>{
    if (id === undefined || await isOwnFailure(client, id, error, {
      signal
    })) throw error;
    throw earlierCallError("The commit has failed before it was sent", id, error);
  });
  if (writes.length + conditions.length === 0 && reads.length <= 1 && id === undefined) return emptyCommitted(id);
  try {
    const committed = await client.commit({
      checks: reads.concat(conditions),
      writes
    }, options);
    state.completeResults(committed);
    return committed;
  } catch (error) {
    if (id !== undefined && reads.length > 0 && error instanceof TranDBError && error.code === "id_reused") {
      throw earlierCallError("The id was used with other writes, or before a key that was read changed", id, error);
    }
    if (!(error instanceof ConflictError) || error.failed.length === 0) throw error;
    if (error.failed.some((failed)=>isRead(failed, reads))) throw error;
    // The server may have stopped at the condition, which may derive from a stale read.
    if (await checkReads(client, reads, {
      signal
    })) throw error;
    throw new UnmetConditionError(error.message, {
      problem: error.problem
    });
  }
}
/** Returns the error of a transaction that has only these checks, or `undefined`. */ async function checkReads(client, checks, options) {
  if (checks.length > 0) return await client.commit({
    checks
  }, options).then(()=>undefined, (error)=>error);
}
/** Returns whether the failure of a plan is the outcome of `id`. A repeat may fail on the effects of its first call. */ async function isOwnFailure(client, id, error, options) {
  if (error instanceof TranDBError && error.retryable) return false;
  return await client.outcome(id, options).then((outcome)=>!outcome || outcome === "not_committed", ()=>false);
}
/** Reads the values that the plan needs. The second plan needs no more. */ async function completePlan(client, state, options) {
  for(;;){
    let plan;
    try {
      plan = state.plan();
    } catch (error) {
      throw await checkReads(client, state.readChecks, options) ?? error;
    }
    if (plan.unreadKeys.length + plan.unreadRanges.length === 0) return plan;
    for (const range of new Set(plan.unreadRanges)){
      state.recordPlannedRange(range, (await client.commit({
        reads: [
          range
        ]
      }, options)).pages[0]);
    }
    const entries = await client.getMany(plan.unreadKeys, options);
    plan.unreadKeys.forEach((key, index)=>state.recordRead(key, entries[index]));
  }
}
function isRead({ at, key, session }, reads) {
  if (session !== undefined) return false;
  if (at === undefined) return reads.some((read)=>"key" in read && read.key === key);
  return !(Number(/^checks\[(\d+)\]$/.exec(at)?.[1]) >= reads.length);
}
exports.commitState = commitState;
exports.checkReads = checkReads;
