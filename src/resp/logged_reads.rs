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
//! reads and deletes must work then. Failed commands are therefore set aside until the rest of the burst has
//! its outcome, and are then submitted again without logged reads. A command is not repeated if a later one on its
//! slot may have been executed.

use std::collections::VecDeque;

use sunstar_base::{ConnectionId, Slot};
use sunstar_client::{Completion, Outcome, Place, Rejection};
use sunstar_wire::resp::RequestParser;

use super::answers::Pending;
use super::burst::LIMITS;
use super::connection::{Connection, Way};
use super::gateway::Gateway;
use super::keys;
use super::reach::{Reach, Reached};
use super::table::{Args, Command, Run};

/// Mean bytes of a reply up to which reads are logged. Replicas hash and store each reply, and once a frame's
/// replies pass a megabyte its remaining commands, those of other connections too, need another round.
const REPLY_SIZE_MAX: usize = 4 << 10;

/// One connection's use of logged reads.
#[derive(Debug, Default)]
pub(super) struct LoggedReads {
    /// In this burst a write followed a read of its slot. Becomes `expects_writes` at the burst's end.
    write_followed: bool,
    /// Reads are logged even if nothing before them requires it.
    expects_writes: bool,
    /// The last burst with reads passed [`REPLY_SIZE_MAX`].
    has_large_replies: bool,
    /// Present while a burst with logged reads is under way.
    fallback: Option<Box<Fallback>>,
}

/// What is needed to repeat the commands of a burst.
#[derive(Debug, Default)]
struct Fallback {
    /// The burst as the client sent it.
    bytes: Vec<u8>,
    /// Slot and reply place of each command that may have been executed.
    executed: Vec<(Option<Slot>, u64)>,
    /// Commands to repeat, by reply place, each with its outcome if it cannot be repeated. They count as under way.
    failed: VecDeque<(Pending, Rejection)>,
    /// Commands are being repeated, and their outcomes are final.
    has_begun: bool,
}

impl LoggedReads {
    /// Bytes held for a fallback.
    pub(super) fn held(&self) -> usize {
        self.fallback.as_ref().map_or(0, |fallback| fallback.bytes.len())
    }

    /// Every command is answered. `reply_size`: mean bytes of replies per read, if there were reads.
    pub(super) fn end_burst(&mut self, reply_size: Option<usize>) {
        self.expects_writes = std::mem::take(&mut self.write_followed);
        if let Some(size) = reply_size {
            self.has_large_replies = size > REPLY_SIZE_MAX;
        }
        self.fallback = None;
    }

    /// No command is waiting. The next one may be a lone read, which must not cost a disk write.
    pub(super) const fn end_pipeline(&mut self) {
        (self.write_followed, self.expects_writes) = (false, false);
    }

    /// Notes a command's outcome, and returns whether the command is kept for the fallback instead of answered.
    #[inline]
    pub(super) fn sets_aside(&mut self, pending: &Pending, completion: &Completion<'_>) -> bool {
        self.fallback
            .as_mut()
            .is_some_and(|fallback| !fallback.has_begun && fallback.sets_aside(pending, completion))
    }

    /// Whether all of the `under_way` commands wait to be repeated.
    pub(super) fn is_fallback_due(&self, under_way: usize) -> bool {
        self.fallback.as_ref().is_some_and(|fallback| fallback.failed.len() == under_way)
    }
}

impl Fallback {
    fn sets_aside(&mut self, pending: &Pending, completion: &Completion<'_>) -> bool {
        let is_read = pending.reach.way == Way::LoggedRead;
        let is_keyed = matches!(pending.command.run, Run::Keys(_));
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
                    _ => return false,
                }
            }
            _ => {
                self.executed.push((pending.reach.slot, pending.place));
                return false;
            }
        };
        let at = self.failed.partition_point(|(other, _)| other.place < pending.place);
        self.failed.insert(at, (*pending, rejection));
        true
    }

    /// Whether a later command on the same slot may have been executed.
    fn is_overtaken(&self, pending: &Pending) -> bool {
        self.executed
            .iter()
            .any(|&(slot, place)| slot == pending.reach.slot && place > pending.place)
    }
}

impl Connection {
    /// Keeps the bytes of the burst that has just begun, if it has logged reads.
    pub(super) fn keep_for_fallback(&mut self, bytes: &[u8]) {
        if self.under_way > 0 && self.reached.count(Way::LoggedRead) > 0 {
            let (bytes, executed) = (bytes.to_vec(), Vec::with_capacity(self.under_way));
            self.logged_reads.fallback =
                Some(Box::new(Fallback { bytes, executed, ..Fallback::default() }));
        }
    }
}

impl Gateway {
    /// Chooses how a command on `slot` joins the burst; `None` if it has to wait for the next one.
    pub(super) fn admit(
        &self,
        state: &mut Connection,
        command: &Command,
        way: Way,
        slot: Slot,
    ) -> Option<Reach> {
        let plain = state.takes(way.on(slot)).then_some(way.on(slot));
        if way == Way::Write {
            state.logged_reads.write_followed |= state.under_way > 0 && state.reached.is_read(slot);
            return plain;
        }
        // `READONLY` also reads slots that are led elsewhere, where no write of this connection can follow.
        let expects_writes = state.logged_reads.expects_writes && !state.read_only;
        let logged = Way::LoggedRead.on(slot);
        if (plain.is_none() || expects_writes)
            && self.may_log(state, command)
            && state.takes(logged)
        {
            return Some(logged);
        }
        plain
    }

    fn may_log(&self, state: &Connection, command: &Command) -> bool {
        // `LCS` takes quadratic time. `BITPOS` has other edge cases in entries of the first cluster version.
        !matches!(command.name, "lcs" | "bitpos")
            && !state.logged_reads.has_large_replies
            // The client's own earlier write would invalidate what it has just read.
            && state.tracking.is_none()
            // Whoever pauses writes expects clients to add nothing to the log.
            && self.pause.is_none()
    }

    /// Repeats the next commands that were set aside: as many as can go together without logged reads.
    #[cold]
    pub(super) fn fall_back(&mut self, connection: ConnectionId) {
        let mut state = self.connections.take_out(connection).expect("the caller found it");
        let mut fallback = state.logged_reads.fallback.take().expect("it is due");
        fallback.has_begun = true;
        let mut reached = Reached::default();
        while let Some(&(mut pending, rejection)) = fallback.failed.front() {
            if pending.reach.way == Way::LoggedRead {
                pending.reach.way = Way::Read;
            }
            if fallback.is_overtaken(&pending) {
                let outcome = Outcome::Rejected(rejection);
                state.settle(pending.place, pending.silent, |writer| {
                    pending.answer(&outcome, writer);
                });
                let when = (self.wall_time(), self.now.since(pending.began));
                self.books.settled(&mut state, pending.place, pending.command.into(), when);
            } else if reached.takes(pending.reach) {
                reached.add(pending.reach);
                self.repeat(pending, state.database, &fallback.bytes[pending.offset..]);
            } else {
                state.logged_reads.fallback = Some(fallback);
                break;
            }
            fallback.failed.pop_front();
        }
        self.connections.put_back(state);
    }

    /// Submits the command that `bytes` begin with again.
    fn repeat(&mut self, pending: Pending, database: u8, bytes: &[u8]) {
        let command = pending.command;
        let Run::Keys(native) = command.run else { unreachable!("{command:?} was set aside") };
        let mut parser = RequestParser::default();
        parser.step(bytes, &LIMITS).expect("it was parsed before");
        let args = Args::new(&parser, bytes);
        let key = keys::of(command, args).next().unwrap_or(args.at(0));
        let submitted = self.submit_keyed((command, native), (pending.reach, database), key, args);
        let (ticket, shape) = submitted.expect("it was accepted before");
        self.put_under_way(ticket, Pending { shape, ..pending });
    }
}
