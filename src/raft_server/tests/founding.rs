//! Tests when servers with empty storage create a group, and when they must not.

use futures_lite::future;
use sunstar_raft::MessageBody;

use super::*;

fn group_config(cluster: &Cluster<Store>, nodes: &[NodeId]) -> GroupConfig {
    let members = cluster.members(nodes.iter().copied());
    GroupConfig::with_lanes(GROUP, members, lane_count(cluster.simulation().seed()))
}

/// Drops each frame that contains a Raft message for which `is_dropped(destination, lane, body)` is true.
fn drop_raft_messages(cluster: &Cluster<Store>, is_dropped: fn(&str, u16, &MessageBody) -> bool) {
    drop_messages(cluster, move |to, msg| {
        let HostMsg::Group { body: GroupMsg::Raft { lane, message }, .. } = msg else {
            return false;
        };
        is_dropped(to, *lane, &message.body)
    });
}

/// Grows a group of one founder to three voters, and lets it fall idle.
async fn grow_to_three(cluster: &Cluster<Store>) {
    let members = cluster.members([N1, cluster.add_host(), cluster.add_host()]);
    fill_log(cluster, N1).await;
    cluster.server(N1).await.change_members(members).await.expect("all run");
    cluster.settle().await;
    cluster.sleep(5 * SECOND).await;
}

#[test]
fn a_group_is_founded_only_when_all_founders_have_met() {
    run_on_clusters(3, async |cluster| {
        cluster.crash(N3);
        assert_rejected!(cluster.server(N1).await.submit("kx").await, Reason::NotFound);
        assert!(cluster.disk(N1).is_empty());
        assert_eq!(cluster.server(N1).await.status().await.unwrap().unreachable, [N3]);
        cluster.restart(N3);
        assert_eq!(cluster.server(N1).await.submit("kx").await.unwrap(), 1);
    });
}

#[test]
fn founders_that_miss_responses_still_become_voters() {
    for restarts in [false, true] {
        run_on_clusters(5, async |cluster| {
            drop_raft_messages(cluster, |to, _, body| {
                matches!(body, MessageBody::SurveyResponse { .. }) && to >= "host-4"
            });
            cluster.sleep(10 * SECOND).await;
            drop_messages(cluster, |_, _| false);
            cluster.nodes().into_iter().filter(|_| restarts).for_each(|node| cluster.restart(node));
            cluster.settle().await;
            cluster.crash(N1);
            cluster.crash(N2);
            cluster.sleep(3 * SECOND).await;
            cluster.server(N3).await.submit("kx").await.unwrap();
        });
    }
}

#[test]
fn a_founder_wiped_during_bootstrap_blocks_no_lane() {
    let config = ClusterConfig { lanes: 2, ..ClusterConfig::new(1, 3) };
    let cluster = Cluster::with_config(config, Store::default);
    drop_raft_messages(&cluster, |_, lane, body| {
        lane == 1 && matches!(body, MessageBody::PreVote { .. })
    });
    cluster.block_on(cluster.sleep(10 * SECOND));
    let lanes = cluster.block_on(status(&cluster, N1)).lanes;
    assert!(lanes[0].term > 0 && lanes[1].term == 0, "{lanes:?}");
    cluster.wipe(N3);
    cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
    drop_messages(&cluster, |_, _| false);
    cluster.check();
}

#[test]
fn a_wiped_first_founder_waits_for_its_group() {
    run_on_clusters(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.wipe(N1);
        cluster.partition(&[N1]);
        cluster.restart(N1);
        cluster.sleep(20 * SECOND).await;
        assert_eq!(status(cluster, N1).await.phase, Phase::Seeking);
        cluster.heal();
        wait_for_phase(cluster, N1, Phase::Serving).await;
        assert_eq!(cluster.server(N1).await.submit("f").await.unwrap(), 600);
    });
}

#[test]
fn a_wiped_sole_founder_rejoins_its_grown_group() {
    run_on_clusters(1, async |cluster| {
        grow_to_three(cluster).await;
        for downtime in [0, 30] {
            cluster.wipe(N1);
            cluster.sleep(downtime * SECOND).await;
            cluster.restart(N1);
            wait_for_phase(cluster, N1, Phase::Serving).await;
            assert_eq!(cluster.server(N1).await.submit("f").await.unwrap(), 600);
            cluster.settle().await;
        }
    });
}

#[test]
fn a_sole_founder_rejoins_its_idle_group_after_a_deletion() {
    run_without_final_check(1, async |cluster| {
        grow_to_three(cluster).await;
        let host = cluster.host(N1).unwrap();
        cluster.server(N1).await.stop().await.unwrap();
        cluster.sleep(30 * SECOND).await;
        host.delete(GROUP).await.unwrap();
        let server = host.start(group_config(cluster, &[N1]), Store::default).await.unwrap();
        server.ready().await.unwrap();
        assert_eq!(server.submit("f").await.unwrap(), 600);
    });
}

#[test]
fn a_sole_founder_stops_after_recreating_its_group_in_isolation() {
    run_on_clusters(1, async |cluster| {
        grow_to_three(cluster).await;
        cluster.wipe(N1);
        cluster.partition(&[N1]);
        cluster.restart(N1);
        cluster.server(N1).await.ready().await.unwrap();
        cluster.sleep(5 * SECOND).await;
        cluster.heal();
        assert_rejected!(cluster.stopped(N1).await, Reason::RivalGroup(_));
        assert_eq!(cluster.server(N2).await.submit("f").await.unwrap(), 600);
        // Wipe the host and rejoin the group, as the `RivalGroup` error message advises.
        cluster.wipe(N1);
        cluster.restart_with(N1, GroupConfig::join(GROUP, [cluster.address(N2)]));
    });
}

#[test]
fn founders_with_different_configs_report_an_error() {
    for cluster in seeded_clusters(2, |_| {}) {
        cluster.restart_with(N2, group_config(&cluster, &[N1, N2, N3]));
        cluster.block_on(async {
            let stopped = future::or(cluster.stopped(N1), cluster.stopped(N2)).await;
            assert_rejected!(stopped, Reason::Config(ConfigError::FoundersDiffer { .. }));
            cluster.sleep(10 * SECOND).await;
            assert!(cluster.disk(N1).is_empty() && cluster.disk(N2).is_empty());
        });
    }
}

#[test]
fn a_host_reusing_an_id_at_another_address_is_rejected_harmlessly() {
    run_on_clusters(3, async |cluster| {
        fill_log(cluster, N1).await;
        for is_owner_down in [false, true] {
            if is_owner_down {
                cluster.crash(N3);
                cluster.sleep(3 * SECOND).await;
            }
            let disk = Disk::new(cluster.simulation());
            let host = unmanaged_host(cluster, HostConfig::new(N3, "elsewhere"), &disk);
            let config = GroupConfig::join(GROUP, [cluster.address(N1)]);
            let stopped = host.start(config, Store::default).await.unwrap().stopped().await;
            assert_rejected!(stopped, Reason::Config(ConfigError::OtherAddress { .. }));
            assert!(disk.is_empty());
            host.stop().await.unwrap();
            assert_eq!(status(cluster, N1).await.members, cluster.members([N1, N2, N3]));
        }
    });
}

#[test]
fn a_start_that_contradicts_the_host_or_its_storage_is_refused() {
    run_without_final_check(1, async |cluster| {
        let (server, host) = (cluster.server(N1).await, cluster.host(N1).unwrap());
        let start = async |config| match expect_rejection(host.start(config, Store::default).await)
        {
            Reason::Config(error) => error,
            other => panic!("{other}"),
        };
        server.submit("kx").await.unwrap();
        assert_eq!(start(group_config(cluster, &[N1])).await, ConfigError::Running(GROUP));
        server.stop().await.unwrap();
        let lanes = |lanes| GroupConfig::with_lanes(GROUP, cluster.members([N1]), lanes);
        assert!(matches!(start(lanes(2)).await, ConfigError::LanesDiffer { asked: 2, .. }));
        assert!(matches!(start(lanes(0)).await, ConfigError::Lanes { .. }));
        assert!(matches!(start(lanes(65)).await, ConfigError::Lanes { .. }));
        host.delete(GROUP).await.unwrap();
        let error = start(group_config(cluster, &[N2])).await;
        assert!(matches!(error, ConfigError::NotAFounder { .. }));
        let widest = host.start(lanes(64), Store::default).await.unwrap();
        assert_eq!(widest.submit("kx").await.unwrap(), 1);
    });
}

#[test]
fn a_rolled_back_disk_records_its_data_loss_and_is_repaired() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        let (disk, copy) = (cluster.disk(N3), Disk::new(cluster.simulation()));
        copy.copy_from(&disk);
        fill_and_settle(cluster).await;
        cluster.crash(N3);
        disk.copy_from(&copy);
        drop_raft_messages(cluster, |_, _, it| matches!(it, MessageBody::SurveyResponse { .. }));
        cluster.restart(N3);
        cluster.sleep(3 * SECOND).await;
        assert!(!disk.has_voting_state(GROUP));
        drop_messages(cluster, |_, _| false);
        cluster.settle().await;
        cluster.crash(N1);
        cluster.sleep(3 * SECOND).await;
        cluster.server(N3).await.submit("kx").await.unwrap();
        cluster.restart(N1);
    });
}
