//! Commands and reads: when they are answered, and with what.

use std::pin::pin;

use futures_lite::future;

use super::*;
use crate::{COMMAND_BYTES_MAX, Lease};

#[test]
fn every_member_takes_commands_and_reads_and_keeps_them_through_a_restart() {
    for voters in [1, 3, 5] {
        run_on_clusters(voters, async |cluster| {
            let mut length = 0;
            for _ in 0..3 {
                for node in cluster.nodes().repeat(4) {
                    length += 1;
                    assert_eq!(cluster.server(node).await.submit("kx").await.unwrap(), length);
                    let list = cluster.any_server().await.read(|it| it.get(b'k')).await.unwrap();
                    assert_eq!(list.unwrap().len(), length);
                }
                cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
            }
        });
    }
}

#[test]
fn enqueue_is_answered_before_apply_runs_and_a_later_read_sees_it() {
    run_on_clusters(3, async |cluster| {
        let (servers, mut early) = (cluster.settle().await, 0);
        for (key, server) in (0..60).zip(servers.iter().cycle()) {
            server.enqueue([key, 7]).await.unwrap();
            early += u32::from(server.read_stale(|it| it.get(key)).is_none());
            let read = cluster.any_server().await.read(move |it| it.get(key)).await;
            assert_eq!(read.unwrap(), Some(vec![7]));
        }
        // `enqueue` should return before its command is applied. Allow 3 exceptions in 60, because a message that
        // arrives at the same moment may let the host apply the command first.
        assert!(early >= 57, "{early}");
    });
}

#[test]
fn enqueue_waits_until_no_other_lane_can_put_anything_before_it() {
    let config = ClusterConfig { lanes: 3, ..ClusterConfig::new(1, 3) };
    let cluster = Cluster::with_config(config, Store::default);
    cluster.block_on(async {
        let server = cluster.settle().await.remove(0);
        drop_messages(&cluster, |_, message| {
            matches!(message, HostMsg::Group { body: GroupMsg::Raft { lane: 2, .. }, .. })
        });
        let committed = status(&cluster, N1).await.lanes[0].commit_index;
        let mut call = pin!(server.enqueue("kx"));
        cluster.sleep(200 * MILLISECOND).await;
        assert!(status(&cluster, N1).await.lanes[0].commit_index > committed);
        assert!(future::poll_once(&mut call).await.is_none());
        drop_messages(&cluster, |_, _| false);
        call.await.unwrap();
    });
}

#[test]
fn a_command_covered_by_a_snapshot_is_unknown_and_not_resent() {
    run_on_clusters(3, async |cluster| {
        let server = cluster.settle().await.remove(2);
        // Move all leaderships away from the server, so that its command can commit without it.
        for lane in 0..lane_count(cluster.simulation().seed()) {
            server.transfer_lane(lane, N1).await.unwrap();
        }
        server.read_barrier().await.unwrap();
        for node in [N1, N2] {
            cluster.cut(node, N3);
        }
        let call = server.submit("kx");
        cluster.sleep(2 * SECOND).await;
        fill_log(cluster, N1).await;
        cluster.server(N1).await.transfer_leadership(N2).await.unwrap();
        cluster.heal();
        assert!(matches!(call.await, Err(Error::Unknown(Reason::SnapshotInstalled))));
        cluster.sleep(SECOND).await;
        assert_eq!(server.submit("k").await.unwrap(), 1);
    });
}

#[test]
fn no_call_on_any_member_waits_for_a_heartbeat() {
    run_on_clusters(3, async |cluster| {
        let servers = cluster.settle().await;
        // Test both idle and busy groups. The first pause also lets leadership stabilize.
        for pause in [15 * SECOND, Duration::ZERO, 30 * MILLISECOND] {
            for server in &servers {
                cluster.sleep(pause).await;
                let started = cluster.simulation().elapsed();
                server.submit("kx").await.unwrap();
                server.read_barrier().await.unwrap();
                let taken = cluster.simulation().elapsed().saturating_sub(started);
                assert!(taken < 25 * MILLISECOND, "{server:?} took {taken:?}");
            }
        }
    });
}

#[test]
fn a_followers_commands_outlive_the_leader_and_run_once() {
    run_on_clusters(3, async |cluster| {
        for round in 1..=5 {
            cluster.settle().await;
            let leader = status(cluster, N1).await.leader().unwrap();
            let follower = cluster.server(if leader == N2 { N3 } else { N2 }).await;
            let mut calls = Vec::new();
            for count in 0..20 {
                if count == 10 {
                    cluster.crash(leader);
                }
                calls.push(follower.submit("kx"));
                cluster.sleep(Duration::from_micros(cluster.random(1000))).await;
            }
            for call in calls {
                call.await.unwrap();
            }
            assert_eq!(follower.submit("k").await.unwrap(), 20 * round);
            cluster.restart(leader);
        }
    });
}

#[test]
fn a_minority_answers_nothing_and_says_which_commands_may_still_run() {
    for lease in [None, Some(Lease { drift_percent: 5 })] {
        for cluster in seeded_clusters(3, |host| host.lease = lease) {
            cluster.block_on(async {
                cluster.settle().await;
                let node = status(&cluster, N1).await.leader().unwrap();
                let leader = cluster.server(node).await;
                cluster.partition(&[node]);
                let logged = leader.submit("a1").await;
                assert!(matches!(logged, Err(Error::Unknown(Reason::TimedOut))), "{logged:?}");
                assert_rejected!(leader.submit("b1").await, Reason::TimedOut);
                assert_rejected!(leader.read_barrier().await, Reason::TimedOut);
                assert_eq!(status(&cluster, node).await.unreachable.len(), 2);
            });
            assert_eq!(cluster.check().get(b'b'), None);
        }
    }
}

#[test]
fn a_leader_with_a_lease_reads_without_a_message_and_not_after_a_pause() {
    for cluster in seeded_clusters(3, |host| host.lease = Some(Lease { drift_percent: 5 })) {
        cluster.block_on(async {
            cluster.settle().await;
            cluster.sleep(15 * SECOND).await;
            let leader = cluster.server(N1).await;
            // Two read rounds let the leader verify that the clock rates agree.
            for _ in 0..2 {
                leader.read_barrier().await.unwrap();
                cluster.sleep(200 * MILLISECOND).await;
            }
            cluster.partition(&[N1]);
            leader.read_barrier().await.unwrap();
            cluster.pause(N1);
            cluster.sleep(5 * SECOND).await;
            cluster.server(N2).await.submit("kx").await.unwrap();
            let read = leader.read_barrier();
            cluster.resume(N1);
            assert_rejected!(read.await, Reason::TimedOut);
        });
    }
}

#[test]
fn a_command_may_be_empty_or_as_large_as_the_limit() {
    for cluster in seeded_clusters(3, |host| host.log_bytes = 1 << 30).take(2) {
        cluster.block_on(async {
            let server = cluster.server(N2).await;
            assert_eq!(server.submit([]).await.unwrap(), 0);
            let length = server.submit(vec![1; COMMAND_BYTES_MAX]).await.unwrap();
            assert_eq!(length, COMMAND_BYTES_MAX - 1);
            let too_large = server.enqueue(vec![2; COMMAND_BYTES_MAX + 1]).await;
            assert_rejected!(too_large, Reason::TooLarge { max: COMMAND_BYTES_MAX, .. });
            assert_eq!(status(&cluster, N2).await.applied, 2);
        });
        cluster.check();
    }
}

#[test]
fn calls_past_the_limit_of_pending_bytes_are_rejected_and_the_rest_go_on() {
    for cluster in seeded_clusters(3, |host| host.pending_bytes_max = 10_000) {
        cluster.block_on(async {
            let server = cluster.server(N2).await;
            let calls: Vec<_> = (0..20).map(|_| server.submit(vec![1; 1001])).collect();
            let mut taken = 0;
            for call in calls {
                match call.await {
                    Ok(_) => taken += 1,
                    refused => assert!(matches!(expect_rejection(refused), Reason::Overloaded)),
                }
            }
            assert!((5..10).contains(&taken), "{taken}");
            assert_eq!(server.submit(vec![1; 20_001]).await.unwrap(), 1000 * taken + 20_000);
        });
    }
}

#[test]
fn a_call_without_a_timeout_waits_for_the_majority() {
    for cluster in seeded_clusters(3, |host| host.request_timeout = Duration::MAX) {
        cluster.block_on(async {
            cluster.settle().await;
            cluster.partition(&[N2]);
            cluster.sleep(3 * SECOND).await;
            let server = cluster.server(N2).await;
            let calls = future::zip(server.submit("kx"), server.read_barrier());
            cluster.sleep(30 * SECOND).await;
            cluster.heal();
            assert!(matches!(calls.await, (Ok(1), Ok(()))));
        });
    }
}

/// Runs four callers on a fast cluster, each pausing after a response. Returns how many entries 400 commands took.
fn count_batched_entries(pause_micros_max: u64) -> u64 {
    let mut config = ClusterConfig::new(1, 3);
    config.host.log_bytes = 1 << 20;
    let cluster = Cluster::with_config(config, Store::default);
    let latency = Duration::from_micros(100)..=Duration::from_micros(200);
    cluster.nodes().into_iter().for_each(|node| cluster.disk(node).set_latency(latency.clone()));
    cluster.network().set_conditions(Conditions { latency, ..Conditions::default() });
    cluster.block_on(async {
        let server = cluster.settle().await.remove(0);
        let call = async || {
            for _ in 0..100 {
                server.submit("kx").await.expect("the group works");
                cluster.sleep(Duration::from_micros(cluster.random(pause_micros_max))).await;
            }
        };
        future::zip(future::zip(call(), call()), future::zip(call(), call())).await;
        status(&cluster, N1).await.lanes[0].last_index
    })
}

#[test]
fn closed_loop_callers_are_batched_and_pausing_callers_are_not() {
    let (closed, pausing) = (count_batched_entries(100), count_batched_entries(10_000));
    assert!(closed < 150 && pausing >= 395, "{closed} and {pausing} entries");
}

#[test]
fn a_short_lease_delays_no_failover_by_an_election_timeout() {
    // The seed decides whether the others see the connections close, without which they wait for a timeout anyway.
    let pauses = (0..16).filter_map(|seed| {
        let mut config = ClusterConfig::new(seed, 3);
        config.host.lease = Some(Lease { drift_percent: 5 });
        config.host.lease_length = Some(50 * MILLISECOND);
        let cluster = Cluster::with_config(config, Store::default);
        cluster.block_on(async {
            cluster.sleep(8 * SECOND).await;
            cluster.server(N1).await.submit("kx").await.unwrap();
            cluster.crash(N1);
            let started = cluster.simulation().elapsed();
            cluster.server(N2).await.submit("kx").await.unwrap();
            let pause = cluster.simulation().elapsed().saturating_sub(started);
            cluster.network().refuses_connections(&cluster.address(N1)).then_some((seed, pause))
        })
    });
    let pauses: Vec<_> = pauses.collect();
    println!("{pauses:?}");
    assert!(!pauses.is_empty() && pauses.iter().all(|&(_, pause)| pause < 300 * MILLISECOND));
}
