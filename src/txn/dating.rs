//! How a transaction gets one date, although each group has a clock of its own. Dates are milliseconds since 1970.
//!
//! The coordinator proposes the date, and every slot runs its commands at it. A key may have expired between that date and the
//! moment at which the last key was locked. Others may have seen that, so the primary then moves the date to that moment,
//! and the slots are asked again. Locked keys stay as they are, so this ends.

use crate::encoding::{take, take_word};

/// A group whose clock is further from the proposed date uses its own, or keys would get wrong lifetimes.
pub const SKEW_MAX_MS: u64 = 250;

/// How replies depend on the date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// When the last key was locked.
    pub locked_at: u64,
    /// When the first key that was seen expires.
    pub expiry: u64,
    /// A command has used the date itself.
    pub is_dated: bool,
}

/// What a slot adds to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// By the group's clock.
    pub now: u64,
    /// At which the commands ran.
    pub date: u64,
    /// Of their replies.
    pub validity: Validity,
}

/// What a coordinator adds to its transaction in `TRY` and `HOLD`. Groups before cluster version 5 pass over it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Names its places in queues. All its attempts have the same.
    pub ticket: u64,
    /// It is the command of a blocked client for which a key is reserved.
    pub is_woken: bool,
    /// Several calls share it, and none may use a key that an earlier one has filled for a blocked client.
    pub is_shared: bool,
    /// 0 if the coordinator knows no group's clock.
    pub date: u64,
    /// The milliseconds that have passed since then.
    pub age: u64,
    /// The primary has told the date.
    pub is_confirmed: bool,
    /// Of all receipts.
    pub validity: Validity,
}

impl Default for Validity {
    fn default() -> Self {
        Self { locked_at: 0, expiry: u64::MAX, is_dated: false }
    }
}

impl Validity {
    /// That of both together.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            locked_at: self.locked_at.max(other.locked_at),
            expiry: self.expiry.min(other.expiry),
            is_dated: self.is_dated || other.is_dated,
        }
    }

    /// That of a slot which goes by another date. Its dates say nothing to the others.
    #[must_use]
    pub fn apart(self) -> Self {
        Self { is_dated: self.is_dated || self.expiry != u64::MAX, ..Self::default() }
    }

    /// Whether a key had expired by the time that all were locked.
    pub const fn has_lapsed(self) -> bool {
        self.expiry <= self.locked_at
    }

    /// Appends its encoding.
    pub fn write(self, out: &mut Vec<u8>) {
        out.extend(self.locked_at.to_le_bytes());
        out.extend(self.expiry.to_le_bytes());
        out.push(self.is_dated.into());
    }

    /// Takes one from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (locked_at, expiry, [is_dated]) = (take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        Some(Self { locked_at, expiry, is_dated: is_dated != 0 })
    }
}

impl Timing {
    /// Bytes of its encoding.
    pub const BYTES: usize = 33;

    /// Is set in the first byte of an answer that ends with one.
    pub const MARK: u8 = 16;

    /// Its encoding.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.extend([self.now, self.date].into_iter().flat_map(u64::to_le_bytes));
        self.validity.write(&mut bytes);
        bytes
    }

    /// The one that an answer ends with, if any.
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
    /// Whether a group whose clock shows `now` goes by the date.
    pub const fn suits(&self, now: u64) -> bool {
        self.date != 0 && now.abs_diff(self.date.saturating_add(self.age)) <= SKEW_MAX_MS
    }

    /// Whether the receipts are true at this date too.
    pub const fn holds_at(&self, date: u64) -> bool {
        date == self.date || !self.validity.is_dated && date < self.validity.expiry
    }

    /// Appends its encoding.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend([self.ticket, self.date, self.age].into_iter().flat_map(u64::to_le_bytes));
        out.push(
            u8::from(self.is_woken)
                | u8::from(self.is_confirmed) << 1
                | u8::from(self.is_shared) << 2,
        );
        self.validity.write(out);
    }

    /// Takes them from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (ticket, date, age, [flags]) =
            (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        let [is_woken, is_confirmed, is_shared] = [1, 2, 4].map(|bit| flags & bit != 0);
        Some(Self {
            ticket,
            is_woken,
            is_shared,
            date,
            age,
            is_confirmed,
            validity: Validity::take(bytes)?,
        })
    }
}
