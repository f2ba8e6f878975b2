//! Crashes and failed syncs at every operation of the disk.

use std::sync::Arc;

use trandb_storage::{DataDir, disk::SimulatedDisk};

use crate::model::Model;

/// Opens the journal and uses it, four times, with a crash or the end of the process between. The
/// first one comes at operation `crash_at`. Returns how many operations the first use took.
fn run(seed: u64, crash_at: u64) -> u64 {
    let mut model = Model::new(seed);
    model.disk.crash_at(crash_at);
    let _crashed = model.open().map(|()| model.run(50));
    let operations = model.disk.operations();
    for round in 0..3 {
        model.kill();
        if crash_at % 4 == round {
            model.disk.restart_process();
        } else {
            model.disk.crash();
        }
        let opened = model.open();
        opened.unwrap_or_else(|e| panic!("seed {seed}, crash at {crash_at}, {round}: {e}"));
        if crash_at % 4 < 2 {
            model.disk.fail_sync_after(crash_at % 7);
        } else {
            let operations = model.disk.operations();
            model.disk.crash_at(operations + 7 * (crash_at % 11));
        }
        let _failed = model.run(20);
    }
    operations
}

#[test]
fn durable_records_survive_a_crash_at_any_operation() {
    for seed in 0..4 {
        let operations = run(seed, u64::MAX);
        assert!(operations > 50, "seed {seed} hardly uses the disk");
        for crash_at in 0..operations {
            run(seed, crash_at);
        }
    }
}

/// The log had gone on before an incomplete record whose beginning was deleted later.
#[test]
fn incomplete_record_may_lose_its_beginning() {
    for crash_at in 60..100 {
        run(36, crash_at);
    }
}

#[test]
fn property_is_old_or_new_after_a_crash() {
    for (seed, crash_after) in (0..100).zip((0..10).cycle()) {
        let disk = SimulatedDisk::new(seed);
        let open = || DataDir::on_disk(Arc::new(disk.clone())).expect("no damage");
        let directory = open();
        for name in ["changed", "kept"] {
            directory.set_property(name, "old").expect("no fault");
        }
        disk.crash_at(disk.operations() + crash_after);
        let is_stored = directory.set_property("changed", "a new one").is_ok();
        let shown = directory.property("changed").expect("set");
        assert_eq!(shown == "old", !is_stored);
        disk.crash();

        let directory = open();
        assert_eq!(directory.property("kept").as_deref(), Some("old"));
        let found = directory.property("changed").expect("set");
        assert!(
            found == "a new one" || found == shown,
            "seed {seed}: {found}"
        );
    }
}

#[test]
fn checkpoint_holds_all_records_before_it_and_no_later_one() {
    for seed in 0..30 {
        let mut model = Model::new(seed);
        model.open().expect("a new directory");
        if seed % 3 == 0 {
            model.disk.let_links_report_errors();
        }
        for _ in 0..3 {
            model.run(40).expect("no fault");
            let mut copy = model.checkpoint();
            for _ in 0..2 {
                copy.open().unwrap_or_else(|e| panic!("seed {seed}: {e}"));
                copy.run(20).expect("no fault");
            }
        }
    }
}
