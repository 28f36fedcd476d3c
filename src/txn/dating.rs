//! Gives a transaction one timestamp, in Unix milliseconds, although each group has its own clock.
//!
//! The coordinator proposes the timestamp, and every slot runs its commands at it. A key may expire, visibly to other
//! clients, before the last key is locked. The primary slot then advances the timestamp to the locking time and the
//! slots are prepared again. Locked keys do not change, so this terminates.

use crate::encoding::{take, take_word};

/// A group whose clock differs more than this from the proposed timestamp uses its own, to keep TTLs correct.
pub const SKEW_MAX_MS: u64 = 250;

/// The time interval in which the replies to a transaction's commands are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidityWindow {
    /// The time at which the transaction locked its last key, in Unix milliseconds.
    pub locked_at: u64,
    /// The earliest expiry of the keys that the commands accessed.
    pub expiry: u64,
    /// Whether a command's result depends on the transaction's exact timestamp, not just on which keys have expired.
    pub is_dated: bool,
}

/// The clock readings that a slot appends to its response to the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepTimes {
    /// The current time on the group's clock.
    pub now: u64,
    /// The transaction timestamp at which the slot ran its commands, in Unix milliseconds.
    pub ran_at: u64,
    /// The range of transaction timestamps for which the commands' replies stay correct, given key expiry.
    pub validity: ValidityWindow,
}

/// Extra parameters sent after the [`Transaction`](crate::Transaction) in a step. Ignored before cluster version 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the format")]
pub struct StepParams {
    /// Identifies the transaction's lock queue entries. All attempts use the same ticket.
    pub ticket: u64,
    /// Whether the transaction runs the command of a blocked client that was woken and has a key reserved for it.
    pub is_woken: bool,
    /// Whether several clients' calls share the transaction. No call may then use a key that an earlier call has added
    /// an element to for a blocked client.
    pub is_multi_client: bool,
    /// The proposed timestamp in Unix milliseconds, or 0 if the coordinator knows no group's clock.
    pub timestamp: u64,
    /// The milliseconds that have passed since the transaction's proposed timestamp.
    pub elapsed_ms: u64,
    /// Whether the primary slot has confirmed `timestamp` as the time at which the transaction runs.
    pub timestamp_confirmed: bool,
    /// Whether the step is a read that is validated later, so a leader may answer without confirming its leadership.
    pub allows_stale_read: bool,
    /// The range of transaction timestamps for which the replies of all slots prepared so far stay correct.
    pub validity: ValidityWindow,
}

impl Default for ValidityWindow {
    fn default() -> Self {
        Self { locked_at: 0, expiry: u64::MAX, is_dated: false }
    }
}

impl ValidityWindow {
    /// Returns the intersection of two validity intervals.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        Self {
            locked_at: self.locked_at.max(other.locked_at),
            expiry: self.expiry.min(other.expiry),
            is_dated: self.is_dated || other.is_dated,
        }
    }

    /// Drops the lock and expiry times, for a slot that ran on its own clock instead of at the transaction's timestamp.
    /// Other slots cannot compare such times with theirs.
    #[must_use]
    pub fn without_bounds(self) -> Self {
        Self { is_dated: self.is_dated || self.expiry != u64::MAX, ..Self::default() }
    }

    /// Returns whether one of the transaction's keys expired before all of them were locked.
    pub const fn expired_before_lock(self) -> bool {
        self.expiry <= self.locked_at
    }

    /// Encodes this time interval and appends it to `out`.
    pub fn write(self, out: &mut Vec<u8>) {
        out.extend(self.locked_at.to_le_bytes());
        out.extend(self.expiry.to_le_bytes());
        out.push(self.is_dated.into());
    }

    /// Decodes a validity interval from the front of `bytes`.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (locked_at, expiry, [is_dated]) = (take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        Some(Self { locked_at, expiry, is_dated: is_dated != 0 })
    }
}

impl StepTimes {
    /// The size of an encoded `StepTimes`, in bytes.
    pub const BYTES: usize = 33;

    /// The flag in the first byte of a slot's answer which indicates that timestamps are appended to the answer.
    pub const PRESENT_BIT: u8 = 16;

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
        Some(Self { now, ran_at, validity: ValidityWindow::decode(bytes)? })
    }
}

impl StepParams {
    /// Returns whether a group whose clock reads `now` accepts the proposed timestamp.
    pub const fn is_within_skew(&self, now: u64) -> bool {
        self.timestamp != 0
            && now.abs_diff(self.timestamp.saturating_add(self.elapsed_ms)) <= SKEW_MAX_MS
    }

    /// Returns whether the replies of the slots prepared so far stay correct if the transaction runs at `timestamp`.
    pub const fn is_valid_at(&self, timestamp: u64) -> bool {
        timestamp == self.timestamp || !self.validity.is_dated && timestamp < self.validity.expiry
    }

    /// Appends the encoded step parameters.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend(
            [self.ticket, self.timestamp, self.elapsed_ms].into_iter().flat_map(u64::to_le_bytes),
        );
        out.push(
            u8::from(self.is_woken)
                | u8::from(self.timestamp_confirmed) << 1
                | u8::from(self.is_multi_client) << 2
                | u8::from(self.allows_stale_read) << 3,
        );
        self.validity.write(out);
    }

    /// Decodes the step parameters from the front of `bytes`.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (ticket, timestamp, elapsed_ms, [flags]) =
            (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?, take(bytes)?);
        let [is_woken, timestamp_confirmed, is_multi_client, allows_stale_read] =
            [1, 2, 4, 8].map(|bit| flags & bit != 0);
        Some(Self {
            ticket,
            is_woken,
            is_multi_client,
            timestamp,
            elapsed_ms,
            timestamp_confirmed,
            allows_stale_read,
            validity: ValidityWindow::decode(bytes)?,
        })
    }
}
