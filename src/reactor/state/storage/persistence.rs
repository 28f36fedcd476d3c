//! One log for all groups of the core: what waits for which batch to be durable.
//!
//! Whatever a step wants to happen "after this is durable" waits here: for the batch its records go
//! into, or, if it staged none, for the newest batch already issued. That is more than Raft asks
//! (a vote need not wait for another group's entries) and costs nothing, since batches complete in
//! order anyway.
//!
//! Followers alone can commit an entry. So on a core that also follows busy groups, a leader's own copy waits for the
//! write that their entries need anyway.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Micros, Term, Time};
use sunstar_raft as raft;
use sunstar_wal::{self as wal, BatchNumber};

use super::segment_waits::SegmentWaits;
use crate::convert;
use crate::effects::{Effects, LogWrite, PrepareSegment};
use crate::planted::{PlantedBug, is_planted};

/// After this long without a batch the window is sealed: everything acknowledged is then known to
/// be durable from the log alone, and damage cannot pass for a torn tail.
const IDLE_SEAL_AFTER: Micros = Micros::from_millis(500);

/// How long after a follower's entries more are expected. It is also the longest that a slow
/// follower delays a commit.
const FOLLOWING_FOR: Micros = Micros::from_millis(1);

/// How many bytes of leaders' own copies are worth a write, without waiting for a follower's
/// entries.
const OWN_BYTES_MAX: usize = 64 << 10;

/// The role of the replica that stages entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stager {
    /// A follower, with the time at which it stages them.
    Follower(Time),
    /// A leader that has a majority without itself.
    SpareLeader,
    Other,
}

/// An action that waits until a batch is durable.
#[derive(Debug)]
pub(crate) enum Release {
    /// Sends a message that would reveal what is not durable yet.
    Message(GroupId, raft::Message),
    /// Tells the group's Raft that its log is durable up to here.
    Appended(GroupId, Term, Index),
    /// Removes the snapshots of a group, once the log records that it has left this node.
    Retired(GroupId),
}

/// The core's log, and the actions that wait for its batches.
#[derive(Debug)]
pub(crate) struct Persistence {
    log: wal::Log,
    in_flight_max: usize,
    /// The actions that wait for the records staged now.
    staged: Vec<Release>,
    /// The actions that wait for each issued batch, ascending by batch.
    issued: VecDeque<(BatchNumber, Vec<Release>)>,
    /// The newest batch issued.
    newest: BatchNumber,
    /// Bytes of spare leaders' entries that are staged, and until when they may wait for a follower's.
    own_bytes: usize,
    following_until: Time,
    /// When the window is to be sealed, if it is open.
    seal_at: Option<Time>,
    reserve: wal::Reserve,
    /// Segments to remove.
    removals: Vec<wal::SegmentId>,
    /// Whether the next turn is to write a batch that says which segments were given up.
    announces_releases: bool,
    scratch: Vec<wal::Write>,
    wanted: Vec<wal::SegmentId>,
    /// Batches and bytes issued since start, for the status.
    batches: u64,
    bytes: u64,
    /// Waits for segments since start, for the status.
    waits: SegmentWaits,
    /// The last segment that the disk was told to hurry.
    hurried: Option<wal::SegmentId>,
}

impl Persistence {
    pub(crate) fn new(log: wal::Log, in_flight_max: usize) -> Self {
        assert!(in_flight_max > 0, "without a write in flight nothing is ever durable");
        let newest = log.durable();
        Self {
            log,
            in_flight_max,
            staged: Vec::new(),
            issued: VecDeque::new(),
            newest,
            own_bytes: 0,
            following_until: Time(0),
            seal_at: None,
            reserve: wal::Reserve::default(),
            removals: Vec::new(),
            announces_releases: false,
            scratch: Vec::new(),
            wanted: Vec::new(),
            batches: 0,
            bytes: 0,
            waits: SegmentWaits::default(),
            hurried: None,
        }
    }

    pub(crate) fn log(&self) -> &wal::Log {
        &self.log
    }

    pub(crate) fn log_mut(&mut self) -> &mut wal::Log {
        &mut self.log
    }

    /// Whether the disk could take a batch staged now in this turn.
    pub(crate) fn accepts(&self) -> bool {
        self.log.in_flight() < self.in_flight_max && self.log.staged_bytes() == self.own_bytes
    }

    /// Whether the disk is full: the log has its reserve left and cannot grow.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve.is_full()
    }

    /// Whether the disk is full and half of the reserve is used. The rest is kept for what no group
    /// can do without: terms and votes.
    pub(crate) fn is_reserve_low(&self) -> bool {
        self.reserve.is_low(&self.log)
    }

    /// Stages the records that a Raft step wants durable, and the actions that wait for them.
    /// Empties those parts of `output`.
    pub(crate) fn stage(&mut self, group: GroupId, output: &mut raft::Output, by: Stager) {
        if let Some(hard_state) = output.hard_state.take() {
            let raft::HardState { term, vote } = hard_state;
            self.log.stage_hard_state(group, wal::HardStateRecord { term, vote });
        }
        let (mut last, before) = (None, self.log.staged_bytes());
        for entry in output.entries.drain(..) {
            last = Some((entry.term, entry.index));
            self.log.stage_entry(group, convert::record_of(entry));
        }
        match by {
            Stager::Follower(now) if last.is_some() => self.following_until = now + FOLLOWING_FOR,
            Stager::SpareLeader => self.own_bytes += self.log.staged_bytes() - before,
            Stager::Follower(_) | Stager::Other => {}
        }
        if std::mem::take(&mut output.doubt_ended) {
            self.log.stage_certainty(group);
        }
        for message in output.messages_after_durable.drain(..) {
            self.staged.push(Release::Message(group, message));
        }
        if let Some((term, index)) = last {
            self.staged.push(Release::Appended(group, term, index));
        }
    }

    /// Stages the record that `group` has left this node.
    pub(crate) fn stage_retirement(&mut self, group: GroupId) {
        self.log.stage_retirement(group);
        self.staged.push(Release::Retired(group));
    }

    /// Issues what is staged, as one batch unless it is huge, if the disk can take another write.
    pub(crate) fn issue(&mut self, now: Time, effects: &mut Effects) {
        if !self.may_wait(now) {
            self.own_bytes = 0;
        }
        while self.own_bytes == 0
            && self.log.in_flight() < self.in_flight_max
            && let Some(batch) = self.log.seal(&mut self.scratch)
        {
            self.newest = batch;
            self.batches += 1;
            self.seal_at = Some(now + IDLE_SEAL_AFTER);
        }
        if self.seal_at.is_some_and(|at| at <= now) {
            self.seal_window(now);
        }
        if std::mem::take(&mut self.announces_releases)
            && let Some(batch) = self.log.seal_releases(&mut self.scratch)
        {
            self.newest = batch;
            self.batches += 1;
        }
        self.attach_releases();
        self.hand_out_writes(effects);
        effects.segment_removals.append(&mut self.removals);
        self.want_segments(now, effects);
        self.watch_segments(now, effects);
    }

    /// Notes that a write is durable, and returns the actions that it releases.
    pub(crate) fn written(&mut self, write: wal::WriteId) -> Vec<Release> {
        let durable = self.log.written(write);
        self.release_until(durable)
    }

    /// Takes out the actions that need wait no longer, such as those staged while no write was in
    /// flight.
    pub(crate) fn take_ready(&mut self) -> Vec<Release> {
        let early = is_planted(PlantedBug::ReleasedWhenIssued);
        self.release_until(if early { self.newest } else { self.log.durable() })
    }

    pub(crate) fn segment_failed(&mut self, segment: wal::SegmentId, now: Time) {
        self.reserve.segment_failed(&mut self.log, segment, now);
    }

    pub(crate) fn segment_ready(&mut self, segment: wal::SegmentId) {
        self.reserve.segment_ready(&mut self.log, segment);
    }

    /// Removes spare segments to make room for a snapshot of about `bytes`, which has failed and
    /// will be tried again.
    pub(crate) fn give_way(&mut self, bytes: u64) {
        self.reserve.give_way(&mut self.log, bytes, &mut self.removals);
    }

    /// Notes that a snapshot is durable, so that the log may have its spares again.
    pub(crate) fn snapshot_made(&mut self) {
        self.reserve.snapshot_made();
        self.removals.extend(self.log.give_back_untouched());
    }

    /// Gives back the spare segments by which the log has more than `files_max`, but for the few that any log keeps.
    pub(crate) fn shed_spares(&mut self, files_max: u64) {
        self.removals.extend(std::iter::from_fn(|| self.log.give_back_beyond(files_max)));
        // A segment becomes a spare by the next batch, and an idle log writes none.
        self.announces_releases = self.log.has_releases_beyond(files_max);
    }

    /// When the log next needs a turn.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.announces_releases || !self.removals.is_empty() {
            return Some(Time(0));
        }
        self.seal_at.into_iter().chain(self.reserve.retry_at()).chain(self.write_due()).min()
    }

    /// When the leaders' own copies are written, if no follower's entries have joined them by then.
    pub(crate) fn write_due(&self) -> Option<Time> {
        (self.own_bytes > 0).then_some(self.following_until)
    }

    /// Whether only own copies are staged, and a follower's entries are likely to join them.
    fn may_wait(&self, now: Time) -> bool {
        now < self.following_until
            && self.own_bytes == self.log.staged_bytes()
            && self.own_bytes < OWN_BYTES_MAX
            && self.staged.iter().all(|release| matches!(release, Release::Appended(..)))
    }

    /// Whether nothing is staged, in flight or waiting.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.log.in_flight() == 0
            && !self.log.has_staged()
            && self.staged.is_empty()
            && self.issued.is_empty()
    }

    fn seal_window(&mut self, now: Time) {
        if self.log.in_flight() > 0 || self.log.has_staged() {
            self.seal_at = Some(now + IDLE_SEAL_AFTER);
            return;
        }
        self.seal_at = None;
        if self.log.needs_idle_seal()
            && let Some(batch) = self.log.seal_idle(&mut self.scratch)
        {
            self.newest = batch;
            self.batches += 1;
        }
    }

    /// Ties the waiting actions to the newest batch, once all staged records are in a batch.
    fn attach_releases(&mut self) {
        if self.staged.is_empty() || self.log.has_staged() {
            return;
        }
        let releases = std::mem::take(&mut self.staged);
        match self.issued.back_mut() {
            Some((batch, waiting)) if *batch == self.newest => waiting.extend(releases),
            _ => self.issued.push_back((self.newest, releases)),
        }
    }

    fn hand_out_writes(&mut self, effects: &mut Effects) {
        for wal::Write { write, segment, offset, bytes } in self.scratch.drain(..) {
            self.bytes += bytes.len() as u64;
            effects.log_writes.push(LogWrite { write, segment, offset, bytes });
        }
    }

    fn want_segments(&mut self, now: Time, effects: &mut Effects) {
        self.reserve.segments_wanted(&mut self.log, now, &mut self.wanted);
        effects
            .prepare_segments
            .extend(self.wanted.drain(..).map(|segment| PrepareSegment { segment }));
    }

    /// Has the segment that the log waits for made ready at once, and counts the wait.
    fn watch_segments(&mut self, now: Time, effects: &mut Effects) {
        // While the disk is full, clients' writes are refused until the next segment exists. The
        // log itself does not wait, because it has its reserve.
        let awaited =
            if self.is_full() { self.log.asked_segment() } else { self.log.awaited_segment() };
        if awaited.is_some() && awaited != self.hurried {
            self.hurried = awaited;
            effects.hurried_segment = awaited;
        }
        if self.is_full() {
            self.waits.forget();
            return;
        }
        if let Some(took) = self.waits.observe(awaited.is_some(), now) {
            tracing::warn!(
                took_ms = took.0 / 1_000,
                "nothing was made durable for want of a log segment: the disk is slow to make one"
            );
        }
    }

    fn release_until(&mut self, durable: BatchNumber) -> Vec<Release> {
        let mut ready = Vec::new();
        while self.issued.front().is_some_and(|(batch, _)| *batch <= durable) {
            let (_, mut releases) = self.issued.pop_front().expect("looked at above");
            if ready.is_empty() {
                ready = releases;
            } else {
                ready.append(&mut releases);
            }
        }
        ready
    }

    /// Batches and bytes issued since start, and the waits for segments.
    pub(crate) fn totals(&self) -> (u64, u64, SegmentWaits) {
        (self.batches, self.bytes, self.waits)
    }
}

#[cfg(test)]
mod tests;
