//! One core's spools, whose tasks are served in order. They end with their process.

use sunstar_base::{CoreId, Time};
use sunstar_pool::{MemorySpools, SpoolResult, SpoolTask};

use super::{Disk, Operation};

#[derive(Debug, Default)]
pub(super) struct Spools {
    stored: MemorySpools,
    /// When the newest task completes.
    busy_until: Time,
}

impl Disk {
    /// Queues an operation on a spool; `SpoolDone` follows, except for a removal.
    ///
    /// # Panics
    /// If an empty spool is read.
    pub fn submit_spool_task(&mut self, now: Time, core: CoreId, task: SpoolTask) {
        let (spool, is_full) = (task.spool(), self.is_full);
        let pushed = match &task {
            SpoolTask::Push(_, chunk) | SpoolTask::PushFront(_, chunk) if !is_full => chunk.len(),
            _ => 0,
        };
        let stored = &mut self.core_files_mut(core).spools.stored;
        let Some(result) = stored.run_task(task, is_full) else { return };
        let bytes = if let SpoolResult::Popped(chunk) = &result { chunk.len() } else { pushed };
        let took = if result == SpoolResult::Pushed {
            self.speed.write_time(bytes, true, &mut self.random)
        } else {
            self.speed.read_time(bytes, &mut self.random)
        };
        let admitted_at = self.bandwidth.enqueue(now, bytes);
        let spools = &mut self.core_files_mut(core).spools;
        let due = spools.busy_until.max(admitted_at) + took;
        spools.busy_until = due;
        self.schedule_operation(due, core, Operation::Spool(spool, result));
    }

    /// Returns how many spools the disk holds.
    pub fn spool_count(&self) -> usize {
        self.all_core_files().iter().map(|files| files.spools.stored.chunks.len()).sum()
    }
}
