//! Each tool for copies on more keys than fit into a page. The keys that matter come last.

use std::{future::pending, time::Duration};

use tokio::time::{sleep, timeout};
use trandb_archive::{
    Consent, Error, Mirror, MirrorError, Resume, StartOver, compare, promote, restore,
};
use trandb_client::Client;

use super::{
    Seen,
    followed::Followed,
    site::{Loss, Site, TrueClock},
    source::{Keys, assert_same, fill, keys_of},
    standby::{put, tamper},
};

/// More than a page of a listing, and more than a transaction.
const PLAIN_KEYS: usize = 2_100;

#[tokio::test(start_paused = true)]
async fn every_tool_reaches_the_last_page() {
    let clock = TrueClock::start();
    let [source, standby, restored] =
        ["source", "standby", "restored"].map(|name| Site::start(name, clock));
    let (from, to) = (source.client(), standby.client());
    let mut keys: Keys = (0..PLAIN_KEYS)
        .map(|number| (format!("k{number:04}"), (String::new(), None)))
        .collect();
    keys.insert("y".into(), ("deleted in a gap".into(), None));
    keys.insert("z".into(), ("expires".into(), Some(clock.now() + 60_000)));
    fill(&from, &keys, clock.now()).await;
    let mirror = async |start_over| {
        let mirror = Mirror::new(source.client(), standby.client(), String::new(), start_over);
        let ended = timeout(Duration::from_secs(3), mirror.run(&|_| {}, pending())).await;
        assert!(ended.is_err(), "{ended:?}");
    };
    let assert_has =
        async |client: &Client, keys: &Keys| assert_same(&keys_of(client, clock.now()).await, keys);

    let mut followed = Followed::new(clock, &Seen::default());
    followed.ensure_running(&source);
    mirror(None).await;
    followed.kill().await;
    assert_has(&to, &keys).await;
    let mut moment = followed.archive().moment(None).expect("a moment");
    restore(&restored.client(), &mut moment, Resume::No, || {})
        .await
        .expect("restored");
    assert_has(&restored.client(), &keys).await;

    tamper(&to, put("y", "damaged")).await;
    let compared = compare(&from, &to, pending())
        .await
        .expect("compared")
        .expect("no stop");
    assert_eq!(
        (compared.equal, compared.different),
        (keys.len() as u64 - 1, 1)
    );

    keys.remove("y");
    source
        .restart(Loss::Changes, async |client| {
            fill(client, &keys, clock.now()).await;
        })
        .await;
    let unconfirmed = Some(StartOver::default());
    let unconfirmed = Mirror::new(source.client(), to.clone(), String::new(), unconfirmed);
    let ended = unconfirmed
        .run(&|_| {}, sleep(Duration::from_secs(3)))
        .await;
    let Err(Error::Mirror(MirrorError::Unconfirmed { code, .. })) = ended else {
        panic!("the deletion needs a confirmation: {ended:?}");
    };
    let confirmation = Some(code);
    mirror(Some(StartOver { confirmation })).await;
    assert_has(&to, &keys).await;

    promote(&to, Consent::None).await.expect("promoted");
    sleep(Duration::from_mins(1)).await;
    keys.remove("z");
    assert_has(&to, &keys).await;
}
