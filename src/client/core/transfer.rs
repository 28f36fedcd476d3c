//! The state of commands and replies that travel in pieces. `machine/transfers.rs` takes their steps.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Time;
use sunstar_base::limits::CALL_MAX;
use sunstar_base::stage::{Handle, Token};

use super::completions::FIRST_STEP;
use super::long::{LongCall, Shape};
use super::stray::Stray;
use crate::api::Evidence;

/// Other commands of the group wait for one piece at most: a few milliseconds.
pub(super) const PIECE_BYTES: usize = 512 << 10;

/// All transfers of a client.
#[derive(Debug)]
pub(super) struct Transfers {
    /// By the ticket of their steps, so oldest first.
    pub(super) all: BTreeMap<u64, Transfer>,
    pub(super) last_ticket: u64,
    /// A longer call is staged.
    pub(super) call_max: usize,
    pub(super) piece_min: usize,
    /// The serial and the ticket of those whose reply waits for room.
    pub(super) queued: BTreeSet<(u64, u64)>,
    /// Bytes of the replies that are being fetched, how many they may be now, and how many at most.
    pub(super) fetching: usize,
    pub(super) room: usize,
    pub(super) fetching_max: usize,
    /// Until then reads wait for room. Every reply that has been fetched moves it.
    pub(super) patient_until: Time,
    /// What calls name as the length of the longest string, if that is lowered.
    pub(super) string_max: Option<[u8; 4]>,
    /// With `Options::in_order`, the staged write that was submitted last since the last poll.
    pub(super) newest: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Transfer {
    /// Of its first caller.
    pub(super) ticket: u64,
    pub(super) serial: u64,
    pub(super) shape: Shape,
    /// A write lets go of its bytes once they are sent.
    pub(super) call: LongCall,
    /// Whether it runs in an entry, so that a long reply is kept in the group's state.
    pub(super) is_logged: bool,
    pub(super) phase: Phase,
    /// Until then a read is tried again, and a reply waits for room. Every piece that arrives moves it.
    pub(super) deadline: Time,
    /// Writes that must come after it.
    pub(super) followers: Vec<Stray>,
}

#[derive(Debug)]
pub(super) enum Phase {
    Opening,
    /// With the bytes that are staged once this step is done.
    Putting(Token, usize),
    Running(Option<Token>),
    /// Other replies take all the room.
    Queued(Handle, Answered),
    Fetching(Handle, Answered, Vec<u8>),
    Pausing(Time),
}

/// The number and the evidence of the answer that brought a handle.
pub(super) type Answered = (i64, Evidence);

impl Default for Transfers {
    fn default() -> Self {
        Self {
            all: BTreeMap::new(),
            last_ticket: FIRST_STEP,
            call_max: CALL_MAX,
            piece_min: PIECE_BYTES,
            queued: BTreeSet::new(),
            fetching: 0,
            room: usize::MAX,
            patient_until: Time(0),
            fetching_max: usize::MAX,
            string_max: None,
            newest: None,
        }
    }
}

impl Transfers {
    /// Bytes that one step moves of so many.
    pub(super) fn piece_of(&self, bytes: usize) -> usize {
        (bytes / 4).clamp(self.piece_min, PIECE_BYTES)
    }

    /// The transfer whose reply is fetched next, and its length. That of a write expires, so it is not held up for long.
    pub(super) fn next_queued(&self, now: Time) -> Option<(u64, usize)> {
        let mut queued = self.queued.iter().map(|&(_, id)| (id, &self.all[&id]));
        let overdue = queued.clone().find(|(_, it)| !it.call.reads && now >= it.deadline);
        let (id, transfer) = overdue.or_else(|| queued.next())?;
        let Phase::Queued(handle, _) = transfer.phase else { unreachable!("it is queued") };
        Some((id, length_of(handle)))
    }

    pub(super) fn take_queued(&mut self, id: u64) -> Transfer {
        let transfer = self.all.remove(&id).expect("it is queued");
        self.queued.remove(&(transfer.serial, id));
        transfer
    }
}

pub(super) fn length_of(handle: Handle) -> usize {
    usize::try_from(handle.length).unwrap_or(usize::MAX)
}
