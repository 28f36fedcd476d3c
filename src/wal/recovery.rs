//! Reads a core's log after a restart, and detects lost data.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Index};

use super::batch::{self, Batch};
use super::batch_chain::{BatchChain, FirstRecoveryPassResult};
use super::damage::{DamageId, DamagedRange};
use super::log::WriteHead;
use super::segment::SegmentHeader;
use super::segment_index::SegmentIndex;
use super::{
    BLOCK, BatchNumber, EndMark, EntryRecord, HardStateRecord, LogConfig, LogError, LossRecord,
    PayloadBudget, ReplicaRecord, SegmentId, SnapshotPosition,
};

/// Reads a core's log after a restart.
///
/// 1. [`Self::inspect_header`] with the first block of every segment file;
/// 2. [`Self::feed_segment`] with each whole file, sorted by the number that step 1 returned (blank files at any time);
/// 3. if [`Self::second_pass_if_damaged`] returns another recovery, steps 1 and 2 again with that one;
/// 4. [`Self::finish`].
///
/// The caller ensures that files are of full length (one whose creation was cut short is removed first), and syncs each
/// file it has read before acting on its contents: the last batches may have been read from a disk's cache.
#[derive(Debug)]
pub struct Recovery {
    config: LogConfig,
    payload_budget: PayloadBudget,
    blank_segments: Vec<SegmentId>,
    /// The header of each file that has one.
    headers: VecMap<SegmentId, SegmentHeader>,
    /// The segments passed to `feed_segment`, in log order.
    replayed_segments: Vec<SegmentId>,
    /// The chains of checksum-linked batches found so far.
    batch_chains: Vec<BatchChain>,
    /// The highest values in any header so far of: the last durable batch, the log's first batch, and the restart
    /// count. These never decrease, so even an outdated header gives a valid lower bound.
    header_maxima: BatchHeaderMaxima,
    /// For each segment, the bytes of the batches that lie beyond the point where its checksum chain breaks.
    unreplayed_batch_bytes: VecMap<SegmentId, u64>,
    /// How far the first recovery pass found the log to extend. Set only in the second, which skips over damage.
    first_pass_maxima: Option<BatchHeaderMaxima>,
}

/// The maxima, over all batch headers, of three fields: last durable batch, first needed batch, and restart count.
#[derive(Clone, Copy, Debug, Default)]
struct BatchHeaderMaxima {
    durable_upto: BatchNumber,
    /// The first batch of the oldest segment still needed.
    log_start_batch: BatchNumber,
    restart_count: u32,
}

/// The result of recovering a core's log.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    /// The recovered state of each group.
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The state to pass to [`super::Log::resume`].
    pub log_state: LogState,
    /// The number of batches replayed.
    pub batch_count: u64,
    /// The total size of the replayed batches.
    pub replayed_bytes: u64,
    /// Bytes of batches after the end of the log: never acknowledged, and ignored.
    pub torn_bytes: u64,
    /// The damaged parts of the log.
    pub damage: Vec<DamagedRange>,
    /// Whether groups without any record in the log may also have lost data.
    pub has_lost_unknown_batches: bool,
}

/// The recovered state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The last hard state.
    pub hard_state: Option<HardStateRecord>,
    /// What the replica needs of other files; `None` if the log's writer did not record that.
    pub replica: Option<ReplicaRecord>,
    /// The last log reset, if any. A snapshot that covers this position must exist.
    pub last_reset: Option<SnapshotPosition>,
    /// The logged record of possible data loss, if one is in effect.
    pub data_loss: Option<LossRecord>,
    /// Whether entries were lost. If so, `entries` holds those before the loss.
    pub entries_lost: bool,
    /// Whether hard states newer than `hard_state` may be lost.
    pub votes_lost: bool,
    /// Whether the group has left this node, which makes its remaining snapshots obsolete.
    pub is_retired: bool,
    /// The group's current entries, with consecutive indices. A snapshot may cover the first ones.
    pub entries: Vec<EntryRecord>,
}

/// The state from which a recovered log resumes. The default is a log without segments.
#[derive(Debug, Default)]
pub struct LogState {
    pub(super) segment_index: SegmentIndex,
    pub(super) write_head: Option<WriteHead>,
    pub(super) last_batch: BatchNumber,
    pub(super) last_header_crc: u32,
    /// The last batch that the disk itself records as durable. Up to it, damage can be told from an unfinished write.
    pub(super) logged_durable_upto: BatchNumber,
    /// The number of the log's last non-empty batch.
    pub(super) last_data_batch: BatchNumber,
    /// The highest restart counter found in the log's headers.
    pub(super) restart_count: u32,
    /// One more than the highest segment sequence number found.
    pub(super) next_sequence: u64,
    /// One more than the highest segment id found.
    pub(super) next_segment_id: u32,
    /// The IDs of the damaged log ranges that recovery found, for the data-loss records that are written next.
    pub(super) damage_ids: Vec<DamageId>,
    pub(super) spare_segments: VecDeque<SegmentId>,
    /// Segments that are no longer needed, but may be reused only after a new batch has logged that they are free.
    /// Recovery may have discarded the batch that first logged it.
    pub(super) released_segments: Vec<SegmentId>,
}

impl LogState {
    /// Gives an empty log its first segment: a blank, full-size file created after the directory was read.
    ///
    /// # Panics
    /// If the log already has a segment.
    pub fn add_first_segment(&mut self, segment: SegmentId) {
        let has_no_segments = self.next_segment_id == 0 && self.spare_segments.is_empty();
        assert!(has_no_segments, "{segment} beside {self:?}");
        self.next_segment_id = segment.0 + 1;
        self.spare_segments.push_back(segment);
    }
}

impl RecoveredLog {
    /// The last batch of the log; 0 if there is none.
    pub fn last_batch(&self) -> BatchNumber {
        self.log_state.last_batch
    }
}

impl RecoveredGroup {
    /// Returns the state of a group that has no readable records, and may have lost its Raft votes to log damage. If
    /// `here` is false, the group has no known replica on this node, and is marked as retired.
    #[must_use]
    pub fn with_votes_lost(here: bool) -> Self {
        Self { votes_lost: true, is_retired: !here, ..Self::default() }
    }

    /// Returns the index that the group's snapshot must reach, unless the one that was found and the log together hold
    /// all that the replica had. `found` is that snapshot's index, or 0 if there is none.
    pub fn missing_snapshot(&self, found: Index) -> Option<Index> {
        let reset = self.last_reset.map(|mark| mark.index);
        let before_first = self.entries.first().map(|entry| entry.index.previous());
        let start = reset.max(before_first).unwrap_or_default();
        let end = self.entries.last().map_or(found, |entry| entry.index.max(found));
        let recorded = self.replica.map_or(Index::ZERO, |it| it.snapshot_index);
        (!self.is_retired && (start > found || recorded > end)).then(|| recorded.max(start))
    }

    /// Whether a log without a `ReplicaRecord`, as earlier releases write it, has seen an election but has no entry.
    pub fn may_have_had_snapshot(&self) -> bool {
        let has_term = self.hard_state.is_some_and(|state| state.term.0 > 0);
        self.replica.is_none() && has_term && self.entries.is_empty() && !self.is_retired
    }

    /// Returns the kind of `LossRecord` that covers both logged and newly found data loss, if any.
    pub fn loss_kind(&self) -> Option<u8> {
        match self.data_loss.map(|loss| loss.kind) {
            Some(LossRecord::LOST_ALL) => Some(LossRecord::LOST_ALL),
            _ if self.votes_lost => Some(LossRecord::LOST_VOTES),
            None => self.entries_lost.then_some(LossRecord::LOST_ENTRIES),
            logged => logged,
        }
    }
}

impl Recovery {
    /// Starts recovering the log that was written with `config`.
    pub fn new(config: LogConfig) -> Self {
        Self {
            config,
            payload_budget: PayloadBudget::default(),
            blank_segments: Vec::new(),
            headers: VecMap::new(),
            replayed_segments: Vec::new(),
            batch_chains: Vec::new(),
            header_maxima: BatchHeaderMaxima::default(),
            unreplayed_batch_bytes: VecMap::new(),
            first_pass_maxima: None,
        }
    }

    /// Starts a recovery that detects a lost log tail: the log must reach the batch that `mark` records as durable.
    pub fn with_end_mark(config: LogConfig, mark: &EndMark) -> Self {
        let mut recovery = Self::new(config);
        recovery.header_maxima.durable_upto = mark.durable_batch();
        recovery
    }

    /// Limits the payloads that recovery keeps in memory.
    #[must_use]
    pub fn with_payload_budget(self, payload_budget: PayloadBudget) -> Self {
        Self { payload_budget, ..self }
    }

    /// If durable data is damaged, returns a `Recovery` that rereads the log and skips the damage. That needs the log's
    /// durable end, which only the first pass finds. `None` if the log is intact, or damaged at its very start.
    #[must_use]
    pub fn second_pass_if_damaged(&self) -> Option<Self> {
        let first = self.first_segment().filter(|_| self.first_pass_maxima.is_none())?;
        let chain = self.batch_chains.iter().find(|chain| chain.contains_segment(first))?;
        let damaged =
            chain.replay_error.is_none() && chain.last_batch < self.header_maxima.durable_upto;
        damaged.then(|| Self {
            first_pass_maxima: Some(self.header_maxima),
            header_maxima: self.header_maxima,
            payload_budget: self.payload_budget,
            ..Self::new(self.config)
        })
    }

    /// Returns the log's first segment. If several segments start with the same batch number, the older ones were
    /// abandoned, so the newest is returned.
    fn first_segment(&self) -> Option<SegmentId> {
        let start = self.header_maxima.log_start_batch;
        let begins = |segment: &&SegmentId| self.headers[*segment].first_batch == start;
        self.replayed_segments.iter().rfind(begins).copied()
    }

    /// Parses the first block of a segment file. Returns the segment's sequence number, or `None` if it is blank.
    ///
    /// # Errors
    /// If the header is damaged, of an unknown version, of another log, or that of another file too.
    pub fn inspect_header(
        &mut self,
        segment: SegmentId,
        first_block: &[u8],
    ) -> Result<Option<u64>, LogError> {
        let Some(header) = SegmentHeader::decode_any_owner(segment, first_block)? else {
            self.blank_segments.push(segment);
            return Ok(None);
        };
        header.check_owner(segment, &self.config.owner)?;
        let same = |(other, known): (&SegmentId, &SegmentHeader)| {
            (*other != segment && known.sequence == header.sequence).then_some(*other)
        };
        if let Some(other) = self.headers.iter().find_map(same) {
            return Err(LogError::DuplicateSegment { segment, other });
        }
        let maxima = &mut self.header_maxima;
        maxima.restart_count = maxima.restart_count.max(header.restart_count);
        maxima.durable_upto = maxima.durable_upto.max(header.durable_upto);
        self.headers.insert(segment, header);
        Ok(Some(header.sequence))
    }

    /// Replays a whole segment file.
    ///
    /// # Errors
    /// If the file's length is not a segment's.
    ///
    /// # Panics
    /// If the segment's header was not inspected, or a segment with a higher sequence number was fed before.
    pub fn feed_segment(&mut self, segment: SegmentId, bytes: &[u8]) -> Result<(), LogError> {
        let (found, expected) = (bytes.len() as u64, self.config.segment_bytes);
        if found != expected {
            return Err(LogError::WrongLength { segment, found, expected });
        }
        let Some(&header) = self.headers.get(&segment) else {
            let is_blank = self.blank_segments.contains(&segment);
            assert!(is_blank, "{segment} fed before its head was inspected");
            self.scan_unreplayed_batches(segment, None, bytes, 0);
            return Ok(());
        };
        let previous = self.replayed_segments.last().map(|id| self.headers[id].sequence);
        assert!(previous < Some(header.sequence), "{segment} fed out of order");
        self.replayed_segments.push(segment);
        if let Some(maxima) = self.first_pass_maxima {
            self.salvage_segment(segment, &header, bytes, maxima);
            return Ok(());
        }
        let end = self.replay(segment, &header, bytes);
        self.scan_unreplayed_batches(segment, Some(&header), bytes, end);
        Ok(())
    }

    fn salvage_segment(
        &mut self,
        segment: SegmentId,
        header: &SegmentHeader,
        bytes: &[u8],
        maxima: BatchHeaderMaxima,
    ) {
        let newest = |first: BatchNumber| {
            let begins = self.headers.values().filter(|header| header.first_batch == first);
            begins.map(|header| header.sequence).max()
        };
        let precedes = |first| Some(header.sequence) < newest(first);
        if precedes(maxima.log_start_batch) || precedes(header.first_batch) {
            return;
        }
        if self.batch_chains.is_empty() {
            self.batch_chains.push(BatchChain::new(self.payload_budget));
        }
        let chain = &mut self.batch_chains[0];
        let before =
            chain.segment_index.segments.back().map(|last| self.headers[&last.id].sequence);
        let has_order = |order| self.headers.values().any(|header| header.sequence == order);
        let is_missing = before.is_some_and(|before| !(before..header.sequence).all(has_order));
        let behind = header.first_batch > chain.last_batch.next()
            && header.first_batch <= maxima.durable_upto;
        // A gap need not be an error: a log that once lost its newest batches continued from the last intact one, and
        // may have reused their segment. So check which batch this segment follows.
        let preamble = Batch::parse(&bytes[BLOCK..], header.salt);
        let follows_another =
            preamble.is_some_and(|it| it.header.prev_crc != chain.last_header_crc);
        if is_missing && behind && follows_another {
            chain.replay_error = Some(LogError::MissingSegment { start: chain.last_batch.next() });
            return;
        }
        let later = self.headers.values().filter(|later| later.sequence > header.sequence);
        let later_segments = later.map(|later| (later.first_batch, later.restart_count)).collect();
        chain.detect_damaged_next_batch(segment, header.salt, bytes, BLOCK);
        let bounds = FirstRecoveryPassResult { durable_upto: maxima.durable_upto, later_segments };
        chain.salvage_segment(segment, header, bytes, &bounds);
    }

    /// Replays a segment's batches for as long as their checksums link up, continuing a known `BatchChain` or starting
    /// a new one. Returns the offset at which they end.
    fn replay(&mut self, segment: SegmentId, header: &SegmentHeader, bytes: &[u8]) -> usize {
        let first = Batch::parse(&bytes[BLOCK..], header.salt);
        let first = first.filter(|first| first.header.number == header.first_batch);
        let Some(first) = first.filter(Batch::payload_is_intact) else {
            for chain in &mut self.batch_chains {
                chain.detect_damaged_next_batch(segment, header.salt, bytes, BLOCK);
            }
            return BLOCK;
        };
        let chains = &mut self.batch_chains;
        let chain = match chains.iter().position(|chain| chain.is_valid_next_batch(&first.header)) {
            Some(position) => &mut chains[position],
            None => chains.push_mut(BatchChain::new(self.payload_budget)),
        };
        let maxima = &mut self.header_maxima;
        chain.replay_segment(segment, header, bytes, |batch| maxima.raise_from_batch_header(batch));
        let end = chain.write_head.expect("a strand that followed a segment ends in it").offset;
        usize::try_from(end).expect("an offset within bytes")
    }

    /// Scans `bytes` from `offset` for batches that were not replayed, and updates `header_maxima` from their headers.
    fn scan_unreplayed_batches(
        &mut self,
        segment: SegmentId,
        header: Option<&SegmentHeader>,
        bytes: &[u8],
        mut offset: usize,
    ) {
        while offset < bytes.len() {
            let Some(batch) = self.parse_batch_if_salt_matches(header, &bytes[offset..]) else {
                offset += BLOCK;
                continue;
            };
            self.header_maxima.raise_from_batch_header(&batch);
            // Skip only one block of a partly overwritten batch, because another batch may start inside it.
            let whole = batch.payload_is_intact();
            let extent = if whole { batch.disk_bytes() } else { BLOCK };
            *self.unreplayed_batch_bytes.entry(segment).or_default() += extent as u64;
            offset += extent;
        }
    }

    /// Parses the batch at the start of `bytes`, if its salt (a per-segment tag) is this segment's or a newer one's.
    /// The latter means that the file was recycled as a new segment, whose header write was lost.
    fn parse_batch_if_salt_matches<'a>(
        &self,
        header: Option<&SegmentHeader>,
        bytes: &'a [u8],
    ) -> Option<Batch<'a>> {
        let (salt, run) = batch::peek_salt_and_restart_count(bytes)?;
        let belongs = header.is_some_and(|header| header.salt == salt);
        let later = || {
            let order = self.config.segment_sequence_from_salt(salt, run);
            order.is_some_and(|order| header.is_none_or(|header| header.sequence < order))
        };
        if belongs || later() { Batch::parse(bytes, salt) } else { None }
    }

    /// Completes the recovery and returns the log's contents.
    ///
    /// # Errors
    /// If anything that was durable is damaged or missing.
    pub fn finish(mut self) -> Result<RecoveredLog, LogError> {
        if self.header_maxima.log_start_batch == BatchNumber(0) || self.first_batch_is_torn() {
            return self.finish_empty_log();
        }
        let mut chain = self.take_verified_batch_chain()?;
        self.record_tail_damage(&mut chain);
        let (damage, has_lost_unknown_batches) =
            (std::mem::take(&mut chain.damaged_ranges), chain.has_lost_unknown_batches);
        let groups = chain.take_groups();
        flag_groups_with_lost_votes(&mut chain.segment_index, &groups);
        let (batch_count, replayed_bytes) = (chain.batch_count, chain.replayed_bytes);
        let damage_ids = damage.iter().map(DamagedRange::damage_id).collect();
        let torn = chain.write_head.and_then(|head| self.unreplayed_batch_bytes.get(&head.segment));
        let torn_bytes = torn.copied().unwrap_or(0);
        let log_state = LogState { damage_ids, ..self.into_state(chain) };
        Ok(RecoveredLog {
            groups,
            log_state,
            batch_count,
            replayed_bytes,
            torn_bytes,
            damage,
            has_lost_unknown_batches,
        })
    }

    /// Records damage at the end of the log. Writing resumes in another segment, so that the damage stays visible until
    /// the affected groups' data loss has been logged.
    fn record_tail_damage(&self, chain: &mut BatchChain) {
        let Some(WriteHead { segment, offset, .. }) = chain.write_head else { return };
        let upto = self.header_maxima.durable_upto;
        if chain.last_batch < upto {
            chain.mark_batches_lost(segment, offset, upto.0);
            chain.last_batch = upto;
            chain.write_head = None;
        } else if let Some((segment, offset)) = chain.damaged_next_batch_at {
            chain.mark_batches_lost(segment, offset, chain.last_batch.next().0);
            chain.write_head = None;
        }
    }

    /// Whether the log's very first batch was never completed. Later batches that were in flight with it may exist,
    /// even in later segments, but none was acknowledged.
    fn first_batch_is_torn(&self) -> bool {
        let first = BatchNumber(1);
        let is_chained = |id| self.batch_chains.iter().any(|chain| chain.contains_segment(id));
        self.header_maxima.log_start_batch == first
            && self.header_maxima.durable_upto < first
            && !self.first_segment().is_some_and(is_chained)
    }

    /// Completes a recovery that found no batch: the log was never written, or is entirely lost.
    fn finish_empty_log(self) -> Result<RecoveredLog, LogError> {
        let start = BatchNumber(1);
        if self.header_maxima.durable_upto >= start {
            return Err(LogError::MissingSegment { start });
        }
        let log_state = self.into_state(BatchChain::default());
        Ok(RecoveredLog { log_state, ..RecoveredLog::default() })
    }

    /// Takes the sequence of checksum-linked batches that is the current log, after checking that it is complete.
    fn take_verified_batch_chain(&mut self) -> Result<BatchChain, LogError> {
        let start = self.header_maxima.log_start_batch;
        let first = self.first_segment().ok_or(LogError::MissingSegment { start })?;
        let position = self.batch_chains.iter().position(|chain| chain.contains_segment(first));
        let Some(position) = position else {
            let (segment, offset) = (first, BLOCK as u64);
            return Err(LogError::Corrupt { segment, offset, batch: start, entries: Vec::new() });
        };
        let mut chain = self.batch_chains.swap_remove(position);
        if let Some(fault) = chain.replay_error {
            return Err(fault);
        }
        let short = chain.last_batch < self.header_maxima.durable_upto;
        if short && self.first_pass_maxima.is_none() {
            return Err(self.corruption_error(chain));
        }
        chain.last_released_indices = chain.segment_index.drop_segments_before(first);
        Ok(chain)
    }

    /// Builds the error for a missing batch, which should follow the replayed batches in `chain`.
    fn corruption_error(&self, chain: BatchChain) -> LogError {
        let batch = chain.last_batch.next();
        let head = chain.write_head.expect("a strand lies in a segment");
        // If a segment starts with the missing batch, the damage is in that segment.
        let next = self.replayed_segments.iter().rfind(|id| self.headers[*id].first_batch == batch);
        let (segment, offset) = match next {
            Some(&segment) => (segment, BLOCK as u64),
            None => (head.segment, head.offset),
        };
        LogError::Corrupt { segment, offset, batch, entries: chain.damaged_entries }
    }

    fn into_state(self, chain: BatchChain) -> LogState {
        let start =
            chain.segment_index.segments.front().map(|oldest| self.headers[&oldest.id].sequence);
        let all = || self.headers.keys().chain(&self.blank_segments).copied();
        let order = |id: &SegmentId| self.headers.get(id).map(|header| header.sequence);
        let is_released = |id: &SegmentId| order(id).is_some() && order(id) < start;
        let (released_segments, mut spares): (Vec<_>, Vec<_>) =
            all().filter(|&id| !chain.contains_segment(id)).partition(is_released);
        // Reuse previously written spare segments before blank ones, so that their stale data is overwritten soon.
        spares.cold_sort_by_key(|id| std::cmp::Reverse(order(id)));
        LogState {
            next_segment_id: all().map(|id| id.0 + 1).max().unwrap_or(0),
            next_sequence: self.headers.values().map(|it| it.sequence + 1).max().unwrap_or(0),
            spare_segments: spares.into(),
            released_segments,
            restart_count: self.header_maxima.restart_count,
            logged_durable_upto: self.header_maxima.durable_upto,
            damage_ids: Vec::new(),
            last_batch: chain.last_batch,
            last_header_crc: chain.last_header_crc,
            last_data_batch: chain.last_data_batch,
            write_head: chain.write_head,
            segment_index: chain.segment_index,
        }
    }
}

/// Records in the next segment's first batch which groups have lost votes. That batch repeats every group's last known
/// vote, so after a crash before the caller logs the loss, an outdated vote would otherwise look current.
fn flag_groups_with_lost_votes(
    index: &mut SegmentIndex,
    groups: &BTreeMap<GroupId, RecoveredGroup>,
) {
    for (group, found) in groups.iter().filter(|(_, found)| found.votes_lost) {
        if let Some(state) = index.groups.get_mut(group) {
            let resume_after_index = Index(u64::MAX);
            state.data_loss = found.loss_kind().map(|kind| LossRecord { kind, resume_after_index });
        }
    }
}

impl BatchHeaderMaxima {
    fn raise_from_batch_header(&mut self, batch: &Batch<'_>) {
        self.durable_upto = self.durable_upto.max(batch.header.durable_upto);
        self.log_start_batch = self.log_start_batch.max(batch.header.log_start);
        self.restart_count = self.restart_count.max(batch.header.restart_count);
    }
}
