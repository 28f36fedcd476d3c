//! Reads that travel through the log, so that a pipeline of reads and writes is one batch in flight.
//!
//! A plain read bypasses the log. To see the write before it and miss the write after it, it needs a batch of
//! its own. A *logged read* is a call in the frame of those writes instead, and runs in its place among them.
//! Every replica executes it and the session stores its reply, so a read is logged only where that saves a round:
//!
//! - behind a logged command on its slot;
//! - while its client's last commit across groups still has to unlock its slot;
//! - throughout a batch, if a write followed a read of its slot in the previous batch of the same pipeline.
//!
//! **Fallback.** A full disk refuses a whole frame, and so does full memory unless the frame only deletes. Yet
//! reads and deletes must work then. Failed commands therefore wait in the queue until the rest of the batch has
//! its outcome, and are then submitted again without logged reads. A command is not repeated if a later one on its
//! slot may have been executed.

use sunstar_base::Slot;
use sunstar_client::{Completion, Outcome, Place, Rejection};

use super::pending::Pending;
use crate::plan::AccessMode;

/// Pipelined reads go through the Raft log only while their replies average at most this many bytes. Larger ones cost
/// too much: replicas hash and store each reply, and each megabyte of replies needs another round trip.
const MEAN_REPLY_BYTES_MAX: usize = 4 << 10;

/// The state that decides whether a connection's pipelined reads go through the Raft log with its writes.
#[derive(Debug, Default)]
pub(crate) struct ReadsViaLogPolicy {
    /// Whether a write followed a read of its slot in this batch. Becomes `expects_writes` when the batch ends.
    pub(crate) saw_read_then_write_of_slot: bool,
    /// Whether reads go through the Raft log even if no write of their batch precedes them, because writes are likely to
    /// follow, or those of a commit are still to run.
    pub(crate) expects_writes: bool,
    /// Whether the mean reply size of the last batch with reads exceeded [`MEAN_REPLY_BYTES_MAX`].
    pub(crate) has_large_replies: bool,
    /// What is needed to retry a pipeline. Set while it is in flight with reads that go through the Raft log.
    pub(crate) retry_state: Option<Box<PipelineRetry>>,
}

/// What is needed to resend a pipeline whose reads were logged with its writes, if the group refuses that log entry.
/// The retry sends the reads as ordinary reads.
#[derive(Debug, Default)]
pub(crate) struct PipelineRetry {
    pub(crate) raw_commands: Vec<u8>,
    /// The slot and reply position of each command that may have been executed.
    pub(super) maybe_executed: Vec<(Option<Slot>, u64)>,
    /// Whether the pipeline is already being retried with its reads outside the log, so that failures are final.
    pub(crate) is_retrying: bool,
}

impl ReadsViaLogPolicy {
    pub(super) fn memory_usage(&self) -> usize {
        self.retry_state.as_ref().map_or(0, |fallback| fallback.raw_commands.len())
    }

    /// After a pipelined batch, updates the hints that decide whether later reads go through the Raft log. `reply_size`
    /// is the mean bytes per reply, if the batch had reads.
    pub(super) fn update_heuristics(&mut self, reply_size: Option<usize>) {
        self.expects_writes = std::mem::take(&mut self.saw_read_then_write_of_slot);
        if let Some(size) = reply_size {
            self.has_large_replies = size > MEAN_REPLY_BYTES_MAX;
        }
        self.retry_state = None;
    }

    /// Stops sending reads through the Raft log, because no input is left. The next command may be a lone read, which
    /// must not cost a disk write.
    pub(crate) const fn stop_reads_via_log(&mut self) {
        (self.saw_read_then_write_of_slot, self.expects_writes) = (false, false);
    }
}

impl PipelineRetry {
    /// Records a command's outcome. If it should be retried, returns the error to report in case a retry is impossible.
    pub(super) fn retryable_rejection(
        &mut self,
        pending: &Pending,
        completion: &Completion<'_>,
    ) -> Option<Rejection> {
        use Rejection::{DiskFull, MemoryFull, SessionsFull};
        let is_read = pending.access.mode == AccessMode::ReadViaLog;
        let is_keyed = pending.command.id.is_keyed();
        match completion.outcome {
            // A read has no effect, so it can be retried even if its outcome is unknown.
            Outcome::Unknown(_) if is_read => Some(Rejection::TimedOut),
            Outcome::Rejected(reason) if completion.evidence.place == Place::default() => {
                match reason {
                    MemoryFull | DiskFull | SessionsFull if is_read => Some(Rejection::Overloaded),
                    MemoryFull if is_keyed => Some(reason),
                    _ => is_read.then_some(reason),
                }
            }
            _ => {
                self.maybe_executed.push((pending.access.slot, pending.reply_position));
                None
            }
        }
    }

    /// Whether retrying `pending` could break the pipeline's order, because a later command may already have run.
    pub(crate) fn later_command_may_have_run(&self, pending: &Pending, keeps_order: bool) -> bool {
        let is_ordered = |slot| keeps_order || slot == pending.access.slot;
        self.maybe_executed
            .iter()
            .any(|&(slot, index)| is_ordered(slot) && index > pending.reply_position)
    }
}
