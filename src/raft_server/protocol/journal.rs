//! Gathers the records of all groups into writes, and holds back what must wait until they are durable.
//!
//! One write is in flight at a time. The next one grows meanwhile, so writes get larger with the load.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Micros, Term, Time};
use sunstar_raft::hosting::Fitness;
use sunstar_raft::{Doubt, HardState, Message};

use super::deadline::NEVER;
use crate::api::config::COMMAND_BYTES_MAX;
use crate::parts::Record;

/// Bytes of staged entries, past which this host proposes nothing. At twice as many it takes no commands from leaders.
const STAGED_BYTES_MAX: usize = 16 << 20;
/// Bytes of commands that a full disk still takes, so that those in flight can be committed and reads go on. After the last
/// of them it takes as much again of the entries that leaders need, and then only votes.
const RESERVE_BYTES: usize = 4 << 20;
/// What a write takes of the reserve besides its entries, since a disk writes whole blocks.
const WRITE_BYTES: usize = 4 << 10;

/// What a group does once all records before it are durable.
pub(super) enum Sequel {
    /// A lane sends its votes and acknowledgements, and counts its own last entry.
    Lane { lane: u16, messages: Vec<Message>, last: Option<(Term, Index)> },
    /// The group takes the next step of its start or its end.
    Flushed,
}

#[derive(Default)]
pub(super) struct Journal {
    staged: Vec<(GroupId, Record)>,
    /// The sequels that wait for the staged records.
    after_staged: Vec<(GroupId, Sequel)>,
    /// While a write is in flight, the sequels that wait for it.
    after_write: Option<Vec<(GroupId, Sequel)>>,
    ready: VecDeque<(GroupId, Sequel)>,
    staged_bytes: usize,
    /// When the last write began, and since when this host has been running beside it.
    began_at: Time,
    timed_from: Time,
    is_stalled: bool,
    /// Set during a stall, and for a while after it.
    slow_until: Option<Time>,
    /// While the disk is full: the bytes that the log has taken since.
    reserve_used: Option<usize>,
    /// The writes that have completed, and the time that they took.
    pub writes: u64,
    pub write_time: Micros,
}

impl Journal {
    pub(super) fn stage(&mut self, log: GroupId, record: Record) {
        if let Record::Entry(entry) = &record {
            self.staged_bytes += entry.cost();
            self.reserve_used = self.reserve_used.map(|used| used + entry.cost());
        }
        self.staged.push((log, record));
    }

    /// Makes a log empty after this place, whatever was stored under its name.
    pub(super) fn begin_log(
        &mut self,
        log: GroupId,
        term: Term,
        index: Index,
        doubt: Option<Doubt>,
    ) {
        self.stage(log, Record::Reset { index, term });
        self.stage(log, Record::HardState(HardState { term, vote: None }));
        self.stage(log, Record::Doubt(doubt));
    }

    /// Sequels come back from [`Self::take_sequel`] in the order given.
    pub(super) fn then(&mut self, group: GroupId, sequel: Sequel) {
        if !self.staged.is_empty() {
            self.after_staged.push((group, sequel));
        } else if let Some(after_write) = &mut self.after_write {
            after_write.push((group, sequel));
        } else {
            self.ready.push_back((group, sequel));
        }
    }

    pub(super) fn take_records(&mut self, now: Time) -> Option<Vec<(GroupId, Record)>> {
        if self.after_write.is_some() || self.staged.is_empty() {
            return None;
        }
        (self.staged_bytes, self.began_at, self.timed_from) = (0, now, now);
        self.reserve_used = self.reserve_used.map(|used| used + WRITE_BYTES);
        self.after_write = Some(std::mem::take(&mut self.after_staged));
        Some(std::mem::take(&mut self.staged))
    }

    pub(super) fn written(&mut self, now: Time) {
        self.is_stalled = false;
        self.writes += 1;
        self.write_time.0 += now.since(self.began_at).0;
        self.ready.extend(self.after_write.take().expect("a write was in flight"));
    }

    /// Looks at the disk, once in a turn.
    pub(super) fn review(&mut self, now: Time, election_timeout: Micros, is_full: bool) {
        self.reserve_used = is_full.then(|| self.reserve_used.unwrap_or(0));
        // A host that stood still itself may not have submitted the write, or seen its end.
        if now.since(self.stalls_at(election_timeout)).0 > election_timeout.0 / 2 {
            self.timed_from = now;
        }
        self.is_stalled |= now >= self.stalls_at(election_timeout);
        if self.is_stalled {
            self.slow_until = Some(Fitness::unfit_until(now, election_timeout));
        }
        self.slow_until.take_if(|until| *until <= now);
    }

    /// When the write in flight comes to count as stalled.
    pub(super) fn stalls_at(&self, election_timeout: Micros) -> Time {
        if self.after_write.is_some() && !self.is_stalled {
            Fitness::stalls_at(self.timed_from, election_timeout)
        } else {
            NEVER
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.reserve_used.is_some()
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slow_until.is_some()
    }

    pub(super) fn has_room(&self) -> bool {
        !self.is_stalled && self.staged_bytes < STAGED_BYTES_MAX
    }

    pub(super) fn fitness(&self) -> Fitness {
        if self.is_stalled {
            Fitness::Stalled
        } else if self.reserve_used >= Some(2 * RESERVE_BYTES + COMMAND_BYTES_MAX) {
            Fitness::Exhausted
        } else if self.staged_bytes >= 2 * STAGED_BYTES_MAX
            || self.reserve_used >= Some(RESERVE_BYTES)
        {
            Fitness::Saturated
        } else if self.is_full() || self.is_slow() {
            Fitness::Unfit
        } else {
            Fitness::Fit
        }
    }

    pub(super) fn take_sequel(&mut self) -> Option<(GroupId, Sequel)> {
        self.ready.pop_front()
    }
}
