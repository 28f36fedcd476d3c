//! Tests that a feed has every change once and in order, and otherwise answers `GAP`.

use sunstar_base::call::push_argument;
use sunstar_base::resp::elements_of;
use sunstar_generator::{GeneratedCommand, state_machine_commands};
use sunstar_store::table::Name;
use sunstar_txn::{Answer, NO_FENCE, Step};

use super::locks::encode_lock_call;
use super::*;

/// Each key with its type and value.
type Listing = BTreeMap<String, String>;

/// A client that keeps a copy of the keys with a prefix.
#[derive(Clone, Debug, PartialEq)]
struct Reader {
    prefix: &'static str,
    cursor: String,
    keys: Listing,
}

fn items(array: &[u8]) -> Vec<&[u8]> {
    elements_of(array).unwrap_or_else(|| panic!("{}", reply_text(array)))
}

/// Returns the content of a bulk string, or `_` for a null.
fn text(bulk: &[u8]) -> String {
    let mut lines = bulk[..bulk.len() - 2].splitn(2, |&byte| byte == b'\n');
    lines.nth(1).map_or("_".to_owned(), |it| it.escape_ascii().to_string())
}

fn texts(array: &[u8]) -> Vec<String> {
    items(array).into_iter().map(text).collect()
}

impl Reader {
    fn list(host: &TestHost, prefix: &'static str) -> Self {
        let (_, reply) = host.machine.run_read(slot(), &call_of(["FEED", "LIST", prefix])).unwrap();
        let rows: Vec<_> = items(items(&reply)[1]).into_iter().map(texts).collect();
        assert!(rows.is_sorted());
        let keys = rows.iter().map(|row| (row[0].clone(), row[1..].join(" "))).collect();
        Self { prefix, cursor: text(items(&reply)[0]), keys }
    }

    fn read_command(&self) -> String {
        format!("FEED READ {} {}", self.prefix, self.cursor)
    }

    /// Applies the reply to a `READ`, and describes each revision.
    fn apply(&mut self, reply: &[u8]) -> Vec<String> {
        self.cursor = text(items(reply)[0]);
        let mut apply_event = |event: Vec<String>| {
            if event[0] == "set" {
                self.keys.insert(event[1].clone(), event[2..].join(" "));
                return event.join(" ");
            }
            assert!(self.keys.remove(&event[1]).is_some(), "{event:?} of a missing key");
            assert_eq!(event[2..], ["none", "_"]);
            event[..2].join(" ")
        };
        let revisions = items(items(reply)[1]).into_iter().map(|revision| {
            let events = items(items(revision)[1]).into_iter().map(texts);
            events.map(&mut apply_event).collect::<Vec<_>>().join(", ")
        });
        revisions.collect()
    }

    /// Reads to the feed's end, and checks the copy against a new listing.
    fn catch_up(&mut self, host: &TestHost) -> Vec<String> {
        let (listed, mut revisions) = (Self::list(host, self.prefix), Vec::new());
        while self.cursor != listed.cursor {
            let (_, reply) = host.machine.run_read(slot(), &encode(&self.read_command())).unwrap();
            revisions.extend(self.apply(&reply));
        }
        assert_eq!(*self, listed);
        revisions
    }

    fn has_gap(&self, host: &TestHost) -> bool {
        host.read(&self.read_command()).1.starts_with("-GAP ")
    }

    /// Runs lines of the form `command => revisions`, where `-` stands for none.
    fn assert_events(&mut self, host: &mut TestHost, lines: &str) {
        for (words, expected) in lines.lines().map(|it| it.trim().split_once(" => ").unwrap()) {
            assert!(!host.send(words).starts_with('-'), "{words}");
            assert_eq!(self.catch_up(host).join("; "), expected.trim_matches('-'), "{words}");
            host.check_invariants();
        }
    }
}

fn host_with_feed() -> (TestHost, Reader) {
    let mut host = TestHost::new();
    host.assert_replies("FEED CREATE {t}: => +OK");
    let reader = Reader::list(&host, "{t}:");
    (host, reader)
}

impl TestHost {
    fn hold(&mut self, since: u64, requests: &[&str]) -> bool {
        let call = [Step::Hold.of(&new_cross_group_txn(since)), call_of([encode_all(requests)])];
        matches!(Answer::read(&self.call_slot(slot(), &call.concat())), Some(Answer::Receipt(_)))
    }

    fn end_hold(&mut self, step: Step, since: u64) {
        self.call_slot(slot(), &step.of(&new_cross_group_txn(since)));
    }

    fn meets_lock(&mut self, words: &str) -> bool {
        self.apply(call_op(&encode(words))).status == Status::WrongSlot
    }

    fn wake_feed_readers(&mut self) -> Vec<Vec<u8>> {
        self.machine.end_entry();
        self.machine.take_wakeups().into_iter().map(|it| it.1).collect()
    }

    /// Begins a log entry in which `millis` have passed, and which removes no keys by itself.
    fn pass_time_only(&mut self, millis: u64) {
        self.now_ms += millis;
        let index = self.machine.applied().0.next();
        self.machine.begin_entry_without_expiry(index, Term(1), WallTime(self.now_ms * 1_000));
    }
}

#[test]
fn each_call_is_one_revision_with_what_became_of_its_keys() {
    let (mut host, mut reader) = host_with_feed();
    reader.assert_events(
        &mut host,
        "SET {t}:a 1 => set {t}:a string 1
         SET {t}:a 1 => set {t}:a string 1
         SET {t}:a 2 NX => -
         SET {t}other 1 => -
         IN 1 SET {t}:z 1 => -
         MSET {t}:c 1 {t}:b 2 {t}:c 3 => set {t}:b string 2, set {t}:c string 3
         RENAME {t}:c {t}:d => del {t}:c, set {t}:d string 3
         MOVE {t}:d 1 => del {t}:d
         IN 1 COPY {t}:d {t}:e DB 0 => set {t}:e string 3
         SETRANGE {t}:e 65536 x => set {t}:e string _
         HSET {t}:h f 1 g 2 => set {t}:h hash _
         EXPIRE {t}:a 100 => -
         EXPIRE {t}:h 100 => -
         GETEX {t}:a PERSIST => -
         HEXPIRE {t}:h 100 FIELDS 1 f => -
         HEXPIRE {t}:h 0 FIELDS 1 f => set {t}:h hash _
         EXPIRE {t}:b 0 => del {t}:b
         BLOCK START w BLMOVE {t}:q {t}:r LEFT LEFT 0 => -
         RPUSH {t}:q x => set {t}:q list _, del {t}:q, set {t}:r list _
         FLUSHSLOT => del {t}:a, del {t}:e, del {t}:h, del {t}:r
         SET {t}:a 1 => set {t}:a string 1
         CROSS LOCAL ACROSS KEYSPACE FLUSHALL => del {t}:a",
    );
    host.call(&exec_args(["INCR {t}:n", "SET {t}:x 1", "INCR {t}:n", "DEL {t}:x"].map(encode)));
    host.eval("redis.call('INCR', '{t}:n'); error('keeps its writes')");
    host.eval("redis.call('INCR', '{t}:n'); redis.call('GET', '{t}' .. string.rep('k', 99999))");
    assert_eq!(reader.catch_up(&host), ["set {t}:n string 2", "set {t}:n string 3"]);
}

#[test]
fn native_batches_and_evictions_enter_the_feed() {
    let (mut host, mut reader) = host_with_feed();
    let put = |key| Operation::Put { key, value: b"1" };
    host.apply(put(b"{t}:a"));
    for last in [Operation::Compare { key: b"{t}:a", expected: None }, put(b"{t}:c")] {
        let commands = [put(b"{t}:b"), last].map(|operation| {
            host.last_command_sequence += 1;
            Some(Command { sequence: Sequence(host.last_command_sequence), operation })
        });
        let first = crate::LogPosition { index: host.machine.applied().0, within_entry: 1 };
        host.machine.begin_batch(host.session, Sequence(1)).unwrap().apply_atomic(first, &commands);
    }
    let victim = host.machine.tables().live_entry(slot(), Name::of_user_key(b"{t}:a")).unwrap();
    let mut list = [&[0][..], &victim.meta().version.to_le_bytes()].concat();
    push_argument(&mut list, b"{t}:a");
    host.machine.evict(&list);
    let expected =
        ["set {t}:a string 1", "set {t}:b string 1, set {t}:c string 1", "evicted {t}:a"];
    assert_eq!(reader.catch_up(&host), expected);
}

#[test]
fn a_key_that_is_due_is_listed_until_its_event() {
    let (mut host, mut reader) = host_with_feed();
    for words in [
        "SET {t}:a 1 PX 5",
        "SET {t}:b 1 PX 5",
        "HSETEX {t}:h PX 5 FIELDS 1 f 1",
        "HSETEX {t}:h PX 50 FIELDS 1 g 1",
    ] {
        host.send(words);
    }
    reader.catch_up(&host);
    host.pass_time_only(10);
    assert_eq!(reader.catch_up(&host), [] as [String; 0]);
    host.apply_in_entry(None, call_op(&encode("SET {t}:a 2 NX")));
    let expected = ["expired {t}:a, set {t}:a string 2", "expired {t}:b, set {t}:h hash _"];
    assert_eq!(reader.catch_up(&host), expected);
    host.pass_time_only(50);
    host.apply_in_entry(None, call_op(&encode("HPERSIST {t}:h FIELDS 1 g")));
    assert_eq!(reader.catch_up(&host), ["expired {t}:h"]);
}

#[test]
fn a_longer_prefix_filters_events_and_its_cursor_passes_the_others() {
    let (mut host, mut all) = host_with_feed();
    let lines = "SET {t}:b 1 => -\nMSET {t}:a1 1 {t}:b 2 => set {t}:a1 string 1\nDEL {t}:b => -";
    Reader::list(&host, "{t}:a").assert_events(&mut host, lines);
    let reply = host.call_slot(slot(), &encode(&format!("{} COUNT 2", all.read_command())));
    assert_eq!(all.apply(&reply).len(), 2);
    assert!(all.cursor.starts_with("2-"));
    assert!(host.send("FEED INFO {t}:a").starts_with("%6 $6 prefix $4 {t}: $9 max-bytes :4194304"));
}

#[test]
fn mistakes_get_errors_with_remedies() {
    let (mut host, reader) = host_with_feed();
    (1..64).for_each(|number| assert_eq!(host.send(&format!("FEED CREATE {{t}}{number}:")), "+OK"));
    for (words, expected) in [
        ("FEED CREATE t", "needs a whole {tag}"),
        ("ACROSS FEED CREATE {t", "needs a whole {tag}"),
        ("ACROSS FEED LIST {}{t}", "needs a whole {tag}"),
        ("FEED CREATE {t}:a", "overlaps the feed '{t}:'"),
        ("FEED CREATE {t}", "overlaps the feed"),
        ("IN 1 FEED CREATE {t}:", "too many feeds"),
        (&format!("FEED CREATE {{t}}{}", "x".repeat(1_024)), "choose a shorter one"),
        ("FEED CREATE {t}: MAXBYTES 0", "from 1 to"),
        ("FEED CREATE {t}: MAXBYTES", "syntax"),
        ("FEED LIST {t}", "-NOFEED"),
        ("IN 1 FEED INFO {t}:", "-NOFEED"),
        ("FEED READ {t}: 0-0", "malformed cursor"),
        ("FEED READ {t}: 0-0000000000000000", "-GAP"),
        ("FEED READ {t}: 18446744073709551615-0000000000000000", "-GAP"),
        (&format!("FEED READ {{t}}1: {}", reader.cursor), "-GAP"),
        (&format!("{} COUNT 0", reader.read_command()), "positive"),
        ("FEED DROP {t}:a", ":0"),
        ("FEED NOTHING", "unknown subcommand"),
    ] {
        let reply = host.send(words);
        assert!(reply.contains(expected), "{words}: {reply}");
    }
    assert!(host.call(&exec_args([encode("FEED LIST {t}:")])).contains("not allowed"));
    assert!(host.eval("return redis.call('FEED', 'LIST', '{t}:')").contains("not allowed"));
    let mut old = TestHost::at_version(ClusterVersion::SEVENTH);
    assert!(old.send("FEED CREATE {t}:").starts_with("-ERR unknown command"));
    assert!(old.load_piece(&host.backup_piece()).ends_with("formats 2 to 6"));
}

#[test]
fn trimming_gives_a_gap_only_to_the_readers_behind_it() {
    for bytes_max in [200, 4_096, 20_000] {
        let (mut host, mut reader) = host_with_feed();
        host.send(&format!("FEED CREATE {{t}}: MAXBYTES {bytes_max}"));
        let (stalled, before) = (reader.clone(), host.machine.bytes());
        for number in 0..300 {
            host.send(&format!("SET {{t}}:a {number:0100}"));
            host.send("FEED CREATE {t}:");
            assert_eq!(reader.catch_up(&host).len(), 1);
        }
        assert!(stalled.has_gap(&host));
        assert!(host.machine.bytes() < before + 2 * bytes_max + 500);
        assert!(host.machine.data_size().bytes < 200, "the history is no data");
        host.send("FEED CREATE {t}: MAXBYTES 200");
        assert!(host.send("FEED INFO {t}:").contains("revisions :1 "));
        host.send("SETRANGE {t}:a 30000 x");
        assert!(reader.has_gap(&host));
        Reader::list(&host, "{t}:").assert_events(&mut host, "DEL {t}:a => del {t}:a");
    }
}

#[test]
fn a_large_revision_comes_whole_and_a_huge_one_is_a_gap() {
    let (mut host, mut reader) = host_with_feed();
    host.send("FEED CREATE {t}: MAXBYTES 99999999");
    let write = |keys| {
        format!("for i = 1, {keys} do redis.call('SETRANGE', '{{t}}:' .. i, 65000, 'x') end")
    };
    host.eval(&write(18));
    let mut host = host.clone_via_snapshot();
    assert_eq!(reader.catch_up(&host).len(), 1);
    host.eval(&write(270));
    assert!(reader.has_gap(&host));
    assert!(host.read("FEED LIST {t}:").1.contains("list longer prefixes"));
}

#[test]
fn on_a_full_node_old_revisions_go_and_no_write_fails_for_them() {
    let (mut host, mut reader) = host_with_feed();
    let (stalled, set) = (reader.clone(), encode(&format!("SET {{t}}:a {}", "x".repeat(9_000))));
    host.apply(call_op(&set));
    let full = host.machine.bytes();
    for call in [&set; 40].into_iter().chain([&encode("DEL {t}:a")]) {
        host.begin_entry_with_limit(|_| full);
        assert_eq!(host.apply_in_entry(None, call_op(call)).status, Status::Ok);
        reader.catch_up(&host);
    }
    assert!(host.machine.bytes() < full + (160 << 10));
    assert!(stalled.has_gap(&host));
    host.begin_entry_with_limit(|_| full);
    assert_eq!(
        host.apply_in_entry(None, call_op(&encode("FEED CREATE {t}x"))).status,
        Status::MemoryFull
    );
    assert_eq!(host.machine.tables().feeds_in(slot()).len(), 1, "the index is undone too");
}

#[test]
fn another_history_with_the_same_numbers_is_a_gap() {
    let (mut host, first) = host_with_feed();
    let mut fork = host.clone_via_snapshot();
    host.send("SET {t}:a 1");
    fork.send("SET {t}:a 2");
    let mut reader = Reader::list(&host, "{t}:");
    assert!(reader.has_gap(&fork));

    let mut restored = TestHost::restored_from(&host.machine.slot_content(slot()), 1);
    assert!(first.has_gap(&restored) && reader.has_gap(&restored));
    let mut resized = restored.clone_via_snapshot();
    Reader::list(&resized, "{t}:")
        .assert_events(&mut resized, "FEED CREATE {t}: MAXBYTES 999 => -");
    Reader::list(&restored, "{t}:").assert_events(&mut restored, "DEL {t}:a => del {t}:a");

    reader.assert_events(&mut host, "IN 1 SET {t}:b 1 => -\nSWAPSLOTS 1 2 => -");
    host.send("SWAPSLOTS 0 2");
    assert!(reader.has_gap(&host));
    Reader::list(&host, "{t}:")
        .assert_events(&mut host, "IN 2 DEL {t}:a => -\nDEL {t}:b => del {t}:b");

    host.assert_replies("FEED DROP {t}: => :1\nFEED CREATE {t}: => +OK");
    assert!(first.has_gap(&host));
}

#[test]
fn while_a_restore_loads_its_slot_a_feed_is_neither_missing_nor_half_listed() {
    let (mut host, reader) = host_with_feed();
    host.send("MSET {t}:a 1 {t}:b 2");
    let content = host.machine.slot_content(slot());
    let source = content.piece_source(1);
    let streamed = crate::StreamingSlotExport::from_pieces(slot(), &source).unwrap();
    let pieces: Vec<_> = streamed.restore_pieces(5, None, 1).map(Result::unwrap).collect();
    // The second restore begins before the first has ended.
    for piece in [&pieces[0], &pieces[0]] {
        host.load_piece(&piece.bytes);
        assert!(reader.has_gap(&host));
        for command in ["FEED LIST {t}:", "FEED CREATE {t}:"] {
            assert!(host.send(command).starts_with("-LOADING"), "{command}");
        }
    }
    let mut abandoned = host.clone_via_snapshot();
    abandoned.pass_time_only(121_000);
    assert!(abandoned.send("FEED LIST {t}:").starts_with("-NOFEED"));

    pieces[1..].iter().for_each(|piece| drop(host.load_piece(&piece.bytes)));
    assert_eq!(Reader::list(&host, "{t}:").keys.len(), 2);
    let hash = host.machine.slot_content(slot()).content_hash();
    assert_eq!(pieces.last().unwrap().slot_hash, Some(hash));
    host.check_invariants();
}

#[test]
fn a_feed_moves_with_its_slot() {
    let (mut host, mut reader) = host_with_feed();
    host.send("SET {t}:a 1");
    let (machine, session) =
        Machine::with_version(ClusterVersion::SEVENTH, GroupId(8), &SlotSet::new())
            .with_session(WallTime(1_000_000));
    let mut target = TestHost { machine, session, ..TestHost::new() };
    let (import, freeze) =
        (target.machine.begin_import(slot()).unwrap(), host.machine.freeze_slot(slot()).unwrap());
    target.machine.import_all(host.machine.export_slot(slot()).unwrap().all_pieces(import), 1);
    target.machine.serve_imported_slot(slot(), import).unwrap();
    target.machine.end_entry();
    reader.assert_events(&mut target, "DEL {t}:a => set {t}:a string 1; del {t}:a");
    host.machine.drop_slot(slot(), freeze).unwrap();
    assert_eq!(host.machine.tables().feeds_in(slot()), []);
}

#[test]
fn a_hold_on_a_key_of_a_feed_locks_the_slot_and_has_events_only_when_it_runs() {
    let (mut host, mut reader) = host_with_feed();
    assert!(host.hold(1, &["GET {t}:a", "SET {t}other 1"]));
    reader.assert_events(&mut host, "SET {t}:b 1 => set {t}:b string 1");
    assert!(host.meets_lock("FEED CREATE {t}o"));
    host.end_hold(Step::Run, 1);
    let writes = "set {t}:a string 1, del {t}:a";
    for (step, expected) in [(Step::Drop, ""), (Step::Run, writes)] {
        assert!(host.hold(2, &["SET {t}:a 1", "DEL {t}:a"]));
        assert!(!host.hold(3, &["SET {t}:b 2"]));
        assert!(host.meets_lock("SET {t}:b 2"));
        for words in ["FEED LIST {t}:", &reader.read_command()] {
            assert!(host.machine.run_read(slot(), &encode(words)).is_err(), "{words}");
        }
        host.end_hold(step, 2);
        assert_eq!(reader.catch_up(&host).join("; "), expected);
    }
    host.call_slot(slot(), &encode_lock_call(9, &["{t}:a"]));
    assert!(host.meets_lock("SET {t}:b 2"), "a pipeline keeps its place too");
    assert_eq!(host.incr_in_pipeline(9, "{t}:a"), ":1");
}

#[test]
fn no_expiry_overtakes_a_hold() {
    let (mut host, mut reader) = host_with_feed();
    reader.assert_events(&mut host, "SET {t}:lease 1 PX 5 => set {t}:lease string 1");
    assert!(host.hold(1, &["SET {t}:a 1"]));
    host.now_ms += 10;
    host.end_hold(Step::Run, 1);
    assert_eq!(reader.catch_up(&host), ["set {t}:a string 1", "expired {t}:lease"]);
}

#[test]
fn calls_that_share_a_transaction_do_not_hide_each_other() {
    let (mut host, mut reader) = host_with_feed();
    let head = Step::Try.of(&Transaction { fence: NO_FENCE, ..new_cross_group_txn(1) });
    for last in ["SET elsewhere 1", "SET {t}:a 2"] {
        let calls = encode_all(&["SET {t}:a 1", last]);
        host.call_slot(slot(), &[head.clone(), call_of(["", "EACH"]), calls].concat());
    }
    assert_eq!(reader.catch_up(&host), ["set {t}:a string 1, set {t}:a string 2"]);
}

#[test]
fn a_waiting_reader_gets_all_revisions_of_an_entry_and_can_ask_again() {
    let (mut host, mut reader) = host_with_feed();
    let wait = |host: &mut TestHost, step, reader: &Reader| {
        host.send(&format!("BLOCK {step} w {} BLOCK 500", reader.read_command()))
    };
    assert!(wait(&mut host, "START", &reader).starts_with("+WAITING"));
    host.send("SET {t}other 1");
    assert_eq!(host.wake_feed_readers(), [] as [Vec<u8>; 0]);
    host.send("SET {t}:a 1 PX 100");
    host.apply_in_entry(None, call_op(&encode("XADD {t}: * f v")));
    let woken = host.wake_feed_readers().concat();
    assert_eq!(wait(&mut host, "RENEW", &reader), reply_text(&woken));
    assert_eq!(reader.apply(&woken), ["set {t}:a string 1", "set {t}: stream _"]);

    wait(&mut host, "START", &reader);
    host.now_ms += 100;
    host.send("GET {t}other");
    let woken = host.wake_feed_readers().concat();
    assert_eq!(wait(&mut host, "RETURN", &reader), "+CANCELLED");
    assert_eq!(reader.apply(&woken), ["expired {t}:a"]);

    wait(&mut host, "START", &reader);
    host.now_ms += 501;
    assert_eq!(wait(&mut host, "RENEW", &reader), format!("*2 $18 {} *0", reader.cursor));

    wait(&mut host, "START", &reader);
    host.send("FEED DROP {t}:");
    assert!(host.wake_feed_readers().concat().starts_with(b"-NOFEED"));
    wait(&mut host, "CANCEL", &reader);
    assert_eq!(host.machine.tables().internal_count(), 0);
}

#[test]
fn generated_commands_leave_no_change_out_and_replicas_agree() {
    let keys = ["{t}:a", "{t}:b", "{t}other", "{t}:c"].map(str::to_owned);
    let rows: Vec<_> =
        state_machine_commands().filter(|it| it.id.is_keyed() && !it.is_read()).collect();
    for seed in 0..4 {
        let (random, (mut host, mut reader)) =
            (&mut fastrand::Rng::with_seed(seed), host_with_feed());
        host.send("FEED CREATE {t}: MAXBYTES 300000");
        let mut replica = host.clone_via_snapshot();
        for row in &rows {
            let drawn = GeneratedCommand::random(row, &keys, random);
            let mut calls = Vec::new();
            for (number, key) in keys.iter().enumerate().take(drawn.key_count) {
                let setup = drawn.fixture.setup_commands(key, number).into_iter().map(call_of);
                calls.push(call_of(exec_args([call_of(["DEL", key])].into_iter().chain(setup))));
            }
            calls.push(call_of(["PEXPIRE", &keys[random.usize(..4)], "3"]));
            calls.push(call_of(&drawn.words));
            for call in calls {
                let context = format!("seed {seed}: {:?}", drawn.words);
                let (before, millis) = (elements_of_keys(&host, &keys), random.u64(..5));
                let is_lazy = random.bool();
                for it in [&mut host, &mut replica] {
                    it.pass_time_only(millis);
                    if is_lazy {
                        it.apply_in_entry(None, call_op(&call))
                    } else {
                        it.apply(call_op(&call))
                    };
                    it.machine.end_entry();
                }
                let (events, after) =
                    (reader.catch_up(&host).concat(), elements_of_keys(&host, &keys));
                for at in [0, 1, 3] {
                    assert!(before[at] == after[at] || events.contains(&keys[at]), "{context}");
                }
                assert_eq!(host.machine.state_hash(), replica.machine.state_hash(), "{context}");
            }
            if random.u8(..20) == 0 {
                replica = host.clone_via_snapshot();
            }
        }
        host.check_invariants();
    }
}

/// Returns the stored elements of each key that is a collection, because a listing does not show them.
fn elements_of_keys(host: &TestHost, keys: &[String]) -> Vec<BTreeSet<[Vec<u8>; 2]>> {
    let elements = |key: &String| {
        let mut entries = host.machine.tables().find_in_dbs(slot(), key.as_bytes());
        let collection = entries.find(|it| it.0 == 0)?.1.collection()?;
        Some(collection.iter().map(|it| [it.name.to_vec(), it.value.to_vec()]).collect())
    };
    keys.iter().map(|key| elements(key).unwrap_or_default()).collect()
}

#[test]
fn trimming_frees_what_histories_are_said_to_take_and_begins_with_the_largest() {
    let (mut host, mut small) = host_with_feed();
    host.assert_replies("FEED CREATE {t}large: => +OK");
    assert_eq!(host.machine.history_bytes(), 0);
    let early = Reader::list(&host, "{t}large:");
    host.send("SET {t}:key small");
    (0..100).for_each(|_| _ = host.send("SETRANGE {t}large:key 20000 x"));
    let mut current = Reader::list(&host, "{t}large:");
    for bytes in [1, 1_500_000, u64::MAX] {
        let mut restored = host.clone_via_snapshot();
        let (state, histories) = (host.machine.bytes(), host.machine.history_bytes());
        assert_eq!(restored.machine.history_bytes(), histories);
        for replica in [&mut host, &mut restored] {
            replica
                .machine
                .begin_next_entry(WallTime(replica.now_ms * 1_000))
                .trim_histories(bytes);
            replica.check_invariants();
        }
        assert_eq!(host.machine.state_hash(), restored.machine.state_hash());
        let (freed, wanted) = (state - host.machine.bytes(), bytes.min(histories));
        assert!((wanted..wanted + 200_000).contains(&freed), "{freed} for {wanted}");
        assert!(early.has_gap(&host));
        assert_eq!(small.has_gap(&host), bytes == u64::MAX);
    }
    assert_eq!(host.machine.history_bytes(), 0);
    small = Reader::list(&host, "{t}:");
    small.assert_events(&mut host, "DEL {t}:key => del {t}:key");
    current.assert_events(&mut host, "DEL {t}large:key => del {t}large:key");
}

#[test]
fn a_frozen_slot_keeps_its_histories() {
    let (mut host, _) = host_with_feed();
    host.send("SETRANGE {t}:key 20000 x");
    assert!(host.machine.history_bytes() > 20_000);
    host.machine.begin_next_entry(WallTime(host.now_ms * 1_000)).freeze_slot(slot()).unwrap();
    let hash = host.machine.tables().slot_content_hash(slot());
    host.machine.trim_histories(u64::MAX);
    assert_eq!(host.machine.tables().slot_content_hash(slot()), hash);
    assert_eq!(host.machine.history_bytes(), 0);
}
