//! Conditions: rivals transfer money among a few fresh accounts, each transfer in one request.
//!
//! The transfers of a wave are concurrent, and together often exceed a balance. Between two waves
//! the balances are known exactly, and a random condition is tested on them. An unknown outcome ends
//! the trial.

use futures_util::future::join_all;

use super::{
    Checked,
    requester::{Reply, Requester},
};
use crate::{Anomaly, Condition, Error, Mutation, Results, Transaction, Write, history::Record};

const RIVALS: usize = 4;

const WAVES: usize = 8;

const ACCOUNTS: usize = 3;

const OPENING_BALANCE: i64 = 10;

struct Trial<'s, 'a> {
    requester: &'s mut Requester<'a>,
    /// The accounts, and last a key that only the tests of conditions write.
    names: Vec<String>,
    balances: [i64; ACCOUNTS],
    /// The request that has shown or set the balances.
    proof: Record,
}

struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
    reply: Reply<Results>,
}

pub(super) async fn run(mut requester: Requester<'_>) -> Checked {
    let mut rivals = requester.rivals(RIVALS);
    for number in 0_u64.. {
        let names: Vec<_> = (0..=ACCOUNTS).map(|n| format!("{number}/k{n}")).collect();
        let accounts = names[..ACCOUNTS].iter().cloned();
        let puts = accounts.map(|name| Write::put(name, OPENING_BALANCE));
        if let Some((proof, ())) = requester.commit(None, &puts.collect::<Vec<_>>()).await.ok() {
            let mut trial = Trial {
                requester: &mut requester,
                names: names.clone(),
                balances: [OPENING_BALANCE; ACCOUNTS],
                proof,
            };
            trial.run(&mut rivals).await?;
        }
        requester.discard(&names).await;
        if !requester.next_trial().await {
            break;
        }
    }
    Ok(())
}

impl Trial<'_, '_> {
    async fn run(&mut self, rivals: &mut [Requester<'_>]) -> Checked {
        for _ in 0..WAVES {
            let transfers = rivals.iter_mut().map(|rival| transfer(rival, &self.names));
            let transfers = join_all(transfers).await;
            for transfer in &transfers {
                self.judge_response(transfer, &transfers)?;
            }
            self.audit(&transfers).await?;
            if transfers.iter().any(|one| one.reply.is_unknown()) {
                break;
            }
            self.test_condition().await?;
            if !self.requester.next_turn().await {
                break;
            }
        }
        Ok(())
    }

    fn judge_response(&self, transfer: &Transfer, wave: &[Transfer]) -> Checked {
        let name = &self.names[transfer.from];
        let others = wave.iter().filter(|other| {
            let may_count = other.reply.result.is_ok() || other.reply.is_unknown();
            may_count && other.from == transfer.from && !std::ptr::eq(*other, transfer)
        });
        let least = self.balances[transfer.from] - others.clone().map(|it| it.amount).sum::<i64>();
        let (anomaly, sentence) = match &transfer.reply.result {
            Ok(results) if results.sums.first().is_some_and(|&left| left < 0) => {
                let left = results.sums[0];
                (
                    "overdraft",
                    format!("a transfer has left {name} with {left}"),
                )
            }
            Err(Error::Conflict) if least >= transfer.amount => (
                "false-conflict",
                format!("a transfer was refused, although {name} had at least {least}"),
            ),
            _ => return Ok(()),
        };
        Err(self.fail(anomaly, sentence, others, &transfer.reply.record))
    }

    /// Reads the accounts. They must have all acknowledged transfers, and any of the unknown ones.
    async fn audit(&mut self, wave: &[Transfer]) -> Checked {
        let mut possible = vec![self.balances];
        for transfer in wave {
            let applied = possible.iter().map(|&before| transfer.apply(before));
            if transfer.reply.result.is_ok() {
                possible = applied.collect();
                self.requester.mark_exercised();
            } else if transfer.reply.is_unknown() {
                possible.extend(applied.collect::<Vec<_>>());
            }
        }
        let (read, entries) = self.requester.read_surely(&self.names[..ACCOUNTS]).await;
        let values = entries.iter().flatten();
        let found: Vec<i64> = values.filter_map(|it| it.value.parse().ok()).collect();
        let Some(&balances) = possible.iter().find(|balances| found == **balances) else {
            let sentence = format!("the acknowledged transfers leave {:?}", possible[0]);
            return Err(self.fail("wrong-balance", sentence, wave.iter(), &read));
        };
        if balances.iter().any(|&balance| balance < 0) {
            let sentence = format!("the transfers have left the balances {balances:?}");
            return Err(self.fail("overdraft", sentence, wave.iter(), &read));
        }
        (self.balances, self.proof) = (balances, read);
        Ok(())
    }

    /// Commits under a condition that just holds, or just fails.
    async fn test_condition(&mut self) -> Checked {
        let rng = &mut self.requester.rng;
        let (account, holds) = (rng.usize(..ACCOUNTS), rng.bool());
        let (name, balance) = (self.names[account].clone(), self.balances[account]);
        let miss = i64::from(!holds);
        let condition = match rng.u8(..5) {
            0 => Condition::Exists(name, holds),
            1 => Condition::Exists(name + "/absent", !holds),
            2 => Condition::Equals(name, (balance + miss).to_string()),
            3 => Condition::AtLeast(name, balance + miss),
            _ => Condition::AtMost(name, balance - miss),
        };
        let put = Mutation::Put(self.names[ACCOUNTS].clone(), "1".to_owned());
        let transaction = Transaction::new([condition], [put]);
        let Reply { record, result } = self.requester.transact(transaction).await;
        let sentence = match (result, holds) {
            (Ok(_), false) => "a transaction has committed, although its condition was false",
            (Err(Error::Conflict), true) => {
                "a transaction was refused, although its condition held"
            }
            _ => return Ok(()),
        };
        let steps = [&self.proof, &record];
        Err(self
            .requester
            .anomaly("wrong-condition", sentence.to_owned(), &steps))
    }

    fn fail<'t>(
        &'t self,
        name: &str,
        sentence: String,
        transfers: impl Iterator<Item = &'t Transfer>,
        offending: &'t Record,
    ) -> Box<Anomaly> {
        let transfers = transfers.map(|transfer| &transfer.reply.record);
        let steps = [&self.proof]
            .into_iter()
            .chain(transfers)
            .chain([offending]);
        self.requester
            .anomaly(name, sentence, &steps.collect::<Vec<_>>())
    }
}

async fn transfer(requester: &mut Requester<'_>, names: &[String]) -> Transfer {
    let from = requester.rng.usize(..ACCOUNTS);
    let to = (from + requester.rng.usize(1..ACCOUNTS)) % ACCOUNTS;
    let amount = requester.rng.i64(1..=OPENING_BALANCE);
    let is_covered = Condition::AtLeast(names[from].clone(), amount);
    let additions = [(from, -amount), (to, amount)];
    let additions =
        additions.map(|(account, amount)| Mutation::Add(names[account].clone(), amount));
    let transaction = Transaction::new([is_covered], additions);
    Transfer {
        from,
        to,
        amount,
        reply: requester.transact(transaction).await,
    }
}

impl Transfer {
    fn apply(&self, mut balances: [i64; ACCOUNTS]) -> [i64; ACCOUNTS] {
        balances[self.from] -= self.amount;
        balances[self.to] += self.amount;
        balances
    }
}
