//! One core's spools, which a single task serves in order, as in `io::disk`. They end with their process.

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Time};
use sunstar_reactor::{SpoolId, SpoolResult, SpoolTask};

use super::{Disk, Operation};

#[derive(Debug, Default)]
pub(super) struct Spools {
    chunks: VecMap<SpoolId, VecDeque<Vec<u8>>>,
    /// When the newest task completes.
    busy_until: Time,
}

impl Disk {
    /// Queues an operation on a spool; `SpoolDone` follows, except for a removal.
    ///
    /// # Panics
    /// If an empty spool is read.
    pub fn submit_spool_task(&mut self, now: Time, core: CoreId, task: SpoolTask) {
        let is_full = self.is_full;
        let chunks = &mut self.core_files_mut(core).spools.chunks;
        let (spool, bytes, result) = match task {
            SpoolTask::Push(spool, _) if is_full => (spool, 0, SpoolResult::Failed),
            SpoolTask::Push(spool, chunk) => {
                let bytes = chunk.len();
                chunks.entry(spool).or_default().push_back(chunk);
                (spool, bytes, SpoolResult::Pushed)
            }
            SpoolTask::Pop(spool) => {
                let chunk = chunks.get_mut(&spool).and_then(VecDeque::pop_front);
                let chunk = chunk.expect("only stored chunks are asked for");
                (spool, chunk.len(), SpoolResult::Popped(chunk))
            }
            SpoolTask::Remove(spool) => return drop(chunks.remove(&spool)),
        };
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
        self.all_core_files().iter().map(|files| files.spools.chunks.len()).sum()
    }
}
