//! Atomic commitment: a transaction has one decision (I1), and participants carry out no other one
//! (I2). The check reads the commands and replies of all shards.

use std::collections::BTreeMap;

use trandb_engine::{
    AttemptId, Command, Decision, HomeDecision, Reply, ResolveScope, ShardId, TransactionId,
};

/// All decisions so far.
#[derive(Debug, Default)]
pub struct AtomicCommitment {
    /// The decision of each attempt at its home shard.
    attempts: BTreeMap<AttemptId, Decision>,
    /// The committed attempt of each transaction, by responding shard. `None` if none will ever
    /// commit.
    transactions: BTreeMap<(ShardId, TransactionId), Option<AttemptId>>,
}

impl AtomicCommitment {
    /// Checks the reply of `shard` to a command.
    ///
    /// # Errors
    ///
    /// The reply contradicts an earlier decision.
    pub fn check(
        &mut self,
        shard: ShardId,
        command: &Command,
        reply: &Reply,
    ) -> Result<(), String> {
        if let (Command::Finalize(finalize), Reply::Finalized) = (command, reply) {
            return self.check_finalized(finalize.attempt, finalize.decision);
        }
        let Reply::Decided(decided) = reply.plain() else {
            return Ok(());
        };
        let (transaction, attempt) = match command.unstamped() {
            Command::Commit(commit) => (commit.transaction, Some(commit.attempt)),
            Command::Resolve(resolve) => match resolve.scope {
                ResolveScope::Attempt { attempt, .. } => (resolve.transaction, Some(attempt)),
                ResolveScope::Transaction { .. } => (resolve.transaction, None),
            },
            _ => return Ok(()),
        };
        if let Some(attempt) = attempt {
            self.check_decision(attempt, decided.for_attempt(attempt))?;
        }
        let for_good = match &**decided {
            HomeDecision::Committed { attempt, .. } => Some(*attempt),
            HomeDecision::Aborted { .. } => None,
            HomeDecision::AttemptAborted => return Ok(()),
        };
        if let Some(winner) = for_good {
            self.check_decision(winner, Decision::Commit)?;
        }
        // A split may have moved the commit to another shard. Clients then get the answer of that shard.
        if matches!(command.unstamped(), Command::Resolve(resolve) if resolve.digest.is_none() && attempt.is_none())
            && for_good.is_none()
        {
            self.transactions.remove(&(shard, transaction));
        }
        let first = self.transactions.entry((shard, transaction));
        let first = *first.or_insert(for_good);
        if first == for_good {
            return Ok(());
        }
        Err(format!(
            "shard {} has decided {transaction} twice: {first:?} and {for_good:?}",
            shard.0
        ))
    }

    fn check_decision(&mut self, attempt: AttemptId, decision: Decision) -> Result<(), String> {
        let first = *self.attempts.entry(attempt).or_insert(decision);
        if first == decision {
            return Ok(());
        }
        Err(format!(
            "{attempt:?} is decided twice: {first:?} and {decision:?}"
        ))
    }

    /// Checks a decision that a participant was told. No earlier reply may show it: the coordinator
    /// may have read it from the home's record, or have given up before its `Commit`.
    fn check_finalized(&mut self, attempt: AttemptId, decision: Decision) -> Result<(), String> {
        match *self.attempts.entry(attempt).or_insert(decision) {
            decided if decided != decision => Err(format!(
                "a participant carries out {decision:?} for {attempt:?}, but its home has decided {decided:?}"
            )),
            _ => Ok(()),
        }
    }
}
