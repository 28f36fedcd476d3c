//! Tests the server on the simulated disks, network and clocks of `testing`.
//!
//! `SUNSTAR_RAFT_SERVER_SEEDS=from..to` selects other seeds, and `SUNSTAR_RAFT_SERVER_TRACE=1` prints what the hosts send.

/// Asserts that a call was rejected, for a reason that matches the pattern.
macro_rules! assert_rejected {
    ($result:expr, $($pattern:tt)+) => {{
        let reason = $crate::tests::expect_rejection($result);
        assert!(matches!(&reason, $($pattern)+), "{reason}");
    }};
}

mod bug_detection;
mod calm;
mod catching_up;
mod commands;
mod disk_store;
mod founding;
mod hosts;
mod lasting_faults;
mod members;
mod migration;
mod monitoring;
mod moves;
mod on_disk;
mod random_faults;
mod salvage;
mod sessions;
mod slow_machine;
mod snapshots;
mod store;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use sunstar_base::{GroupId, NodeId, Time};
use sunstar_testbed::extent;

use self::store::Store;
use crate::parts::{Parts, TimeoutDetector};
use crate::protocol::frame::{Frame, GroupMsg, HostMsg};
use crate::protocol::reassembly::Reassembler;
use crate::testing::{Cluster, ClusterConfig, Conditions, Disk, Faults, VirtualClock};
use crate::{
    BoxError, ConfigError, Error, GroupConfig, Host, HostConfig, Metrics, Phase, Position, Reason,
    Replicated, StateMachine, Status,
};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const GROUP: GroupId = GroupId(0);
const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Runs a test on new clusters of `voters`, with one Raft log and with three, for a few seeds. Checks each after.
fn run_on_clusters(voters: u64, test: impl AsyncFn(&Cluster<Store>)) {
    seeded_clusters(voters, |_| {}).for_each(move |cluster| {
        cluster.block_on(test(&cluster));
        cluster.check();
    });
}

/// Like `run_on_clusters`, but without the final check of each cluster.
fn run_without_final_check(voters: u64, test: impl AsyncFn(&Cluster<Store>)) {
    seeded_clusters(voters, |_| {}).for_each(move |cluster| cluster.block_on(test(&cluster)));
}

/// Runs a test on one cluster of `voters`, with one lane and a fixed seed.
fn on_one_cluster(voters: u64, test: impl AsyncFnOnce(&Cluster<Store>)) {
    let cluster = Cluster::new(1, voters, Store::default);
    cluster.block_on(test(&cluster));
}

fn seeded_clusters(
    voters: u64,
    adjust: impl Fn(&mut HostConfig),
) -> impl Iterator<Item = Cluster<Store>> {
    seed_range(0..extent(2, 4)).map(move |seed| {
        let mut config = seeded_config(seed, voters);
        adjust(&mut config.host);
        let cluster = Cluster::with_config(config, Store::default);
        cluster.simulation().set_time_limit(600 * SECOND);
        drop_messages(&cluster, |_, _| false);
        cluster
    })
}

fn seeded_config(seed: u64, voters: u64) -> ClusterConfig {
    ClusterConfig { lanes: lane_count(seed), ..ClusterConfig::new(seed, voters) }
}

fn lane_count(seed: u64) -> u16 {
    if seed.is_multiple_of(2) { 1 } else { 3 }
}

/// Starts a host that uses the test cluster's network, but that the `Cluster` does not manage.
fn unmanaged_host(cluster: &Cluster<Store>, config: HostConfig, disk: &Disk) -> Host {
    let (transport, detector) =
        (cluster.network().bind(&config.address), TimeoutDetector::new(SECOND));
    let parts =
        Parts::new(disk.open(), transport, detector, VirtualClock::new(cluster.simulation()));
    let (host, work) = Host::new(config, parts).expect("valid settings");
    cluster.spawn(work);
    host
}

async fn status<M: Replicated>(cluster: &Cluster<M>, node: NodeId) -> Status {
    cluster.server(node).await.status().await.expect("it runs")
}

async fn metrics<M: Replicated>(cluster: &Cluster<M>, node: NodeId) -> Metrics {
    cluster.server(node).await.metrics().await.expect("it runs")
}

async fn wait_for_phase(cluster: &Cluster<Store>, node: NodeId, phase: Phase) {
    while status(cluster, node).await.phase != phase {
        cluster.sleep(50 * MILLISECOND).await;
    }
}

/// Submits enough commands, one by one, that the logs are compacted several times.
async fn fill_log<M: Replicated>(cluster: &Cluster<M>, node: NodeId) {
    for _ in 0..60 {
        cluster.server(node).await.submit("f0123456789").await.expect("the group works");
    }
}

async fn fill_and_settle<M: Replicated>(cluster: &Cluster<M>) {
    fill_log(cluster, N1).await;
    cluster.settle().await;
}

fn is_ping_or_pong(message: &HostMsg<'_>) -> bool {
    matches!(message, HostMsg::Ping(_) | HostMsg::Pong(_))
}

/// Drops each frame that contains a message for which `is_dropped(destination, message)` is true.
fn drop_messages<M: Replicated>(
    cluster: &Cluster<M>,
    mut is_dropped: impl FnMut(&str, &HostMsg<'_>) -> bool + 'static,
) {
    let trace = std::env::var("SUNSTAR_RAFT_SERVER_TRACE").map(|_| cluster.simulation().clone());
    let mut assembly = Reassembler::default();
    cluster.network().set_filter(move |to, frame| {
        let Frame { sender, mut messages, .. } = Frame::decode(frame).expect("a host's own frame");
        // Reassemble fragmented messages, so that the filter sees each whole when its last fragment arrives.
        let whole = messages.iter().find_map(|(_, message)| {
            let HostMsg::Fragment(piece) = message else { return None };
            assembly.add(Time(0), sender.boot_id, piece)
        });
        if let Some(whole) = &whole {
            messages.extend(Frame::decode_messages(whole).expect("a host's own note"));
        }
        if let Ok(simulation) = &trace {
            for (_, message) in messages.iter().filter(|it| !is_ping_or_pong(&it.1)) {
                eprintln!("{:?} {} to {to}: {message:?}", simulation.elapsed(), sender.node);
            }
        }
        !messages.iter().any(|(_, message)| is_dropped(to.as_str(), message))
    });
}

#[track_caller]
fn expect_rejection<T: std::fmt::Debug>(result: Result<T, Error>) -> Reason {
    match result {
        Err(Error::Rejected(reason)) => reason,
        other => panic!("{other:?} is no rejection"),
    }
}

fn seed_range(default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("SUNSTAR_RAFT_SERVER_SEEDS") else { return default };
    let (from, to) = range.split_once("..").expect("SUNSTAR_RAFT_SERVER_SEEDS=from..to");
    from.parse().expect("a seed")..to.parse().expect("a seed")
}
