//! What a coordinator needs of the gateway or the client that runs it.

use std::fmt::Debug;
use std::ops::Deref;

use sunstar_base::{Micros, Slot, Time, WallTime};

use crate::keepers::Keepers;
use crate::rehearsal::{Bodies, Cue};
use crate::slot_ranges::SlotRanges;
use crate::transaction::Transaction;

/// The gateway or client that runs a coordinator: it sends the steps, and supplies time and random numbers.
pub trait Host<B: Buffer> {
    /// The present moment.
    fn now(&self) -> Time;

    /// The timeout for a lock that has outlasted its lease.
    fn patience(&self) -> Micros;

    /// A number that no other attempt has, anywhere.
    fn nonce(&mut self) -> u64;

    /// Chooses the primary slot among these. After a conflict they are the slot of the conflict and the last primary slot.
    fn choose_home(&self, slots: &[Slot]) -> Slot;

    /// A random pause of up to `longest`, so that transactions which have collided do not collide again.
    fn pause(&mut self, longest: Micros) -> Micros;

    /// Sends a write to a slot after a pause. The host must pass its outcome to [`Coordinator::take`](super::Coordinator::take).
    fn send(&mut self, pause: Micros, slot: Slot, call: B);

    /// The first slot of each range of the shard map. Without them, a call on the whole keyspace finds them by asking.
    fn range_starts(&self) -> Vec<Slot> {
        Vec::new()
    }

    /// Sends a read to a slot after a pause. Its outcome is handled like that of [`Self::send`].
    fn read(&mut self, pause: Micros, slot: Slot, call: B) {
        self.send(pause, slot, call);
    }

    /// Drafts `call`: runs it without any keys, to find its requests for each slot, beginning with the slot that it uses
    /// first. With keepers, only those of other groups than the primary's get requests. `None` if a draft cannot tell.
    fn draft(&mut self, _call: &B, _: Option<&Keepers>) -> Option<Bodies> {
        None
    }

    /// Whether the groups take [grouped](crate::GROUPED) steps, and [`Self::group_of`] tells which slots share a group.
    fn prepares_groups(&self) -> bool {
        false
    }

    /// Starts a new rehearsal of `call`, replacing the last one. If ranges are given, all of them are locked for it.
    fn begin_rehearsal(&mut self, _call: &B, _: &Transaction, _: Option<&SlotRanges>) {}

    /// Resumes the rehearsal with the receipts that it has asked for. After `Pause` the coordinator sends an empty call,
    /// which the host must complete, with any outcome, once the pause is over.
    fn rehearse(&mut self, _receipts: Bodies, _has_locks: bool) -> Cue {
        unreachable!("this host has asked for no rehearsal")
    }

    /// Whether the rehearsal's last run has met a limit.
    fn has_rehearsal_failed(&self) -> bool {
        false
    }

    /// The bytes of receipts beyond which a call is rehearsed instead. `None` if the host cannot rehearse.
    fn receipts_max(&self) -> Option<usize> {
        None
    }

    /// Ends the rehearsal, if there is one. Returns, once, the bodies of the `ASK`s that free its scratch copies.
    fn end_rehearsal(&mut self, _has_committed: bool) -> Bodies {
        Vec::new()
    }

    /// Whether the transaction is large and meets locks only by chance, so that it may ask again at once. On a contested key that
    /// would only keep its other locks longer.
    fn meets_locks_by_chance(&self) -> bool {
        false
    }

    /// Whether the group of a slot may be unable to answer.
    fn seems_down(&self, _: Slot) -> bool {
        false
    }

    /// Whether any group [seems down](Self::seems_down).
    fn has_outages(&self) -> bool {
        false
    }

    /// A number for the slot's group. Slots of different groups must get different numbers.
    fn group_of(&self, slot: Slot) -> u32 {
        slot.number().into()
    }

    /// The last fence that a slot has reported, or 0. An outdated one only aborts an attempt, because fences never fall.
    fn fence_of(&self, _: Slot) -> u64 {
        0
    }

    /// The present date by the groups' clocks, in milliseconds, or 0 if no group has reported one.
    fn date(&self) -> u64 {
        0
    }

    /// Reports an event, for the host's metrics and caches.
    fn note(&mut self, _: Event) {}
}

/// How a transaction finds its requests for slots other than its primary. Each method also suits the calls of those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// The host drafts the call, which saves the first try. That is for calls whose requests depend on no reply.
    #[default]
    Drafted,
    /// As `Drafted`, and each script is a request to the group of its keys. If one needs another group, the call is rehearsed.
    Delegated,
    /// The primary slot tries the call, and answers with the requests that it needs.
    Tried,
    /// The host rehearses the call and has its reply. The primary slot sees only the writes.
    Rehearsed,
}

impl Method {
    /// Whether a call of this method may come to be rehearsed.
    pub const fn may_rehearse(self) -> bool {
        matches!(self, Self::Delegated | Self::Rehearsed)
    }
}

/// The parameters with which a transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// When the transaction began. In a conflict the older transaction wins.
    pub since: WallTime,
    /// How the transaction finds its requests.
    pub method: Method,
    /// The transaction is the command of a blocked client that has waited `since` then, and for which a key is reserved.
    pub is_woken: bool,
    /// The transaction's call is an `EACH`: it merges the calls of several clients.
    pub is_shared: bool,
}

/// The bytes of a call. A gateway shares long parts between calls instead of copying them.
pub trait Buffer: Debug + Default + From<Vec<u8>> {
    /// The bytes of an answer, or a part of them.
    type Piece: Debug + Deref<Target = [u8]> + From<Vec<u8>>;

    /// Makes a piece of `part`, which was borrowed from `piece`.
    fn share(piece: &Self::Piece, part: &[u8]) -> Self::Piece;

    /// The buffer's length in bytes.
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
    /// The step or transaction has had no effect.
    Refused(E),
    /// The step or transaction may have taken effect.
    Uncertain(E),
    /// A group does not know the steps.
    TooOld,
    /// The transaction may have committed: the primary slot's answer cannot be decoded.
    Unreadable,
    /// Another transaction kept a key locked for too long.
    Held,
    /// The transaction needed further slots in round after round.
    Endless,
    /// The calls that share the transaction have large replies, so each must try again by itself.
    Unshared,
    /// The transaction took too long, and has had no effect.
    TimedOut,
}

/// What has happened to a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// The primary slot has committed the transaction.
    Committed,
    /// Another node's resolver has aborted an attempt.
    Aborted,
    /// The transaction met a lock in this slot.
    Met(Slot),
    /// A group's clock showed this date, between that moment and now.
    Dated(u64, Time),
    /// This slot has reported its fence.
    Fenced(Slot, u64),
    /// The primary slot was asked what became of the transaction, and has answered.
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
