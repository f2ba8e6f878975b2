//! Any value of the key that holds a mirror's state, which each client of the target can write.

use trandb_archive::MirrorState;
use trandb_common::{Key, Ttl};

/// A state that is accepted can be shown and written again, and lengthens no time to live.
pub fn mirror_state(data: &[u8]) {
    let Some(state) = MirrorState::parse(data) else {
        return;
    };
    let written = serde_json::to_vec(&state).expect("plain data");
    assert_eq!(MirrorState::parse(&written).as_ref(), Some(&state));
    assert!(state.time().to_string().ends_with('Z'));

    let json: serde_json::Value = serde_json::from_slice(&written).expect("JSON");
    assert!(
        !state.is_consistent() || json["cursor"].is_string(),
        "a moment without a position"
    );
    let key = Key::new("key").expect("a legal key");
    for seconds in [1, 600, 1_576_800_600, u32::MAX] {
        let ttl = Ttl::try_from(u64::from(seconds)).expect("a legal time");
        let true_seconds = state.true_ttl(&key, ttl).seconds();
        assert!(true_seconds == seconds || (seconds > 1_000_000_000 && true_seconds < seconds));
    }
}
