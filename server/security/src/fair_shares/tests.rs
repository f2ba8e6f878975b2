//! A simulation of three nodes, whose clients all wait for the CPU of the first node.

use std::sync::{
    Mutex,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use tokio::{sync::Semaphore, task::JoinSet};

use super::*;

/// The leader's time for one request.
const SERVICE_TIME: Duration = Duration::from_millis(1);

/// The view that one node has of the reports of all nodes.
struct Exchange<'a>(usize, &'a Mutex<[UsageReport; 3]>);

impl UsageExchange for Exchange<'_> {
    fn publish_usage(&self, report: UsageReport) {
        self.1.lock().unwrap()[self.0] = report;
    }

    fn poll_peer_usage(&self) -> Vec<UsageReport> {
        let mut reports = self.1.lock().unwrap().to_vec();
        reports.remove(self.0);
        reports
    }
}

async fn run_client(share: Arc<Share>, leader: Arc<Semaphore>, served: Arc<AtomicU32>) {
    loop {
        if let Some(turn) = share.take_turn(Some(0)) {
            turn.wait().await;
        }
        let _cpu = leader.acquire().await;
        sleep(SERVICE_TIME).await;
        served.fetch_add(1, Relaxed);
    }
}

/// Takes the connections of two tokens to each node. Returns their percentages of the leader's time, after a warm-up.
async fn percentages(connections: [[usize; 3]; 2]) -> [u32; 2] {
    let reports = Mutex::default();
    let exchanges = [0, 1, 2].map(|node| Exchange(node, &reports));
    let mut nodes = exchanges.each_ref().map(|exchange| {
        let shares = ["flood", "app"].map(|name| Arc::new(Share::new(name)));
        Controller::new(shares.into(), Some(exchange), false)
    });
    let (leader, mut clients) = (Arc::new(Semaphore::new(1)), JoinSet::new());
    let served = [0, 1].map(|token| {
        let served = Arc::new(AtomicU32::new(0));
        for (node, count) in nodes.iter().zip(connections[token]) {
            for share in vec![Arc::clone(&node.shares[token]); count] {
                clients.spawn(run_client(share, Arc::clone(&leader), Arc::clone(&served)));
            }
        }
        served
    });
    let loads = [CpuLoad::Saturated, CpuLoad::Idle, CpuLoad::Idle];
    let mut run_for = async |intervals| {
        for _ in 0..intervals {
            sleep(INTERVAL).await;
            for (node, load) in nodes.iter_mut().zip(loads) {
                node.step(INTERVAL, load);
            }
        }
        served.each_ref().map(|it| it.swap(0, Relaxed) / intervals)
    };
    run_for(40).await;
    run_for(20).await
}

#[tokio::test(start_paused = true)]
async fn shares_are_fair_whichever_nodes_the_tokens_use() {
    for flood in [[90, 0, 0], [0, 90, 0], [30, 30, 30], [0, 85, 5]] {
        for app in [[6, 0, 0], [0, 0, 6], [2, 2, 2]] {
            let shares = percentages([flood, app]).await;
            assert!(
                shares[0] >= 33 && shares[1] >= 55,
                "{flood:?} beside {app:?}: {shares:?}"
            );
        }
    }
}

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
    assert_eq!(work(None, false), [1.0, 3.0, 34.0, 3.0]);
    assert_eq!(work(None, true), [1.0, 9.0, 106.0, 3.0]);
    let reports = Mutex::default();
    assert_eq!(
        work(Some(&Exchange(0, &reports)), false),
        [0.5, 9.0, 130.0, 1.0]
    );
}

/// Each node is first misled into slowing its own token. Both tokens then use all that their paces allow.
#[test]
fn tokens_do_not_yield_to_each_other_at_different_nodes() {
    let usage = |rate, is_slowed| Usage {
        rate,
        is_slowed,
        unfinished: 0,
        has_backlog: is_slowed,
    };
    // The nodes are mirror images, so one balancer stands for both.
    let mut node = Balancer::new(2);
    let mut decide = |own, of_peer| {
        let totals = [
            TotalUsage::new(own, []),
            TotalUsage::new(Usage::default(), [of_peer]),
        ];
        node.decide(totals.into_iter(), CpuLoad::Saturated);
        node.paces().next().flatten()
    };
    let mut pace = None;
    for _ in 0..3 {
        pace = decide(usage(600.0, false), usage(400.0, false));
    }
    assert!(pace.is_some());
    for _ in 0..100 {
        let both = usage(pace.unwrap_or(500.0), pace.is_some());
        pace = decide(both, both);
    }
    assert_eq!(pace, None);
}
