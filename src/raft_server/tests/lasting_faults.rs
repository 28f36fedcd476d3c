//! Tests lasting faults: slow and broken links, hung and full disks, and wrong wall clocks.

use super::*;

/// A stateless machine that returns the log time in seconds.
#[derive(Debug, Default, PartialEq)]
struct LogTimeMachine;

impl StateMachine for LogTimeMachine {
    type Output = u64;

    fn apply(&mut self, _: &[u8], position: Position) -> u64 {
        position.time.0 / 1_000_000
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::empty()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Returns a cluster whose lanes have moved to their preferred leaders.
fn stable_cluster<M: StateMachine + Default>(voters: u64, lanes: u16) -> Cluster<M> {
    let mut config = ClusterConfig { lanes, ..ClusterConfig::new(1, voters) };
    (config.host.log_bytes, config.host.request_timeout) = (8 << 20, 60 * SECOND);
    let cluster = Cluster::with_config(config, M::default);
    cluster.block_on(cluster.sleep(15 * SECOND));
    cluster
}

fn on_stable_cluster(voters: u64, lanes: u16, test: impl AsyncFnOnce(&Cluster<LogTimeMachine>)) {
    let cluster = stable_cluster(voters, lanes);
    cluster.block_on(test(&cluster));
}

/// Runs `work` at 4 Mbit/s, checking that host 1 keeps its leadership and followers. Returns the megabytes it sent.
async fn run_on_slow_links<M: Replicated>(
    cluster: &Cluster<M>,
    work: impl Future<Output = ()>,
) -> u64 {
    let conditions = Conditions { bytes_per_second: Some(500_000), ..Conditions::default() };
    cluster.network().set_conditions(conditions);
    let before = metrics(cluster, N1).await;
    work.await;
    cluster.sleep(30 * SECOND).await;
    let after = metrics(cluster, N1).await;
    assert_eq!(after.leader_changes, before.leader_changes);
    assert!(after.followers.iter().all(|it| it.is_reachable && it.lag == 0), "{after:?}");
    (after.host.sent_bytes - before.host.sent_bytes) / 1_000_000
}

#[test]
fn large_commands_cross_a_narrow_link_once_and_without_an_election() {
    on_stable_cluster(3, 1, async |cluster| {
        let cases = [(N1, 1, false), (N2, 1, false), (N1, 100, false), (N1, 1, true)];
        for (node, count, is_late) in cases {
            let work = async {
                if is_late {
                    cluster.crash(N3);
                }
                let server = cluster.server(node).await;
                server.snapshot().await.unwrap();
                let calls = (0..count).map(|_| server.submit(vec![7; 4_000_000 / count]));
                for call in calls.collect::<Vec<_>>() {
                    call.await.unwrap();
                }
                if is_late {
                    // The leader probes the restarted node with the large entry, and repeats the probe with each heartbeat.
                    cluster.restart(N3);
                }
            };
            let megabytes = run_on_slow_links(cluster, work).await;
            assert_eq!(megabytes, 8, "{count} from {node}, {is_late}");
        }
    });
}

/// The simulated seconds in which three members submit 1 MB each at 4 Mbit/s, with 16 commands in flight.
fn seconds_to_write(voters: u64, lanes: u16, writers: [u64; 3]) -> f64 {
    let cluster = stable_cluster::<LogTimeMachine>(voters, lanes);
    let conditions = Conditions { bytes_per_second: Some(500_000), ..Conditions::default() };
    cluster.network().set_conditions(conditions);
    cluster.block_on(async {
        let (started, mut callers) = (cluster.simulation().elapsed(), Vec::new());
        for node in writers.repeat(16) {
            let server = cluster.server(NodeId(node)).await;
            callers.push(cluster.spawn(async move {
                for _ in 0..64 {
                    server.submit(vec![7; 1024]).await.unwrap();
                }
            }));
        }
        for caller in callers {
            caller.await;
        }
        cluster.simulation().elapsed().saturating_sub(started).as_secs_f64()
    })
}

#[test]
fn three_lanes_use_three_narrow_links_whether_the_writers_lead_or_not() {
    for (voters, writers) in [(3, [1, 2, 3]), (6, [4, 5, 6])] {
        let [one, three] = [1, 3].map(|lanes| seconds_to_write(voters, lanes, writers));
        println!("{voters} voters: {one} s with one lane, {three} s with three");
        assert!(one / three > 2.4);
    }
}

#[test]
fn the_snapshots_of_many_groups_cross_a_narrow_link_once() {
    let cluster = stable_cluster::<Store>(2, 1);
    cluster.block_on(async {
        let ([first, second], groups) =
            ([N1, N2].map(|it| cluster.host(it).unwrap()), (1..=10).map(GroupId));
        for group in groups.clone() {
            let config = GroupConfig::new(group, cluster.members([N1]));
            let server = first.start(config, Store::default).await.unwrap();
            server.submit(vec![7; 2_000_000]).await.unwrap();
            server.snapshot().await.unwrap();
        }
        let work = async {
            let joining = |group| GroupConfig::join(group, [cluster.address(N1)]);
            let join = |group| second.start(joining(group), Store::default);
            let (joins, started): (Vec<_>, _) =
                (groups.map(join).collect(), cluster.simulation().elapsed());
            fill_log(&cluster, N2).await;
            for join in joins {
                join.await.unwrap().ready().await.unwrap();
            }
            assert!(cluster.simulation().elapsed() < started + 50 * SECOND, "the link needs 40 s");
        };
        assert_eq!(run_on_slow_links(&cluster, work).await, 20);
    });
}

#[test]
fn leaders_move_off_broken_links_and_return() {
    let cases = [(3, &[(1, 3)][..], 1..=3), (5, &[(1, 2), (3, 4), (5, 1)], 2..=5)];
    for (count, links, serving) in cases {
        on_stable_cluster(count.into(), count, async |cluster| {
            for &(one, other) in links {
                cluster.cut(NodeId(one), NodeId(other));
            }
            cluster.sleep(10 * SECOND).await;
            let terms =
                async || status(cluster, N2).await.lanes.iter().map(|it| it.term).sum::<u64>();
            let before = terms().await;
            for node in serving {
                cluster.server(NodeId(node)).await.submit("x").await.unwrap();
                cluster.sleep(10 * SECOND).await;
            }
            assert_eq!(terms().await, before);
            cluster.heal();
            cluster.sleep(15 * SECOND).await;
            let lanes = status(cluster, N2).await.lanes;
            assert!(lanes.iter().filter_map(|it| it.leader).eq(cluster.nodes()));
        });
    }
}

#[test]
fn a_member_whose_disk_hangs_hands_over_and_keeps_a_bounded_log() {
    for (hung, lanes) in [(N1, 1), (N3, 1), (N1, 3)] {
        on_stable_cluster(3, lanes, async |cluster| {
            cluster.disk(hung).set_hung(true);
            for _ in 0..60 {
                cluster.server(N2).await.submit(vec![7; 1 << 20]).await.unwrap();
                cluster.sleep(SECOND / 20).await;
            }
            let stats = metrics(cluster, hung).await;
            assert!(stats.log_bytes < 36 << 20, "{stats:?}");
            assert!(stats.followers.is_empty() && stats.host.is_disk_stalled, "{stats:?}");
            cluster.end_faults();
            cluster.settle().await;
        });
    }
}

#[test]
fn a_leader_whose_disk_hangs_serves_reads_if_no_other_can_be_elected() {
    on_stable_cluster(2, 1, async |cluster| {
        cluster.disk(N1).set_hung(true);
        assert!(cluster.server(N1).await.submit("x").await.unwrap_err().is_unknown());
        cluster.server(N2).await.read_barrier().await.unwrap();
    });
}

#[test]
fn a_group_whose_disks_are_all_slow_keeps_its_leader_and_takes_commands() {
    on_stable_cluster(3, 1, async |cluster| {
        for node in cluster.nodes() {
            cluster.disk(node).set_latency(SECOND * 3 / 2..=2 * SECOND);
        }
        let before = status(cluster, N2).await.lanes[0].term;
        fill_log(cluster, N2).await;
        assert_eq!(status(cluster, N2).await.lanes[0].term, before);
    });
}

#[test]
fn full_disks_refuse_commands_serve_reads_and_heal() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        for (full, writers) in [(N1, &[N2, N3][..]), (N2, &[]), (N3, &[])] {
            cluster.disk(full).set_full(true);
            if full == N3 {
                cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
            }
            cluster.sleep(5 * SECOND).await;
            for node in [N3, N2, N1] {
                let server = cluster.server(node).await;
                if writers.contains(&node) {
                    server.submit("kx").await.unwrap();
                } else {
                    assert_rejected!(server.submit("kx").await, Reason::DiskFull);
                    assert_eq!(server.read(|it| it.get(b'k')).await.unwrap().unwrap(), b"xx");
                }
            }
        }
        cluster.end_faults();
        cluster.sleep(SECOND).await;
        fill_log(cluster, N1).await;
    });
}

#[test]
fn a_full_follower_keeps_its_reserve_for_elections() {
    on_stable_cluster(3, 1, async |cluster| {
        cluster.disk(N3).set_full(true);
        for _ in 0..30 {
            cluster.server(N1).await.submit(vec![7; 1 << 20]).await.unwrap();
        }
        cluster.crash(N1);
        cluster.sleep(5 * SECOND).await;
        assert_eq!(status(cluster, N3).await.leader(), Some(N2));
        assert_rejected!(cluster.server(N2).await.submit("x").await, Reason::DiskFull);
    });
}

#[test]
fn one_wrong_wall_clock_neither_moves_nor_stops_log_time() {
    const YEAR_MILLIS: i64 = 365 * 86_400_000;
    let cases =
        [(3, 1, YEAR_MILLIS), (3, 3, YEAR_MILLIS), (3, 1, -YEAR_MILLIS), (1, 1, YEAR_MILLIS)];
    for (voters, lanes, skew) in cases {
        on_stable_cluster(voters, lanes, async |cluster| {
            let mut last = cluster.server(N1).await.submit("x").await.unwrap();
            for (skew, restarts) in [(skew, false), (skew, true), (0, false), (0, true)] {
                if restarts {
                    cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
                }
                cluster.clock(N1).unwrap().set_skew_millis(skew);
                cluster.sleep(30 * SECOND).await;
                let time = cluster.server(N1).await.submit("x").await.unwrap();
                let passed = time - std::mem::replace(&mut last, time);
                // A sole voter has no other wall clock to compare its own with.
                let may_jump = voters == 1 && skew > 0;
                assert!((29..=31).contains(&passed) || may_jump, "{passed} s with {skew}");
            }
        });
    }
}
