//! The filter of the feed, on a paused clock.

use std::sync::atomic::Ordering;

use proptest::{collection::vec, prelude::*};
use tokio::{runtime, task::yield_now, time::sleep};
use trandb_common::{Key, wire::watch::ChangeSet};

use super::{one_shard::OneShard, *};

/// Longer than the rounds that an idle feed makes without a filter.
const UNTIL_FILTERED: Duration = Duration::from_secs(6);

/// Returns the keys of all events before the next heartbeat.
async fn keys_until_heartbeat(watcher: &mut Watcher<OneShard>) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let text = String::from_utf8(watcher.next().await.expect("a running feed")).expect("text");
        if text.starts_with("event: heartbeat") {
            return keys;
        }
        for data in text.lines().filter_map(|line| line.strip_prefix("data: ")) {
            let event: ChangeSet = serde_json::from_str(data).expect("changes");
            keys.extend(event.changes.iter().map(|change| change.key.to_string()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn feed_is_spared_the_changes_of_other_keys() {
    let (shards, watches) = OneShard::with_watches();
    let selection = Selection::Key(Key::new("k/50").expect("legal"));
    let mut watcher = watches.begin(&selection, None).await.expect("begun");
    sleep(UNTIL_FILTERED).await;
    for number in 0..100 {
        shards.put(&format!("k/{number}"), 1);
    }
    assert_eq!(keys_until_heartbeat(&mut watcher).await, ["k/50"]);
    assert_eq!(shards.sent_records.load(Ordering::Relaxed), 2);
}

#[derive(Debug, Clone)]
enum Step {
    Put(u8),
    /// Begins a watch of this topic, from the beginning of the log or from now on.
    Watch(u8, bool),
    /// Lets the feed make up to one round.
    Yield,
    Idle,
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..4_u8).prop_map(Step::Put),
        2 => (0..4_u8, any::<bool>()).prop_map(|(topic, resumes)| Step::Watch(topic, resumes)),
        3 => Just(Step::Yield),
        2 => Just(Step::Idle),
    ]
}

async fn check_steps(steps: &[Step]) {
    let (shards, watches) = OneShard::with_watches();
    let nothing = Selection::Prefix("nothing".to_owned());
    let _first = watches.begin(&nothing, None).await.expect("begun");
    let beginning = log_ends(&*shards).await.expect("a log");
    let (mut written, mut watchers) = (Vec::new(), Vec::new());
    for step in steps {
        match *step {
            Step::Put(topic) => {
                written.push(format!("{topic}/{}", written.len()));
                shards.put(written.last().expect("pushed"), 1);
            }
            Step::Watch(topic, resumes) => {
                let selection = Selection::Prefix(format!("{topic}/"));
                let watcher = watches.begin(&selection, resumes.then(|| beginning.clone()));
                let first = if resumes { 0 } else { written.len() };
                watchers.push((watcher.await.expect("begun"), selection.clone(), first));
            }
            Step::Yield => yield_now().await,
            Step::Idle => sleep(UNTIL_FILTERED).await,
        }
    }
    for (mut watcher, selection, first) in watchers {
        let mut expected = written[first..].to_vec();
        expected.retain(|key| key.starts_with(selection.text()));
        assert_eq!(keys_until_heartbeat(&mut watcher).await, expected);
    }
}

proptest! {
    #[test]
    fn new_topic_gets_the_changes_that_the_filter_had_skipped(steps in vec(steps(), 1..40)) {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(check_steps(&steps));
    }
}
