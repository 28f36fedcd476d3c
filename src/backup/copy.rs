//! Copies a cluster's changes into a backup, up to a new restore point.

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, Slot, WallTime};
use sunstar_wire::backup::{
    BackupStep, FETCH_SLOTS_MAX, FetchReply, FetchRequest, SNAPSHOT_IDLE_TIMEOUT,
};

use crate::cut::{ConsistentCut, ConsistentCutFinder};
use crate::files::{BackupIds, BackupWriter, FILE_TARGET_BYTES, FileError, RestorePoint, Verifier};
use crate::io::{
    BackupError, BackupIo, PendingSummary, Progress, ReplicaId, Request, request_replicas,
};
use crate::source_queue::SourceQueue;

/// The most files that are checked while the next is fetched.
const UNVERIFIED_FILES_MAX: usize = 4;

/// A backup that is being written. Each further copy of the cluster's changes adds a restore point to it.
pub struct Backup {
    id: u64,
    writer: BackupWriter,
    /// The sealed files that are not stored yet, oldest first, each with its number.
    unverified_files: VecDeque<(u64, Box<dyn PendingSummary>)>,
    /// Who has sent each piece of those files and of the open one.
    piece_sources: VecDeque<ReplicaId>,
    cut_finder: ConsistentCutFinder,
    /// Each group's log index in the latest cluster-wide consistent snapshot that this backup process took.
    log_indexes: VecMap<GroupId, Index>,
    /// Whether the next copy is expected to be the only one. False once one has begun: a backup that fails repeatedly
    /// needs the replicas to keep what they have sent, or each attempt would copy everything again.
    expects_single_copy: bool,
}

/// The slots that remain to be copied from one replica.
#[derive(Default)]
struct CopyTask {
    remaining_slots: VecDeque<Slot>,
    /// The sequence number of the next piece to fetch for the slot being copied, the first in `slots`.
    next_piece_number: u64,
}

impl Backup {
    /// Begins a backup. Its first file is empty, and makes the backup's ID durable before any replica receives it.
    ///
    /// # Errors
    /// If the file cannot be stored.
    pub fn create(host: &mut dyn BackupIo, identity: BackupIds) -> Result<Self, BackupError> {
        let mut backup = Self::resume(Verifier::from_backup_ids(identity));
        backup.expects_single_copy = host.wants_single_cut();
        backup.seal_file(host)?;
        backup.sync(host)?;
        Ok(backup)
    }

    /// Continues a backup whose files have all been read by the verifier `chain`.
    pub fn resume(chain: Verifier) -> Self {
        let id = chain.backup_ids().backup_id;
        let writer = BackupWriter::new(chain);
        let cut_finder = ConsistentCutFinder::new(id);
        Self {
            id,
            writer,
            unverified_files: VecDeque::new(),
            piece_sources: VecDeque::new(),
            cut_finder,
            log_indexes: VecMap::new(),
            expects_single_copy: false,
        }
    }

    /// Adds a restore point: finds a consistent state of the cluster, and stores the changes up to it.
    ///
    /// # Errors
    /// If the cluster or the store fails.
    pub fn add_restore_point(
        &mut self,
        host: &mut dyn BackupIo,
    ) -> Result<RestorePoint, BackupError> {
        let moment = self.cut_finder.find_consistent_cut(host)?;
        self.check_log_indexes_monotonic(&moment)?;
        let copied = self.copy_slots(host, &moment);
        // Sync even after a transient failure, so that the copied data survives if the caller gives up.
        if !matches!(copied, Err(BackupError::Fatal(_))) {
            self.sync(host)?;
        }
        copied?;
        if self.writer.verifier().is_restoring()
            && let Some(refusal) = host.refusal_amid_restore()
        {
            // Keep the pinned snapshot if a retry is possible, so that the retry copies only later changes.
            let may_retry = matches!(refusal, BackupError::Transient(_));
            self.cut_finder.release_older_snapshots(host, u8::from(may_retry));
            return Err(refusal);
        }
        let dates =
            Slot::all().zip(&moment.source_replica_by_slot).map(|(slot, holder)| (slot, holder.1));
        let cut = self.writer.push_restore_point(moment.time, dates.collect());
        let cut = cut.map_err(|damage| BackupError::Fatal(damage.to_string()))?;
        self.seal_file(host)?;
        self.sync(host)?;
        self.cut_finder.release_older_snapshots(host, 1);
        Ok(cut)
    }

    /// Sets the users and settings for later restore points. The `BackupIo` implementation must
    /// [`compress_file`](crate::compress_file) all further files.
    pub fn set_settings(&mut self, roster: &[u8]) {
        self.writer.push_settings(roster);
    }

    /// Lets the replicas free their pinned snapshots. A later restore point must copy every changed slot in full.
    pub fn release_snapshots(self, host: &mut dyn BackupIo) {
        self.cut_finder.release_older_snapshots(host, 0);
    }

    /// Fails if a group's log index is lower than in the backup's previous snapshots. Snapshots are linearizable, so
    /// the cluster must have been rebuilt or lost writes, and its state must not become the newest restore point.
    fn check_log_indexes_monotonic(&mut self, cut: &ConsistentCut) -> Result<(), BackupError> {
        for (ReplicaId { group, .. }, pin) in &cut.snapshots {
            if self.log_indexes.insert(*group, pin.index).is_some_and(|last| pin.index < last) {
                return Err(BackupError::Fatal(format!(
                    "{group} has lost writes since the last cut, as in a cluster that was rebuilt; keep this backup, and \
                     choose a new location"
                )));
            }
        }
        Ok(())
    }

    fn copy_slots(
        &mut self,
        host: &mut dyn BackupIo,
        cut: &ConsistentCut,
    ) -> Result<(), BackupError> {
        let is_last_cut = std::mem::take(&mut self.expects_single_copy);
        let mut tasks = self.plan_copy_tasks(cut);
        let mut slots_left: usize = tasks.values().map(|task| task.remaining_slots.len()).sum();
        let (mut rotation, mut renewed) = (SourceQueue::default(), cut.time);
        tasks.keys().for_each(|&source| rotation.push_back(source));
        while let Some(shares) =
            rotation.take_next(host.exchange_bytes_max(), host.node_bytes_max())
        {
            let sources: Vec<_> = shares.keys().copied().collect();
            let responses = request_replicas(host, &sources, |source| {
                let (CopyTask { remaining_slots: slots, next_piece_number }, index) =
                    (&tasks[&source], cut.snapshots[&source].index);
                let stored = |&slot| (slot, self.writer.verifier().content_hash(slot));
                let slots = slots.iter().take(FETCH_SLOTS_MAX).map(stored).collect();
                let fetch = FetchRequest {
                    index,
                    bytes: shares[&source],
                    next_piece: *next_piece_number,
                    slots,
                    is_last_cut,
                };
                Request::Backup(self.id, BackupStep::Fetch(fetch))
            });
            let (mut paced, mut is_urgent) = (VecMap::<NodeId, usize>::new(), false);
            for (source, response) in sources.into_iter().zip(responses) {
                let task = tasks.get_mut(&source).expect("each turn has its task");
                let (response, before) = (response?, task.remaining_slots.len());
                let bytes = self.store_fetched_pieces(host, source, task, &response.step_result)?;
                is_urgent |= response.needs_full_speed_copy;
                *paced.entry(source.node).or_default() += bytes;
                slots_left -= before - task.remaining_slots.len();
                if task.remaining_slots.len() == before {
                    rotation.push_front(source);
                } else if !task.remaining_slots.is_empty() {
                    rotation.push_back(source);
                }
            }
            if is_urgent {
                paced.clear();
            }
            let busiest_node_bytes = paced.values().copied().max().unwrap_or(0);
            let full_copy_bytes = paced.values().sum();
            host.progress(Progress { slots_left, full_copy_bytes, busiest_node_bytes })?;
            self.store_verified_files(host, UNVERIFIED_FILES_MAX)?;
            self.renew_snapshot_pins(host, &mut renewed);
        }
        Ok(())
    }

    /// Returns the slots to copy from each replica, skipping groups whose content the backup already has.
    fn plan_copy_tasks(&self, cut: &ConsistentCut) -> VecMap<ReplicaId, CopyTask> {
        let mut tasks: VecMap<ReplicaId, CopyTask> = VecMap::new();
        for (slot, (source, _)) in Slot::all().zip(&cut.source_replica_by_slot) {
            tasks.entry(*source).or_default().remaining_slots.push_back(slot);
        }
        tasks.retain(|source, task| {
            let stored =
                task.remaining_slots.iter().map(|&slot| self.writer.verifier().content_hash(slot));
            stored.fold(0, u64::wrapping_add) != cut.snapshots[source].content_hash
        });
        tasks
    }

    /// Adds one response's slot data to the backup. Returns the bytes of full slot copies, excluding incremental ones.
    fn store_fetched_pieces(
        &mut self,
        host: &mut dyn BackupIo,
        source: ReplicaId,
        task: &mut CopyTask,
        response: &[u8],
    ) -> Result<usize, BackupError> {
        let fetched = FetchReply::parse(response).map_err(|error| source.transient_error(error))?;
        let mut whole_bytes = 0;
        for bytes in fetched.pieces {
            let piece =
                self.writer.push_piece(bytes).map_err(|it| corruption_error(source, &it))?;
            self.piece_sources.push_back(source);
            task.next_piece_number = if piece.ends_round { 0 } else { piece.sequence + 1 };
            whole_bytes += if piece.hash_before == 0 { bytes.len() } else { 0 };
            if self.writer.buffered_bytes() >= FILE_TARGET_BYTES {
                self.seal_file(host)?;
            }
        }
        task.remaining_slots.drain(..task.remaining_slots.len().min(fetched.slots_done.into()));
        Ok(whole_bytes)
    }

    /// Periodically renews the replicas' pinned snapshots, so that none expires during a long copy.
    fn renew_snapshot_pins(&self, host: &mut dyn BackupIo, renewed: &mut WallTime) {
        if host.now().0.abs_diff(renewed.0) > SNAPSHOT_IDLE_TIMEOUT.0 / 8 {
            *renewed = host.now();
            self.cut_finder.release_older_snapshots(host, u8::MAX);
        }
    }

    fn seal_file(&mut self, host: &mut dyn BackupIo) -> Result<(), BackupError> {
        let (number, bytes) = self.writer.seal();
        self.unverified_files.push_back((number, host.summarize(bytes)?));
        self.store_verified_files(host, UNVERIFIED_FILES_MAX)
    }

    /// Waits until all sealed files are verified and durable.
    fn sync(&mut self, host: &mut dyn BackupIo) -> Result<(), BackupError> {
        self.store_verified_files(host, 0)?;
        host.sync()
    }

    /// Verifies and stores the oldest sealed files that are hashed, and waits for more while over `left` remain.
    fn store_verified_files(
        &mut self,
        host: &mut dyn BackupIo,
        left: usize,
    ) -> Result<(), BackupError> {
        let files = &mut self.unverified_files;
        while let is_behind = files.len() > left
            && let Some((number, summary)) = files.pop_front_if(|it| is_behind || it.1.is_ready())
        {
            let (file, sources) = (summary.wait(), &mut self.piece_sources);
            let verified = self.writer.verify_sealed(&file);
            verified.map_err(|(at, damage)| corruption_error(sources[at], &damage))?;
            sources.drain(..file.piece_count());
            host.store(number, file.into_bytes())?;
        }
        Ok(())
    }
}

/// Builds a fatal error for a corrupt piece. Frames have checksums, so the replica's memory is bad and retries would fail.
fn corruption_error(source: ReplicaId, damage: &FileError) -> BackupError {
    let cause = source.transient_error(damage);
    BackupError::Fatal(format!("{cause}; restart that node, then run the command again"))
}
