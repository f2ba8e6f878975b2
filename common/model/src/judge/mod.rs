//! Decides whether the specification explains a history.
//!
//! A history has the calls of all clients, and the events of one watch that has followed all keys from the beginning.
//! Those events name the order of the changes of each key, and their versions. The judge checks them as well.
//!
//! 1. `responses` checks each reply by itself: rights, errors, and the form of pages.
//! 2. `outcomes`, `acknowledgements`, `snapshots`, `stale_reads`, `loading`, `watches` and `copies` check the rules that
//!    span several calls.
//! 3. `steps` splits the calls into steps, each of which has to happen at one moment.
//! 4. `search` looks for an order of the steps that agrees with real time, the events and the specification.
//!
//! `replicas` judges a stale read whose replicas the simulator has seen, without a history.
//!
//! So a call that should change nothing is judged too: any change would be an event without a cause, or would show in a
//! later read.

mod acknowledgements;
mod actions;
mod copies;
mod folders;
mod history;
mod loading;
mod outcomes;
mod replicas;
mod responses;
mod search;
mod snapshots;
mod stale_reads;
mod steps;
#[cfg(test)]
mod tests;
mod watches;

pub use self::{
    acknowledgements::FORGOTTEN_WITHIN,
    history::{Copied, Environment, Event, History, Moment, Record, Watch},
    replicas::Replicas,
};
use crate::api::Call;

/// Judges a history.
///
/// # Errors
///
/// The first anomaly. Its text begins with the kind of the anomaly.
pub fn judge(history: &History) -> Result<(), String> {
    let mut history = stale_reads::check_and_remove(history)?;
    acknowledgements::check_and_remove(&mut history)?;
    let history = &history;
    check_replies(history)?;
    watches::check_order(history)?;
    search::find_order(&steps::of(history)?, history)?;
    copies::check(history)
}

/// Judges a history whose events are lost, by the rules that need no events.
///
/// # Errors
///
/// The first anomaly.
pub fn judge_without_events(history: &History) -> Result<(), String> {
    let mut history = history.clone();
    let is_stale = |record: &Record| matches!(record.request.call, Call::StaleRead(..));
    history.records.retain(|record| !is_stale(record));
    acknowledgements::check_and_remove(&mut history)?;
    check_replies(&history)?;
    outcomes::attempts(&history).map(drop)
}

fn check_replies(history: &History) -> Result<(), String> {
    for record in &history.records {
        responses::check(record, history).map_err(|anomaly| format!("{anomaly}: {record}"))?;
        if loading::is_ignored_by(record, history) {
            return Err(format!("a read is served during a restore: {record}"));
        }
    }
    snapshots::check_lifetimes(history)
}
