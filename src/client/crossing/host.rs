//! What a transaction across groups needs of the gateway or the client that leads it.

use std::fmt::Debug;
use std::ops::Deref;

use sunstar_base::{Micros, Slot, Time};

/// Sends the steps, and supplies time and chance.
pub trait Host<B> {
    /// The present moment.
    fn now(&self) -> Time;

    /// How long a transaction waits for a slot.
    fn patience(&self) -> Micros;

    /// A number that no other attempt has, anywhere.
    fn nonce(&mut self) -> u64;

    /// The best home among these slots. After a conflict they are its slot and the last home.
    fn choose_home(&self, slots: &[Slot]) -> Slot;

    /// A pause of up to `longest`, so that those who have met do not meet again.
    fn pause(&mut self, longest: Micros) -> Micros;

    /// Sends a write to a slot after a pause. Its outcome is to be given to the transaction.
    fn send(&mut self, pause: Micros, slot: Slot, call: B);

    /// The first slot of each range of the shard map. Without them, a call on the whole keyspace finds them by asking.
    fn range_starts(&self) -> Vec<Slot> {
        Vec::new()
    }

    /// For those who keep count.
    fn note(&mut self, _: Event) {}
}

/// The bytes of a call. A gateway shares long parts between calls instead of copying them.
pub trait Buffer: Debug + Default + From<Vec<u8>> {
    /// The bytes of an answer, or a part of them.
    type Piece: Debug + Deref<Target = [u8]>;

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
    /// It may have committed: the home's answer cannot be read.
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
    /// Its home has committed it.
    Committed,
    /// Somebody else has aborted an attempt.
    Aborted,
    /// It found this slot held.
    Met(Slot),
    /// Its home was asked what became of it, and has told.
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
