//! Tests that a member catches up by what it has missed, and needs at most one snapshot.

use super::disk_store::{DiskCluster, disk_cluster};
use super::on_disk::{disk_of, list_length};
use super::*;

const MIB: usize = 1 << 20;

/// Runs a test on three machines on disk that have freed the start of their logs, with one lane and with three.
fn run(catch_up_bytes_max: u64, test: impl AsyncFn(&DiskCluster) + Copy) {
    for seed in seed_range(0..2) {
        let mut config = seeded_config(seed, 3);
        config.host.catch_up_bytes_max = catch_up_bytes_max;
        let cluster = disk_cluster(config);
        cluster.simulation().set_time_limit(600 * SECOND);
        cluster.block_on(async {
            fill_and_settle(&cluster).await;
            cluster.sleep(15 * SECOND).await;
            test(&cluster).await;
        });
    }
}

/// Submits commands of 50 kB that store nothing, and waits until the machines have synced.
async fn write_padding(cluster: &DiskCluster, count: usize) {
    for _ in 0..count {
        cluster.server(N1).await.submit(vec![0; 50_000]).await.expect("the group works");
        cluster.sleep(100 * MILLISECOND).await;
    }
    cluster.sleep(5 * SECOND).await;
}

async fn snapshots_sent<M: Replicated>(cluster: &Cluster<M>) -> u64 {
    metrics(cluster, N1).await.snapshots_sent + metrics(cluster, N2).await.snapshots_sent
}

fn part_count(cluster: &DiskCluster) -> usize {
    cluster.nodes().into_iter().map(|node| cluster.disk(node).trails().borrow().len()).sum()
}

async fn hang_senders(cluster: &DiskCluster, hung_operation: &'static str) {
    for node in [N1, N2] {
        disk_of(cluster, node).await.operation_to_hang.set(hung_operation);
    }
}

#[test]
fn a_member_that_was_away_gets_only_its_commands_from_any_restarted_member() {
    for (count, survivor) in [(1, N1), (15, N2)] {
        run(1 << 30, async |cluster| {
            cluster.crash(N3);
            write_padding(cluster, count).await;
            assert!(metrics(cluster, survivor).await.log_bytes < 200_000);
            cluster.nodes().into_iter().for_each(|node| cluster.crash(node));
            cluster.restart(survivor);
            cluster.restart(N3);
            assert_eq!(list_length(cluster, N3).await, 600);
            assert_eq!(metrics(cluster, survivor).await.snapshots_sent, 0);
            cluster.restart(if survivor == N1 { N2 } else { N1 });
            cluster.settle().await;
            cluster.sleep(5 * SECOND).await;
            assert_eq!(part_count(cluster), 0);
        });
    }
}

#[test]
fn a_healthy_group_writes_no_trailing_log() {
    run(1 << 30, async |cluster| {
        for _ in 0..100 {
            cluster.server(N1).await.submit(vec![0; 100_000]).await.unwrap();
            cluster.sleep(10 * MILLISECOND).await;
            assert_eq!(part_count(cluster), 0);
        }
    });
}

#[test]
fn a_trailing_log_that_is_damaged_or_without_room_costs_one_snapshot() {
    for fault in ["damaged", "swapped", "missing", "full"] {
        run(1_000_000, async |cluster| {
            cluster.crash(N3);
            write_padding(cluster, 15).await;
            for node in [N1, N2] {
                assert!(metrics(cluster, node).await.trailing_log_bytes < 1_010_000);
                let disk = cluster.disk(node);
                let mut parts = disk.trails().borrow_mut();
                let last = parts.values().next_back().unwrap().clone();
                match fault {
                    "damaged" => parts.values_mut().for_each(|bytes| bytes[30] ^= 1),
                    "swapped" => parts.values_mut().for_each(|bytes| bytes.clone_from(&last)),
                    "missing" => parts.clear(),
                    _ => disk.set_full(fault == "full"),
                }
            }
            cluster.sleep(SECOND).await;
            cluster.end_faults();
            cluster.restart(N3);
            assert_eq!(list_length(cluster, N3).await, 600);
            assert_eq!(snapshots_sent(cluster).await, 1, "{fault}");
        });
    }
}

#[test]
fn a_member_beyond_the_limit_or_the_size_of_a_snapshot_costs_no_trailing_log() {
    for (limit, snapshot_bytes) in [(1_000_000, None), (1 << 30, Some(1_000_000))] {
        run(limit, async |cluster| {
            cluster.crash(N3);
            for node in [N1, N2] {
                disk_of(cluster, node).await.snapshot_bytes.set(snapshot_bytes);
            }
            write_padding(cluster, 90).await;
            for node in [N1, N2] {
                assert!(metrics(cluster, node).await.trailing_log_bytes < 200_000);
            }
            cluster.restart(N3);
            assert_eq!(list_length(cluster, N3).await, 600);
            assert_eq!(snapshots_sent(cluster).await, 1);
        });
    }
}

#[test]
fn the_trailing_log_goes_with_its_member_or_its_group() {
    run(1 << 30, async |cluster| {
        cluster.crash(N3);
        write_padding(cluster, 15).await;
        assert!(part_count(cluster) > 0);
        cluster.server(N1).await.remove_member(N3).await.unwrap();
        cluster.sleep(SECOND).await;
        assert_eq!(part_count(cluster), 0);
        cluster.server(N1).await.add_learner(N3, cluster.address(N3)).await.unwrap();
        write_padding(cluster, 15).await;
        cluster.server(N2).await.stop().await.unwrap();
        cluster.host(N2).unwrap().delete(GROUP).await.unwrap();
        assert!(cluster.disk(N2).is_empty());
    });
}

#[test]
fn a_machine_in_memory_keeps_the_commands_that_are_smaller_than_its_snapshot() {
    run_on_clusters(3, async |cluster| {
        cluster.server(N1).await.submit(vec![1; 100_000]).await.unwrap();
        cluster.server(N1).await.submit("kx").await.unwrap();
        cluster.settle().await;
        cluster.crash(N3);
        fill_log(cluster, N1).await;
        for node in [N1, N2] {
            cluster.server(node).await.snapshot().await.unwrap();
            cluster.sleep(SECOND).await;
            cluster.restart(node);
        }
        cluster.restart(N3);
        cluster.settle().await;
        assert_eq!(snapshots_sent(cluster).await, 0);
    });
}

#[test]
fn a_slowly_taken_snapshot_outlasts_a_change_of_leader() {
    run(1 << 30, async |cluster| {
        hang_senders(cluster, "take").await;
        cluster.wipe(N3);
        cluster.restart(N3);
        write_padding(cluster, 20).await;
        cluster.server(N1).await.transfer_leadership(N2).await.unwrap();
        write_padding(cluster, 20).await;
        cluster.sleep(30 * SECOND).await;
        hang_senders(cluster, "").await;
        assert_eq!(list_length(cluster, N3).await, 600);
        assert_eq!(snapshots_sent(cluster).await, 1);
    });
}

#[test]
fn a_storage_without_trailing_logs_spills_the_writes_during_a_transfer() {
    run(1 << 30, async |cluster| {
        cluster.nodes().into_iter().for_each(|node| cluster.disk(node).decline_trails());
        hang_senders(cluster, "read").await;
        cluster.wipe(N3);
        cluster.restart(N3);
        cluster.sleep(3 * SECOND).await;
        write_padding(cluster, 30).await;
        for node in [N1, N2] {
            assert!(metrics(cluster, node).await.log_bytes < 400_000);
        }
        hang_senders(cluster, "").await;
        assert_eq!(list_length(cluster, N3).await, 600);
        assert_eq!(snapshots_sent(cluster).await, 1);
    });
}

#[test]
fn another_member_sends_the_snapshot_that_the_leader_cannot_take() {
    run(1 << 30, async |cluster| {
        disk_of(cluster, N1).await.failing_op.set("take");
        cluster.wipe(N3);
        cluster.restart(N3);
        cluster.sleep(5 * SECOND).await;
        assert_eq!(status(cluster, N3).await.applied, 60);
    });
}

#[test]
fn a_server_stops_without_waiting_for_a_slow_snapshot() {
    for (step, nodes) in [("take", &[N1, N2][..]), ("read", &[N1, N2]), ("write", &[N3])] {
        run(1 << 30, async |cluster| {
            cluster.wipe(N3);
            cluster.restart(N3);
            hang_senders(cluster, step).await;
            disk_of(cluster, N3).await.operation_to_hang.set(step);
            cluster.sleep(5 * SECOND).await;
            for &node in nodes {
                let (device, started) =
                    (disk_of(cluster, node).await, cluster.simulation().elapsed());
                cluster.server(node).await.stop().await.unwrap();
                assert!(cluster.simulation().elapsed() < started + 3 * SECOND);
                assert!(device.snapshots.borrow().is_empty());
            }
        });
    }
}

/// A state of as many mebibytes as its last command says, which takes no memory.
#[derive(Default)]
struct Ballast(u8);

impl StateMachine for Ballast {
    type Output = ();

    fn apply(&mut self, command: &[u8], _: Position) {
        self.0 = command[0];
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        (0..self.0).map(|number| vec![number; MIB])
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        assert_eq!((record[0], record[MIB - 1]), (self.0, self.0));
        self.0 += 1;
        Ok(())
    }
}

/// Returns a group whose second member has just begun to fetch a snapshot, over a round trip of 80 ms.
fn fetching_cluster(mebibytes: u8, bytes_per_second: u64) -> Cluster<Ballast> {
    let cluster = Cluster::new(1, 1, Ballast::default);
    let (latency, bytes_per_second) = (40 * MILLISECOND..=40 * MILLISECOND, Some(bytes_per_second));
    cluster.network().set_conditions(Conditions {
        latency,
        bytes_per_second,
        ..Conditions::default()
    });
    cluster.block_on(async {
        let server = cluster.server(N1).await;
        server.submit([mebibytes; 2000]).await.expect("the group works");
        server.snapshot().await.expect("the disk works");
        cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        while snapshots_sent(&cluster).await == 0 {
            cluster.sleep(10 * MILLISECOND).await;
        }
    });
    cluster
}

#[test]
fn a_snapshot_fills_a_long_link() {
    let cluster = fetching_cluster(160, 125_000_000);
    cluster.block_on(async {
        // The window needs some round trips to grow.
        cluster.sleep(SECOND).await;
        let before = metrics(&cluster, N2).await.host.received_bytes;
        cluster.sleep(SECOND * 4 / 10).await;
        let bytes = metrics(&cluster, N2).await.host.received_bytes - before;
        println!("{before} bytes in the first second, then {bytes} of 50 MB");
        assert!(bytes > 45_000_000);
        assert_eq!(cluster.server(N2).await.read(|it| it.0).await.unwrap(), 160);
        assert!(metrics(&cluster, N1).await.host.sent_bytes < 161 << 20);
    });
}

#[test]
fn a_transfer_outlasts_cuts_but_not_the_loss_of_its_receiver() {
    let cluster = fetching_cluster(20, 1_000_000);
    cluster.block_on(async {
        for (seconds, links) in
            [(3, &[(N1, N2)][..]), (3, &[(N2, N1)]), (60, &[(N1, N2), (N2, N1)])]
        {
            cluster.sleep(5 * SECOND).await;
            for &(from, to) in links {
                cluster.cut(from, to);
            }
            cluster.sleep(seconds * SECOND).await;
            cluster.heal();
        }
        cluster.server(N2).await.ready().await.unwrap();
        assert_eq!(snapshots_sent(&cluster).await, 1);
        assert!(metrics(&cluster, N1).await.host.sent_bytes < 26 << 20);
        cluster.wipe(N2);
        cluster.restart(N2);
        for (seconds, is_fetching) in [(5, true), (125, false)] {
            cluster.sleep(seconds * SECOND).await;
            assert_eq!(metrics(&cluster, N1).await.followers[0].is_fetching, is_fetching);
            cluster.crash(N2);
        }
    });
}

#[test]
fn missed_commands_fill_a_long_link() {
    let cluster = disk_cluster(ClusterConfig::new(1, 1));
    let latency = 40 * MILLISECOND..=40 * MILLISECOND;
    let bytes_per_second = Some(125_000_000);
    cluster.network().set_conditions(Conditions {
        latency,
        bytes_per_second,
        ..Conditions::default()
    });
    cluster.block_on(async {
        cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        fill_and_settle(&cluster).await;
        list_length(&cluster, N2).await;
        cluster.crash(N2);
        for _ in 0..300 {
            cluster.server(N1).await.submit(vec![0; 200_000]).await.unwrap();
        }
        cluster.sleep(5 * SECOND).await;
        cluster.restart(N2);
        let started = cluster.simulation().elapsed();
        list_length(&cluster, N2).await;
        let took = cluster.simulation().elapsed().saturating_sub(started);
        let sent = metrics(&cluster, N1).await.host.sent_bytes;
        assert!(took < 2 * SECOND && sent < 62_000_000, "{sent} bytes in {took:?}");
    });
}
