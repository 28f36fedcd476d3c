//! What a coordinator needs of the gateway or the client that runs it.

use std::fmt::Debug;
use std::ops::Deref;

use sunstar_base::{Micros, Slot, Time, WallTime};

use crate::rehearsal::{Bodies, Cue};
use crate::slot_ranges::SlotRanges;
use crate::transaction::Transaction;

/// Sends the steps, and supplies time and chance.
pub trait Host<B: Buffer> {
    /// The present moment.
    fn now(&self) -> Time;

    /// How long a transaction waits for a lock that has outlasted its lease.
    fn patience(&self) -> Micros;

    /// A number that no other attempt has, anywhere.
    fn nonce(&mut self) -> u64;

    /// The best primary among these slots. After a conflict they are its slot and the last primary.
    fn choose_home(&self, slots: &[Slot]) -> Slot;

    /// A pause of up to `longest`, so that those who have met do not meet again.
    fn pause(&mut self, longest: Micros) -> Micros;

    /// Sends a write to a slot after a pause. Its outcome is to be given to the transaction.
    fn send(&mut self, pause: Micros, slot: Slot, call: B);

    /// The first slot of each range of the shard map. Without them, a call on the whole keyspace finds them by asking.
    fn range_starts(&self) -> Vec<Slot> {
        Vec::new()
    }

    /// The same of a read.
    fn read(&mut self, pause: Micros, slot: Slot, call: B) {
        self.send(pause, slot, call);
    }

    /// Runs `call` without any keys. Returns what a `TRY` would need if no slot were its primary, beginning with the slot
    /// that is used first. `None` if it cannot tell.
    fn draft(&mut self, _call: &B) -> Option<Bodies> {
        None
    }

    /// Puts a new rehearsal of `call` in the place of the last. With ranges, all of them are locked for it.
    fn begin_rehearsal(&mut self, _call: &B, _: &Transaction, _: Option<&SlotRanges>) {}

    /// Lets the rehearsal go on with the receipts that it has asked for. After `Pause` the coordinator sends an empty call,
    /// which is to end in any way once its pause is over.
    fn rehearse(&mut self, _receipts: Bodies, _has_locks: bool) -> Cue {
        unreachable!("this host has asked for no rehearsal")
    }

    /// The rehearsal, if there is one, is over. Returns the bodies of the `ASK`s that release what slots keep for it, once.
    fn end_rehearsal(&mut self, _has_committed: bool) -> Bodies {
        Vec::new()
    }

    /// Whether the group of a slot may be unable to answer.
    fn seems_down(&self, _: Slot) -> bool {
        false
    }

    /// Whether any group [seems down](Self::seems_down).
    fn has_outages(&self) -> bool {
        false
    }

    /// A number that slots share only if one group has them.
    fn group_of(&self, slot: Slot) -> u32 {
        slot.number().into()
    }

    /// The last fence that a slot has told, or 0. An outdated one only aborts an attempt, because fences never fall.
    fn fence_of(&self, _: Slot) -> u64 {
        0
    }

    /// What the groups' clocks show by now, in milliseconds, or 0 if none has told.
    fn date(&self) -> u64 {
        0
    }

    /// For those who keep count.
    fn note(&mut self, _: Event) {}
}

/// How a transaction finds out what it needs of other slots than its primary. Each way does for the calls of those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// The host drafts the call, which saves the first try. That is for calls whose requests depend on no reply.
    #[default]
    Drafted,
    /// The primary tries it, and tells.
    Tried,
    /// The host rehearses it, and the primary never sees it. The host has the reply.
    Rehearsed,
}

/// How a transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// Its age, which decides conflicts.
    pub since: WallTime,
    /// How it finds its requests.
    pub method: Method,
    /// It is the command of a blocked client that has waited since then, and for which a key is reserved.
    pub is_woken: bool,
    /// Its call is an `EACH`.
    pub is_shared: bool,
}

/// The bytes of a call. A gateway shares long parts between calls instead of copying them.
pub trait Buffer: Debug + Default + From<Vec<u8>> {
    /// The bytes of an answer, or a part of them.
    type Piece: Debug + Deref<Target = [u8]> + From<Vec<u8>>;

    /// `part`, which was borrowed from `piece`.
    fn share(piece: &Self::Piece, part: &[u8]) -> Self::Piece;

    /// How many bytes it has.
    fn size(&self) -> usize;

    /// Appends a few whole arguments, or the length of one.
    fn add_bytes(&mut self, bytes: &[u8]);

    /// Appends a piece.
    fn add_piece(&mut self, piece: &Self::Piece);

    /// Appends another buffer.
    fn add_all(&mut self, other: &Self);
}

/// Why a step or a transaction has no reply. `E` is the host's own error. A step fails in one of the first three ways.
#[derive(Debug)]
pub enum Failure<E> {
    /// It has had no effect.
    Refused(E),
    /// It may have had its effect.
    Uncertain(E),
    /// A group does not know the steps.
    TooOld,
    /// It may have committed: the primary's answer cannot be read.
    Unreadable,
    /// Another transaction held a slot for too long.
    Held,
    /// It needed other slots again and again.
    Endless,
    /// It took too long, and has had no effect.
    TimedOut,
}

/// What has happened to a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// Its primary has committed it.
    Committed,
    /// Somebody else has aborted an attempt.
    Aborted,
    /// It met a lock in this slot.
    Met(Slot),
    /// A group's clock showed this date, between that moment and now.
    Dated(u64, Time),
    /// This slot has told its fence.
    Fenced(Slot, u64),
    /// Its primary was asked what became of it, and has told.
    Resolved,
}

impl Buffer for Vec<u8> {
    type Piece = Self;

    fn share(_: &Self, part: &[u8]) -> Self {
        part.to_vec()
    }

    fn size(&self) -> usize {
        self.len()
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn add_piece(&mut self, piece: &Self) {
        self.extend_from_slice(piece);
    }

    fn add_all(&mut self, other: &Self) {
        self.extend_from_slice(other);
    }
}
