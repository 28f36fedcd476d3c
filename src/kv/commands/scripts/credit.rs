//! A script's limits grow with the data that it handles, from cluster version 4 on.
//!
//! The limits exist to end a script that never would. One that reads much data needs room for it, and one that keeps
//! removing data is not in an endless loop. Both amounts are bounded by what the group held when the script began.

use sunstar_lua::Credit;
use sunstar_meter as meter;

use crate::calls::keyspace::Keyspace;

/// Bytes that Lua takes for one byte of a reply, if its elements are short.
const BYTES_PER_REPLY_BYTE: u64 = 10;

/// Replies earn a script at most `STATE_COPIES_MAX` times the group's size, and at most `MEMORY_MAX` bytes.
const STATE_COPIES_MAX: u64 = 4;
const MEMORY_MAX: u64 = 2 << 30;

/// A removal earns this share of a call's work: 8,000 instructions, or about twenty simple commands.
const REMOVALS_PER_CALL: u64 = 50_000;

/// The smallest credits that are worth passing to the interpreter.
const MEMORY_STEP: u64 = 1 << 20;
const REMOVALS_PER_STEP: u64 = 64;

/// What one script has earned.
pub(super) struct Account {
    /// The credit that the interpreter has not taken yet.
    due: Credit,
    /// The memory that replies have earned. It exceeds neither [`Self::earnable`] nor `room`.
    memory_earned: u64,
    room: u64,
    /// The group's size when the script began, and whether what the call unpacks from streams adds to that size.
    data_bytes: u64,
    credits_unpacked: bool,
    /// What a removal earns, and all that removals have earned. The latter never exceeds the work done, so a script that
    /// stops removing ends as soon as any other.
    removal_work: u64,
    work_earned: u64,
    /// The smallest that the state has been during the script.
    lowest_bytes: i64,
}

impl Account {
    pub(super) fn new(space: &Keyspace<'_>) -> Self {
        let state = space.state();
        // Between two collections a script may have twice its limit.
        let room =
            if space.charges_working_memory() { space.room_left() as u64 / 2 } else { MEMORY_MAX };
        Self {
            due: Credit::default(),
            memory_earned: 0,
            room,
            data_bytes: state.data_bytes(),
            credits_unpacked: space.credits_unpacked(),
            removal_work: space.limits.work_max / REMOVALS_PER_CALL,
            work_earned: 0,
            lowest_bytes: state.nominal_bytes(),
        }
    }

    /// Credits the script for a command whose reply has `reply_bytes`.
    pub(super) fn note_command(&mut self, space: &Keyspace<'_>, reply_bytes: usize) {
        let left = self.earnable().min(self.room).saturating_sub(self.memory_earned);
        let memory = (BYTES_PER_REPLY_BYTE * reply_bytes as u64).min(left);
        self.memory_earned += memory;
        self.due.memory += memory;
        let bytes = space.state().nominal_bytes();
        if bytes < self.lowest_bytes {
            let work = self.removal_work.min(meter::used().saturating_sub(self.work_earned));
            meter::extend_call(work);
            self.due.work += work;
            (self.lowest_bytes, self.work_earned) = (bytes, self.work_earned + work);
        }
    }

    /// Whether a larger allowance would have let the script hold more.
    pub(super) fn lacks_room(&self) -> bool {
        self.room < self.earnable() && self.memory_earned == self.room
    }

    /// The most memory that replies can earn, given enough room.
    fn earnable(&self) -> u64 {
        let unpacked = if self.credits_unpacked { meter::unpacked() as u64 } else { 0 };
        (STATE_COPIES_MAX * (self.data_bytes + unpacked)).min(MEMORY_MAX)
    }

    pub(super) fn take(&mut self) -> Option<Credit> {
        let is_worthwhile =
            self.due.memory >= MEMORY_STEP || self.due.work > REMOVALS_PER_STEP * self.removal_work;
        is_worthwhile.then(|| std::mem::take(&mut self.due))
    }
}
