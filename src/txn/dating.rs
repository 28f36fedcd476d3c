//! Gives a transaction one timestamp, in Unix milliseconds, although each group has its own clock.
//!
//! The coordinator proposes the timestamp, and every slot runs its commands at it. A key may expire, visibly to other
//! clients, before the last key is locked. The home slot then advances the timestamp to the locking time and the
//! slots are prepared again. Locked keys do not change, so this terminates.

use crate::encoding::{take, take_word};

/// How far a transaction's timestamp may be from a group's clock. Beyond that, the group uses its own clock instead, to
/// keep TTLs correct.
pub const SKEW_MAX_MS: u64 = 250;

/// The period in which a transaction's replies hold true: from locking its last key until one of its keys expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidityWindow {
    /// The time at which the transaction locked its last key, in Unix milliseconds.
    pub locked_at: u64,
    /// The earliest expiry of the keys that the commands accessed.
    pub key_expiry: u64,
    /// Whether a command's result depends on the transaction's exact timestamp, not just on which keys have expired.
    pub needs_exact_time: bool,
}

/// The clock readings that a slot appends to its response to the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepTimes {
    /// The current time on the group's clock.
    pub now: u64,
    /// The time, in Unix milliseconds, that the transaction's commands saw as "now" when this slot ran them.
    pub ran_at: u64,
    /// The times at which the transaction could run and get the same replies, because the same keys would be expired.
    pub validity: ValidityWindow,
}

/// Extra parameters sent after the [`Transaction`](crate::Transaction) in a step. Ignored before cluster version 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the format")]
pub struct StepParams {
    /// Identifies the transaction's lock queue entries. All attempts use the same ticket.
    pub lock_queue_ticket: u64,
    /// Whether the transaction retries a blocking command, such as `BLPOP`, for which a ready key has been reserved.
    pub was_blocked: bool,
    /// Whether the transaction combines several clients' commands. If one pushes to a key that a blocked client waits
    /// on, no later one may use that key, because the blocked client must be served first.
    pub is_multi_client: bool,
    /// The proposed timestamp in Unix milliseconds, or 0 if the coordinator knows no group's clock.
    pub timestamp: u64,
    /// The milliseconds that have passed since the transaction's proposed timestamp.
    pub timestamp_age_ms: u64,
    /// Whether the slot that decides the transaction's commit has confirmed `timestamp` as its execution time.
    pub is_timestamp_confirmed: bool,
    /// Whether a leader may answer this read without confirming its leadership, as the result is validated later.
    pub allows_stale_read: bool,
    /// Whether a transaction that locks slot ranges gives way to every blocked client that has a key reserved there.
    pub yields_to_waiters: bool,
    /// The range of transaction timestamps for which the replies of all slots prepared so far stay correct.
    pub validity: ValidityWindow,
}

impl Default for ValidityWindow {
    fn default() -> Self {
        Self { locked_at: 0, key_expiry: u64::MAX, needs_exact_time: false }
    }
}

impl ValidityWindow {
    /// Returns the time window in which the replies covered by `self` and by `other` are all valid.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        Self {
            locked_at: self.locked_at.max(other.locked_at),
            key_expiry: self.key_expiry.min(other.key_expiry),
            needs_exact_time: self.needs_exact_time || other.needs_exact_time,
        }
    }

    /// Clears `locked_at` and `key_expiry`. Used when a slot executed at its own clock's time instead of the transaction's
    /// timestamp, because those times cannot be compared with other slots'.
    #[must_use]
    pub fn without_bounds(self) -> Self {
        let needs_exact_time = self.needs_exact_time || self.key_expiry != u64::MAX;
        Self { needs_exact_time, ..Self::default() }
    }

    /// Returns whether one of the transaction's keys expired before all of them were locked.
    pub const fn has_key_expired_before_lock(self) -> bool {
        self.key_expiry <= self.locked_at
    }

    /// Encodes this time interval and appends it to `out`.
    pub fn write(self, out: &mut Vec<u8>) {
        out.extend(self.locked_at.to_le_bytes());
        out.extend(self.key_expiry.to_le_bytes());
        out.push(self.needs_exact_time.into());
    }

    /// Decodes a validity interval from the front of `bytes`.
    pub fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (locked_at, key_expiry, [is_dated]) =
            (take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        Some(Self { locked_at, key_expiry, needs_exact_time: is_dated != 0 })
    }
}

impl StepTimes {
    /// The size of an encoded `StepTimes`, in bytes.
    pub const BYTES: usize = 33;

    /// This bit is set in the first byte of a slot's response to the coordinator if the response ends with timestamps.
    pub const HAS_TIMESTAMPS_BIT: u8 = 16;

    /// Encodes the timestamps for appending to a slot's answer.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.extend([self.now, self.ran_at].into_iter().flat_map(u64::to_le_bytes));
        self.validity.write(&mut bytes);
        bytes
    }

    /// Decodes the timestamps at the end of a slot's answer, if it has any.
    pub fn from_answer(answer: &[u8]) -> Option<Self> {
        let [19 | 20, rest @ ..] = answer else { return None };
        let bytes = &mut &rest.last_chunk::<{ Self::BYTES }>()?[..];
        let (now, ran_at) = (take_word(bytes)?, take_word(bytes)?);
        Some(Self { now, ran_at, validity: ValidityWindow::read(bytes)? })
    }
}

impl StepParams {
    /// Returns whether a group whose clock reads `now` accepts the proposed timestamp.
    pub const fn is_clock_skew_acceptable(&self, now: u64) -> bool {
        self.timestamp != 0
            && now.abs_diff(self.timestamp.saturating_add(self.timestamp_age_ms)) <= SKEW_MAX_MS
    }

    /// Returns whether the replies computed during prepare stay correct if the transaction commits at `timestamp`.
    pub const fn are_replies_valid_at(&self, timestamp: u64) -> bool {
        let range = self.validity;
        timestamp == self.timestamp || !range.needs_exact_time && timestamp < range.key_expiry
    }

    /// Appends the encoded step parameters.
    pub fn write(&self, out: &mut Vec<u8>) {
        let words = [self.lock_queue_ticket, self.timestamp, self.timestamp_age_ms];
        out.extend(words.into_iter().flat_map(u64::to_le_bytes));
        out.push(
            u8::from(self.was_blocked)
                | u8::from(self.is_timestamp_confirmed) << 1
                | u8::from(self.is_multi_client) << 2
                | u8::from(self.allows_stale_read) << 3
                | u8::from(self.yields_to_waiters) << 4,
        );
        self.validity.write(out);
    }

    /// Decodes the step parameters from the front of `bytes`.
    pub fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (lock_queue_ticket, timestamp, timestamp_age_ms, [flags]) =
            (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        let [was_blocked, is_timestamp_confirmed, is_multi_client, allows_stale_read] =
            [1, 2, 4, 8].map(|bit| flags & bit != 0);
        Some(Self {
            lock_queue_ticket,
            was_blocked,
            is_multi_client,
            timestamp,
            timestamp_age_ms,
            is_timestamp_confirmed,
            allows_stale_read,
            yields_to_waiters: flags & 16 != 0,
            validity: ValidityWindow::read(bytes)?,
        })
    }
}
