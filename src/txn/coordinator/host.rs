//! The interface between a transaction coordinator and the gateway or client that runs it.

use std::fmt::Debug;
use std::ops::Deref;

use sunstar_base::{Micros, Slot, Time, WallTime};

use crate::keepers::Keepers;
use crate::rehearsal::{Cue, MessagesBySlot};
use crate::slot_ranges::SlotRanges;
use crate::transaction::Transaction;

/// The gateway or client that runs a coordinator: it sends the steps, and supplies time and random numbers.
pub trait Host<B: Buffer> {
    /// Returns the current monotonic time.
    fn now(&self) -> Time;

    /// Returns how long a transaction waits for a conflicting lock whose lease has expired.
    fn patience(&self) -> Micros;

    /// Returns a globally unique ID for a transaction attempt.
    fn nonce(&mut self) -> u64;

    /// Chooses which of `slots` decides the commit (the home slot). After a lock conflict, the choice is between the
    /// slot with the conflict and the previous home.
    fn choose_home(&self, slots: &[Slot]) -> Slot;

    /// A random pause of up to `longest`, so that transactions which have collided do not collide again.
    fn pause(&mut self, longest: Micros) -> Micros;

    /// Sends a write to a slot after a pause. The host must pass its outcome to [`Coordinator::take`](super::Coordinator::take).
    fn send(&mut self, pause: Micros, slot: Slot, call: B);

    /// Returns the first slot of each range in the shard map. If empty, the ranges are discovered from the groups' replies.
    fn range_starts(&self) -> Vec<Slot> {
        Vec::new()
    }

    /// Sends a read to a slot after a pause. Its outcome is handled like that of [`Self::send`].
    fn read(&mut self, pause: Micros, slot: Slot, call: B) {
        self.send(pause, slot, call);
    }

    /// Dry-runs `call` on an empty keyspace, and returns the requests that each slot must prepare, the first-used slot
    /// first; `None` if a dry run cannot tell. If whole groups prepare at once, the group that decides the commit is
    /// left out.
    fn draft(&mut self, _call: &B, _: Option<&Keepers>) -> Option<MessagesBySlot> {
        None
    }

    /// Returns whether [one request](crate::GROUPED) can prepare all of a group's slots. [`Self::group_of`] must
    /// then know which group owns each slot.
    fn prepares_groups(&self) -> bool {
        false
    }

    /// Starts running `call` locally on copies of its keys, replacing any earlier run. Given slot ranges are already
    /// locked.
    fn begin_rehearsal(&mut self, _call: &B, _: &Transaction, _: Option<&SlotRanges>) {}

    /// Continues the rehearsal, in which the gateway executes the transaction on copies of its keys, passing in the
    /// results of the reads that it asked for. If this returns `Pause`, the coordinator sends an empty request as a
    /// timer: the host must complete it, with any outcome, when the pause is over.
    fn rehearse(&mut self, _receipts: MessagesBySlot, _has_locks: bool) -> Cue {
        unreachable!("this host has asked for no rehearsal")
    }

    /// Returns whether the gateway's last run of the transaction, on copies of its keys, exceeded a resource limit.
    fn has_rehearsal_failed(&self) -> bool {
        false
    }

    /// Returns the size limit for the slots' replies to prepare requests. Above it, the gateway runs the transaction
    /// itself on copies of the keys. `None` if the implementor cannot run transactions that way.
    fn receipts_max(&self) -> Option<usize> {
        None
    }

    /// Stops running the transaction on temporary copies of its keys. Returns the requests that make the groups free
    /// those copies; a second call returns none.
    fn end_rehearsal(&mut self, _has_committed: bool) -> MessagesBySlot {
        Vec::new()
    }

    /// Returns whether the transaction hits locks only because it has many keys, so that an immediate retry may work.
    /// If the cause is a hot key, retrying would only hold the transaction's other locks longer.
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

    /// Returns a slot's last reported fencing token, or 0. Tokens only grow, so a stale one merely aborts an attempt.
    fn fence_of(&self, _: Slot) -> u64 {
        0
    }

    /// Returns the current time on the groups' clocks in Unix milliseconds, or 0 if no group has reported it.
    fn date(&self) -> u64 {
        0
    }

    /// Reports an event, for the host's metrics and caches.
    fn note(&mut self, _: Event) {}
}

/// How a transaction's coordinator works out which requests each slot must prepare for two-phase commit. Each variant
/// supports more commands than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// The gateway or client computes each slot's prepare request itself, instead of asking the slot that decides the
    /// commit, which saves a round trip. Only possible if no request depends on another's reply.
    #[default]
    Drafted,
    /// The gateway or client works out each slot's requests, and sends each script whole to the group that has its
    /// keys. If a script spans groups, it runs on copies of its keys instead (`Rehearsed`).
    Delegated,
    /// The slot that decides the transaction tries to run it, and returns the requests that other slots must prepare first.
    Tried,
    /// The gateway runs the transaction on copies of its keys and builds the reply. Only its writes are sent for commit.
    Rehearsed,
}

impl Method {
    /// Returns whether the gateway may run the transaction on copies of its keys before committing it.
    pub const fn may_rehearse(self) -> bool {
        matches!(self, Self::Delegated | Self::Rehearsed)
    }
}

/// The parameters with which a transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// When the transaction began. In a conflict the older transaction wins.
    pub since: WallTime,
    /// How the coordinator works out each slot's part of the transaction before two-phase commit.
    pub method: Method,
    /// Whether this retries a blocking command after a key became ready for it. If so, `since` is when it first blocked.
    pub is_woken: bool,
    /// Whether the transaction combines the commands of several clients, wrapped in the internal `EACH` command.
    pub is_shared: bool,
}

impl Start {
    /// The start time of a transaction that is younger than all others. It is the latest that a queue's ticket can hold.
    pub const UNDATED: WallTime = WallTime(u64::MAX >> 12);
}

/// A buffer for an encoded call. A gateway's implementation shares large byte strings instead of copying them.
pub trait Buffer: Debug + Default + From<Vec<u8>> {
    /// A handle to the bytes of a slot's response, or to a subslice of them.
    type Piece: Debug + Deref<Target = [u8]> + From<Vec<u8>>;

    /// Returns an owned handle to `part`, which must be a subslice of `piece`.
    fn share(piece: &Self::Piece, part: &[u8]) -> Self::Piece;

    /// The buffer's length in bytes.
    fn size(&self) -> usize;

    /// Appends a short byte string: a few encoded arguments, or one argument's length prefix.
    fn add_bytes(&mut self, bytes: &[u8]);

    /// Appends the bytes of `piece`.
    fn add_piece(&mut self, piece: &Self::Piece);

    /// Appends another buffer.
    fn add_all(&mut self, other: &Self);
}

/// Why a step or transaction failed. `E` is the host's error type. Steps use only the first two variants.
#[derive(Debug)]
pub enum Failure<E> {
    /// The step or transaction has had no effect.
    Refused(E),
    /// The step or transaction may have taken effect.
    Uncertain(E),
    /// The transaction may have committed: the home slot's answer cannot be decoded.
    Unreadable,
    /// Another transaction kept a key locked for too long.
    Held,
    /// The transaction exceeded the round limit, because it kept needing more slots.
    Endless,
    /// Several clients' commands were batched into this transaction, but have large replies. Retry each on its own.
    Unshared,
    /// The transaction took too long, and has had no effect.
    TimedOut,
}

/// An event that the coordinator reports to its host.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// The home slot has committed the transaction.
    Committed,
    /// Another node's transaction recovery has aborted an attempt.
    Aborted,
    /// The transaction hit a conflicting lock in this slot.
    Met(Slot),
    /// A group has reported its Unix time (first field), which it read between the given local time and now.
    Dated(u64, Time),
    /// The slot has reported its current fencing token, which a transaction needs in order to commit there.
    Fenced(Slot, u64),
    /// The home slot has answered a query for the transaction's decision.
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
