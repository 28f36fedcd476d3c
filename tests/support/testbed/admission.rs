//! Limits the number of concurrent test nodes to the machine's capacity, across all threads and processes.
//!
//! The machine has a number of permits. A test takes one for each node of its first cluster, and keeps them until its
//! thread ends. It waits only once, so no test waits for another that waits for it.

use std::cell::RefCell;
use std::os::unix::net::UnixDatagram;
use std::thread;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::extent;
use crate::reservation::{is_test_thread, reserve};

/// The nodes of tests mostly wait for timers. With more, a busy machine upsets their elections.
const NODES_PER_CPU: u64 = 6;
/// The lower limit for the project's checks, which compile while their tests run.
const NODES_PER_CPU_IN_CHECKS: u64 = 4;
const MEMORY_PER_NODE: u64 = 512 << 20;
/// The descriptors that a test holds for a node: its watchdog's pipe, connections and proxies.
const DESCRIPTORS_PER_NODE: u64 = 64;
/// All nodes share one disk, and the 8 MiB that a user may usually lock.
const NODES_MAX: u64 = 24;

thread_local! {
    static PERMITS: RefCell<Vec<UnixDatagram>> = const { RefCell::new(Vec::new()) };
}

/// Waits until this test may run `nodes` nodes. More than the machine has permits for run alone. Does nothing if the test
/// was admitted before, or outside a test's own thread.
pub fn admit(nodes: usize) {
    if is_test_thread() && PERMITS.with_borrow(Vec::is_empty) {
        PERMITS.set(take_permits("nodes", nodes, capacity()));
    }
}

fn take_permits(pool: &str, wanted: usize, capacity: usize) -> Vec<UnixDatagram> {
    // One test collects at a time, or two could each hold half of what both need.
    let _turn = await_any(&[format!("{pool}-turn")]);
    let names: Vec<_> = (0..capacity).map(|number| format!("{pool}-{number}")).collect();
    (0..wanted.min(capacity)).map(|_| await_any(&names)).collect()
}

fn await_any(names: &[String]) -> UnixDatagram {
    loop {
        match names.iter().find_map(|name| reserve(name)) {
            Some(reservation) => return reservation,
            None => thread::sleep(Duration::from_millis(50)),
        }
    }
}

fn capacity() -> usize {
    let cpus = thread::available_parallelism().map_or(1, |count| count.get() as u64);
    let system = rustix::system::sysinfo();
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max").unwrap_or_default();
    let memory = limit.trim().parse().unwrap_or(system.totalram * u64::from(system.mem_unit));
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let nodes = (cpus * extent(NODES_PER_CPU, NODES_PER_CPU_IN_CHECKS))
        .min(memory / MEMORY_PER_NODE)
        .min(descriptors / DESCRIPTORS_PER_NODE);
    nodes.clamp(1, NODES_MAX).try_into().expect("a small number")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;

    #[test]
    fn many_threads_stay_within_the_capacity_and_the_largest_gets_all_of_it() {
        let (pool, running) = (&format!("test-{}", std::process::id()), &AtomicUsize::new(0));
        thread::scope(|scope| {
            for wanted in 1..=8 {
                scope.spawn(move || {
                    let permits = take_permits(pool, wanted, 6);
                    assert_eq!(permits.len(), wanted.min(6));
                    assert!(running.fetch_add(permits.len(), SeqCst) + permits.len() <= 6);
                    thread::sleep(Duration::from_millis(5));
                    running.fetch_sub(permits.len(), SeqCst);
                });
            }
        });
    }
}
