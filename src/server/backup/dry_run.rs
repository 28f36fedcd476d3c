//! Checks a backup slot by slot before the cluster is changed, and finds what a restore will make of it.
//!
//! Keys are only counted, so none is kept in memory. Internal records are few, and a state machine in this process
//! loads them, so that it rejects what the cluster would.

use sunstar_backup::{RestorePoint, load_call, pieces_of};
use sunstar_base::{ClusterVersion, GroupId, Index, Sequence, Slot, SlotSet, Term, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_kv::{
    Command, KeyTally, LogPosition, Machine, Operation, SlotPiece, StreamingSlotExport,
};

use super::passes::KeyTotals;
use super::reading::VerifiedBackup;
use super::spool::with_tmpdir_hint;

struct DryRun {
    /// A local state machine into which each slot's records are loaded, and then discarded again.
    state_machine: Machine,
    now: WallTime,
}

/// What a restore makes of a slot.
#[derive(Clone, Copy, Default)]
pub(super) struct CheckedSlot {
    /// The content hash with all keys.
    pub(super) hash: u64,
    /// The slot's earliest expiry, if it has several pieces. From then on, keys may be gone before the last is loaded.
    pub(super) first_expiry: Option<u64>,
    /// The size without expired keys.
    pub(super) bytes: u64,
    /// The number of keys that have not expired.
    pub(super) key_count: u64,
    pub(super) has_feeds: bool,
    /// The hash of its functions, loaded scripts and feeds.
    pub(super) definitions_hash: u64,
}

/// Returns what a restore makes of each of `slots`, if keys expire as of `now`. `id` is the value of the restore marker, if
/// it is to be included.
pub(super) fn check_slots(
    backup: &mut VerifiedBackup,
    slots: &SlotSet,
    now: WallTime,
    id: Option<&str>,
) -> Result<(Vec<CheckedSlot>, KeyTotals), Failure> {
    let point = &backup.restore_point.clone();
    backup.map_slots("checking", usize::MAX, || {
        let mut dry_run = DryRun::new(now);
        move |content: &StreamingSlotExport<'_>| {
            if !slots.contains(content.slot()) {
                return Ok(CheckedSlot::default());
            }
            dry_run.load(content, point, id)
        }
    })
}

impl DryRun {
    fn new(now: WallTime) -> Self {
        Self {
            state_machine: Machine::with_version(
                ClusterVersion::NEWEST,
                GroupId(1),
                &SlotSet::full(),
            ),
            now,
        }
    }

    fn load(
        &mut self,
        content: &StreamingSlotExport<'_>,
        point: &RestorePoint,
        id: Option<&str>,
    ) -> Result<CheckedSlot, Failure> {
        let (slot, mut hash, mut is_split) = (content.slot(), 0, false);
        let refuse = |cause: &str| {
            Failure::general(format!(
                "the cluster cannot take slot {slot} of the backup ({cause}), and is unchanged; try an earlier cut"
            ))
        };
        let slot_ms =
            (self.now.0 / 1_000).saturating_sub_signed(point.wall_clock_offsets.get(slot));
        let mut tally = KeyTally::new(slot_ms);
        for piece in pieces_of(content, point, id) {
            let piece = with_tmpdir_hint(piece)?;
            if piece.slot_hash == Some(0) {
                return Ok(CheckedSlot::default());
            }
            let records = SlotPiece::reread(&piece.bytes).ok().and_then(|it| tally.take_keys(&it));
            let records = records.ok_or_else(|| refuse("it is no full copy of its keys"))?;
            self.execute(slot, &load_call(slot, point, &records)).map_err(|it| refuse(&it))?;
            (hash, is_split) = (piece.slot_hash.unwrap_or(0), piece.sequence > 0);
        }
        let keys = tally.finish();
        // Applying a log entry removes only some expired records, so apply empty entries until memory stops shrinking.
        let mut bytes = u64::MAX;
        while self.state_machine.bytes() < bytes {
            bytes = self.state_machine.bytes();
            self.begin_log_entry();
        }
        let has_feeds = self.state_machine.has_feeds();
        let definitions_hash = self.state_machine.definitions_hash(slot);
        self.state_machine.discard_slot(slot);
        self.state_machine.free_dropped_keys(usize::MAX);
        Ok(CheckedSlot {
            hash,
            first_expiry: keys.first_expiry.filter(|_| is_split),
            bytes: keys.bytes + bytes - self.state_machine.bytes(),
            key_count: keys.count,
            has_feeds,
            definitions_hash,
        })
    }

    fn execute(&mut self, slot: Slot, args: &[u8]) -> Result<(), String> {
        let (index, sequence) = (self.begin_log_entry(), Sequence(1));
        let session = self.state_machine.open_session(0).expect("it is the only one");
        let command = Command { sequence, operation: Operation::Call { slot, args } };
        let mut batch =
            self.state_machine.begin_batch(session, sequence).expect("it was just opened");
        let answer = batch.apply(LogPosition { index, within_entry: 0 }, Some(command));
        self.state_machine.close_session(session);
        match answer.reply.as_deref() {
            Some([b'*', ..]) => Ok(()),
            Some([b'-', error @ ..]) => Err(error.trim_ascii().escape_ascii().to_string()),
            _ => Err(format!("{:?}", answer.status)),
        }
    }

    fn begin_log_entry(&mut self) -> Index {
        let index = self.state_machine.applied().0.next();
        self.state_machine.begin_entry(index, Term(1), self.now);
        index
    }
}
