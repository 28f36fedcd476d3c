//! Tests of strings larger than 1 MiB in commands, slot migrations and backups.

use sunstar_base::limits::{LONG_KEY_MAX, VALUE_MAX};
use sunstar_meter as meter;
use sunstar_store::table::Name;

use super::*;
use crate::{SlotContent, SlotExport, SlotPieceSummary};

const PIECE_BYTES: usize = 100_000;

impl TestHost {
    /// Creates a host that has begun importing the test slot. Also returns the import's ID.
    pub(super) fn with_import_started() -> (Self, Index) {
        let mut host = Self::at_version(ClusterVersion::THIRD);
        host.machine.discard_slot(slot());
        let import_id = host.machine.begin_import(slot()).unwrap();
        (host, import_id)
    }

    pub(super) fn export(&self) -> SlotExport {
        self.machine.export_slot(slot()).unwrap()
    }

    /// Imports one round of pieces, restarting from a snapshot after the first piece. Returns the total bytes.
    pub(super) fn import_slot_pieces(&mut self, mut round: crate::SlotPieceProducer) -> usize {
        let mut bytes = 0;
        while let Some(piece) = round.next_piece(PIECE_BYTES) {
            assert!(piece.len() < PIECE_BYTES + LONG_KEY_MAX + (65 << 10), "{}", piece.len());
            self.machine.import_piece(&piece).unwrap();
            if bytes == 0 {
                *self = self.clone_via_snapshot();
            }
            bytes += piece.len();
        }
        self.check_invariants();
        assert!(self.machine.has_complete_copy(slot()));
        bytes
    }

    pub(super) fn restored_from_backup(&self) -> Self {
        let (mut content, mut sum) = (SlotContent::new(slot()), 0_u64);
        let mut pieces = self.machine.backup_view().slot_pieces(slot(), None);
        while let Some(piece) = pieces.next_piece(PIECE_BYTES) {
            content.apply(&piece).unwrap();
            sum = sum.wrapping_add(SlotPieceSummary::parse(&piece).unwrap().written_entries_hash);
        }
        assert_eq!(sum, self.export().content_hash());
        Self::restored_from(&content, PIECE_BYTES)
    }

    /// Loads `content` into a new machine as a restore does, and checks the result.
    pub(super) fn restored_from(content: &SlotContent, piece_bytes: usize) -> Self {
        let (mut other, mut sum, source) = (Self::new(), 0_u64, content.piece_source(piece_bytes));
        let streamed = crate::StreamingSlotExport::from_pieces(content.slot(), &source).unwrap();
        for piece in streamed.restore_pieces(5, None, piece_bytes).map(Result::unwrap) {
            let reply = other.load_piece(&piece.bytes);
            assert!(reply.starts_with("*3"), "{reply}");
            sum = sum
                .wrapping_add(SlotPieceSummary::parse(&piece.bytes).unwrap().written_entries_hash);
            assert!(piece.slot_hash.is_none_or(|it| it == sum));
        }
        other.check_invariants();
        let restored = other.machine.slot_content(content.slot());
        assert_eq!(
            (restored.content_hash(), restored.restorable_digest()),
            (sum, content.restorable_digest())
        );
        other
    }

    fn value(&self, key: &str) -> Vec<u8> {
        let entry = self.machine.tables().live_entry(slot(), Name::of_user_key(key.as_bytes()));
        entry.unwrap().as_string().unwrap().to_vec()
    }

    fn measure_work(&mut self, words: &str) -> u64 {
        assert!(!self.send(words).starts_with('-'), "{words}");
        meter::used()
    }
}

#[test]
fn commands_work_on_long_strings() {
    let mut host = TestHost::new();
    host.assert_replies(
        "SETRANGE {t}a 1048574 ab => :1048576
         PEXPIRE {t}a 5000 => :1
         APPEND {t}a cd => :1048578
         PTTL {t}a => :5000
         GETRANGE {t}a -4 -1 => $4 abcd
         SETRANGE {t}a 1048575 XY => :1048578
         GETRANGE {t}a 1048574 9999999 => $4 aXYd
         OBJECT ENCODING {t}a => $3 raw
         TYPE {t}a => +string
         INCR {t}a => -ERR value is not an integer or out of range
         INCRBYFLOAT {t}a 1 => -ERR value is not a valid float
         PFCOUNT {t}a => -WRONGTYPE Key is not a valid HyperLogLog string value.
         LCS {t}a {t}none LEN => :0
         LPUSH {t}a x => -WRONGTYPE Operation against a key holding the wrong kind of value
         COPY {t}a {t}b => :1
         APPEND {t}b e => :1048579
         RENAME {t}a {t}c => +OK
         STRLEN {t}c => :1048578
         PTTL {t}c => :5000
         PERSIST {t}c => :1
         GETRANGE {t}c -2 -1 => $2 Yd
         SET {t}c short => +OK
         GET {t}c => $5 short
         SETBIT {t}x 10000000 1 => :0
         SETBIT {t}x 131071 1 => :0
         GETBIT {t}x 10000000 => :1
         GETBIT {t}x 99999999 => :0
         BITCOUNT {t}x => :2
         BITCOUNT {t}x 131072 10000000 BIT => :1
         BITPOS {t}x 1 => :131071
         BITPOS {t}x 1 131072 9999999 BIT => :-1
         BITPOS {t}x 1 16384 => :10000000
         BITFIELD {t}x GET u2 131071 SET u16 131064 65535 INCRBY u8 16000000 7 => *3 :2 :256 :7
         BITPOS {t}x 0 16383 => :131080
         SETBIT {t}y 131072 1 => :0
         BITOP AND {t}z {t}x {t}y => :2000001
         BITCOUNT {t}z => :1
         BITOP XOR {t}z {t}y {t}x => :2000001
         BITCOUNT {t}z => :19
         BITOP NOT {t}z {t}z => :2000001
         BITCOUNT {t}z => :15999989
         BITOP OR {t}z {t}z {t}x => :2000001
         BITPOS {t}z 0 => :16000008
         SETBIT {t}last 4294967295 1 => :0
         STRLEN {t}last => :536870912",
    );
    let value = "v".repeat(VALUE_MAX + 1);
    assert_eq!(host.call(&["SET", "{t}v", &value]), "+OK");
    assert!(
        host.clone_via_snapshot().send("GETDEL {t}v") == format!("$1048577 {value}"),
        "they differ, and are too long to show"
    );
    host.machine
        .read_keys([&b"{t}v"[..]].into_iter(), |it| assert_eq!(it, Err(Status::ValueTooLarge)));
    let call = call_of(["APPEND", "{t}last", "x"]);
    assert_eq!(host.apply(call_op(&call)).status, Status::ValueTooLarge);
}

#[test]
fn small_edit_costs_the_same_on_long_and_short_strings() {
    let mut host = TestHost::new();
    host.assert_replies("SETRANGE {t}a 99 x => :100\nSETRANGE {t}b 499999999 x => :500000000");
    for command in [
        "APPEND K tail",
        "SETRANGE K 50 text",
        "SETBIT K 77 1",
        "BITFIELD K INCRBY u8 16 1",
        "GETRANGE K 5 9",
        "STRLEN K",
        "EXPIRE K 100",
        "COPY K {t}c REPLACE",
        "RENAME K {t}d",
    ] {
        let [short, long] = ["{t}a", "{t}b"]
            .map(|key| host.measure_work(&command.replacen(" K", &format!(" {key}"), 1)));
        assert!(long <= short + 16, "{command}: {long} and {short}");
    }
}

#[test]
fn migration_sends_a_long_string_once_despite_appends() {
    let (mut source, (mut target, import_id)) = (TestHost::new(), TestHost::with_import_started());
    let key = format!("{:k<LONG_KEY_MAX$}", "{t}");
    source.call(&["SET", "{t}log", &"x".repeat(3 << 20)]);
    source.call(&["SETBIT", &key, "99999999", "1"]);
    let mut earlier = source.export();
    assert!(target.import_slot_pieces(earlier.all_pieces(import_id)) < (3 << 20) + 100_000);
    assert_eq!(target.machine.cluster_version(), ClusterVersion::FOURTH);
    for change in ["APPEND {t}log more", "SETRANGE {t}log 70000 y", "EXPIRE {t}log 50"] {
        source.send(change);
        let crate::SlotState::Arriving(state) = target.machine.slot_state(slot()) else { panic!() };
        let round = source.export().changes_since(&earlier, import_id, state.next);
        assert!(target.import_slot_pieces(round) < 17_000, "{change}");
        earlier = source.export();
    }
    assert!(target.value("{t}log") == source.value("{t}log"));
    let mut restored = source.restored_from_backup();
    assert!(restored.value("{t}log") == source.value("{t}log"));
    assert_eq!(restored.call(&["BITPOS", &key, "1", "12000000"]), ":99999999");
}

#[test]
fn a_group_of_version_3_loads_no_long_string() {
    let mut source = TestHost::new();
    source.send("SETBIT {t}a 99999999 1");
    let piece = source.export().all_pieces(Index::ZERO).next_piece(1).unwrap();
    let reply = TestHost::at_version(ClusterVersion::THIRD).load_piece(&piece);
    assert_eq!(reply, "-ERR bad piece: it has format 4; this version reads formats 2 and 3");
}

#[test]
fn scripts_store_long_strings_and_empty_keys_from_version_4_on() {
    let long = "return redis.call('append', '{t}a', string.rep('x', 2^22))";
    let empty = "redis.call('set', '', 'v') return redis.call('get', '')";
    let run = |host: &mut TestHost, source| host.call(&["ACROSS", "RUN", "", "", "", source, "0"]);
    let (mut old, mut new) = (TestHost::at_version(ClusterVersion::THIRD), TestHost::new());
    assert!(run(&mut old, long).starts_with("-ERR string exceeds"));
    assert!(run(&mut old, empty).starts_with("-ERR empty keys"));
    assert_eq!([run(&mut new, long), run(&mut new, empty)], [":4194304", "$1 v"]);
    assert_eq!(new.clone_via_snapshot().call(&["ACROSS", "GET", ""]), "$1 v");
}

#[test]
fn mset_records_one_event_for_each_pair_of_any_length() {
    let (mut host, long) = (TestHost::new(), "x".repeat(1_100_000));
    host.machine.set_notification_classes(Some(1 << b'$'));
    host.call(&["MSET", "{t}a", &long, "{t}a", &long, "{t}b", "short"]);
    assert_eq!(host.machine.take_notifications().len(), 3);
}
