//! Changes of the members and of the leaders.

use super::*;
use crate::testing::Task;

/// Submits commands through `node` for a few seconds. Each must succeed, unless the node skips its entry by installing
/// a snapshot, and so never learns the result.
fn spawn_write_load(cluster: &Cluster<Store>, node: NodeId) -> Task<()> {
    let clone = cluster.clone();
    cluster.spawn(async move {
        for _ in 0..100 {
            if let Err(error) = clone.server(node).await.submit("lx").await {
                assert!(matches!(error, Error::Unknown(Reason::SnapshotInstalled)), "{error:?}");
            }
            clone.sleep(20 * MILLISECOND).await;
        }
    })
}

#[test]
fn the_members_that_leave_can_be_switched_off_when_the_change_returns() {
    for stays in [&[N3][..], &[]] {
        run_on_clusters(3, async |cluster| {
            fill_log(cluster, N1).await;
            let mut nodes = stays.to_vec();
            nodes.resize_with(3, || cluster.add_host());
            let load = stays.first().map(|&node| spawn_write_load(cluster, node));
            let members = cluster.members(nodes.clone());
            cluster.server(N1).await.change_members(members.clone()).await.unwrap();
            if let Some(load) = load {
                load.await;
            }
            let removed = cluster.nodes().into_iter().filter(|it| !nodes.contains(it));
            removed.for_each(|it| cluster.retire(it));
            cluster.sleep(3 * SECOND).await;
            assert_eq!(cluster.server(nodes[2]).await.submit("f").await.unwrap(), 600);
            assert_eq!(status(cluster, nodes[2]).await.members, members);
        });
    }
}

#[test]
fn a_dead_voter_is_replaced() {
    run_on_clusters(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.retire(N1);
        let new = cluster.add_host();
        cluster.server(N2).await.change_members(cluster.members([N2, N3, new])).await.unwrap();
        cluster.crash(N2);
        cluster.sleep(3 * SECOND).await;
        assert_eq!(cluster.server(new).await.submit("f").await.unwrap(), 600);
    });
}

#[test]
fn a_change_whose_new_voter_never_comes_is_superseded_by_the_next() {
    run_on_clusters(3, async |cluster| {
        let (server, absent) = (cluster.server(N2).await, NodeId(9));
        let first = server.change_members(cluster.members([N2, N3, absent]));
        cluster.sleep(30 * SECOND).await;
        fill_log(cluster, N3).await;
        assert!(status(cluster, N1).await.is_changing);
        cluster.server(N3).await.change_members(cluster.members([N1, N2, N3])).await.unwrap();
        assert!(matches!(first.await, Err(Error::Unknown(Reason::Superseded))));
    });
}

#[test]
fn a_joiner_with_one_contact_becomes_a_learner_and_then_a_voter() {
    run_on_clusters(3, async |cluster| {
        fill_log(cluster, N1).await;
        let node = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N2)]));
        let (joiner, address) = (cluster.server(node).await, cluster.address(node));
        assert_eq!(joiner.read(|it| it.get(b'f')).await.unwrap().unwrap().len(), 600);
        assert_eq!(status(cluster, node).await.members.learners.get(&node), Some(&address));
        joiner.add_voter(node, address).await.unwrap();
        joiner.transfer_leadership(node).await.unwrap();
        assert_eq!(status(cluster, node).await.leader(), Some(node));
    });
}

#[test]
fn a_new_member_that_needs_a_snapshot_gets_its_first_command_answered() {
    run_on_clusters(3, async |cluster| {
        fill_log(cluster, N1).await;
        for server in cluster.settle().await {
            server.snapshot().await.unwrap();
        }
        let node = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N2)]));
        assert_eq!(cluster.server(node).await.submit("fx").await.unwrap(), 601);
    });
}

#[test]
fn a_joiner_at_a_dead_members_address_logs_nothing_and_can_replace_it() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        cluster.retire(N3);
        let (node, address) = (NodeId(4), cluster.address(N3));
        let disk = Disk::new(cluster.simulation());
        let host = unmanaged_host(cluster, HostConfig::new(node, &address), &disk);
        let joiner = host.start(GroupConfig::join(GROUP, [cluster.address(N1)]), Store::default);
        cluster.sleep(10 * SECOND).await;
        let before = status(cluster, N1).await.lanes;
        cluster.sleep(10 * SECOND).await;
        assert_eq!(status(cluster, N1).await.lanes, before);
        let members = cluster.members([N1, N2]).with_voter(node, address);
        cluster.server(N1).await.change_members(members).await.unwrap();
        joiner.await.unwrap().read_barrier().await.unwrap();
    });
}

#[test]
fn a_member_moves_to_another_address_with_its_disk() {
    run_without_final_check(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.retire(N3);
        cluster.server(N1).await.add_voter(N3, "moved").await.unwrap();
        let host = unmanaged_host(cluster, HostConfig::new(N3, "moved"), &cluster.disk(N3));
        let moved = host.start(GroupConfig::join(GROUP, ["unused"]), Store::default).await.unwrap();
        moved.ready().await.unwrap();
        cluster.crash(N2);
        cluster.restart(N1);
        cluster.sleep(5 * SECOND).await;
        assert_eq!(moved.submit("f").await.unwrap(), 600);
    });
}

#[test]
fn a_removed_member_learns_it_falls_silent_and_can_come_back() {
    let absences: [fn(&Cluster<Store>); 4] = [
        |_| {},
        |it| it.crash(N1),
        |it| it.partition(&[N1]),
        |it| [N2, N3].into_iter().for_each(|node| it.cut(node, N1)),
    ];
    for absence in absences {
        run_on_clusters(3, async |cluster| {
            cluster.settle().await;
            absence(cluster);
            cluster.sleep(3 * SECOND).await;
            cluster.server(N3).await.remove_member(N1).await.unwrap();
            fill_log(cluster, N3).await;
            cluster.end_faults();
            wait_for_phase(cluster, N1, Phase::Removed).await;
            cluster.sleep(15 * SECOND).await;
            let message_count = Rc::new(Cell::new(0));
            let seen = message_count.clone();
            drop_messages(cluster, move |_, message| {
                seen.update(|count| count + u32::from(!is_ping_or_pong(message)));
                false
            });
            let removed = cluster.server(N1).await;
            assert_rejected!(removed.submit("kx").await, Reason::NotAMember);
            assert_rejected!(removed.read_barrier().await, Reason::NotAMember);
            cluster.sleep(10 * SECOND).await;
            assert_eq!(message_count.get(), 0);
            cluster.server(N2).await.add_voter(N1, cluster.address(N1)).await.unwrap();
            wait_for_phase(cluster, N1, Phase::Serving).await;
            assert_eq!(removed.submit("f").await.unwrap(), 600);
        });
    }
}

#[test]
fn a_restart_from_old_snapshots_neither_removes_a_member_nor_revives_one() {
    for cluster in seeded_clusters(3, |host| host.log_bytes = 1 << 20) {
        cluster.block_on(async {
            let [fourth, fifth] = [cluster.add_host(), cluster.add_host()];
            let server = cluster.server(N2).await;
            server.change_members(cluster.members([N2, N3, fourth])).await.unwrap();
            wait_for_phase(&cluster, N1, Phase::Removed).await;
            for server in cluster.settle().await.iter().chain([&cluster.server(N1).await]) {
                server.snapshot().await.unwrap();
            }
            server.add_voter(fifth, cluster.address(fifth)).await.unwrap();
            cluster.settle().await;
            cluster.nodes().into_iter().for_each(|node| cluster.crash(node));
            // Only two of the four voters restart, so no leader is elected and N2 cannot apply its log.
            for node in [N1, N2, fifth] {
                cluster.restart(node);
            }
            let ready = cluster.server(fifth).await.ready();
            cluster.sleep(5 * SECOND).await;
            cluster.end_faults();
            ready.await.unwrap();
            wait_for_phase(&cluster, N1, Phase::Removed).await;
        });
    }
}

#[test]
fn a_former_member_redirects_a_new_server_without_rejecting_it() {
    run_on_clusters(3, async |cluster| {
        fill_log(cluster, N1).await;
        let [fourth, fifth] = [cluster.add_host(), cluster.add_host()];
        let server = cluster.server(N3).await;
        server.change_members(cluster.members([N3, fourth, fifth])).await.unwrap();
        wait_for_phase(cluster, N2, Phase::Removed).await;
        cluster.sleep(5 * SECOND).await;
        server.add_voter(N1, cluster.address(N1)).await.unwrap();
        cluster.settle().await;
        cluster.wipe(N1);
        cluster.restart(N1);
        for node in [N3, fourth, fifth] {
            cluster.cut(node, N1);
        }
        cluster.sleep(3 * SECOND).await;
        cluster.heal();
        wait_for_phase(cluster, N1, Phase::Serving).await;
        let joiner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N2)]));
        cluster.server(joiner).await.read_barrier().await.unwrap();
    });
}

#[test]
fn two_of_five_that_lose_their_disks_together_vote_again() {
    run_on_clusters(5, async |cluster| {
        fill_and_settle(cluster).await;
        for node in [N1, N2] {
            cluster.wipe(node);
            cluster.restart(node);
        }
        cluster.sleep(10 * SECOND).await;
        for node in [N1, N2] {
            assert_eq!(status(cluster, node).await.phase, Phase::Serving);
        }
    });
}

#[test]
fn a_chosen_leader_takes_over_and_again_after_its_restart() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        let load = spawn_write_load(cluster, N2);
        for node in [N2, N1, N3] {
            cluster.server(N1).await.transfer_leadership(node).await.unwrap();
            assert_eq!(status(cluster, N1).await.leader(), Some(node));
        }
        load.await;
        cluster.crash(N3);
        cluster.sleep(5 * SECOND).await;
        let transfer = cluster.server(N1).await.transfer_leadership(N3).await;
        assert_rejected!(transfer, Reason::Unreachable(N3));
        cluster.restart(N3);
        cluster.sleep(15 * SECOND).await;
        assert_eq!(status(cluster, N1).await.leader(), Some(N3));
    });
}

#[test]
fn an_invalid_change_is_rejected() {
    run_on_clusters(1, async |cluster| {
        let server = cluster.server(N1).await;
        let error = |result| match expect_rejection(result) {
            Reason::Config(error) => error,
            other => panic!("{other}"),
        };
        assert_eq!(error(server.remove_member(N1).await), ConfigError::NoVoters);
        assert_eq!(error(server.add_learner(NodeId(0), "a").await), ConfigError::NodeZero);
        assert_eq!(error(server.transfer_leadership(N2).await), ConfigError::NotAVoter(N2));
        assert!(matches!(error(server.transfer_lane(3, N1).await), ConfigError::NoSuchLane { .. }));
        let shared = server.add_voter(N2, cluster.address(N1)).await;
        assert!(matches!(error(shared), ConfigError::SharedAddress { .. }));
        let too_many = server.change_members(cluster.members((1..10_000).map(NodeId))).await;
        assert!(matches!(error(too_many), ConfigError::TooManyMembers { .. }));
        assert_eq!(status(cluster, N1).await.members, cluster.members([N1]));
    });
}

#[test]
fn a_returning_voter_forms_a_majority_with_one_that_was_added_meanwhile() {
    for restarts in [false, true] {
        run_without_final_check(3, async |cluster| {
            fill_and_settle(cluster).await;
            cluster.crash(N3);
            let (new, server) = (cluster.add_host(), cluster.server(N2).await);
            server.change_members(cluster.members([N2, N3, new])).await.unwrap();
            cluster.crash(N1);
            fill_log(cluster, new).await;
            cluster.crash(N2);
            cluster.sleep(60 * SECOND).await;
            if restarts {
                cluster.restart(new);
            }
            cluster.restart(N3);
            cluster.server(N3).await.read_barrier().await.unwrap();
            assert_eq!(cluster.server(N3).await.submit("f").await.unwrap(), 1200);
        });
    }
}

#[test]
fn another_voter_may_stop_as_soon_as_a_wiped_one_is_serving() {
    for is_founder in [true, false] {
        run_without_final_check(3, async |cluster| {
            let wiped = if is_founder { N3 } else { cluster.add_host() };
            let members = cluster.members([N1, N2, wiped]);
            cluster.server(N1).await.change_members(members).await.unwrap();
            fill_and_settle(cluster).await;
            cluster.wipe(wiped);
            cluster.restart(wiped);
            while status(cluster, wiped).await.phase != Phase::Serving {
                cluster.sleep(MILLISECOND).await;
            }
            cluster.crash(N1);
            assert_eq!(status(cluster, wiped).await.applied, 60);
            assert_eq!(cluster.server(wiped).await.submit("f").await.unwrap(), 600);
        });
    }
}
