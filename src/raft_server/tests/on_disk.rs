//! State machines that store their own state.

use super::disk_store::{DiskCluster, DiskStore, SimDevice, disk_cluster};
use super::*;

fn run_on_disk_clusters(test: impl AsyncFn(&DiskCluster) + Copy) {
    run_with_trailing_log(1 << 30, test);
}

fn run_with_trailing_log(bytes_max: u64, test: impl AsyncFn(&DiskCluster) + Copy) {
    for seed in seed_range(0..extent(1, 2)) {
        let mut config = seeded_config(seed, 3);
        config.host.catch_up_bytes_max = bytes_max;
        let cluster = disk_cluster(config);
        cluster.simulation().set_time_limit(600 * SECOND);
        cluster.block_on(async {
            fill_and_settle(&cluster).await;
            cluster.sleep(5 * SECOND).await;
            test(&cluster).await;
        });
    }
}

pub(super) async fn disk_of(cluster: &DiskCluster, node: NodeId) -> Rc<SimDevice> {
    cluster.server(node).await.read_stale(|it| it.device.clone())
}

pub(super) async fn list_length(cluster: &DiskCluster, node: NodeId) -> usize {
    let server = cluster.server(node).await;
    server.ready().await.expect("it is a member");
    server.read_stale(|it| it.committed.store.get(b'f').map_or(0, |list| list.len()))
}

/// Restarts a member while its on-disk state machine is ahead of the snapshot position that its host stored.
async fn restart_with_machine_ahead(cluster: &DiskCluster, node: NodeId) {
    let device = disk_of(cluster, node).await;
    device.operation_to_hang.set("sync");
    fill_log(cluster, node).await;
    device.committed_states.replace_with(|commits| commits.pop().into_iter().collect());
    device.operation_to_hang.take();
    cluster.restart(node);
}

#[test]
fn a_restart_executes_only_what_the_machine_lacks() {
    run_on_disk_clusters(async |cluster| {
        restart_with_machine_ahead(cluster, N2).await;
        cluster.server(N2).await.submit("fx").await.unwrap();
        assert_eq!(list_length(cluster, N2).await, 1201);
        assert_eq!(disk_of(cluster, N2).await.executed_count.get(), 1);
        assert_eq!(metrics(cluster, N2).await.snapshots_installed, 0);
    });
}

#[test]
fn an_idle_machine_syncs_once() {
    run_on_disk_clusters(async |cluster| {
        let before = metrics(cluster, N2).await.snapshots_taken;
        cluster.server(N2).await.submit("fx").await.unwrap();
        cluster.sleep(20 * SECOND).await;
        assert_eq!(status(cluster, N2).await.snapshot, 61);
        assert_eq!(metrics(cluster, N2).await.snapshots_taken, before + 1);
    });
}

/// The leader needs the lagging follower for a majority, so it must send the snapshot before applying anything.
#[test]
fn a_machine_that_is_ahead_of_its_log_sends_a_snapshot() {
    run_with_trailing_log(0, async |cluster| {
        cluster.crash(N3);
        fill_log(cluster, N1).await;
        cluster.server(N1).await.snapshot().await.unwrap();
        restart_with_machine_ahead(cluster, N1).await;
        cluster.crash(N2);
        cluster.restart(N3);
        assert_eq!(list_length(cluster, N3).await, 1800);
        assert_eq!(disk_of(cluster, N3).await.executed_count.get(), 0);
    });
}

#[test]
fn a_joiner_gets_one_snapshot_however_long_each_step_takes() {
    for step in ["take", "write", "load"] {
        run_on_disk_clusters(async |cluster| {
            let joiner = cluster.add_host();
            for node in cluster.nodes() {
                disk_of(cluster, node).await.operation_to_hang.set(step);
            }
            cluster.server(N1).await.add_learner(joiner, cluster.address(joiner)).await.unwrap();
            for _ in 0..3 {
                cluster.sleep(12 * SECOND).await;
                fill_log(cluster, N1).await;
            }
            for node in cluster.nodes() {
                disk_of(cluster, node).await.operation_to_hang.take();
            }
            assert_eq!(list_length(cluster, joiner).await, 2400);
            assert_eq!(metrics(cluster, joiner).await.snapshots_installed, 1, "{step}");
        });
    }
}

#[test]
fn the_log_kept_for_a_joiner_respects_its_limit() {
    let mut config = ClusterConfig::new(1, 1);
    config.host.catch_up_bytes_max = 4 << 20;
    let cluster = disk_cluster(config);
    cluster.block_on(async {
        fill_log(&cluster, N1).await;
        let joiner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        disk_of(&cluster, joiner).await.operation_to_hang.set("write");
        for _ in 0..12 {
            cluster.sleep(SECOND).await;
            cluster.server(N1).await.submit(vec![0; 1 << 20]).await.unwrap();
            assert!(metrics(&cluster, N1).await.log_bytes < 6 << 20);
            assert!(metrics(&cluster, N1).await.trailing_log_bytes <= 4 << 20);
        }
        disk_of(&cluster, joiner).await.operation_to_hang.take();
        assert_eq!(list_length(&cluster, joiner).await, 600);
    });
}

#[test]
fn writes_during_a_transfer_leave_memory_and_reach_the_joiner() {
    run_on_disk_clusters(async |cluster| {
        cluster.server(N1).await.submit(vec![0; 1 << 20]).await.unwrap();
        let joiner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        disk_of(cluster, joiner).await.operation_to_hang.set("write");
        for _ in 0..30 {
            cluster.sleep(SECOND).await;
            cluster.server(N1).await.submit(vec![0; 1 << 20]).await.unwrap();
            cluster.server(N1).await.submit("fx").await.unwrap();
            assert!(metrics(cluster, N1).await.log_bytes < 12 << 20);
        }
        disk_of(cluster, joiner).await.operation_to_hang.take();
        assert_eq!(list_length(cluster, joiner).await, 630);
        assert_eq!(metrics(cluster, joiner).await.snapshots_installed, 1);
    });
}

#[test]
fn a_snapshot_that_fails_is_dropped_and_tried_again() {
    for step in ["take", "read", "receive", "write"] {
        run_on_disk_clusters(async |cluster| {
            cluster.wipe(N3);
            cluster.restart(N3);
            for (failing, applied) in [(step, 0), ("drop", 60)] {
                for node in cluster.nodes() {
                    disk_of(cluster, node).await.failing_op.set(failing);
                }
                cluster.sleep(25 * SECOND).await;
                assert_eq!(status(cluster, N3).await.applied, applied, "{step}");
            }
            for node in cluster.nodes() {
                assert!(disk_of(cluster, node).await.snapshots.borrow().is_empty(), "{step}");
            }
        });
    }
}

#[test]
fn a_state_machine_error_stops_its_server_without_data_loss() {
    for step in ["apply", "commit", "sync", "load", "loaded"] {
        run_on_disk_clusters(async |cluster| {
            if step.starts_with("load") {
                cluster.wipe(N3);
                cluster.restart(N3);
            }
            let device = disk_of(cluster, N3).await;
            device.failing_op.set(step);
            fill_log(cluster, N1).await;
            let stopped = cluster.stopped(N3).await;
            assert_rejected!(stopped, Reason::Machine(text) if text.contains(step));
            device.failing_op.take();
            cluster.restart(N3);
            assert_eq!(list_length(cluster, N3).await, 1200, "{step}");
        });
    }
}

#[test]
fn a_machine_whose_sync_hangs_keeps_a_bounded_log() {
    run_on_disk_clusters(async |cluster| {
        disk_of(cluster, N1).await.operation_to_hang.set("sync");
        for _ in 0..120 {
            cluster.server(N2).await.submit(vec![0; 1 << 20]).await.unwrap();
        }
        assert!(metrics(cluster, N1).await.log_bytes < 70 << 20);
    });
}

#[test]
fn backlog_stays_bounded_on_a_member_that_cannot_apply_entries() {
    let cluster = disk_cluster(ClusterConfig { lanes: 3, ..ClusterConfig::new(1, 3) });
    cluster.block_on(async {
        let learner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        cluster.sleep(15 * SECOND).await;
        cluster.cut(N2, learner);
        drop_messages(&cluster, |_, message| {
            matches!(message, HostMsg::Group { body: GroupMsg::SnapshotOffer { .. }, .. })
        });
        for _ in 0..60 {
            cluster.server(N1).await.submit(vec![0; 1 << 20]).await.unwrap();
        }
        assert!((30 << 20..36 << 20).contains(&metrics(&cluster, learner).await.log_bytes));
    });
}

#[test]
fn migration_to_disk_works_and_a_foreign_machine_is_rejected() {
    run_without_final_check(1, async |cluster| {
        fill_log(cluster, N1).await;
        cluster.server(N1).await.stop().await.unwrap();
        let (host, config) = (cluster.host(N1).unwrap(), GroupConfig::join(GROUP, ["unused"]));
        let open_store = |device| DiskStore::open(cluster.simulation(), device);
        let start = |device| host.start_on_disk(config.clone(), open_store(device));
        let device = Rc::<SimDevice>::default();
        for length in [601, 602] {
            let server = start(device.clone()).await.unwrap();
            assert_eq!(server.submit("fx").await.unwrap(), length);
            server.stop().await.unwrap();
        }
        let reason = expect_rejection(start(Rc::default()).await);
        assert!(reason.to_string().contains("has applied 0 commands"));
        let reason = expect_rejection(host.start(config.clone(), Store::default).await);
        assert!(reason.to_string().contains("start_on_disk"));
        host.delete(GROUP).await.unwrap();
        assert!(expect_rejection(start(device).await).to_string().contains("has no log"));
    });
}

/// Restarts a member on a machine with other data and `count` commands.
async fn restart_with_foreign_machine(cluster: &DiskCluster, node: NodeId, count: u64) {
    let device = disk_of(cluster, node).await;
    cluster.crash(node);
    for state in device.committed_states.borrow_mut().iter_mut() {
        (state.store, state.applied_count) = (Store::default(), count);
    }
    cluster.restart(node);
}

#[test]
fn a_machine_with_more_commands_than_its_group_stops_whatever_is_called() {
    for call in ["nothing", "read", "submit"] {
        run_on_disk_clusters(async |cluster| {
            cluster.partition(&[N1]);
            restart_with_foreign_machine(cluster, N1, 61).await;
            let server = cluster.server(N1).await;
            cluster.heal();
            let result = match call {
                "read" => server.read_barrier().await,
                "submit" => server.submit("fx").await.map(drop),
                _ => server.stopped().await,
            };
            assert_rejected!(result, Reason::Machine(text) if text.contains("has only 60"));
            assert_eq!(list_length(cluster, N2).await, 600);
        });
    }
}

#[test]
fn a_foreign_machine_is_not_sent_to_a_member_that_lags() {
    run_with_trailing_log(0, async |cluster| {
        cluster.crash(N3);
        fill_log(cluster, N1).await;
        cluster.crash(N2);
        restart_with_foreign_machine(cluster, N1, 500).await;
        cluster.restart(N3);
        cluster.sleep(20 * SECOND).await;
        assert_eq!(metrics(cluster, N3).await.snapshots_installed, 0);
        cluster.restart(N2);
        assert_rejected!(cluster.stopped(N1).await, Reason::Machine(_));
        assert_eq!(list_length(cluster, N3).await, 1200);
    });
}

#[test]
fn a_sole_member_whose_machine_is_ahead_can_only_be_salvaged() {
    let cluster = disk_cluster(ClusterConfig::new(1, 1));
    cluster.block_on(async {
        fill_log(&cluster, N1).await;
        restart_with_foreign_machine(&cluster, N1, 61).await;
        cluster.sleep(20 * SECOND).await;
        let server = cluster.server(N1).await;
        server.handle().export_async(crate::ExportMode::Salvage, Vec::new()).await.unwrap();
        assert_rejected!(server.submit("fx").await, Reason::Machine(_));
    });
}
