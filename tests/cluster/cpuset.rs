//! Tests `--cpuset` on a node that shares its CPUs, and on one that pins its cores.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, getpriority_process};
use rustix::thread::{CpuSet, sched_getaffinity};
use sunstar_testbed::{Cluster, Shape, wait_for, wait_until};

use crate::support::{ONE, testbed};

#[test]
fn an_overprovisioned_node_stays_on_its_cpus() {
    assert_confined(2, "--overprovisioned=true");
}

#[test]
fn all_threads_of_a_pinned_node_stay_on_its_cpus() {
    assert_confined(1, "--overprovisioned=false");
}

#[test]
fn background_work_takes_the_free_cpus_or_all_and_backups_give_way() {
    let cpus: Vec<_> = allowed_cpus().into_iter().take(2).collect();
    let cpuset =
        format!("--cpuset={}", cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(","));
    for smp in 1..=cpus.len() {
        let cluster =
            testbed().start_with(Shape { nodes: 1, smp }, &["--overprovisioned=false", &cpuset]);
        let place = cluster.directory().join("backups");
        wait_until("the cluster has a list", || cluster.ctl().json(&["backups"]).0 == 0);
        cluster.ctl().done(&[
            "backups",
            "schedule",
            place.to_str().unwrap(),
            "--every=1s",
            "--keep=2",
        ]);
        let node = cluster.all()[0].process().pid().to_string();
        let thread = |name: &str| {
            let (tasks, name) = (format!("/proc/{node}/task"), format!("Name:\t{name}\n"));
            wait_for("the thread runs", || placement(Path::new(&tasks), &name))
        };
        let (first, nice) = thread("core-0");
        // Another test's node may have the first CPU.
        assert!(first.len() == 1 && cpus.contains(&first[0]), "{first:?}");
        let is_free = |cpu: &usize| smp == cpus.len() || !first.contains(cpu);
        let background: Vec<_> = cpus.iter().copied().filter(is_free).collect();
        for name in ["admin", "sampler", "snapshots", "segments"] {
            assert_eq!(thread(name), (background.clone(), nice), "{name}");
        }
        let child = wait_for("a backup runs", || {
            placement(Path::new("/proc"), &format!("PPid:\t{node}\n"))
        });
        assert_eq!(child, (background, (nice + 10).min(19)));
        assert_eq!(thread("backups"), child);
    }
}

#[test]
fn two_nodes_of_one_host_take_different_cpus_or_warn() {
    let start = |more: &[&str]| {
        let cluster = testbed().start_with(ONE, &[&["--overprovisioned=false"], more].concat());
        let tasks = format!("/proc/{}/task", cluster.all()[0].process().pid());
        (placement(Path::new(&tasks), "Name:\tcore-0\n").expect("it runs").0, cluster)
    };
    let warns = |cluster: &Cluster| cluster.all()[0].log().contains("its own --cpuset");
    let ((first, running), (second, cluster)) = (start(&[]), start(&[]));
    assert!(first != second || warns(&cluster), "both are on {first:?}");
    assert!(warns(&start(&[&format!("--cpuset={}", first[0])]).1) || warns(&running));
}

/// Returns the CPUs and the `nice` value of a task whose status has `line`.
fn placement(tasks: &Path, line: &str) -> Option<(Vec<usize>, i32)> {
    fs::read_dir(tasks).ok()?.flatten().find_map(|task| {
        fs::read_to_string(task.path().join("status")).ok().filter(|it| it.contains(line))?;
        let id = Pid::from_raw(task.file_name().to_str()?.parse().ok()?);
        Some((cpus_of(id)?, getpriority_process(id).ok()?))
    })
}

fn allowed_cpus() -> Vec<usize> {
    cpus_of(None).expect("the kernel knows")
}

fn cpus_of(task: Option<Pid>) -> Option<Vec<usize>> {
    let set = sched_getaffinity(task).ok()?;
    Some((0..CpuSet::MAX_CPU).filter(|&cpu| set.is_set(cpu)).collect())
}

fn assert_confined(smp: usize, sharing: &str) {
    let cpu = *allowed_cpus().last().expect("this runs on one");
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
