//! The controller, alone and in a simulated cluster.

mod properties;
mod simulation;

use std::sync::Mutex;

use self::simulation::Exchange;
use super::*;

#[tokio::test(start_paused = true)]
async fn controller_leaves_no_pace_and_no_report_behind() {
    let (reports, share) = (Mutex::default(), Arc::new(Share::new("app")));
    let exchange = Exchange(0, &reports);
    let mut controller = Controller::new([Arc::clone(&share)].into(), Some(&exchange), false);
    assert_eq!(controller.interval(), IDLE_INTERVAL);
    share.charge(1, 0);
    controller.step(INTERVAL, CpuLoad::Saturated);
    assert_eq!(controller.interval(), INTERVAL);
    share.set_pace(Some(1.0));
    drop(controller);
    assert!(!share.is_slowed());
    assert_eq!(reports.lock().unwrap()[0], UsageReport::default());
}

#[tokio::test(start_paused = true)]
async fn only_lasting_saturation_sets_a_limit() {
    for (saturated_of_ten, is_slowed) in [(3, false), (7, true)] {
        let shares = ["busy", "light"].map(|name| Arc::new(Share::new(name)));
        let mut controller = Controller::new(shares.clone().into(), None, false);
        for interval in 0..50 {
            shares[0].charge(1_000, 0);
            shares[1].charge(1, 0);
            let load = if interval % 10 < saturated_of_ten {
                CpuLoad::Saturated
            } else {
                CpuLoad::Busy
            };
            controller.step(INTERVAL, load);
        }
        assert_eq!(shares[0].is_slowed(), is_slowed);
    }
}

/// Long requests delay the controller's own timer.
#[tokio::test(start_paused = true)]
async fn limit_begins_after_the_same_time_if_the_steps_are_late() {
    for lateness in [1, 3, 5] {
        let shares = ["busy", "light"].map(|name| Arc::new(Share::new(name)));
        let mut controller = Controller::new(shares.clone().into(), None, false);
        for _ in 0..30 / lateness {
            shares[0].charge(1_000, 0);
            shares[1].charge(1, 0);
            controller.step(lateness * INTERVAL, CpuLoad::Saturated);
        }
        assert!(shares[0].is_slowed(), "{lateness} intervals a step");
    }
}

#[tokio::test]
async fn weights_depend_on_the_kind_of_server() {
    let work = |cluster: Option<&dyn UsageExchange>, has_disk| {
        let share = Arc::new(Share::new("app"));
        let _controller = Controller::new([Arc::clone(&share)].into(), cluster, has_disk);
        let charges: [&dyn Fn(); 4] = [
            &|| drop(share.take_read_turn()),
            &|| drop(share.take_turn(Some(64 << 10))),
            &|| share.charge(2, 1 << 20),
            &|| share.charge_time(Duration::from_nanos(6 * 8192)),
        ];
        let requests = charges.map(|charge| {
            charge();
            share.take_usage(Duration::from_secs(1)).rate / 8192.0
        });
        requests.to_vec()
    };
    assert_eq!(work(None, false), [1.0, 5.0, 34.0, 3.0]);
    assert_eq!(work(None, true), [1.0, 9.0, 106.0, 3.0]);
    let reports = Mutex::default();
    assert_eq!(
        work(Some(&Exchange(0, &reports)), false),
        [0.5, 9.0, 130.0, 1.0]
    );
}
