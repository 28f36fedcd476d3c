use std::collections::BTreeMap;

use sunstar_base::{GroupId, Sequence, SessionId, SlotSet, WallTime};
use sunstar_store::table::CHUNK_LEN;

use super::*;
use crate::{Answer, Operation, Restorer, SlotPieceError, SlotPieceProducer, Status, WrongSlot};

struct TestGroup {
    machine: Machine,
    session: SessionId,
    last_command_sequence: u64,
}

impl TestGroup {
    fn new(id: u32, served: &SlotSet) -> Self {
        let (machine, session) = Machine::new(GroupId(id), served).with_session(WallTime(1));
        Self { machine, session, last_command_sequence: 0 }
    }

    fn entry(&mut self) -> &mut Machine {
        self.machine.begin_next_entry(WallTime(1))
    }

    fn execute(&mut self, operation: Operation<'_>) -> Answer {
        self.last_command_sequence += 1;
        self.apply_with_sequence(self.last_command_sequence, operation)
    }

    fn apply_with_sequence(&mut self, sequence: u64, operation: Operation<'_>) -> Answer {
        let session = self.session;
        let mut batch = self.entry().begin_batch(session, Sequence(1)).expect("open");
        batch.apply_op(0, sequence, operation)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Status {
        self.execute(Operation::Put { key, value }).status
    }

    /// Asserts that the incremental hashes and sizes match the content, also after restoring a snapshot.
    fn check_invariants(&self) {
        let hash = self.machine.state_hash();
        assert_eq!(hash, self.machine.recomputed_state_hash());
        assert_eq!(self.machine.data_size(), self.machine.recomputed_data_size());
        let restored = self.machine.clone_via_snapshot(200);
        assert_eq!((restored.state_hash(), restored.recomputed_state_hash()), (hash, hash));
        assert_eq!(restored.bytes(), self.machine.bytes());
        assert_eq!(restored.slot_counts(), self.machine.slot_counts());
        assert!(restored.migrating_slots().eq(self.machine.migrating_slots()));
    }
}

fn test_slot() -> Slot {
    Slot::of_key(b"{tag}")
}

fn source_and_target() -> (TestGroup, TestGroup) {
    (TestGroup::new(1, &[test_slot()].into_iter().collect()), TestGroup::new(2, &SlotSet::new()))
}

fn state(error: SlotError) -> SlotState {
    match error {
        SlotError::WrongState { state, .. } => state,
        error => panic!("{error}"),
    }
}

type KeyValueMap = BTreeMap<Vec<u8>, Vec<u8>>;

/// A slot that is randomly written and migrated, with a model of its expected content.
struct RandomMigration {
    rng: fastrand::Rng,
    source: TestGroup,
    target: TestGroup,
    model: KeyValueMap,
    /// The number of distinct keys to choose from.
    key_count: u32,
    /// The ID of the running slot import, and the newest snapshot of the slot that it has received or is receiving.
    current_import: Option<(Index, SlotExport)>,
    remaining_pieces: Option<SlotPieceProducer>,
    is_round_done: bool,
}

impl RandomMigration {
    fn new(seed: u64) -> Self {
        let (source, target) = source_and_target();
        let mut rng = fastrand::Rng::with_seed(seed);
        let key_count = [3, 12, 60, 400][rng.usize(..4)];
        Self {
            rng,
            source,
            target,
            model: KeyValueMap::new(),
            key_count,
            current_import: None,
            remaining_pieces: None,
            is_round_done: false,
        }
    }

    fn random_write(&mut self) {
        let key = format!("{{tag}}{}", self.rng.u32(..self.key_count)).into_bytes();
        let value = vec![self.rng.u8(..); self.rng.usize(..60)];
        match self.rng.u32(..4) {
            0 => {
                self.source.execute(Operation::Delete { key: &key });
                self.model.remove(&key);
            }
            1 => {
                self.source.execute(Operation::Append { key: &key, value: &value });
                self.model.entry(key).or_default().extend(&value);
            }
            _ => {
                self.source.put(&key, &value);
                self.model.insert(key, value);
            }
        }
    }

    fn begin_import(&mut self) {
        let target = self.target.entry();
        let import_id = match &self.current_import {
            None => target.begin_import(test_slot()),
            Some((import_id, _)) => target.restart_import(test_slot(), *import_id),
        };
        let import_id = import_id.expect("the slot is not here");
        let export = self.source.machine.export_slot(test_slot()).expect("served or frozen");
        assert_eq!(export.key_count(), self.model.len() as u64);
        (self.remaining_pieces, self.is_round_done) = (Some(export.all_pieces(import_id)), false);
        self.current_import = Some((import_id, export));
    }

    /// Imports the next piece, or begins the next transfer round.
    fn advance(&mut self) {
        let Some((import_id, newest)) = &mut self.current_import else {
            return self.begin_import();
        };
        let about_bytes = self.rng.usize(..900);
        let piece = self.remaining_pieces.as_mut().and_then(|round| round.next_piece(about_bytes));
        self.is_round_done = piece.is_none();
        if let Some(piece) = piece {
            let import = self.target.entry().import_piece(&piece).expect("the next one");
            let again = self.target.entry().import_piece(&piece);
            assert_eq!(again, Ok(import), "a piece that is there already");
            return;
        }
        if newest.is_frozen() {
            return;
        }
        let SlotState::Arriving(import) = self.target.machine.slot_state(test_slot()) else {
            panic!("{:?}", self.target.machine.slot_state(test_slot()))
        };
        assert!(import.is_round_done);
        assert_eq!(import.hash, newest.content_hash());
        let export = self.source.machine.export_slot(test_slot()).expect("served or frozen");
        let round = export.changes_since(newest, *import_id, import.next);
        (self.remaining_pieces, self.is_round_done) = (Some(round), false);
        *newest = export;
    }

    /// Completes the migration, and checks the slot's content against the model.
    fn finish(&mut self) {
        let frozen = self.source.entry().freeze_slot(test_slot()).expect("served");
        let is_final = |random: &Self| {
            random.current_import.as_ref().is_some_and(|(_, export)| export.is_frozen())
        };
        while !(is_final(self) && self.is_round_done) {
            self.advance();
        }
        let (import_id, export) = self.current_import.take().expect("it has come");
        self.source.check_invariants();
        self.target.check_invariants();
        let target = self.target.entry();
        target.serve_imported_slot(test_slot(), import_id).expect("all of it has come");
        self.source.entry().drop_slot(test_slot(), frozen).expect("frozen");
        let here = self.target.machine.export_slot(test_slot()).expect("served");
        assert_eq!(here.content_hash(), export.content_hash());
        assert_eq!((here.key_count(), here.bytes()), (export.key_count(), export.bytes()));
        for (key, value) in &self.model {
            assert_eq!(self.target.machine.get(key), Ok(Some(value.as_slice())));
        }
        assert_eq!(self.target.machine.key_count(), self.model.len() as u64);
        assert_eq!(self.source.machine.key_count(), 0);
        self.source.check_invariants();
        self.target.check_invariants();
    }
}

#[test]
fn migrated_slot_matches_its_source_despite_concurrent_writes() {
    for seed in 0..60 {
        let mut random = RandomMigration::new(seed);
        let steps = random.rng.u32(1..400);
        for step in 0..steps {
            match random.rng.u32(..40) {
                0..30 => random.random_write(),
                30 if random.rng.u32(..4) == 0 => random.begin_import(),
                31 => random.target.check_invariants(),
                _ => random.advance(),
            }
            if step % 64 == 0 {
                // Another replica takes over from a snapshot.
                random.target.machine = random.target.machine.clone_via_snapshot(200);
            }
        }
        random.finish();
        // Migrate the slot back to the original group, which has been empty since the first migration.
        std::mem::swap(&mut random.source, &mut random.target);
        (0..20).for_each(|_| random.random_write());
        random.finish();
    }
}

#[test]
fn incremental_round_sends_only_changed_keys() {
    let (mut source, _) = source_and_target();
    for key in 0..5_000 {
        source.put(format!("{{tag}}{key}").as_bytes(), b"a value of some length");
    }
    let earlier = source.machine.export_slot(test_slot()).expect("served");
    let none = earlier.changes_since(&earlier, Index(1), 0).next_piece(1 << 20);
    assert_eq!(none.expect("one without records").len(), 45);
    source.put(b"{tag}7", b"changed");
    source.put(b"{tag}8", b"a value of some length");
    source.execute(Operation::Delete { key: b"{tag}9" });
    source.put(b"{tag}new", b"new");
    let later = source.machine.export_slot(test_slot()).expect("served");
    let mut round = later.changes_since(&earlier, Index(1), 4);
    let piece = round.next_piece(1 << 20).expect("the changes");
    assert_eq!(round.next_piece(1 << 20), None);
    let piece = SlotPiece::parse(&piece).expect("a piece");
    assert_eq!((piece.header.sequence, piece.header.ends_round), (4, true));
    let mut changes: Vec<_> = piece
        .entry_changes()
        .map(|change| match change {
            EntryChange::Put { name, value, .. } => (name.key, Some(value)),
            EntryChange::Remove { name } => (name.key, None),
        })
        .collect();
    changes.sort_unstable();
    // A rewritten key is sent even if its value is unchanged, because its version differs.
    let expected: [(&[u8], Option<&[u8]>); 4] = [
        (b"{tag}7", Some(b"changed")),
        (b"{tag}8", Some(b"a value of some length")),
        (b"{tag}9", None),
        (b"{tag}new", Some(b"new")),
    ];
    assert_eq!(changes, expected);
}

#[test]
fn migration_steps_are_idempotent_and_rejected_out_of_order() {
    let (mut source, mut target) = source_and_target();
    source.put(b"{tag}1", b"one");
    let absent = SlotState::Absent;
    let slot = test_slot();
    assert_eq!(target.machine.export_slot(slot).err().map(state), Some(absent));
    assert_eq!(target.entry().freeze_slot(slot).map_err(state), Err(absent));
    assert_eq!(target.entry().serve_imported_slot(slot, Index(1)).map_err(state), Err(absent));
    assert_eq!(target.entry().restart_import(slot, Index(1)).map_err(state), Err(absent));
    assert_eq!(target.entry().drop_slot(slot, Index(1)), Ok(()));
    assert_eq!(source.entry().begin_import(slot).map_err(state), Err(SlotState::Served));
    assert_eq!(source.entry().drop_slot(slot, Index(1)).map_err(state), Err(SlotState::Served));

    let first = target.entry().begin_import(slot).expect("absent");
    assert_eq!(target.entry().begin_import(slot), Ok(first));
    let since = target.entry().restart_import(slot, first).expect("under way");
    let stale = Err(SlotError::StaleMigration { slot, named: first, since });
    assert_eq!(target.entry().restart_import(slot, first).map(|_| ()), stale);
    assert_eq!(target.entry().drop_slot(slot, first), stale);
    assert_eq!(target.entry().serve_imported_slot(slot, first), stale);
    let missing = Err(SlotError::MigrationIncomplete { slot });
    assert_eq!(target.entry().serve_imported_slot(slot, since), missing);

    // Even with all pieces imported, the target cannot serve the slot until the source has frozen it.
    let open = source.machine.export_slot(slot).expect("served");
    target.machine.import_slot_pieces(&mut open.all_pieces(since), 1);
    assert_eq!(target.entry().serve_imported_slot(slot, since), missing);
    assert_eq!(target.machine.get(b"{tag}1"), Err(WrongSlot), "nothing is read yet");
    let refused = target.machine.export_slot(slot).err().map(state);
    assert!(matches!(refused, Some(SlotState::Arriving(_))), "{refused:?}");

    let frozen = source.entry().freeze_slot(slot).expect("served");
    assert_eq!(source.entry().freeze_slot(slot), Ok(frozen));
    assert_eq!(source.put(b"{tag}1", b"two"), Status::WrongSlot);
    assert_eq!(source.machine.get(b"{tag}1"), Err(WrongSlot));
    let last = source.machine.export_slot(slot).expect("frozen");
    let SlotState::Arriving(import) = target.machine.slot_state(slot) else { panic!("arriving") };
    target.machine.import_slot_pieces(&mut last.changes_since(&open, since, import.next), 1);
    target.entry().serve_imported_slot(slot, since).expect("it has arrived");
    assert_eq!(target.entry().serve_imported_slot(slot, since), Ok(()));
    assert_eq!(target.machine.get(b"{tag}1"), Ok(Some(&b"one"[..])));
    assert_eq!(target.put(b"{tag}1", b"two"), Status::Ok);

    let stale = Err(SlotError::StaleMigration { slot, named: Index(1), since: frozen });
    assert_eq!(source.entry().drop_slot(slot, Index(1)), stale);
    assert_eq!(source.entry().drop_slot(slot, frozen), Ok(()));
    assert_eq!(source.entry().drop_slot(slot, frozen), Ok(()));
    assert_eq!((source.machine.key_count(), source.machine.served_slot_count()), (0, 0));
    source.check_invariants();
    target.check_invariants();
}

#[test]
fn only_the_next_expected_piece_is_imported() {
    let (mut source, mut target) = source_and_target();
    for key in 0..30 {
        source.put(format!("{{tag}}{key}").as_bytes(), b"some value");
    }
    let slot = test_slot();
    let since = target.entry().begin_import(slot).expect("absent");
    let earlier = source.machine.export_slot(slot).expect("served");
    let mut pieces = earlier.all_pieces(since);
    let pieces: Vec<Vec<u8>> = std::iter::from_fn(|| pieces.next_piece(300)).collect();
    let early = SlotError::PieceOutOfOrder { slot, expected: 0, found: 1 };
    assert_eq!(target.entry().import_piece(&pieces[1]), Err(early));
    target.entry().import_piece(&pieces[0]).expect("the next one");

    // Pieces are rejected if they belong to another round, import or slot, or are truncated.
    source.put(b"{tag}1", b"changed");
    let later = source.machine.export_slot(slot).expect("served");
    let later_piece = later.changes_since(&earlier, since, 1).next_piece(200).expect("a piece");
    let other = SlotError::WrongTransferRound { slot, number: 1 };
    assert_eq!(target.entry().import_piece(&later_piece), Err(other));
    let other_import = later.all_pieces(Index(99)).next_piece(200).expect("a piece");
    let stale = SlotError::StaleMigration { slot, named: Index(99), since };
    assert_eq!(target.entry().import_piece(&other_import), Err(stale));
    assert_eq!(source.entry().import_piece(&pieces[1]).map_err(state), Err(SlotState::Served));
    let cut = target.entry().import_piece(&pieces[1][..50]);
    assert_eq!(cut, Err(SlotError::BadPiece(SlotPieceError::Truncated)));

    // After a piece with a missing record, the next round is rejected until the import restarts.
    for piece in &pieces[1..pieces.len() - 1] {
        target.entry().import_piece(piece).expect("the next one");
    }
    let last = &pieces[pieces.len() - 1];
    let import = target.entry().import_piece(&last[..45]).expect("the next one");
    assert!(import.is_round_done);
    let mut changes = later.changes_since(&earlier, since, import.next);
    let refused = target.entry().import_piece(&changes.next_piece(200).expect("a piece"));
    assert!(matches!(refused, Err(SlotError::WrongContent { .. })), "{refused:?}");
    let since = target.entry().restart_import(slot, since).expect("under way");
    assert_eq!(target.machine.key_count(), 0);
    target.machine.import_slot_pieces(&mut later.all_pieces(since), 200);
    target.check_invariants();

    // Content that differs from the source's is not served, even after the final round.
    source.entry().freeze_slot(slot).expect("served");
    let since = target.entry().restart_import(slot, since).expect("under way");
    let mut whole = source.machine.export_slot(slot).expect("frozen").all_pieces(since);
    let whole = whole.next_piece(1 << 20).expect("all of it");
    let import = target.entry().import_piece(&whole[..45]).expect("a shorter one");
    assert!(import.is_round_done && import.is_final);
    let refused = target.entry().serve_imported_slot(slot, since);
    assert!(matches!(refused, Err(SlotError::WrongContent { .. })), "{refused:?}");
}

#[test]
fn a_command_refused_by_a_frozen_slot_is_not_executed_when_the_slot_is_back() {
    let (mut source, mut target) = source_and_target();
    let slot = test_slot();
    let frozen = source.entry().freeze_slot(slot).expect("served");
    let put = Operation::Put { key: b"{tag}", value: b"v" };
    let refused = source.execute(put);
    assert_eq!(refused.status, Status::WrongSlot);
    let carry = |from: &mut TestGroup, to: &mut TestGroup, frozen: Index| {
        let import_id = to.entry().begin_import(slot).expect("absent");
        let export = from.machine.export_slot(slot).expect("frozen");
        to.machine.import_slot_pieces(&mut export.all_pieces(import_id), 100);
        to.entry().serve_imported_slot(slot, import_id).expect("it has arrived");
        from.entry().drop_slot(slot, frozen).expect("frozen");
    };
    carry(&mut source, &mut target, frozen);
    assert_eq!(target.put(b"{tag}other", b"v"), Status::Ok);
    let frozen = target.entry().freeze_slot(slot).expect("served");
    carry(&mut target, &mut source, frozen);
    let late = source.apply_with_sequence(1, put);
    assert_eq!(late, Answer { is_duplicate: true, ..refused });
    assert_eq!(source.machine.get(b"{tag}"), Ok(None));
    assert_eq!(source.machine.get(b"{tag}other"), Ok(Some(&b"v"[..])));
}

#[test]
fn dropped_slot_stays_in_snapshots_and_is_freed_incrementally() {
    let (mut source, _) = source_and_target();
    for key in 0..4_000 {
        source.put(format!("{{tag}}{key}").as_bytes(), b"v");
    }
    let before = source.machine.bytes();
    let frozen = source.entry().freeze_slot(test_slot()).expect("served");
    let hash = source.machine.state_hash();
    let mut snapshot = source.machine.snapshot();
    let chunk = snapshot.next_chunk(500).expect("the first of many");
    source.entry().drop_slot(test_slot(), frozen).expect("frozen");
    assert_eq!(source.machine.bytes(), before - 4_000 * 60);
    assert!(!source.machine.free_dropped_keys(1_000), "the snapshot has it still");
    assert_eq!(source.machine.unfreed_key_count(), 4_000);

    let mut restore = Restorer::new(GroupId(1));
    restore.read_chunk(&chunk).expect("as it was written");
    while let Some(chunk) = snapshot.next_chunk(5_000) {
        restore.read_chunk(&chunk).expect("as it was written");
    }
    let restored = restore.finish().expect("all of it");
    assert_eq!((restored.state_hash(), restored.bytes()), (hash, before));
    assert!(source.machine.free_dropped_keys(1_000));
    assert_eq!(source.machine.unfreed_key_count(), 3_000_usize.next_multiple_of(CHUNK_LEN));
    while source.machine.free_dropped_keys(1_000) {}
    assert_eq!(source.machine.unfreed_key_count(), 0);
    source.check_invariants();
}

#[test]
fn unowned_slot_can_be_created_without_an_import() {
    let (mut source, mut target) = source_and_target();
    let slot = test_slot();
    source.put(b"{tag}", b"v");
    assert_eq!(source.entry().create_slot(slot), Ok(()), "it is served");
    assert_eq!(source.machine.get(b"{tag}"), Ok(Some(&b"v"[..])));
    let frozen = source.entry().freeze_slot(slot).expect("served");
    let refused = source.entry().create_slot(slot).map_err(state);
    assert_eq!(refused, Err(SlotState::Frozen { frozen_at_index: frozen }));
    let import_id = target.entry().begin_import(slot).expect("absent");
    let refused = target.entry().create_slot(slot).map_err(state);
    assert!(matches!(refused, Err(SlotState::Arriving(_))), "{refused:?}");
    target.entry().drop_slot(slot, import_id).expect("arriving");
    assert_eq!(target.entry().create_slot(slot), Ok(()));
    assert_eq!(target.machine.get(b"{tag}"), Ok(None));
    assert_eq!(target.put(b"{tag}", b"v"), Status::Ok);
    let one_served = SlotCountsByState { served: 1, ..SlotCountsByState::default() };
    assert_eq!(target.machine.slot_counts(), one_served);
    target.check_invariants();
}

#[test]
fn a_group_without_slots_works() {
    let mut empty = TestGroup::new(2, &SlotSet::new());
    assert_eq!(empty.put(b"k", b"v"), Status::WrongSlot);
    assert_eq!(empty.machine.get(b"k"), Err(WrongSlot));
    assert_eq!(empty.machine.slot_counts(), SlotCountsByState::default());
    empty.check_invariants();
}
