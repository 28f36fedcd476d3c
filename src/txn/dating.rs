//! How a transaction gets one date, although each group has a clock of its own. Dates are milliseconds since 1970.
//!
//! The coordinator proposes the date, and every slot runs its commands at it. A key may have expired between that date and the
//! moment at which the last key was locked. Others may have seen that, so the primary then moves the date to that moment,
//! and the slots are asked again. Locked keys stay as they are, so this ends.

use crate::encoding::{take, take_word};

/// A group whose clock is further than this from the proposed date uses its own date, or keys would get wrong lifetimes.
pub const SKEW_MAX_MS: u64 = 250;

/// The dates at which the replies of a transaction's commands are true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// When the last key was locked.
    pub locked_at: u64,
    /// When the first of the keys that were seen expires.
    pub expiry: u64,
    /// A command has used the date itself.
    pub is_dated: bool,
}

/// The dates that a slot appends to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The present date by the group's clock.
    pub now: u64,
    /// The date at which the commands ran.
    pub date: u64,
    /// The dates at which the commands' replies are true.
    pub validity: Validity,
}

/// What a coordinator appends to its [`Transaction`](crate::Transaction) in a step. Groups before cluster version 5 ignore it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the format")]
pub struct Terms {
    /// Names the transaction's places in lock queues. All its attempts have the same ticket.
    pub ticket: u64,
    /// The transaction is the command of a blocked client for which a key is reserved.
    pub is_woken: bool,
    /// Several calls share the transaction, and none may use a key that an earlier one has filled for a blocked client.
    pub is_shared: bool,
    /// The proposed date, or 0 if the coordinator knows no group's clock.
    pub date: u64,
    /// The milliseconds that have passed since `date`.
    pub age: u64,
    /// The primary slot has confirmed the date.
    pub is_confirmed: bool,
    /// The step is a read whose keys a later step looks at again. So a leader may answer without asking whether it still leads.
    pub is_provisional: bool,
    /// The dates at which all receipts so far are true.
    pub validity: Validity,
}

impl Default for Validity {
    fn default() -> Self {
        Self { locked_at: 0, expiry: u64::MAX, is_dated: false }
    }
}

impl Validity {
    /// The dates at which both sets of replies are true.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            locked_at: self.locked_at.max(other.locked_at),
            expiry: self.expiry.min(other.expiry),
            is_dated: self.is_dated || other.is_dated,
        }
    }

    /// The validity of a slot that runs at another date than the transaction. Its own dates mean nothing to the other slots.
    #[must_use]
    pub fn apart(self) -> Self {
        Self { is_dated: self.is_dated || self.expiry != u64::MAX, ..Self::default() }
    }

    /// Whether a key had expired by the time that all keys were locked.
    pub const fn has_lapsed(self) -> bool {
        self.expiry <= self.locked_at
    }

    /// Appends the encoding.
    pub fn write(self, out: &mut Vec<u8>) {
        out.extend(self.locked_at.to_le_bytes());
        out.extend(self.expiry.to_le_bytes());
        out.push(self.is_dated.into());
    }

    /// Decodes a validity from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (locked_at, expiry, [is_dated]) = (take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        Some(Self { locked_at, expiry, is_dated: is_dated != 0 })
    }
}

impl Timing {
    /// The length of the encoding.
    pub const BYTES: usize = 33;

    /// The bit that is set in the first byte of an answer which ends with a timing.
    pub const MARK: u8 = 16;

    /// Encodes the timing.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.extend([self.now, self.date].into_iter().flat_map(u64::to_le_bytes));
        self.validity.write(&mut bytes);
        bytes
    }

    /// The timing that an answer ends with, if any.
    pub fn of(answer: &[u8]) -> Option<Self> {
        let [19 | 20, rest @ ..] = answer else { return None };
        let bytes = &mut &rest.last_chunk::<{ Self::BYTES }>()?[..];
        Some(Self {
            now: take_word(bytes)?,
            date: take_word(bytes)?,
            validity: Validity::take(bytes)?,
        })
    }
}

impl Terms {
    /// Whether a group whose clock shows `now` accepts the proposed date.
    pub const fn suits(&self, now: u64) -> bool {
        self.date != 0 && now.abs_diff(self.date.saturating_add(self.age)) <= SKEW_MAX_MS
    }

    /// Whether the receipts are true at this date too.
    pub const fn holds_at(&self, date: u64) -> bool {
        date == self.date || !self.validity.is_dated && date < self.validity.expiry
    }

    /// Appends the encoding.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend([self.ticket, self.date, self.age].into_iter().flat_map(u64::to_le_bytes));
        out.push(
            u8::from(self.is_woken)
                | u8::from(self.is_confirmed) << 1
                | u8::from(self.is_shared) << 2
                | u8::from(self.is_provisional) << 3,
        );
        self.validity.write(out);
    }

    /// Decodes terms from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (ticket, date, age, [flags]) =
            (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        let [is_woken, is_confirmed, is_shared, is_provisional] =
            [1, 2, 4, 8].map(|bit| flags & bit != 0);
        Some(Self {
            ticket,
            is_woken,
            is_shared,
            date,
            age,
            is_confirmed,
            is_provisional,
            validity: Validity::take(bytes)?,
        })
    }
}
