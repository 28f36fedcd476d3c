//! Tests the advice to gather slots, and the load reported to the shard master.

use sunstar_base::Micros;

use super::{healthy_report, run_monitor, test_map};
use crate::monitor::node_load;
use crate::sample::SampleInterval;
use crate::{HostStats, KeyPlacementReport, Sample};

#[test]
fn cross_group_load_triggers_advice_to_use_fewer_groups() {
    let is_advised = |nodes, groups, per_sample| {
        let digests = run_monitor(30, |Sample { report, .. }, number| {
            report.map = test_map(nodes, groups);
            report.keys = KeyPlacementReport::new(&report.map, None, None);
            report.cores[0].meters.txn_stats.committed = number * per_sample;
        });
        digests[29].problem_counts.contains_key("keys_apart")
    };
    assert!(is_advised(3, 3, 500));
    assert!(!is_advised(3, 3, 5) && !is_advised(3, 1, 500) && !is_advised(4, 4, 500));
}

#[test]
fn idle_cpus_are_spare_only_within_the_quota() {
    let spare = |cpu_quota| {
        let (cpu_time, idle_time) = (Micros::from_secs(3), Micros::from_secs(20));
        let later = HostStats { cpu_time, cpu_quota, idle_time, ..HostStats::default() };
        let [from, to] =
            &[HostStats::default(), later].map(|host| Sample::new(healthy_report(), host));
        node_load(&SampleInterval { from, to, duration: Micros::from_secs(2) }).spare_cpu
    };
    assert_eq!([spare(None), spare(Some(2))], [10_000_000, 500_000]);
}
