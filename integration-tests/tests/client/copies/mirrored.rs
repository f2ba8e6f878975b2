//! A mirror under a supervisor, and what its target owes.

use std::{future::pending, sync::Arc, time::Duration};

use fastrand::Rng;
use tokio::{task::JoinSet, time::sleep};
use trandb_archive::{
    Consent, Error, Mirror, MirrorError, MirrorState, STATE_KEY, StartOver, abandon, compare,
    promote,
};
use trandb_client::{Key, Mutation, Reason, Ttl, Value, claim::ClaimAction};

use super::{
    Seen,
    site::{Fuse, Loss, Site, TrueClock},
    source::{Keys, Source, assert_same, fill, keys_of, serial, values},
    standby::{commit_under, delete, put, tamper},
};

pub(super) struct Mirrored {
    target: Site,
    clock: TrueClock,
    pub(super) fuse: Arc<Fuse>,
    /// Ends with the mirror's refusal, or with `None` if the mirror was killed.
    task: JoinSet<Option<MirrorError>>,
    /// The flags with which the supervisor starts the mirror.
    start_over: Option<StartOver>,
    /// The keys of the target while they may exist nowhere else. No mirror may change them then.
    last_copy: Option<Keys>,
    /// Whether the source has dropped changes that the target may lack.
    pub(super) has_gap: bool,
    seen: Seen,
}

impl Mirrored {
    pub(super) fn new(clock: TrueClock, seen: &Seen) -> Self {
        Self {
            target: Site::start("standby", clock),
            clock,
            fuse: Arc::default(),
            task: JoinSet::new(),
            start_over: None,
            last_copy: None,
            has_gap: false,
            seen: seen.clone(),
        }
    }

    async fn keys(&self) -> Keys {
        keys_of(&self.target.client(), self.clock.now()).await
    }

    /// Starts a new process, unless one runs.
    pub(super) fn ensure_running(&mut self, source: &Site) {
        while let Some(ended) = self.task.try_join_next() {
            ended.expect("only a refusal ends a mirror");
        }
        if !self.task.is_empty() {
            return;
        }
        let (source, target) = (
            source.client_with(&self.fuse),
            self.target.client_with(&self.fuse),
        );
        let (mirror, fuse) = (
            Mirror::new(source, target, String::new(), self.start_over.clone()),
            Arc::clone(&self.fuse),
        );
        self.task.spawn(async move {
            loop {
                match fuse
                    .guard(mirror.run(&|_| {}, pending()))
                    .await?
                    .expect_err("no stop")
                {
                    Error::Mirror(refusal) => return Some(refusal),
                    error => assert!(error.is_transient(), "{error}"),
                }
                sleep(Duration::from_millis(100)).await;
            }
        });
    }

    pub(super) async fn kill(&mut self) {
        self.task.shutdown().await;
    }

    /// Lets the mirror catch up. Returns its refusal, if it has one.
    async fn settle(&mut self, source: &Site) -> Option<MirrorError> {
        self.fuse.arm(0);
        let mut refusal = None;
        // The first process may be one with earlier flags.
        for _ in 0..2 {
            self.ensure_running(source);
            sleep(Duration::from_millis(1_600)).await;
            refusal = self
                .task
                .try_join_next()
                .and_then(|ended| ended.expect("only a refusal ends a mirror"));
        }
        refusal
    }

    /// Checks that a target which claims a moment has one.
    pub(super) async fn check_moment(&self, source: &Source) {
        if MirrorState::check(&self.target.client()).await.is_ok() {
            let keys = self.keys().await;
            let state = serial(&keys).map_or(&source.states[0], |serial| &source.states[serial]);
            assert_eq!(values(&keys), values(state));
        }
    }

    /// Checks that the target has caught up, or that it has kept its keys for a good reason.
    pub(super) async fn check(&mut self, source: &Source) {
        let mut refusal = self.settle(&source.site).await;
        // The operator knows that the source has deleted the keys that it lacks.
        if let (
            None,
            Some(flags),
            Some(MirrorError::Unconfirmed {
                code, deleted: 1.., ..
            }),
        ) = (&self.last_copy, &mut self.start_over, &refusal)
        {
            flags.confirmation = Some(code.clone());
            refusal = self.settle(&source.site).await;
        }
        self.check_moment(source).await;
        match (&self.last_copy, refusal) {
            (Some(kept), refusal) => {
                assert_eq!(
                    values(&self.keys().await),
                    values(kept),
                    "the last copy has changed"
                );
                assert!(
                    refusal.is_some_and(|it| it != MirrorError::Gap),
                    "no refusal, or one that suggests --start-over"
                );
                self.seen.add("last copy in a mirror");
            }
            (None, Some(MirrorError::Gap)) if self.has_gap && self.start_over.is_none() => {
                self.seen.add("gap of a mirror");
            }
            (None, Some(refusal)) => panic!("{refusal}"),
            (None, None) => {
                MirrorState::check(&self.target.client())
                    .await
                    .expect("a moment");
                assert_same(&self.keys().await, source.present());
                let written = self.target.client().put("intruder", "v").await;
                assert_eq!(
                    written.expect_err("claimed").reason(),
                    Some(Reason::Claimed)
                );
                self.has_gap = false;
            }
        }
    }

    /// Records that the present keys of the target may exist nowhere else.
    pub(super) async fn become_last_copy(&mut self) {
        self.last_copy = Some(self.keys().await);
    }

    /// Restarts the mirror with `--start-over`. If that is refused, the operator `confirms` it or leaves it so.
    pub(super) async fn start_over(&mut self, source: &Source, confirms: bool) {
        self.kill().await;
        self.start_over.get_or_insert_default();
        if let Some(MirrorError::Unconfirmed { code, .. }) = self.settle(&source.site).await
            && self.last_copy.is_some()
            && confirms
        {
            self.check_code_covers_no_later_write(source, &code).await;
            let confirmation = Some(code);
            (self.start_over, self.last_copy) = (Some(StartOver { confirmation }), None);
            self.seen.add("confirmed start over");
        }
    }

    /// Abandons the mirror, or ends only its claim as the API allows. Then a client writes to the target.
    pub(super) async fn end_claim(&mut self, rng: &mut Rng) {
        let client = self.target.client();
        for claim in client.list_claims().await.expect("a list") {
            if rng.bool() {
                assert!(abandon(&client, &claim).await.expect("ended"));
            } else {
                client.end_claim(&claim).await.expect("ended");
            }
        }
        client.put("own", "write").await.expect("written");
        self.become_last_copy().await;
    }

    /// Checks that `code` is refused while the target has a newer key, in any shard and with a time to live.
    async fn check_code_covers_no_later_write(&self, source: &Source, code: &str) {
        let client = self.target.client();
        for key in (0..6).map(|number| format!("late{number}")) {
            let (name, ttl) = (
                Key::new(&key).expect("legal"),
                Ttl::rounded_up(Duration::from_hours(24)),
            );
            tamper(&client, Mutation::put(name, Value::default(), Some(ttl))).await;
            let confirmation = Some(code.to_owned());
            let mirror = Mirror::new(
                source.site.client(),
                self.target.client(),
                String::new(),
                Some(StartOver { confirmation }),
            );
            let ended = mirror.run(&|_| {}, sleep(Duration::from_secs(2))).await;
            assert!(
                matches!(ended, Err(Error::Mirror(MirrorError::Unconfirmed { .. }))),
                "an old code has confirmed the loss of {key}: {ended:?}"
            );
            tamper(&client, delete(&key)).await;
        }
    }

    /// Restarts the mirror without `--start-over`.
    pub(super) async fn drop_flags(&mut self) {
        self.kill().await;
        self.start_over = None;
    }

    pub(super) fn stands_still(&self) -> bool {
        self.last_copy.is_some() || self.has_gap
    }

    /// Restarts the target with what `loss` leaves. A recovery keeps the state of the mirror, and lists its claim.
    pub(super) async fn lose(&mut self, loss: Loss, rng: &mut Rng) {
        let (mut keys, client, now) = (self.keys().await, self.target.client(), self.clock.now());
        let state = client.get(STATE_KEY).await.expect("read");
        let claim = client.list_claims().await.expect("a list").pop();
        keys.retain(|key, _| loss == Loss::Changes || key == "serial" || rng.bool());
        let refill = async |client: &trandb_client::Client| {
            if loss != Loss::All {
                fill(client, &keys, now).await;
                if let Some(state) = state {
                    client.put(STATE_KEY, state.value).await.expect("written");
                }
                if claim.is_some() {
                    commit_under(client, claim, ClaimAction::Take, Vec::new()).await;
                }
            }
        };
        self.target.restart(loss, refill).await;
        if loss != Loss::Changes {
            MirrorState::check(&client)
                .await
                .expect_err("the loss shows");
        }
        // The recovered shard may lack the claim, and have the writes of clients.
        let is_last_copy = loss == Loss::Shard || loss != Loss::All && self.last_copy.is_some();
        self.last_copy = is_last_copy.then_some(keys);
    }

    /// Promotes the target with interruptions, and lets a client write to it.
    pub(super) async fn promote(&mut self, rng: &mut Rng) {
        let (before, client, fuse) = (
            self.keys().await,
            self.target.client(),
            Arc::<Fuse>::default(),
        );
        if MirrorState::check(&client).await.is_err() {
            return;
        }
        fuse.arm(rng.u64(1..14));
        let _ = fuse
            .guard(promote(&self.target.client_with(&fuse), Consent::None))
            .await;
        match promote(&client, Consent::None).await {
            Ok(_) | Err(Error::Mirror(MirrorError::NoMirror)) => {
                assert_same(&self.keys().await, &before);
            }
            Err(error) => panic!("{error}"),
        }
        client.put("own", "write").await.expect("written");
        self.become_last_copy().await;
        self.seen.add("promotion");
    }

    /// Checks that a comparison finds a surplus key, and nothing else.
    pub(super) async fn compare(&mut self, source: &mut Source, rng: &mut Rng) {
        if self.stands_still() {
            return;
        }
        let (client, target) = (source.site.client(), self.target.client());
        let compared = async || {
            compare(&client, &target, pending())
                .await
                .expect("compared")
                .expect("no stop")
        };
        tamper(&target, put("intruder", "v")).await;
        assert_eq!(compared().await.different, 1);
        tamper(&target, delete("intruder")).await;
        self.kill().await;
        source.write(rng).await;
        let comparison = compared().await;
        assert!(
            comparison.different == 0 && comparison.lagging > 0,
            "{comparison:?}"
        );
    }
}
