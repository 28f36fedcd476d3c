//! Keeps the entries that another member lacks beyond a snapshot, so that it catches up by what it has missed.
//!
//! Every member keeps such a *trailing log*, because any may lead when the absent one returns. A leader tells its
//! followers up to which entry all members have the log. So a healthy group writes no entry twice, and a member that has
//! heard nothing keeps everything, up to `catch_up_bytes_max`. An absent member that has missed more no longer counts.
//!
//! No promise rests on a trailing log: whatever is lost of it costs a snapshot.
//!
//! Each of a host's lanes may use what the others leave of that limit, and at least an even share. If the size of
//! a snapshot is known, a trailing log grows no larger than the snapshot, which is then the shorter transfer. While a member fetches a
//! snapshot, its group alone may use the limit, or four times the snapshot of a machine in memory if that is more.
//!
//! With less than 256 MiB free, or a `Storage` without `write_trail`, the trailing log stays in memory, within `log_bytes`.
//! During a fetch it then grows to the limit, in memory or through `Storage::spill`. A full disk or a damaged part drops it.

use sunstar_base::{Index, Micros, Time};
use sunstar_raft::{EntriesRequest, Entry, Input};

use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::snapshots::log_bytes_per_group;
use super::state::trail::{PART_BYTES, cost};
use crate::parts::{Record, TrailPart};
use crate::protocol::context::Context;
use crate::protocol::frame::GroupMsg;
use crate::protocol::jobs::{Job, StoredPart};

/// Parts are large enough that this many hold `catch_up_bytes_max`, unless that would exceed `PART_BYTES`.
const PARTS_MAX: u64 = 16 << 10;
/// A machine in memory logs as much as its snapshot before the next one. A transfer may outlast this many of those,
/// even if that exceeds `catch_up_bytes_max`.
const SNAPSHOTS_PER_TRANSFER: u64 = 4;

impl Replica {
    /// Prunes and stores the trailing logs, once per heartbeat interval while the group is active.
    pub(super) fn advance_trails(&mut self, context: &mut Context, work: &mut Backlog) {
        self.snapshots.awaits_trail_check = context.now < self.snapshots.trail_check_at;
        if self.snapshots.awaits_trail_check {
            return;
        }
        self.snapshots.trail_check_at = context.now + context.heartbeat_interval;
        for at in 0..self.lanes.len() {
            self.announce_common_index(context, at);
            self.prune_trail(context, at);
            self.start_trail_job(context, work, at);
        }
    }

    fn announce_common_index(&mut self, context: &mut Context, at: usize) {
        let Lane { raft, trail, .. } = &self.lanes[at];
        if raft.leader() != Some(context.node()) {
            let trail = &mut self.lanes[at].trail;
            (trail.announced_index, trail.overflow_index) = (None, Index::ZERO);
            return;
        }
        let served_by_log = raft.configuration().members().filter_map(|node| {
            let is_away = !self.can_reach(context, node) && !self.snapshots.has_fetching_member();
            raft.match_index(node).filter(|&index| !is_away || index >= trail.overflow_index)
        });
        let index = served_by_log.fold(raft.commit_index(), Index::min);
        let Lane { trail, number: lane, .. } = &mut self.lanes[at];
        let lane = *lane;
        trail.common_index = index;
        if trail.announced_index.replace(index) != Some(index) {
            let own = context.node();
            for node in self.lanes[at].raft.configuration().members().filter(|&it| it != own) {
                self.send(context, node, GroupMsg::CommonIndex { lane, index });
            }
        }
    }

    /// Adds a lane's entries up to `last`, the end of a new snapshot, before Raft forgets them.
    pub(super) fn extend_trail(&mut self, context: &mut Context, at: usize, last: Index) {
        self.announce_common_index(context, at);
        let Lane { raft, trail, .. } = &mut self.lanes[at];
        let first_needed = trail.common_index.min(last).max(raft.first_index());
        let next = trail.recent().back().map_or(first_needed, |entry| entry.index.next());
        if next < first_needed {
            trail.clear();
        }
        let entries = raft.entries_between(next.max(first_needed).previous(), last);
        trail.extend(entries.expect("they are in memory").cloned());
        self.prune_trail(context, at);
    }

    /// Drops the entries that are not needed or do not fit, and tells the storage and Raft what is left.
    fn prune_trail(&mut self, context: &mut Context, at: usize) {
        let bytes_max = self.trail_bytes_max(context, &self.lanes[at]);
        let lane = &mut self.lanes[at];
        lane.trail.keep_needed(bytes_max);
        if context.write_queue.is_disk_full()
            && let Some(last) = lane.trail.clear()
        {
            lane.trim_stored_log(context, last.index, last.term);
        }
        if let Some(index) = lane.trail.recent().front().map(|entry| entry.index.previous())
            && index > lane.trail.trimmed_index
        {
            lane.trail.trimmed_index = index;
            context.write_queue.stage(lane.log, Record::Trim(index));
        }
        let stored_from = lane.trail.first_index().unwrap_or(Index(u64::MAX));
        lane.step_raft(context, Input::Evicted { keep_from: lane.raft.first_index(), stored_from });
    }

    fn trail_bytes_max(&self, context: &Context, Lane { trail, .. }: &Lane) -> u64 {
        let (setting, lanes) = (context.config.catch_up_bytes_max, self.lanes.len() as u64);
        let unused = setting.saturating_sub(context.trail_bytes.get() - trail.bytes());
        let snapshot_bytes = self.snapshots.stored_snapshot.bytes;
        if self.snapshots.has_fetching_member() {
            return unused.max(setting / lanes).max(SNAPSHOTS_PER_TRANSFER * snapshot_bytes);
        }
        let mut bytes = unused.max(setting / lanes / context.group_count.max(1) as u64);
        let in_memory = self.machine.stored().is_none().then_some(snapshot_bytes);
        // Beyond this size, the snapshot is the shorter transfer.
        bytes = bytes.min(in_memory.or(self.machine.disk_snapshot_bytes()).unwrap_or(u64::MAX));
        if context.now < trail.retry_at {
            // The storage takes no parts, so the entries would pile up in memory.
            bytes = bytes.min(log_bytes_per_group(context) / lanes);
        }
        bytes
    }

    fn start_trail_job(&mut self, context: &mut Context, work: &mut Backlog, at: usize) {
        let part_bytes_min = (log_bytes_per_group(context) / 4)
            .max(context.config.catch_up_bytes_max / PARTS_MAX)
            .clamp(1, PART_BYTES);
        let Lane { log, raft, trail, .. } = &mut self.lanes[at];
        let is_large = trail.movable_bytes() >= part_bytes_min && raft.leader().is_some();
        trail.large_since = is_large.then(|| trail.large_since.unwrap_or(context.now));
        if trail.is_busy {
            return;
        }
        // Wait before the first part: under load, the leader is about to report that all members have these entries.
        let is_due = |since: Time| context.now >= since + Micros(context.election_timeout.0 / 2);
        let may_write = context.now >= trail.retry_at;
        let job = if !trail.obsolete.is_empty() {
            Job::RemoveTrail(at, std::mem::take(&mut trail.obsolete))
        } else if may_write && trail.large_since.is_some_and(is_due) {
            let entries = trail.next_part();
            let name = TrailPart {
                log: *log,
                identity: self.founding_record.unique_id,
                first: entries[0].index,
                last: entries[entries.len() - 1].index,
                bytes: entries.iter().map(cost).sum(),
            };
            let may_spill = self.snapshots.has_fetching_member();
            Job::WriteTrail { lane: at, name, entries, may_spill }
        } else {
            self.snapshots.awaits_trail_check |= is_large && may_write;
            return;
        };
        trail.is_busy = true;
        work.start_io_job(context, |_| job);
    }

    pub(super) fn on_trail_written(
        &mut self,
        context: &Context,
        at: usize,
        part: Option<StoredPart>,
    ) {
        match part {
            Some(part) => self.lanes[at].trail.add_part(part),
            None => self.lanes[at].trail.retry_at = context.after_election_timeouts(10),
        }
        self.on_trail_job_done(context, at);
    }

    pub(super) fn on_trail_job_done(&mut self, context: &Context, at: usize) {
        self.lanes[at].trail.is_busy = false;
        self.snapshots.trail_check_at = context.now;
    }

    /// Gives Raft the entries that it wants for its followers, or starts reading them.
    pub(super) fn read_trail(&mut self, context: &mut Context, work: &mut Backlog, at: usize) {
        let lane = &mut self.lanes[at];
        for request in std::mem::take(&mut lane.output.entries_wanted) {
            let entries = lane.trail.read_from_memory(request);
            match lane.trail.part_with(request.from).filter(|_| entries.is_empty()) {
                Some(part) => {
                    work.start_io_job(context, |_| Job::ReadTrail(at, request, part.clone()));
                }
                None => lane.pass_entries(context, request, entries),
            }
        }
    }
}

impl Lane {
    pub(super) fn on_trail_read(
        &mut self,
        context: &Context,
        request: EntriesRequest,
        entries: Vec<Entry>,
    ) {
        self.trail.note_read(request, entries);
        self.pass_entries(context, request, self.trail.read_from_memory(request));
    }

    fn pass_entries(&mut self, context: &Context, request: EntriesRequest, entries: Vec<Entry>) {
        self.step_raft(context, Input::EntriesRead { to: request.to, from: request.from, entries });
    }
}
