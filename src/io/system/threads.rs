//! Starts threads, and keeps background work off the CPUs of pinned cores.
//!
//! A thread or process inherits the CPUs of the thread that starts it, which for most work is core 0.

use std::cell::Cell;
use std::io;
use std::thread::{Builder, JoinHandle};

use rustix::thread::{CpuSet, sched_setaffinity};

/// The `nice` increment of bulk work. It then gets a tenth of a CPU that a core keeps busy, so that it still ends.
const BULK_NICENESS: i32 = 10;

thread_local! {
    /// The CPUs of the threads that this one starts, if the node's cores are pinned.
    static BACKGROUND_CPUS: Cell<Option<CpuSet>> = const { Cell::new(None) };
}

/// Pins this thread to the CPU of `core`. The threads that it starts get the CPUs that no core has, or else all.
pub(crate) fn pin_core(core: usize, core_count: usize, cpus: &[usize]) -> io::Result<()> {
    let free = &cpus[core_count..];
    BACKGROUND_CPUS.set(Some(set_of(if free.is_empty() { cpus } else { free })));
    Ok(sched_setaffinity(None, &set_of(&[cpus[core]]))?)
}

/// Spawns a named background thread. Boxing the closure avoids monomorphizing `spawn` for every caller.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let cpus = BACKGROUND_CPUS.get();
    let run: Box<dyn FnOnce() + Send> = Box::new(move || {
        BACKGROUND_CPUS.set(cpus);
        if let Some(Err(error)) = cpus.map(|it| sched_setaffinity(None, &it)) {
            tracing::debug!(%error, "a thread stays on the CPU of its core");
        }
        run();
    });
    Builder::new().name(name.to_owned()).spawn(run)
}

/// Calls `start` on a background thread and waits, so that the threads which another crate starts there inherit its CPUs.
pub(crate) fn start_in_background<T: Send + 'static>(
    start: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = flume::bounded(1);
    spawn("starter", move || _ = sender.send(start()))?;
    result.recv().expect("a panic ends the process")
}

/// Calls `start`, whose threads stay on this core's CPU. That suits I/O for which the core waits.
pub(crate) fn start_beside_core<T>(start: impl FnOnce() -> T) -> T {
    let cpus = BACKGROUND_CPUS.take();
    let started = start();
    BACKGROUND_CPUS.set(cpus);
    started
}

/// Makes this background thread, and all that it starts, give way to pinned cores, which cannot move to another CPU.
pub(crate) fn give_way_to_cores() {
    if BACKGROUND_CPUS.get().is_some()
        && let Err(error) = rustix::process::nice(BULK_NICENESS)
    {
        tracing::debug!(%error, "bulk work keeps the priority of the cores");
    }
}

fn set_of(cpus: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    for &cpu in cpus {
        set.set(cpu);
    }
    set
}
