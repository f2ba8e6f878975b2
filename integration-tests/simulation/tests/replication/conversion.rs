//! Clusters that grow from the converted disk of a single server. `server/startup/tests/conversion.rs` cuts the power
//! during the conversion itself.

use std::sync::Arc;

use trandb_cluster::node::{Config, FirstNode};
use trandb_common::{Key, Value};
use trandb_engine::{Command, Condition, Layout, Reply, Shard};
use trandb_storage::{DataDir, Journal, JournalDriver, JournalOptions, disk::SimulatedDisk};

use super::{invariants::History, plan::Plan};

/// Fills an empty disk as a conversion leaves it. Each key of the plan has a value that a client has seen.
pub(super) fn convert(disk: &SimulatedDisk, config: &Config, plan: &Plan, history: &mut History) {
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("an empty disk");
    let options = JournalOptions {
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    };
    let (journal, _) = Journal::open(&directory, options).expect("an empty disk");
    let (node, layout) = (FirstNode(config), Layout::from(config.cluster.shards));
    for id in layout.shards() {
        let mut shard =
            Shard::with_outcome_budget(config.cluster.version_epoch, config.cluster.outcome_bytes);
        let keys = (0..plan.keys).map(|number| Key::new(&format!("k{number}")).expect("legal"));
        for key in keys.filter(|key| layout.route(key) == id) {
            let value = Value::try_from(format!("{key} of the single server")).expect("legal");
            let floor = history.begin_put(&key, &value);
            let put = Command::Put {
                key: key.clone(),
                value: value.clone(),
                condition: Condition::default(),
            };
            let Reply::Written(version) = shard.apply(&put) else {
                panic!("{key} is not written");
            };
            history.acknowledged(&key, &value, version, floor);
        }
        node.store_shard(&journal, id, shard).expect("stored");
    }
    node.store_identity(&journal, 1).expect("stored");
    let (property, value) = FirstNode::PROPERTY;
    directory.set_property(property, value).expect("stored");
}
