//! Tests `--cpuset` on a node that shares its CPUs, and on one that pins its cores.

use std::fs;

use rustix::thread::{CpuSet, sched_getaffinity};
use sunstar_testbed::Shape;

use crate::support::testbed;

#[test]
fn an_overprovisioned_node_stays_on_its_cpus() {
    assert_confined(2, "--overprovisioned=true");
}

#[test]
fn all_threads_of_a_pinned_node_stay_on_its_cpus() {
    assert_confined(1, "--overprovisioned=false");
}

fn assert_confined(smp: usize, sharing: &str) {
    let allowed = sched_getaffinity(None).expect("the kernel knows");
    let cpu = (0..CpuSet::MAX_CPU).rfind(|&cpu| allowed.is_set(cpu)).expect("this runs on one");
    let cluster =
        testbed().start_with(Shape { nodes: 1, smp }, &[sharing, &format!("--cpuset={cpu}")]);
    let tasks = fs::read_dir(format!("/proc/{}/task", cluster.all()[0].process().pid()))
        .expect("the node runs");
    // Other threads may end meanwhile.
    let statuses =
        tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
    // The kernel places the workers of a ring itself.
    let threads: Vec<String> = statuses.filter(|it| !it.starts_with("Name:\tiou-")).collect();
    let cores = threads.iter().filter(|it| it.starts_with("Name:\tcore-"));
    assert!(cores.count() >= smp, "{threads:?}");
    for status in threads {
        assert!(status.contains(&format!("Cpus_allowed_list:\t{cpu}\n")), "{status}");
    }
}
