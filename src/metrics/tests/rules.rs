//! Tests when health rule violations are reported and cleared.

use sunstar_base::{GroupId, Index, Micros, NodeId, Time, WallTime};
use sunstar_placement::{GroupInfo, ShardMap};
use sunstar_reactor::{GroupStatus, LaneStatus, RamLevel, RamUsage};

use super::{START_UNIX_SECS, healthy_report, peer, run_monitor, test_map};
use crate::{HealthDigest, HealthMonitor, HostStats, PeerReport, Sample};

fn violated_rules(digest: &HealthDigest) -> Vec<&str> {
    digest.problem_counts.keys().map(String::as_str).collect()
}

fn first_replica(sample: &mut Sample) -> &mut GroupStatus {
    &mut sample.report.cores[0].status.groups[0]
}

#[test]
fn rules_trigger_at_their_thresholds() {
    type SampleMutator = fn(&mut Sample, u64, u64);
    let expires: SampleMutator = |it, _, seconds| {
        it.report.security.certificate_expires_at = Some(START_UNIX_SECS + seconds);
    };
    let cases: [(&str, u64, u64, SampleMutator); 23] = [
        ("node_too_old", 9, 8, |it, _, newest| it.report.peers[1].knows = newest.try_into().ok()),
        ("client_port_unreachable", 9, 2, |it, _, node| {
            it.report.cores[0].meters.unresponsive_nodes.push(NodeId(node));
        }),
        ("catching_up", 0, 1, |it, _, entries| first_replica(it).catching_up = entries),
        ("redis_address_missing", 0, 1, |it, _, flag| it.report.redirects_redis = flag == 1),
        ("majority_down", 299, 300, |it, _, uptime_s| {
            it.report.peers.iter_mut().for_each(|peer| peer.up = false);
            (it.report.uptime_s, first_replica(it).leader) = (uptime_s, None);
        }),
        ("majority_down", 0, 1, |it, _, incarnation| {
            let peers = it.report.peers.iter_mut();
            peers.for_each(|peer| (peer.up, peer.incarnation.0) = (false, incarnation));
            first_replica(it).leader = None;
        }),
        ("memory_full", 0, 1, |it, _, flag| it.report.cores[0].status.memory_full = flag == 1),
        ("replica_stalled", 0, 1, |it, _, flag| first_replica(it).stalled = flag == 1),
        ("memory_high", 899, 900, |it, _, bytes| it.report.cores[0].status.state_bytes = bytes),
        ("memory_full", 1_000, 1_001, |it, _, bytes| it.report.cores[0].status.state_bytes = bytes),
        ("memory_high", 101, 100, |it, _, bytes| {
            let status = &mut it.report.cores[0].status;
            (status.state_bytes, status.history_bytes) = (1_000, bytes);
        }),
        ("core_saturated", 90, 91, |it, n, percent| {
            it.report.cores[0].meters.busy_time = Micros(n * percent * 20_000);
        }),
        ("replica_lagging", 1_000, 1_001, |it, _, lag| {
            it.report.cores[0].meters.led_groups[0].replicas[1].lag = lag;
        }),
        ("group_recovering", 0, 1, |it, _, flag| first_replica(it).recovering = flag == 1),
        ("replica_quarantined", 0, 1, |it, _, flag| first_replica(it).quarantined = flag == 1),
        ("version_changing", 9, 8, |it, _, version| {
            first_replica(it).version = u8::try_from(version).unwrap();
        }),
        ("lane_lagging", 3_000_000, 3_001_000, |it, _, lag_us| {
            first_replica(it).lanes.push(LaneStatus { lag_us, ..LaneStatus::default() });
        }),
        ("commit_stalled", 1, 0, |it, n, rate| {
            (first_replica(it).last_index, first_replica(it).commit_index) =
                (Index(100), Index(n * rate));
        }),
        ("move_stalled", 1, 0, |it, n, rate| {
            first_replica(it).arriving = (100 - n * rate).try_into().unwrap();
        }),
        ("slot_held", 30_000, 30_500, |it, _, millis| {
            it.report.cores[0].meters.txn_stats.oldest_prepare_age_ms = millis;
        }),
        ("logins_failing", 9, 10, |it, n, count| it.report.security.failed_logins = n.min(count)),
        ("certificate_expiring", 15 * 86_400, 14 * 86_400, expires),
        ("certificate_expired", 100, 10, expires),
    ];
    for (rule, good, bad, change) in cases {
        let applies = |value| {
            violated_rules(&run_monitor(20, |it, n| change(it, n, value))[19]).contains(&rule)
        };
        assert_eq!((applies(good), applies(bad)), (false, true), "{rule}");
    }
}

#[test]
fn each_level_of_ram_has_one_rule() {
    let problems = |level| {
        let digests = run_monitor(5, |it, _| {
            let meters = &mut it.report.cores[0].meters;
            meters.ram_usage = Some(RamUsage::new(1, 100));
            meters.ram_level = level;
        });
        violated_rules(&digests[4]).concat()
    };
    let levels = [RamLevel::Ample, RamLevel::Low, RamLevel::Full];
    assert_eq!(levels.map(problems), ["", "ram_low", "ram_full"]);
}

#[test]
fn drained_down_node_gets_no_advice_to_start_it() {
    let problems = |is_drained: bool| {
        let digests = run_monitor(5, |it, _| {
            let mut map = ShardMap::clone(&test_map(4, 1));
            map.draining.extend(is_drained.then_some(NodeId(4)));
            it.report.map = map.into();
            it.report.peers.push(PeerReport { up: false, ..peer(4) });
        });
        violated_rules(&digests[4]).concat()
    };
    assert_eq!([false, true].map(problems), ["node_down", "drained_node_down"]);
}

#[test]
fn a_group_without_a_majority_matters_only_while_it_holds_slots() {
    // Group 1, on nodes 1, 2 and 3, owns all slots. Group 2, on nodes 1, 4 and 5, owns none.
    let mut parts = test_map(5, 2).to_parts();
    parts.slot_ranges = vec![(0, 16_383, GroupId(1))];
    parts.groups[1] = GroupInfo::new(GroupId(2), [1, 4, 5].map(NodeId).to_vec(), NodeId(1), 1);
    let map = std::sync::Arc::new(ShardMap::from_parts(parts).unwrap());
    let problems = |arriving: u16, slots, catching_up, is_cut_off: bool| {
        let digests = run_monitor(5, |it, _| {
            (it.report.map, it.report.uptime_s) = (map.clone(), 1_000);
            let reached = |id| PeerReport { up: id < 4 && !is_cut_off, ..peer(id) };
            it.report.peers = (2..=5).map(reached).collect();
            (first_replica(it).epoch, first_replica(it).arriving) = (1, arriving.into());
            first_replica(it).slots = (16_384 - arriving).into();
            let idle = GroupStatus { group: GroupId(2), slots, catching_up, ..Default::default() };
            it.report.cores[0].status.groups.push(idle);
        });
        ["no_leader", "majority_down"].map(|rule| violated_rules(&digests[4]).contains(&rule))
    };
    assert_eq!(problems(0, 0, 0, false), [false; 2]);
    assert_eq!(problems(0, 9, 0, false), [false; 2], "the replica has missed the move");
    assert_eq!(problems(9, 9, 0, false), [true; 2], "slots have yet to leave it");
    assert!(!problems(9, 9, 5, false)[0], "only its snapshot has slots");
    assert_eq!(problems(0, 0, 0, true), [true; 2], "the node reaches no keys");
}

#[test]
fn spare_node_is_unready_if_it_reaches_only_another_spare() {
    let mut parts = test_map(5, 1).to_parts();
    for info in [&mut parts.meta, &mut parts.groups[0]] {
        *info = GroupInfo::new(info.id, [2, 3, 4].map(NodeId).to_vec(), NodeId(2), 1);
    }
    let map = std::sync::Arc::new(ShardMap::from_parts(parts).unwrap());
    let is_unready = |first_up| {
        let digests = run_monitor(5, |it, _| {
            it.report.map = map.clone();
            it.report.peers =
                (2..=5).map(|id| PeerReport { up: id >= first_up, ..peer(id) }).collect();
            it.report.cores[0].status.groups.clear();
        });
        violated_rules(&digests[4]).contains(&"no_leader")
    };
    assert_eq!([2, 5].map(is_unready), [false, true]);
}

#[test]
fn single_long_stall_is_recorded_but_triggers_no_health_rule() {
    let digests = run_monitor(50, |it, n| {
        let has_stalled = u64::from(n >= 5);
        (it.report.stalls, it.report.cores[0].stalls) = (has_stalled, has_stalled);
        it.report.cores[0].meters.log_write_times.record(Micros(500), 10 * n);
        it.report.cores[0].meters.log_write_times.record(Micros::from_secs(30), has_stalled);
        (it.report.peers[0].up, it.report.peers[0].losses) = (n != 5, has_stalled);
        first_replica(it).leader.take_if(|_| n == 5);
    });
    assert_eq!(digests.iter().flat_map(violated_rules).next(), None);
    assert!(digests[49].events.iter().any(|event| event.text.contains("stalled")));
}

#[test]
fn failed_login_spike_clears_within_a_minute() {
    let digests =
        run_monitor(50, |it, n| it.report.security.failed_logins = if n > 5 { 99 } else { 0 });
    assert_eq!(digests.iter().filter(|it| !it.warnings().is_empty()).count(), 30);
    let events: Vec<_> = digests[49].events[1..].iter().map(|it| it.text.as_str()).collect();
    let text = "n1: failed logins in the last minute: 99";
    assert_eq!(events, [text, &format!("resolved: {text}")]);
}

#[test]
fn thousands_of_problems_are_counted_and_a_few_are_listed() {
    let leaderless = |group| GroupStatus { group: GroupId(group), ..GroupStatus::default() };
    let map = test_map(3, 4_001);
    let digests = run_monitor(3, |it, _| {
        it.report.map = map.clone();
        it.report.cores[0].status.groups.extend((2..4_002).map(leaderless));
    });
    assert_eq!((digests[2].problem_counts["no_leader"], digests[2].problems.len()), (4_000, 8));
    assert!(digests[2].events.last().unwrap().text.ends_with("(and 3999 more)"));
    assert_eq!(digests[2].warnings(), [""; 0], "they are reasons for not being ready");
}

#[test]
fn a_silent_core_is_a_problem_until_it_answers() {
    let mut monitor = HealthMonitor::new(NodeId(1));
    let mut observe =
        |sample| violated_rules(&monitor.observe(Time(0), WallTime(0), sample)).concat();
    assert_eq!([None, None, None].map(&mut observe), ["", "", "core_unresponsive"]);
    assert_eq!(observe(Some(Sample::new(healthy_report(), HostStats::default()))), "");
}

#[test]
fn removed_node_does_not_report_missing_leaders() {
    let digests =
        run_monitor(5, |it, _| (it.report.removed, first_replica(it).leader) = (true, None));
    assert_eq!(violated_rules(&digests[4]), ["node_removed"]);
}

#[test]
fn a_pending_upgrade_names_the_nodes_that_hold_it_up() {
    let newest = sunstar_base::ClusterVersion::NEWEST.0;
    let message_for = |used, (up, supported)| {
        let digests = run_monitor(20, |it, _| {
            first_replica(it).version = used;
            (it.report.peers[1].up, it.report.peers[1].knows) = (up, supported);
        });
        let problem = digests[19].problems.iter().find(|it| it.rule == "upgrade_pending");
        problem.map_or_default(|it| it.message.clone())
    };
    assert!(message_for(5, (false, None)).ends_with("; the upgrade cannot finish with n3 down"));
    let expected = format!("n1 uses cluster version 5 and supports {newest}");
    assert_eq!(message_for(5, (true, Some(5))), expected);
    for used in [5, newest] {
        assert!(message_for(used, (true, Some(4))).contains("of n3 is older than the cluster"));
    }
    assert_eq!(message_for(newest, (false, None)), "");
}
