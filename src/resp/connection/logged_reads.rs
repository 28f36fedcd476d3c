//! Reads that travel through the log, so that a pipeline of reads and writes is one burst.
//!
//! A plain read bypasses the log. To see the write before it and miss the write after it, it needs a burst of
//! its own. A *logged read* is a call in the frame of those writes instead, and runs in its place among them.
//! Every replica executes it and the session stores its reply, so a read is logged only where that saves a round:
//!
//! - behind a logged command on its slot;
//! - throughout a burst, if a write followed a read of its slot in the previous burst of the same pipeline.
//!
//! **Fallback.** A full disk refuses a whole frame, and so does full memory unless the frame only deletes. Yet
//! reads and deletes must work then. Failed commands therefore wait in the queue until the rest of the burst has
//! its outcome, and are then submitted again without logged reads. A command is not repeated if a later one on its
//! slot may have been executed.

use sunstar_base::Slot;
use sunstar_client::{Completion, Outcome, Place, Rejection};

use super::pending::Pending;
use crate::plan::{Order, Way};

/// The largest mean reply, in bytes, for which reads are logged. Replicas hash and store each reply, and once a frame's
/// replies pass a megabyte its remaining commands, those of other connections too, need another round.
const REPLY_SIZE_MAX: usize = 4 << 10;

/// One connection's use of logged reads.
#[derive(Debug, Default)]
pub(crate) struct LoggedReads {
    /// In this burst a write followed a read of its slot. Becomes `expects_writes` at the burst's end.
    pub(crate) write_followed: bool,
    /// Reads are logged even if no write precedes them, because writes are likely to follow.
    pub(crate) expects_writes: bool,
    /// The mean reply to the last burst with reads was larger than [`REPLY_SIZE_MAX`].
    pub(crate) has_large_replies: bool,
    /// What is needed to repeat the burst's commands; present while a burst with logged reads is in flight.
    pub(crate) fallback: Option<Box<Fallback>>,
}

/// What is needed to repeat the commands of a burst.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    /// The burst as the client sent it.
    pub(crate) bytes: Vec<u8>,
    /// Slot and reply place of each command that may have been executed.
    pub(super) executed: Vec<(Option<Slot>, u64)>,
    /// Commands are being repeated, and their outcomes are final.
    pub(crate) has_begun: bool,
}

impl LoggedReads {
    /// The bytes of memory that the fallback takes.
    pub(super) fn held(&self) -> usize {
        self.fallback.as_ref().map_or(0, |fallback| fallback.bytes.len())
    }

    /// Learns from a burst that has ended. `reply_size`: the mean bytes of a reply, if the burst had reads.
    pub(super) fn end_burst(&mut self, reply_size: Option<usize>) {
        self.expects_writes = std::mem::take(&mut self.write_followed);
        if let Some(size) = reply_size {
            self.has_large_replies = size > REPLY_SIZE_MAX;
        }
        self.fallback = None;
    }

    /// Stops logging reads, because no input is left. The next command may be a lone read, which must not cost a disk write.
    pub(crate) const fn end_pipeline(&mut self) {
        (self.write_followed, self.expects_writes) = (false, false);
    }

    /// Notes a command's outcome. If the command is to be repeated, returns its error in case it cannot be.
    #[inline]
    pub(super) fn refusal_of(
        &mut self,
        pending: &Pending,
        completion: &Completion<'_>,
    ) -> Option<Rejection> {
        self.fallback.as_mut().filter(|it| !it.has_begun)?.refusal_of(pending, completion)
    }
}

impl Fallback {
    fn refusal_of(&mut self, pending: &Pending, completion: &Completion<'_>) -> Option<Rejection> {
        let is_read = pending.reach.way == Way::LoggedRead;
        let is_keyed = pending.command.id.is_keyed();
        let rejection = match completion.outcome {
            // A read changes nothing, so it is never uncertain.
            Outcome::Unknown(_) if is_read => Rejection::TimedOut,
            Outcome::Rejected(reason) if completion.evidence.place == Place::default() => {
                match reason {
                    Rejection::MemoryFull | Rejection::DiskFull | Rejection::SessionsFull
                        if is_read =>
                    {
                        Rejection::Overloaded
                    }
                    Rejection::MemoryFull if is_keyed => reason,
                    _ if is_read => reason,
                    _ => return None,
                }
            }
            _ => {
                self.executed.push((pending.reach.slot, pending.place));
                return None;
            }
        };
        Some(rejection)
    }

    /// Whether a later command that must follow `pending` may have been executed, so that `pending` cannot be repeated.
    pub(crate) fn is_overtaken(&self, pending: &Pending, order: Order) -> bool {
        self.executed.iter().any(|&(slot, place)| {
            (order != Order::None || slot == pending.reach.slot) && place > pending.place
        })
    }
}
