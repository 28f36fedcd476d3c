//! The disk that keeps the commands behind blocked ones. A transfer takes one round.

use sunstar::base::ConnectionId;
use sunstar::pool::{MemorySpools, SpoolId, SpoolResult, SpoolTask};

#[derive(Default)]
pub(crate) struct Spools {
    stored: MemorySpools,
    /// The results that the first gateway gets in the next round.
    results: Vec<(ConnectionId, SpoolResult)>,
    pub(crate) is_full: bool,
    pub(crate) is_stalled: bool,
    /// How many chunks went to the back of a spool, and to the front of one that was not empty.
    pub(crate) pushes: [usize; 2],
}

impl Spools {
    pub(crate) fn bytes(&self, client: ConnectionId) -> usize {
        self.stored
            .chunks
            .get(&SpoolId::Input(client))
            .map_or(0, |chunks| chunks.iter().map(Vec::len).sum())
    }

    pub(super) fn take_results(&mut self) -> Vec<(ConnectionId, SpoolResult)> {
        if self.is_stalled { Vec::new() } else { std::mem::take(&mut self.results) }
    }

    pub(super) fn run_task(&mut self, task: SpoolTask) {
        let SpoolId::Input(client) = task.spool() else { unreachable!("{task:?}") };
        if matches!(task, SpoolTask::Push(..) | SpoolTask::PushFront(..)) {
            let is_first = matches!(task, SpoolTask::PushFront(..));
            self.pushes[usize::from(is_first)] += usize::from(self.bytes(client) > 0);
        }
        self.results.extend(self.stored.run_task(task, self.is_full).map(|it| (client, it)));
    }
}
