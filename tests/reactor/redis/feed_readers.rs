//! Tests the `FEED` commands through gateways, and the one wait that a feed's blocked readers share.

use sunstar::base::{ConnectionId, GroupId, NodeId, Slot};

use crate::cluster::Cluster;
use crate::gateways::Gateways;

/// Three nodes with the feed `{a}`, whose group the first node does not lead.
struct World {
    gateways: Gateways,
    writer: ConnectionId,
}

impl World {
    fn new() -> Self {
        let gateways = Gateways::on_every_node(Cluster::new(3, 3, 4 << 20, 7), 0);
        let (mut gateways, [writer]) = gateways.with_clients_at([1]);
        assert_eq!(gateways.call(writer, "FEED CREATE {a}"), "+OK");
        Self { gateways, writer }
    }

    fn call(&mut self, commands: &str) -> String {
        self.gateways.call(self.writer, commands)
    }

    fn cursor(&mut self) -> String {
        cursor_of(&self.call("FEED LIST {a}none"))
    }

    /// Connects a client that sends `commands`, with the newest cursor in place of `@`, and gets no reply.
    fn block(&mut self, commands: &str) -> ConnectionId {
        let (cursor, reader) = (self.cursor(), self.gateways.connect_to(1));
        assert_eq!(self.gateways.say_briefly(reader, &commands.replace('@', &cursor)), "");
        reader
    }

    #[track_caller]
    fn assert_hears(&mut self, reader: ConnectionId, part: &str) {
        let reply = self.gateways.await_replies(reader, 1);
        assert!(reply.contains(part), "{reply}");
    }

    fn log_length(&self) -> u64 {
        let cluster = &self.gateways.cluster;
        cluster.replica(NodeId(1), cluster.group_of("a")).expect("it is a member").last_index.0
    }
}

fn cursor_of(reply: &str) -> String {
    assert!(reply.starts_with("*2 "), "{reply}");
    reply.split(' ').nth(2).expect("a cursor").to_owned()
}

fn empty_reply(cursor: &str) -> String {
    format!("*2 ${} {cursor} *0", cursor.len())
}

/// Follows five writes with readers on all gateways. Returns the numbers of log entries, logged waits, and reads.
fn cost_of_readers(count: u64, prefix: impl Fn(u64) -> String) -> (u64, usize, usize) {
    let mut world = World::new();
    let readers: Vec<_> =
        (0..count).map(|at| (world.gateways.connect_to(1 + at % 3), prefix(at))).collect();
    let (mut answered, before) = (readers.clone(), world.log_length());
    for round in 0..5 {
        let cursor = world.cursor();
        for (reader, prefix) in &answered {
            world.gateways.ask(*reader, &format!("FEED READ {prefix} {cursor} BLOCK 0"));
        }
        world.gateways.pass(if round == 0 { 2_500 } else { 50 });
        world.gateways.call_and_pass(world.writer, &format!("SET {{a}}k {round}"), 20);
        answered.retain(|(_, prefix)| "{a}k".starts_with(prefix));
        for (reader, _) in &answered {
            let reply = world.gateways.heard(*reader);
            assert!(reply.ends_with(&format!("{{a}}k $6 string $1 {round}")), "{reply}");
        }
    }
    assert!(readers.iter().all(|(reader, _)| world.gateways.heard(*reader).is_empty()));
    let [starts, renewals, cancels, reads] =
        ["START", "RENEW", "CANCEL", "READ"].map(|it| world.gateways.count_sent(it.as_bytes()));
    let waits = starts + renewals + cancels;
    (world.log_length() - before, waits, reads - waits)
}

#[test]
fn a_thousand_readers_cost_as_much_as_one_on_each_gateway() {
    let prefix = |_| "{a}".to_owned();
    assert_eq!(cost_of_readers(1_000, prefix), cost_of_readers(3, prefix));
}

#[test]
fn readers_of_a_thousand_prefixes_share_the_wait_of_their_feed() {
    let prefix = |at| format!("{{a}}{at}");
    let (entries, waits, reads) = cost_of_readers(1_000, prefix);
    let (entries_of_three, waits_of_three, _) = cost_of_readers(3, prefix);
    assert_eq!((entries, waits), (entries_of_three, waits_of_three));
    assert!(reads <= 2_000, "the events of other keys cause no reads: {reads}");
}

#[test]
fn a_woken_reader_gets_the_reply_of_a_plain_read() {
    let mut world = World::new();
    let reads = ["{a} @", "{a}x @", "{a}y @", "{a} @ COUNT 2", "{a}x @ COUNT 1", "{a}x @ COUNT 3"];
    let readers = reads.map(|it| world.block(&format!("FEED READ {it} BLOCK 0")));
    let cursor = world.cursor();
    world.call("SET {a}z 1\r\nMSET {a}x 2 {a}y 3\r\nDEL {a}x\r\nSADD {a}set 4");
    for (read, reader) in reads.into_iter().zip(readers) {
        let plain = world.call(&format!("FEED READ {}", read.replace('@', &cursor)));
        assert_eq!(world.gateways.await_replies(reader, 1), plain, "{read}");
    }
}

#[test]
fn a_large_revision_is_not_copied_for_all_readers_at_once() {
    let mut world = World::new();
    let read = format!("FEED READ {{a}} {} BLOCK 0\r\nPING", world.cursor());
    let readers = [(); 1_000].map(|()| world.gateways.connect_to(1));
    for reader in readers {
        world.gateways.ask(reader, &read);
        world.gateways.first.set_unsent_bytes(reader, 20_000, world.gateways.cluster.now);
    }
    world.gateways.pass(50);
    world.gateways.call_and_pass(world.writer, &format!("SET {{a}}k {}", "x".repeat(60_000)), 50);
    assert!(readers.iter().all(|&reader| world.gateways.heard(reader).is_empty()));
    world.gateways.first.set_unsent_bytes(readers[0], 0, world.gateways.cluster.now);
    assert_eq!(world.gateways.hear_after(readers[0], 20), world.call(&read));
}

#[test]
fn a_burst_of_short_commands_with_long_events_causes_no_gap() {
    let mut world = World::new();
    assert_eq!(world.call("FEED CREATE {a} MAXBYTES 67108864"), "+OK");
    let cursor = world.cursor();
    let burst: Vec<_> = (480_000..480_300).map(|bit| format!("SETBIT {{a}}k {bit} 1")).collect();
    world.call(&burst.join("\r\n"));
    let reply = world.call(&format!("FEED READ {{a}}other {cursor}"));
    assert!(reply.starts_with("*2 "), "{reply}");
}

#[test]
fn readers_that_come_and_go_on_slow_links_miss_nothing() {
    let (mut world, mut random) = (World::new(), fastrand::Rng::with_seed(1));
    let start = world.cursor();
    world.gateways.delay_max = 8;
    let mut readers: Vec<_> =
        (0..12).map(|at| (world.gateways.connect_to(1 + at % 2), at % 3, 0)).collect();
    for (reader, key, _) in &readers {
        world.gateways.ask(*reader, &format!("FEED READ {{a}}{key} {start} BLOCK 0"));
    }
    let mut written = 0;
    for _ in 0..3_000 {
        if written < 150 && random.u8(..8) == 0 {
            world.gateways.ask(world.writer, &format!("INCR {{a}}{}", written % 3));
            written += 1;
        }
        world.gateways.pass(1);
        for (reader, key, seen) in &mut readers {
            let reply = random.bool().then(|| world.gateways.take_replies(*reader, 1));
            let Some(reply) = reply.flatten() else { continue };
            for event in reply.split(" string ").skip(1) {
                *seen += 1;
                assert_eq!(event.split(' ').nth(1), Some(&*seen.to_string()), "{reply}");
            }
            let (cursor, count, ms) = (cursor_of(&reply), random.u8(1..4), random.u8(..3) * 9);
            let read = format!("FEED READ {{a}}{key} {cursor} COUNT {count} BLOCK {ms}");
            world.gateways.ask(*reader, &read);
        }
    }
    assert!(readers.iter().all(|(.., seen)| *seen == 50), "{readers:?}");
}

#[test]
fn a_timeout_passes_other_keys_and_lets_the_pipeline_continue() {
    let mut world = World::new();
    let reader = world.block("FEED READ {a}x @ BLOCK 300\r\nPING");
    world.call("SET {a}y 1");
    assert_eq!(world.gateways.hear_after(reader, 150), "");
    let replies = world.gateways.hear_after(reader, 70);
    assert_eq!(replies, empty_reply(&world.cursor()) + " +PONG");
    world.gateways.settle();
}

#[test]
fn a_wait_outlasts_a_failover_and_a_move() {
    let (mut world, slot) = (World::new(), Slot::of_key(b"a"));
    let [first, second] =
        ["x", "y"].map(|it| world.block(&format!("FEED READ {{a}}{it} @ BLOCK 0")));
    world.gateways.crash_leader_of(slot);
    world.gateways.update_view_after(1_000);
    world.call("SET {a}x 1");
    world.assert_hears(first, "{a}x");
    world.gateways.cluster.start_stopped();
    world.gateways.pass(1_000);
    world.gateways.cluster.move_slot(slot, GroupId(1));
    world.gateways.update_view_after(1_000);
    assert!(world.gateways.cluster.serves(GroupId(1), slot));
    world.call("SET {a}y 1");
    world.assert_hears(second, "{a}y");
}

#[test]
fn blocked_clients_follow_their_slot_at_once() {
    let (mut world, slot) = (World::new(), Slot::of_key(b"a"));
    let clients = ["FEED READ {a} @ BLOCK 0", "BLPOP {a}jobs 0"].map(|it| world.block(it));
    let blocked_at = world.gateways.now_ms();
    world.gateways.cluster.move_slot(slot, GroupId(1));
    world.gateways.update_view_after(200);
    assert!(world.gateways.cluster.serves(GroupId(1), slot));
    world.call("RPUSH {a}jobs 1 2");
    for client in clients {
        world.assert_hears(client, "{a}jobs");
    }
    let waited = world.gateways.now_ms() - blocked_at;
    assert!(waited < 600, "they were found by the renewal of every second: {waited} ms");
}

#[test]
fn a_reader_polls_while_the_disks_are_full() {
    let mut world = World::new();
    let nodes = world.gateways.cluster.ids();
    world.gateways.cluster.full.extend(nodes);
    let value = "x".repeat(60_000);
    assert!((0..1_000).any(|at| world.call(&format!("SET other{{a}}{at} {value}")) != "+OK"));
    let [patient, hasty] = [0, 500].map(|ms| world.block(&format!("FEED READ {{a}} @ BLOCK {ms}")));
    let before = world.gateways.count_sent(b"START");
    assert_eq!(world.gateways.hear_after(hasty, 1_000), empty_reply(&world.cursor()));
    let attempts = world.gateways.count_sent(b"START") - before;
    assert!((2..=25).contains(&attempts), "{attempts}");
    world.gateways.cluster.full.clear();
    assert_eq!(world.gateways.hear_after(patient, 2_000), "");
    assert_eq!(world.call("SET {a}k 1"), "+OK");
    world.assert_hears(patient, "{a}k");
}

#[test]
fn a_dropped_feed_ends_its_waits_and_a_new_one_starts_afresh() {
    let mut world = World::new();
    for (commands, error) in
        [("FEED DROP {a}\r\nFEED CREATE {a}", "-GAP"), ("FEED DROP {a}", "-NOFEED")]
    {
        let [served, reader] =
            ["{a}", "{a}x"].map(|it| world.block(&format!("FEED READ {it} @ BLOCK 0")));
        world.call("INCR {a}k");
        world.assert_hears(served, "{a}k");
        world.call(commands);
        world.assert_hears(reader, error);
    }
}

#[test]
fn a_reader_is_unblocked_killed_or_sent_away() {
    let mut world = World::new();
    let [timed_out, failed, killed, ended, last] =
        [(); 5].map(|()| world.block("FEED READ {a} @ BLOCK 0"));
    assert!(world.call("INFO clients").contains("blocked_clients:5"));
    assert_eq!(
        world.call("CLIENT UNBLOCK 2\r\nCLIENT UNBLOCK 3 ERROR\r\nCLIENT KILL ID 4"),
        ":1 :1 :1"
    );
    world.gateways.first.input_ended(ended, world.gateways.cluster.now);
    assert_eq!(world.gateways.hear(timed_out), empty_reply(&world.cursor()));
    world.assert_hears(failed, "-UNBLOCKED");
    assert_eq!(world.gateways.closed, [killed, ended]);
    world.gateways.first.begin_shutdown();
    world.assert_hears(last, "-LOADING");
    world.gateways.pass(20);
    assert!(world.gateways.first.is_drained());
}

#[test]
fn a_stalled_reader_holds_up_no_writer_and_learns_of_its_gap() {
    let mut world = World::new();
    world.call("FEED CREATE {a} MAXBYTES 1000");
    let write = |world: &mut World| {
        let start = world.gateways.now_ms();
        (0..100).for_each(|_| _ = world.call("INCR {a}k"));
        world.gateways.now_ms() - start
    };
    let alone = write(&mut world);
    let (cursor, reader) = (world.cursor(), world.gateways.connect_to(2));
    world.gateways.ask_and_pass(reader, &format!("FEED READ {{a}}x {cursor} BLOCK 0"), 100);
    world.gateways.stall(NodeId(2));
    assert!(write(&mut world) <= alone);
    world.gateways.stalled.clear();
    world.assert_hears(reader, "-GAP");
}

#[test]
fn a_reader_needs_every_key_of_its_prefix_for_as_long_as_it_waits() {
    let mut world = World::new();
    world.call("ACL SETUSER ann on nopass +@all ~{a} ~{a}? %R~{a}x* %W~{a}y*");
    let (cursor, reader) = (world.cursor(), world.gateways.connect_to(1));
    world.gateways.call(reader, "AUTH ann any");
    for command in
        ["LIST {a}", "INFO {a}z", "LIST {a}y", "READ {a} @ BLOCK 0", "DROP {a}", "CREATE {a}x"]
    {
        world.gateways.ask(reader, &format!("FEED {}", command.replace('@', &cursor)));
        world.assert_hears(reader, "-NOPERM No permissions to access every key");
    }
    let read = format!("FEED READ {{a}}x1 {cursor} BLOCK 0");
    assert_eq!(world.gateways.say_briefly(reader, &read), "");
    world.call("ACL SETUSER ann resetkeys ~{a}x1");
    world.assert_hears(reader, "-NOPERM");
    world.call("SET {a}x1 secret");
    assert_eq!(world.gateways.say_briefly(reader, "PING"), "+PONG");
}

#[test]
fn feeds_keep_the_order_of_a_pipeline_and_stay_out_of_transactions() {
    let mut world = World::new();
    let replies = world.call("MSET {a}k 1 b 1\r\nFEED LIST {a}\r\nSET c 2\r\nSET {a}k 2");
    assert!(replies.ends_with("{a}k $6 string $1 1 +OK +OK"), "{replies}");
    for (commands, part) in [
        ("MULTI\r\nFEED LIST {a}\r\nEXEC", "not allowed inside a transaction -EXECABORT"),
        ("EVAL \"return redis.call('FEED', 'LIST', '{a}')\" 1 {a}", "-ERR"),
        ("ONCE {a} session 1 FEED DROP {a}", "not allowed inside ONCE"),
        ("FEED READ {a} 7 BLOCK 0", "malformed cursor"),
        ("FEED READ a @ BLOCK 0", "{tag}"),
        ("FEED READ {a} @ BLOCK -1", "negative"),
        ("FEED READ {a} @ BLOCK 0 COUNT 0", "positive"),
        ("FEED READ {a} @ BLOCK", "syntax"),
        ("SELECT 1\r\nFEED READ {a} @ BLOCK 0\r\nSELECT 0", "-NOFEED"),
        ("FEED HELP", "CREATE <prefix>"),
    ] {
        let cursor = world.cursor();
        let replies = world.call(&commands.replace('@', &cursor));
        assert!(replies.contains(part), "{commands}: {replies}");
    }
}

#[test]
fn a_cluster_client_is_redirected() {
    let (mut gateways, client) = Gateways::new(3, false).with_client();
    for command in ["CREATE {a}", "LIST {a}", "READ {a} 0-0000000000000000 BLOCK 0"] {
        let reply = gateways.say(client, &format!("FEED {command}"));
        assert!(reply.contains("-MOVED"), "{command}: {reply}");
    }
}
