//! The writing side of a core's log.

mod reading;

use sunstar_base::{GroupId, Index};

use super::batch::{self, BatchHeader};
use super::damage::Loss;
use super::ledger::{Holder, Ledger};
use super::planted::{PlantedBug, is_planted};
use super::pool::{Pool, Position, SPARES_MAX};
use super::record::{GroupRecord, Record};
use super::segment::SegmentHeader;
use super::stretch::Extent;
use super::window::Window;
use super::{
    BATCH_BYTES_MAX, BLOCK, BatchNumber, DoubtRecord, EntryRecord, HardStateRecord, LogConfig,
    LogState, SegmentId, SnapshotMark, WriteId,
};

/// A write to perform durably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// To be given back to [`Log::written`].
    pub write: WriteId,
    /// The file.
    pub segment: SegmentId,
    /// Where in it; a multiple of [`BLOCK`].
    pub offset: u64,
    /// What to write; whole blocks.
    pub bytes: Vec<u8>,
}

/// The writing side of a core's log.
///
/// *In*: `stage_*` (records, in the order of replay), `written`, `segment_ready`, `segment_failed`,
/// `trim`. *Out*: `seal`, `seal_idle` (writes), `segments_wanted` (files). *Back*: `begin_read`,
/// `end_read` (entries). The rest are queries.
/// Once a turn: stage, then `seal` until nothing is staged or it returns nothing, then
/// `segments_wanted`.
#[derive(Debug)]
pub struct Log {
    config: LogConfig,
    /// Which life of the process this is; higher than any found on disk.
    run: u32,
    /// What of it was found lost when it was read.
    losses: Vec<Loss>,
    /// What is in the log, by what was sealed (not by what is staged).
    ledger: Ledger,
    /// Records of the next batches, in order.
    staged: Vec<GroupRecord>,
    /// Bytes these take in a batch.
    staged_bytes: usize,
    /// How many of them are copies.
    staged_copies: usize,
    /// Kept for its storage: the records of a preamble while it is encoded.
    preamble: Vec<GroupRecord>,
    /// Where the next batch goes; nothing before the first segment.
    head: Option<Head>,
    /// The order of the next segment; higher than any found on disk.
    next_order: u64,
    /// The header checksum of the last batch issued.
    chain: u32,
    /// The `durable_upto` of the last batch issued; below its number.
    told: BatchNumber,
    /// The last batch issued that holds records a preamble does not repeat.
    last_filled: BatchNumber,
    /// What is durable and what is on its way.
    window: Window,
    /// Segment files not in use.
    pool: Pool,
}

/// Where the next batch goes, in the ledger's last segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) segment: SegmentId,
    pub(super) salt: u64,
    pub(super) offset: u64,
}

impl Log {
    /// The log of a first start: there are no segments at all.
    ///
    /// # Panics
    /// If the configuration breaks the rules its fields state.
    pub fn new(config: LogConfig) -> Self {
        Self::resume(config, LogState::default())
    }

    /// A log that goes on where [`super::Recovery`] found its end.
    ///
    /// # Panics
    /// If the configuration breaks the rules its fields state.
    pub fn resume(config: LogConfig, recovered: LogState) -> Self {
        assert!(config.segment_bytes >= SEGMENT_BLOCKS_MIN * BLOCK as u64, "{config:?}");
        assert!(config.segment_bytes.is_multiple_of(BLOCK as u64), "{config:?}");
        let mut log = Self {
            config,
            run: recovered.run + u32::from(!is_planted(PlantedBug::RunReused)),
            losses: recovered.losses,
            ledger: recovered.ledger,
            staged: Vec::new(),
            staged_bytes: 0,
            staged_copies: 0,
            preamble: Vec::new(),
            head: recovered.head,
            next_order: recovered.next_order,
            chain: recovered.chain,
            told: recovered.told,
            last_filled: recovered.last_filled,
            window: Window::new(recovered.end),
            pool: Pool::new(recovered.spares, recovered.next_id),
        };
        for segment in recovered.released {
            log.pool.release(segment, recovered.end.next());
        }
        log.release();
        log
    }

    /// Stages a group's hard state.
    pub fn stage_hard_state(&mut self, group: GroupId, record: HardStateRecord) {
        self.stage(group, Record::HardState(record));
    }

    /// Stages an entry. One at or below an earlier index replaces everything from there on.
    pub fn stage_entry(&mut self, group: GroupId, record: EntryRecord) {
        self.stage(group, Record::Entry(record));
    }

    /// Stages an entry that is in the log already, so that the segment it lies in is not needed for it
    /// any more. The entry must be the one in force: committed, or not replaced by what is staged.
    pub fn stage_copy(&mut self, group: GroupId, record: EntryRecord) {
        self.stage(group, Record::Copy(record));
    }

    /// Stages the restart of a group's log after an installed snapshot: all its entries are dropped.
    pub fn stage_reset(&mut self, group: GroupId, mark: SnapshotMark) {
        self.stage(group, Record::Reset(mark));
    }

    /// Stages that a group is not held here any more: its entries are dropped, and its snapshots may
    /// be removed once this is durable. Its hard state is kept for ever, lest a node that comes back
    /// vote twice in a term. A reset, be it at index 0, takes the group in again, in doubt of its entries
    /// until [`Self::stage_certainty`].
    pub fn stage_retirement(&mut self, group: GroupId) {
        self.stage(group, Record::Retired);
    }

    /// Leaves the groups whose retirement is sealed out of later preambles, which would otherwise grow with every
    /// group that ever left. Their votes and doubts go with the segments that hold them, so this is only for callers
    /// that start a returning group afresh.
    pub fn forget_retired(&mut self) {
        self.ledger.forget_retired();
    }

    /// Stages what the group's replica may have forgotten. Repeated in preambles, until
    /// [`Self::stage_certainty`].
    pub fn stage_doubt(&mut self, group: GroupId, record: DoubtRecord) {
        // It says what was lost before it, so long as nothing else is.
        let knows = DoubtRecord { resume_after: Index(u64::MAX), ..record };
        for loss in self.losses.clone() {
            self.stage(group, Record::Doubt(knows, loss));
        }
        self.stage(group, Record::Doubt(record, Loss::NONE));
    }

    /// Stages that the group's replica is certain again.
    pub fn stage_certainty(&mut self, group: GroupId) {
        self.stage(group, Record::Certain);
    }

    pub(super) fn stage(&mut self, group: GroupId, record: Record) {
        let record = GroupRecord { group, record };
        self.staged_bytes += record.length();
        self.staged_copies += usize::from(record.is_copy());
        self.staged.push(record);
    }

    /// Bytes that what is staged will take, about.
    pub fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Whether anything is staged.
    pub fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Whether copies are staged: until they are sealed, the segment they are to free counts as needed.
    pub fn has_staged_copies(&self) -> bool {
        self.staged_copies > 0
    }

    /// Makes one batch of what is staged and appends its write to `writes`; before it that of a new
    /// segment's head, if one is begun. Returns the batch's number.
    ///
    /// A batch is bounded by [`BATCH_BYTES_MAX`]: what does not fit stays staged, in order, so what was
    /// staged is in this batch only if [`Self::has_staged`] is false afterwards. Without a segment to
    /// write to, everything stays staged and nothing is returned (even so, a write may be appended: one
    /// that makes a given-up segment usable).
    ///
    /// # Panics
    /// If entries of a group are not consecutive, or one entry is too large for a segment.
    pub fn seal(&mut self, writes: &mut Vec<Write>) -> Option<BatchNumber> {
        let count = self.batch_count();
        if count == 0 {
            return None;
        }
        let length = batch::length(&self.staged[..count]);
        if !self.make_room(length + RESERVE, writes) {
            self.tell_release(writes);
            return None;
        }
        let mut staged = std::mem::take(&mut self.staged);
        self.note(&staged[..count], length);
        let number = self.issue(Vec::with_capacity(length), &staged[..count], writes);
        // Entries are read back from the extent that was noted.
        let written = writes.last().map(|write| write.bytes.len());
        assert_eq!(written, Some(length), "batch {number} differs from its extent");
        self.last_filled = number;
        for record in staged.drain(..count) {
            self.staged_bytes -= record.length();
            self.staged_copies -= usize::from(record.is_copy());
        }
        self.staged = staged;
        if self.staged.is_empty() {
            assert_eq!((self.staged_bytes, self.staged_copies), (0, 0), "counted, but not staged");
        }
        Some(number)
    }

    /// Writes a batch without records, which tells that all before it are durable, if no later batch
    /// does. To be called when idle for a while: until then, damage to the last batch cannot be told
    /// from a write that never finished.
    pub fn seal_idle(&mut self, writes: &mut Vec<Write>) -> Option<BatchNumber> {
        if !self.needs_idle_seal() || !self.make_room(BLOCK, writes) {
            return None;
        }
        Some(self.issue(Vec::with_capacity(BLOCK), &[], writes))
    }

    /// Whether [`Self::seal_idle`] has something to tell: nothing is in flight, and no batch tells yet
    /// that the last one with records is durable.
    pub fn needs_idle_seal(&self) -> bool {
        self.window.durable() == self.window.issued()
            && self.told < self.last_filled
            && !is_planted(PlantedBug::NoClosingBatch)
    }

    /// A write completed; they may do so in any order. Returns what [`Self::durable`] does.
    ///
    /// # Panics
    /// If no such write is in flight.
    pub fn written(&mut self, write: WriteId) -> BatchNumber {
        let durable = self.window.complete(BatchNumber(write.0));
        self.release();
        if is_planted(PlantedBug::AcksOutOfOrder) {
            return durable.max(BatchNumber(write.0));
        }
        durable
    }

    /// The highest batch such that it and all before it are durable.
    pub fn durable(&self) -> BatchNumber {
        self.window.durable()
    }

    /// The batch for the [`super::EndMark`]: [`Self::durable`], but for closing batches, whose loss does no harm.
    pub fn durable_end(&self) -> BatchNumber {
        self.window.durable().min(self.last_filled)
    }

    /// How many writes have not completed.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.window.in_flight()
    }

    /// Appends the segment files to create, so that spares are ready when the current one is full.
    ///
    /// Each is named once, until it is ready or failed. One that failed is named again by the next
    /// call: the caller sees to it that some time passes.
    pub fn segments_wanted(&mut self, out: &mut Vec<SegmentId>) {
        out.extend(self.pool.want(self.position()));
    }

    /// The segment file on its way that what is staged waits for: nothing can be written before it is
    /// ready, so it had better be soon. None while the log has no segment at all: nobody is served yet.
    pub fn awaited_segment(&self) -> Option<SegmentId> {
        let has_begun = self.next_order > 0;
        let blocked = has_begun && self.has_staged() && !self.has_spare() && {
            let length = batch::length(&self.staged[..self.batch_count()]);
            self.room() < length + RESERVE
        };
        if blocked { self.pool.asked() } else { None }
    }

    /// The segment file on its way, if there is one.
    pub fn asked_segment(&self) -> Option<SegmentId> {
        self.pool.asked()
    }

    /// A segment file exists at its full length, every block of it written.
    ///
    /// # Panics
    /// If it was not asked for.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        let at = self.position();
        self.pool.ready(segment, at);
    }

    /// A segment file could not be made.
    ///
    /// # Panics
    /// If it was not asked for.
    pub fn segment_failed(&mut self, segment: SegmentId) {
        self.pool.failed(segment);
    }

    /// A spare segment that is to be removed for want of room: never the last one.
    pub fn give_back_spare(&mut self) -> Option<SegmentId> {
        self.pool.give_back(1)
    }

    /// Keeps a spare segment that was given back, but could not be removed.
    pub fn keep_spare(&mut self, segment: SegmentId) {
        self.pool.keep(segment);
    }

    /// A spare segment that is to be removed since there are many and nobody touched it since the last
    /// call.
    pub fn give_back_untouched(&mut self) -> Option<SegmentId> {
        self.pool.give_back_untouched()
    }

    /// A spare segment that is to be removed since the log has more than `files_max`, beside the usual few spares.
    pub fn give_back_beyond(&mut self, files_max: u64) -> Option<SegmentId> {
        self.pool.give_back(self.spares_within(files_max))
    }

    /// Whether [`Self::give_back_beyond`] would have more to give after [`Self::seal_releases`].
    pub fn has_releases_beyond(&self, files_max: u64) -> bool {
        self.pool.has_untold_release(self.window.issued())
            && self.pool.unused() > self.spares_within(files_max)
    }

    /// Writes a batch without records if the log is idle. Once that is durable, the segments given up are spares.
    pub fn seal_releases(&mut self, writes: &mut Vec<Write>) -> Option<BatchNumber> {
        let is_idle = self.in_flight() == 0 && !self.has_staged();
        (is_idle && self.make_room(BLOCK + RESERVE, writes))
            .then(|| self.issue(Vec::with_capacity(BLOCK), &[], writes))
    }

    fn spares_within(&self, files_max: u64) -> usize {
        let spares = files_max.saturating_sub(self.live_segments() as u64);
        // A file that is being made has its full size already, and beside an idle log its zeros take long.
        let usual = SPARES_MAX - u64::from(self.pool.asked().is_some());
        usize::try_from(spares.saturating_add(usual)).unwrap_or(usize::MAX)
    }

    /// Entries of `group` up to `index` are covered by a durable snapshot. Segments that no group
    /// needs any longer are used again.
    pub fn trim(&mut self, group: GroupId, index: Index) {
        let index = if is_planted(PlantedBug::TrimsTooFar) { index.next() } else { index };
        self.ledger.trim(group, index);
        self.release();
    }

    /// Bytes that can still be written without another segment file, about.
    pub fn free_bytes(&self) -> u64 {
        self.room() as u64 + self.pool.spares() as u64 * self.config.segment_bytes
    }

    /// Whether a segment is ready for when the current one is full.
    pub fn has_spare(&self) -> bool {
        self.pool.spares() > 0
    }

    /// Bytes of each segment.
    pub fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    /// Bytes of the segments in use.
    pub fn live_bytes(&self) -> u64 {
        self.live_segments() as u64 * self.config.segment_bytes
    }

    /// How many segments are in use.
    pub fn live_segments(&self) -> usize {
        self.ledger.segments.len()
    }

    /// Appends the groups whose entries keep the oldest segment in use, in order: a snapshot of each
    /// would free it, and so would writing the entries again.
    pub fn groups_holding_oldest(&self, out: &mut Vec<Holder>) {
        self.ledger.holding_oldest(out);
    }

    /// The oldest segment that is needed, if it is not the one being written.
    pub fn oldest_segment(&self) -> Option<SegmentId> {
        self.ledger.oldest().map(|oldest| oldest.id)
    }

    /// The segment being written.
    #[cfg(test)]
    pub(super) fn head_segment(&self) -> Option<SegmentId> {
        self.head.map(|head| head.segment)
    }

    /// How many of the staged records go into the next batch: at least one, if there is any.
    #[inline]
    fn batch_count(&self) -> usize {
        let bytes_max = BATCH_BYTES_MAX.min(self.segment_length() / 4);
        if self.staged_bytes <= bytes_max {
            return self.staged.len();
        }
        let mut bytes = 0;
        let fitting = self.staged.iter().take_while(|record| {
            bytes += record.length();
            bytes <= bytes_max
        });
        fitting.count().max(1)
    }

    /// Sees to it that `length` bytes fit at the head, beginning a segment if need be; false if there
    /// is none to begin.
    fn make_room(&mut self, length: usize, writes: &mut Vec<Write>) -> bool {
        self.room() >= length || self.begin_segment(length, writes)
    }

    fn room(&self) -> usize {
        let free = self.head.map_or(0, |head| self.config.segment_bytes - head.offset);
        usize::try_from(free).expect("a segment fits memory")
    }

    fn begin_segment(&mut self, length: usize, writes: &mut Vec<Write>) -> bool {
        let Some(segment) = self.pool.take() else { return false };
        assert_ne!(Some(segment), self.head.map(|head| head.segment), "overwrites the log's end");
        let header = SegmentHeader {
            identity: self.config.identity,
            order: self.next_order,
            salt: self.config.salt(self.next_order, self.run),
            first_batch: self.window.issued().next(),
            run: self.run,
            durable_upto: self.window.durable(),
        };
        self.next_order += 1;
        let mut records = std::mem::take(&mut self.preamble);
        self.ledger.preamble(&mut records);
        self.ledger.begin(segment, header.first_batch, header.salt);
        self.head = Some(Head { segment, salt: header.salt, offset: 0 });

        let mut bytes = Vec::with_capacity(BLOCK + batch::length(&records));
        header.encode(&mut bytes);
        let preamble = self.issue(bytes, &records, writes);
        assert_eq!(preamble, header.first_batch, "a segment's header names another batch");
        assert!(
            length <= self.room(),
            "{length} bytes do not fit an empty segment of {} bytes, whose preamble has {} records",
            self.config.segment_bytes,
            records.len()
        );
        records.clear();
        self.preamble = records;
        true
    }

    /// Enters `records`, the next batch, into the books; it takes `bytes`.
    fn note(&mut self, records: &[GroupRecord], bytes: usize) {
        let number = self.window.issued().next();
        let offset = self.head.expect("room was made").offset;
        self.ledger.place(number, Extent { offset, bytes });
        for record in records {
            self.ledger
                .note(number, record)
                .unwrap_or_else(|gap| panic!("staged out of order: {gap}"));
        }
    }

    /// Appends `records` as a batch to `bytes`, and the whole as a write at the head.
    fn issue(
        &mut self,
        mut bytes: Vec<u8>,
        records: &[GroupRecord],
        writes: &mut Vec<Write>,
    ) -> BatchNumber {
        let early = is_planted(PlantedBug::DurableUptoOfIssued);
        let durable_upto = if early { self.window.issued() } else { self.window.durable() };
        let number = self.window.issue();
        let start = self.ledger.start();
        assert!(durable_upto < number && start <= number, "{start} {durable_upto} {number}");
        let head = self.head.as_mut().expect("room was made");
        let (run, chain) = (self.run, self.chain);
        let header = BatchHeader { salt: head.salt, number, durable_upto, start, run, chain };
        self.chain = batch::encode(&mut bytes, &header, records);
        self.told = durable_upto;
        let write =
            Write { write: WriteId(number.0), segment: head.segment, offset: head.offset, bytes };
        // Recovery looks for batches at block boundaries only.
        assert!(write.offset.is_multiple_of(BLOCK as u64), "batch {number} at {}", write.offset);
        head.offset += write.bytes.len() as u64;
        assert!(head.offset <= self.config.segment_bytes, "{write:?} reaches past its segment");
        writes.push(write);
        number
    }

    /// Writes a batch without records if a segment was given up since the last batch, which makes that segment a spare.
    /// Every segment keeps a block for this, lest a full disk be final.
    pub fn tell_release(&mut self, writes: &mut Vec<Write>) {
        if self.pool.has_untold_release(self.window.issued()) && self.room() >= BLOCK {
            self.issue(Vec::with_capacity(BLOCK), &[], writes);
        }
    }

    /// Gives up segments that nobody needs, and makes usable again those that are known as such.
    fn release(&mut self) {
        let (issued, durable) = (self.window.issued(), self.window.durable());
        while let Some(segment) = self.ledger.take_unneeded(issued, durable) {
            self.pool.release(segment, issued.next());
        }
        self.pool.recycle(durable);
    }

    fn position(&self) -> Position {
        let room = self.head.map_or(0, |head| self.config.segment_bytes - head.offset);
        Position { segment_bytes: self.config.segment_bytes, begun: self.next_order, room }
    }

    fn segment_length(&self) -> usize {
        usize::try_from(self.config.segment_bytes).expect("a segment fits memory")
    }
}

/// The last block of a segment holds no records: see `Log::tell_release`.
const RESERVE: usize = BLOCK;

/// Header, preamble, a batch, the reserve, and as much again.
const SEGMENT_BLOCKS_MIN: u64 = 8;
