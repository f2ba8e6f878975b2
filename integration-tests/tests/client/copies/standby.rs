//! The claim of a mirror: when it is taken, withdrawn and ended.

use std::{assert_matches, sync::Arc, time::Duration};

use serde_json::json;
use tokio::time::sleep;
use trandb_archive::{
    Consent, Error, Mirror, MirrorError, MirrorState, STATE_KEY, StartOver, abandon, promote,
};
use trandb_client::{
    Client, Key, Mutation, Reason, TransactionOps, Value,
    claim::{Claim, ClaimAction},
    predicate::Predicates,
};

use super::site::{Fuse, Loss, Site, TrueClock};

/// Commits `write` under the database's claim, if it has one. It stands for damage that no client can do.
pub(crate) async fn tamper(client: &Client, write: Mutation) {
    let claim = client.list_claims().await.expect("a list").pop();
    commit_under(client, claim, ClaimAction::Use, vec![write]).await;
}

pub(super) async fn commit_under(
    client: &Client,
    claim: Option<Claim>,
    action: ClaimAction,
    writes: Vec<Mutation>,
) {
    let mut predicates = Predicates::default();
    if let Some(claim) = claim {
        predicates.set_claim(claim, action);
    }
    let operations = TransactionOps {
        writes,
        ..TransactionOps::default()
    };
    let committed = client.commit_under_new_id(&operations, &predicates).await;
    committed.expect("committed");
}

pub(crate) fn put(key: &str, text: &str) -> Mutation {
    let value = Value::try_from(text.as_bytes().to_vec()).expect("small");
    Mutation::put(Key::new(key).expect("legal"), value, None)
}

pub(super) fn delete(key: &str) -> Mutation {
    let key = Key::new(key).expect("legal");
    Mutation::Delete { key }
}

/// A source with the key `k`, and an empty target.
async fn sites() -> (Site, Site) {
    let clock = TrueClock::start();
    let source = Site::start("source", clock);
    source.client().put("k", "v").await.expect("written");
    (source, Site::start("standby", clock))
}

/// Runs a mirror for some seconds. Returns its refusal, if it has one.
async fn run(source: &Site, target: Client, flags: Option<StartOver>) -> Option<MirrorError> {
    let mirror = Mirror::new(source.client(), target, String::new(), flags);
    match mirror.run(&|_| {}, sleep(Duration::from_secs(4))).await {
        Ok(()) => None,
        Err(Error::Mirror(refusal)) => Some(refusal),
        Err(error) => panic!("{error}"),
    }
}

/// Returns the flags that confirm a copy, which must need that.
async fn confirmation(source: &Site, target: &Site) -> StartOver {
    match run(source, target.client(), Some(StartOver::default())).await {
        Some(MirrorError::Unconfirmed { code, .. }) => StartOver {
            confirmation: Some(code),
        },
        other => panic!("{other:?}"),
    }
}

/// Tries to write the key `own`, and returns whether a claim has refused that.
async fn is_claimed(target: &Site) -> bool {
    let refusal = target.client().put("own", "v").await.err();
    refusal.is_some_and(|error| error.reason() == Some(Reason::Claimed))
}

#[tokio::test(start_paused = true)]
async fn write_between_the_survey_and_the_claim_is_kept_and_no_claim_stays() {
    let mut claims_of_the_dead = 0;
    // With 0 steps the first process is not killed.
    for (has_keys, steps) in (0..40).flat_map(|steps| [(false, steps), (true, steps)]) {
        let ((source, target), fuse) = (sites().await, Arc::<Fuse>::default());
        let (client, mut flags) = (target.client(), None);
        if has_keys {
            client.put("old", "v").await.expect("written");
            flags = Some(confirmation(&source, &target).await);
        }
        target.delay("/transactions", Duration::from_secs(1));
        fuse.arm(steps);
        let first = fuse.guard(run(&source, target.client_with(&fuse), flags.clone()));
        let (mut ended, ()) = tokio::join!(first, async {
            sleep(Duration::from_millis(500)).await;
            client.put("late", "v").await.expect("written");
        });
        if ended.is_none() {
            claims_of_the_dead += client.list_claims().await.expect("a list").len();
            ended = Some(run(&source, target.client(), flags).await);
        }
        assert!(ended.flatten().is_some(), "{steps}");
        assert!(!is_claimed(&target).await, "{steps}");
        let keys = client.list("").await.expect("a page").keys;
        let keys: Vec<_> = keys
            .iter()
            .map(|it| it.key.as_str())
            .filter(|it| *it != "old")
            .collect();
        assert_eq!(keys, ["late", "own"], "{steps}");
    }
    assert!(claims_of_the_dead > 0);
}

#[tokio::test(start_paused = true)]
async fn mirror_whose_claim_was_ended_needs_a_confirmation() {
    let (source, target) = sites().await;
    let client = target.client();
    let (refusal, ()) = tokio::join!(run(&source, target.client(), None), async {
        sleep(Duration::from_secs(2)).await;
        let claims = client.list_claims().await.expect("a list");
        client.end_claim(&claims[0]).await.expect("ended");
    });
    assert_matches!(refusal, Some(MirrorError::Diverged(_)));
    MirrorState::check(&client).await.expect_err("no claim");
    let flags = confirmation(&source, &target).await;
    assert_eq!(run(&source, target.client(), Some(flags)).await, None);
    assert!(is_claimed(&target).await);
    promote(&client, Consent::None).await.expect("promoted");
    assert!(!is_claimed(&target).await);
}

#[tokio::test(start_paused = true)]
async fn mirror_without_a_claim_gets_one_and_keeps_the_earlier_writes_of_clients() {
    let (source, target) = sites().await;
    let client = target.client();
    assert_eq!(run(&source, target.client(), None).await, None);
    let claims = client.list_claims().await.expect("a list");
    client.end_claim(&claims[0]).await.expect("ended");
    let state = client.get(STATE_KEY).await.expect("read").expect("a state");
    let state: serde_json::Value = serde_json::from_slice(&state.value).expect("JSON");
    let mut old = json!({ "key_prefix": "" });
    for field in [
        "cursor",
        "time",
        "has_true_ttls",
        "source",
        "target",
        "writer",
    ] {
        old[field] = state[field].clone();
    }
    client
        .put(STATE_KEY, old.to_string())
        .await
        .expect("written");
    client.put("k", "of a client").await.expect("written");

    assert_eq!(run(&source, target.client(), None).await, None);
    assert!(is_claimed(&target).await);
    let flags = confirmation(&source, &target).await;
    for flags in [flags, StartOver::default()] {
        assert_eq!(run(&source, target.client(), Some(flags)).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn claim_without_a_state_ends_with_a_promotion() {
    let (source, target) = sites().await;
    assert_eq!(run(&source, target.client(), None).await, None);
    tamper(&target.client(), delete(STATE_KEY)).await;
    let refusal = run(&source, target.client(), None).await;
    assert_matches!(refusal, Some(MirrorError::Diverged(_)));
    promote(&target.client(), Consent::None)
        .await
        .expect_err("no state");
    promote(&target.client(), Consent::Partial)
        .await
        .expect("promoted");
    assert!(!is_claimed(&target).await);
}

#[tokio::test(start_paused = true)]
async fn target_without_claims_is_refused() {
    let (source, target) = sites().await;
    target.set_can_hold(false);
    let refusal = run(&source, target.client(), None).await;
    assert_eq!(refusal, Some(MirrorError::TargetTooOld));
}

#[tokio::test(start_paused = true)]
async fn promotion_without_a_claim_gives_no_written_value_an_expiry() {
    for half_seconds in 0..6 {
        let (source, target) = sites().await;
        let (from, client) = (source.client(), target.client());
        let put = from.put("k", "cart").ttl(Duration::from_hours(1));
        put.await.expect("written");
        assert_eq!(run(&source, target.client(), None).await, None);
        let claims = client.list_claims().await.expect("a list");
        client.end_claim(&claims[0]).await.expect("ended");

        target.delay("/transactions", Duration::from_secs(1));
        let (promoted, written) = tokio::join!(promote(&client, Consent::Partial), async {
            sleep(Duration::from_millis(500 * half_seconds + 250)).await;
            client.put("k", "order").await
        });
        promoted.expect("promoted");
        let page = client.list("k").page().await.expect("a page");
        assert_eq!(
            page.keys[0].ttl.is_none(),
            written.is_ok(),
            "{half_seconds}"
        );
        assert!(!is_claimed(&target).await);
    }
}

#[tokio::test(start_paused = true)]
async fn copy_from_a_cluster_that_is_killed_at_any_step_goes_on_unless_the_cluster_went_back() {
    let mut unconfirmed = 0;
    for (goes_back, steps) in (1..50).flat_map(|steps| [(false, steps), (true, steps)]) {
        let ((source, target), fuse) = (sites().await, Arc::<Fuse>::default());
        source.pose_as_cluster();
        fuse.arm(steps);
        let killed = fuse.guard(run(&source, target.client_with(&fuse), None));
        killed.await;
        let copied = target.client().accepting_partial().get("k").await;
        let copied = copied.expect("read");
        sleep(Duration::from_secs(1)).await;
        if goes_back {
            let older = async |client: &Client| drop(client.put("k", "older").await);
            source.restart(Loss::Writes, older).await;
        }
        let refusal = run(&source, target.client(), None).await;
        unconfirmed += usize::from(matches!(refusal, Some(MirrorError::Unconfirmed { .. })));
        assert_eq!(refusal.is_some(), goes_back && copied.is_some(), "{steps}");
        if copied.is_some() {
            let kept = target.client().accepting_partial().get("k").await;
            let kept = kept.expect("read").expect("a key");
            assert_eq!(kept.value, "v".as_bytes(), "{steps}");
        }
    }
    assert!(unconfirmed > 0);
}

#[tokio::test(start_paused = true)]
async fn promotion_ends_a_mirror_whose_source_is_lost() {
    let (source, target) = sites().await;
    let mirror = Mirror::new(source.client(), target.client(), String::new(), None);
    let (ended, ()) = tokio::join!(mirror.run(&|_| {}, sleep(Duration::from_mins(2))), async {
        sleep(Duration::from_secs(4)).await;
        source.delay("/cluster", Duration::from_hours(1));
    });
    ended.expect_err("the source is lost");
    promote(&target.client(), Consent::None)
        .await
        .expect("promoted");
    let ended = mirror.run(&|_| {}, sleep(Duration::from_mins(2))).await;
    assert_matches!(ended, Err(Error::Mirror(MirrorError::Promoted)));
}

/// The mirror changes its state several times between two requests of the operator.
#[tokio::test(start_paused = true)]
async fn end_of_a_claim_outlasts_a_busy_mirror() {
    let (source, target) = sites().await;
    assert_eq!(run(&source, target.client(), None).await, None);
    target.delay("/cluster", Duration::from_millis(20));
    let client = target.client();
    let claim = client.list_claims().await.expect("a list").remove(0);
    let state = client.get(STATE_KEY).await.expect("read").expect("a state");
    let operations = TransactionOps {
        writes: vec![put(STATE_KEY, str::from_utf8(&state.value).expect("JSON"))],
        ..TransactionOps::default()
    };
    let mut predicates = Predicates::default();
    predicates.set_claim(claim.clone(), ClaimAction::Use);
    // Like a busy mirror, it rewrites the state faster than anybody can read and replace it.
    let mirror = async {
        while client
            .commit_under_new_id(&operations, &predicates)
            .await
            .is_ok()
        {
            sleep(Duration::from_millis(4)).await;
        }
    };
    let ((), ended) = tokio::join!(mirror, abandon(&client, &claim));
    let has_ended_both = ended.expect("ended");
    let state = client.get(STATE_KEY).await.expect("read");
    assert!(has_ended_both && state.is_none_or(|it| MirrorState::parse(&it.value).is_none()));
    assert_eq!(client.list_claims().await.expect("a list"), []);
}
