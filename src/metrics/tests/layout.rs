//! The advice to gather, and the load that is reported for spreading.

use sunstar_base::Micros;

use super::{healthy, map, observe};
use crate::keys::load_of;
use crate::sample::Span;
use crate::{Host, KeysReport, Sample};

#[test]
fn gathering_is_advised_where_work_crosses_groups_that_could_be_fewer() {
    let is_advised = |nodes, groups, per_sample| {
        let digests = observe(30, |Sample { report, .. }, number| {
            report.map = map(nodes, groups);
            report.keys = KeysReport::new(&report.map, None, None);
            report.cores[0].meters.cross.committed = number * per_sample;
        });
        digests[29].problem_counts.contains_key("keys_apart")
    };
    assert!(is_advised(3, 3, 500));
    assert!(!is_advised(3, 3, 5) && !is_advised(3, 1, 500) && !is_advised(4, 4, 500));
}

#[test]
fn idle_cpus_are_spare_only_within_the_quota() {
    let spare = |cpu_quota| {
        let (cpu, idle) = (Micros::from_secs(3), Micros::from_secs(20));
        let [from, to] = &[Host::default(), Host { cpu, cpu_quota, idle, ..Host::default() }]
            .map(|host| Sample::new(healthy(), host));
        load_of(&Span { from, to, length: Micros::from_secs(2) }).spare_cpu
    };
    assert_eq!([spare(None), spare(Some(2))], [10_000_000, 500_000]);
}
