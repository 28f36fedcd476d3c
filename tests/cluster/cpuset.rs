//! `--cpuset` on a node that shares its CPUs.

use std::fs;

use rustix::thread::{CpuSet, sched_getaffinity};
use sunstar_testbed::Shape;

use crate::support::testbed;

#[test]
fn an_overprovisioned_node_stays_on_its_cpus() {
    let allowed = sched_getaffinity(None).unwrap();
    let cpu = (0..CpuSet::MAX_CPU).rfind(|&cpu| allowed.is_set(cpu)).unwrap();
    let cluster = testbed().start_with(Shape { nodes: 1, smp: 2 }, &[&format!("--cpuset={cpu}")]);
    let tasks = fs::read_dir(format!("/proc/{}/task", cluster.all()[0].process().pid())).unwrap();
    // Other threads may end meanwhile.
    let statuses =
        tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
    let cores: Vec<String> = statuses.filter(|status| status.starts_with("Name:\tcore-")).collect();
    assert!(cores.len() >= 2, "{cores:?}");
    for status in cores {
        assert!(status.contains(&format!("Cpus_allowed_list:\t{cpu}\n")), "{status}");
    }
}
