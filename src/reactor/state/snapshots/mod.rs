//! The snapshots that a core is writing, sending and restoring.

pub(crate) mod outgoing;
pub(crate) mod receiving;
mod source;
pub(crate) mod spool;
pub(crate) mod stream;
pub(crate) mod throttle;

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_kv::{GarbageQueue, Machine};
use sunstar_pool::SpoolTask;

use self::outgoing::OutgoingSnapshots;
use self::receiving::SnapshotReceiver;
use self::stream::{LoadedSnapshot, SnapshotStream};
use self::throttle::SnapshotThrottle;
use super::memory::image_cost::{CowImageMemoryCost, CowImagePurpose, retains_much};
use crate::effects::{Effects, SnapshotWrite};

/// The delay before the next snapshot after one has failed on a full disk.
const SNAPSHOT_RETRY_AFTER: Micros = Micros::from_secs(1);

#[derive(Default)]
pub(crate) struct IncomingSnapshot {
    pub receiver: Option<Box<SnapshotReceiver>>,
    /// Whether a spool has failed since the last install, so that the next transfer should do without one.
    pub has_spool_failed: bool,
}

impl IncomingSnapshot {
    pub(crate) fn is_active(&self) -> bool {
        self.receiver.is_some()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.receiver.as_deref().map_or(0, SnapshotReceiver::memory_bytes)
    }
}

#[derive(Default)]
pub(crate) struct Snapshots {
    pub write_job: Option<WriteJob>,
    /// Whether the previous chunk of `write_job` is on disk, so that the next one is due.
    pub is_chunk_due: bool,
    /// Until when the rate limit delays the next chunk of the snapshot being written.
    throttled_until: Option<Time>,
    /// The earliest time of the next snapshot, after the disk had no room for the last one.
    retry_at: Option<Time>,
    /// Received states that wait for their turn to be written.
    pub pending_installs: VecDeque<PendingInstall>,
    /// The round-robin queue of groups that have received snapshot chunks to load. No group is listed twice.
    pub restore_queue: VecDeque<GroupId>,
    /// Snapshots on their way to followers.
    pub outgoing: OutgoingSnapshots,
    /// The operations on spools that the driver gets at the end of the turn.
    pub spool_tasks: Vec<SpoolTask>,
    /// Groups whose snapshot files are to be removed.
    pending_file_removals: Vec<GroupId>,
    /// Snapshots finished since start, for the status.
    finished_count: u64,
}

impl Snapshots {
    /// Returns when snapshots next have work to do: immediately while received chunks wait to be restored.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if !self.restore_queue.is_empty() {
            return Some(Time(0));
        }
        self.outgoing.deadline().into_iter().chain(self.retry_at).chain(self.throttled_until).min()
    }

    /// Passes the states that finished transfers held to `garbage`, to be freed, and removes their spools.
    pub(crate) fn free_ended_transfers(&mut self, garbage: &mut GarbageQueue) {
        for source in self.outgoing.take_ended_sources() {
            source.discard(garbage, &mut self.spool_tasks);
        }
    }

    /// Gives `group` a turn at restoring its received chunks.
    pub(crate) fn schedule_restore(&mut self, group: GroupId) {
        if !self.restore_queue.contains(&group) {
            self.restore_queue.push_back(group);
        }
    }

    /// Queues the removal of the snapshot files of `groups`.
    pub(crate) fn remove(&mut self, groups: &[GroupId]) {
        self.pending_file_removals.extend_from_slice(groups);
    }

    pub(crate) fn drain_into_effects(&mut self, effects: &mut Effects) {
        effects.snapshot_removals.append(&mut self.pending_file_removals);
        effects.spool_tasks.append(&mut self.spool_tasks);
    }

    pub(crate) fn finished_count(&self) -> u64 {
        self.finished_count
    }

    /// Whether a snapshot of `group` is being written, or queued for that.
    pub(crate) fn is_writing(&self, group: GroupId) -> bool {
        self.write_job.as_ref().is_some_and(|job| job.group == group)
            || self.pending_installs.iter().any(|install| install.snapshot.group == group)
    }

    /// Whether a snapshot write may start: none is running, and the backoff after a full disk is over.
    pub(crate) fn can_start_write(&mut self, now: Time) -> bool {
        self.retry_at.take_if(|until| *until <= now);
        self.write_job.is_none() && self.retry_at.is_none()
    }

    /// The most bytes of state that the snapshots being written or sent may hold, if all of it is
    /// overwritten meanwhile.
    pub(crate) fn retained_bytes_max(&self) -> u64 {
        let job = self.write_job.as_ref().map_or(0, |job| job.snapshot_stream.retained_bytes_max());
        job + self.outgoing.retained_bytes_max()
    }

    /// Whether snapshots are being written or sent.
    pub(crate) fn holds_cow_images(&self) -> bool {
        self.write_job.is_some() || !self.outgoing.is_empty()
    }

    /// Appends to `costs` the copy-on-write memory of each snapshot being written or sent, remeasuring `pages`.
    pub(crate) fn measure_cow_images<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<CowImageMemoryCost>,
    ) {
        // Skip a snapshot received from the leader: nothing modifies its state, so it causes no copy-on-write cost.
        if let Some(job) = &mut self.write_job
            && matches!(job.purpose, WritePurpose::Compaction)
        {
            let bytes = job.snapshot_stream.measure_retained_bytes(state(job.group), pages);
            job.throttle.take_if(|_| retains_much(bytes, job.snapshot_stream.retained_bytes_max()));
            // Never abort this snapshot to save memory: log compaction needs it, and the disk write always progresses.
            costs.push(CowImageMemoryCost {
                group: job.group,
                purpose: CowImagePurpose::Disk,
                bytes,
                worst_case_bytes: job.snapshot_stream.retained_bytes_max(),
                is_undroppable: true,
            });
        }
        self.outgoing.measure_cow_images(now, state, pages, costs);
    }

    pub(crate) fn set_throttle(&mut self, throttle: SnapshotThrottle) {
        self.write_job.iter_mut().for_each(|job| job.throttle = Some(throttle));
    }

    /// Returns whether the rate limit delays writing the snapshot's next chunk. `logged`: the bytes written to the log
    /// since startup. There is no limit if `is_urgent`, or if a leader's snapshot is waiting to be written next.
    pub(crate) fn throttle_next_chunk(&mut self, now: Time, logged: u64, is_urgent: bool) -> bool {
        self.throttled_until =
            self.write_job.as_mut().filter(|_| self.is_chunk_due).and_then(|job| {
                job.throttle.take_if(|_| is_urgent || !self.pending_installs.is_empty());
                Some(job.throttle?.next_write_at(job.offset, logged)).filter(|&due| now < due)
            });
        self.throttled_until.is_some()
    }

    /// Issues the disk write for the current snapshot's next chunk, if the previous chunk's write has completed.
    pub(crate) fn write_due_chunk(&mut self, effects: &mut Effects) {
        let Some(job) = self.write_job.as_mut().filter(|_| self.is_chunk_due) else { return };
        self.is_chunk_due = false;
        let (bytes, last) = job.snapshot_stream.next_chunk();
        let offset = job.offset;
        job.offset += bytes.len() as u64;
        job.at_end = last;
        let (snapshot, group, index) = (job.snapshot_id, job.group, job.snapshot_stream.meta.index);
        effects.snapshot_writes.push(SnapshotWrite { snapshot, group, index, offset, bytes, last });
    }

    /// Records that a chunk was written. Returns the snapshot once it is whole and durable.
    pub(crate) fn chunk_written(&mut self, number: u64) -> Option<WriteJob> {
        let job = self.write_job.take_if(|job| job.snapshot_id == number && job.at_end);
        self.finished_count += u64::from(job.is_some());
        self.is_chunk_due = self.write_job.as_ref().is_some_and(|job| job.snapshot_id == number);
        job
    }

    /// Records that writing a chunk failed on a full disk. Returns the aborted snapshot job.
    pub(crate) fn chunk_failed(&mut self, now: Time, number: u64) -> Option<WriteJob> {
        let job = self.write_job.take_if(|job| job.snapshot_id == number)?;
        self.is_chunk_due = false;
        self.retry_at = Some(now + SNAPSHOT_RETRY_AFTER);
        Some(job)
    }
}

/// A snapshot being written to this node's disk; one at a time on a core.
pub(crate) struct WriteJob {
    pub snapshot_id: u64,
    pub group: GroupId,
    pub purpose: WritePurpose,
    pub snapshot_stream: SnapshotStream,
    pub offset: u64,
    /// Whether the write of the snapshot's last chunk has been issued.
    pub at_end: bool,
    /// The rate limit of this snapshot's writes; `None` for full speed.
    pub throttle: Option<SnapshotThrottle>,
}

pub(crate) enum WritePurpose {
    /// The snapshot compacts the log, so that segments can be freed.
    Compaction,
    /// The snapshot was received to replace the replica's lagging or diverged state.
    Install(Box<PendingInstall>),
}

/// A received state that replaces the replica's once it is durable.
pub(crate) struct PendingInstall {
    pub from: NodeId,
    /// The ID of the snapshot transfer in which this state was received.
    pub transfer_id: u64,
    /// The bytes of the transfer, which are acknowledged when the state is installed.
    pub bytes: u64,
    pub snapshot: LoadedSnapshot,
}
