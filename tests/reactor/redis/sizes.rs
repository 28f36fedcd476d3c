//! Commands, transactions and replies that are longer than a frame, and keys of every length.

use sunstar::base::limits::LONG_KEY_MAX;
use sunstar::base::{ConnectionId, NodeId};
use sunstar::kv::Limits;
use sunstar::pool::Part;
use sunstar::reactor::RamUsage;

use crate::gateways::Gateways;

const MIB: usize = 1 << 20;

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// A command, or a reply that lists strings.
fn array<S: AsRef<str>>(words: impl IntoIterator<Item = S>) -> String {
    let words: Vec<String> = words.into_iter().map(|word| bulk(word.as_ref())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// Returns `length` bytes of text in which every 1,000-byte block is unique.
fn text(seed: usize, length: usize) -> String {
    let runs: Vec<_> = (0..=length / 1_000).map(|at| format!("{seed:>8}{at:<992}")).collect();
    let mut text = runs.concat();
    text.truncate(length);
    text
}

impl Gateways {
    /// Sends commands, and checks the replies and that nothing of either is held afterwards.
    #[track_caller]
    fn check(&mut self, client: ConnectionId, commands: &[&str], replies: &[&str]) {
        let heard = String::from_utf8(self.exchange(client, commands.concat().as_bytes()));
        let heard = heard.expect("text");
        assert!(heard == replies.concat(), "{} bytes: {heard:.200}", heard.len());
        assert_eq!(self.first.sync_memory_usage(0), 0);
    }
}

#[test]
fn a_long_value_keeps_its_place_in_a_pipeline() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    for length in [2_000_000, 5 * MIB] {
        let value = text(1, length);
        let (set, get) = (array(["SET", "k", &value, "EX", "100"]), "GET k\r\n");
        let replies = ["+OK\r\n+OK\r\n", &bulk(&value), "+PONG\r\n$-1\r\n+OK\r\n$1\r\nb\r\n"];
        let commands = ["SET k a\r\n", &set, get, "PING\r\nGET none\r\nSET k b\r\n", get];
        gateways.check(client, &commands, &replies);
    }
}

#[test]
fn long_values_pass_through_transactions_scripts_and_once() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let (one, two) = (text(1, 5 * MIB), text(2, 2 * MIB));
    let sets = array(["SET", "{t}a", &one]) + &array(["SET", "{t}b", &two]);
    let replies =
        ["+OK\r\n", &"+QUEUED\r\n".repeat(4), "*4\r\n+OK\r\n+OK\r\n+PONG\r\n", &bulk(&one)];
    gateways.check(client, &["MULTI\r\n", &sets, "PING\r\nGETDEL {t}a\r\nEXEC\r\n"], &replies);
    let script = array(["EVAL", "return #ARGV[1]", "1", "{t}a", &one]);
    gateways.check(client, &[&script], &[&format!(":{}\r\n", one.len())]);
    let session = gateways.open_session(client);
    let append = array(["ONCE", "{t}b", &session, "1", "APPEND", "{t}b", &two]);
    let length = format!(":{}\r\n", 2 * two.len());
    gateways.check(client, &[&append, &append], &[&length, &length]);
}

#[test]
fn many_keys_are_written_listed_read_and_removed_in_one_slot_or_in_all() {
    for tag in ["{t}", ""] {
        let (mut gateways, client) = Gateways::new(1, true).with_client();
        let keys: Vec<String> = (0..1_100).map(|at| format!("{tag}{at:04000}")).collect();
        let values: Vec<String> = (0..keys.len()).map(|at| text(at, 4_000)).collect();
        let with_keys = |name| array([name].into_iter().chain(keys.iter().map(String::as_str)));
        let pairs = keys.iter().zip(&values).flat_map(|(key, value)| [&key[..], value]);
        let set = array(["MSET"].into_iter().chain(pairs));
        gateways.check(client, &[&set, &with_keys("MGET")], &["+OK\r\n", &array(&values)]);

        let listed = String::from_utf8(gateways.exchange(client, b"KEYS *\r\n")).expect("text");
        let mut listed: Vec<&str> = listed.lines().skip(2).step_by(2).collect();
        listed.sort_unstable();
        assert!(listed == keys, "{} keys", listed.len());

        let gets: String = keys.iter().map(|key| array(["GET", key])).collect();
        let queued = "+QUEUED\r\n".repeat(keys.len());
        let commands = ["MULTI\r\n", &gets, "EXEC\r\n"];
        gateways.check(client, &commands, &["+OK\r\n", &queued, &array(&values)]);
        gateways.check(client, &[&with_keys("DEL"), "DBSIZE\r\n"], &[":1100\r\n:0\r\n"]);
    }
}

#[test]
fn any_of_many_watched_keys_fails_the_transaction() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let keys: Vec<String> = (0..5_000).map(|at| format!("{{t}}{at:0800}")).collect();
    let watch = array(["WATCH"].into_iter().chain(keys.iter().map(String::as_str)));
    let transaction = "MULTI\r\nINCR {t}n\r\nEXEC\r\n";
    gateways.check(client, &[&watch, transaction], &["+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n"]);
    let change = array(["SET", &keys[4_321], "v"]);
    let aborted = "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n";
    gateways.check(client, &[&watch, &change, transaction], &[aborted]);
}

#[test]
fn a_long_element_is_delivered_or_goes_back() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let element = text(1, 5 * MIB);
    gateways.check(client, &[&array(["RPUSH", "q", &element, "next"])], &[":2\r\n"]);
    let leaving = gateways.connect(2);
    gateways.stuck.push(leaving);
    assert!(gateways.exchange(leaving, b"BLPOP q 0\r\n").len() < array(["q", &element]).len());
    gateways.first.on_close(leaving);
    gateways.settle();
    gateways.check(client, &["BLPOP q 0\r\nLLEN q\r\n"], &[&array(["q", &element]), ":1\r\n"]);
}

#[test]
fn keys_are_empty_or_long() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    for key in [String::new(), "k".repeat(LONG_KEY_MAX)] {
        let commands = [
            array(["SET", &key, "1"]),
            array(["INCR", &key]),
            array(["MGET", &key, "other"]),
            array(["EVAL", "return #KEYS", "2", "", "other"]),
            "KEYS *\r\n".to_owned(),
            array(["DEL", &key]),
        ];
        let replies = ["+OK\r\n:2\r\n*2\r\n$1\r\n2\r\n$-1\r\n:2\r\n", &array([&key]), ":1\r\n"];
        gateways.check(client, &[&commands.concat()], &replies);
    }
    let get = array(["GET", &"k".repeat(LONG_KEY_MAX + 1)]);
    gateways.check(client, &[&get], &["-ERR the key has 61441 bytes: 61440 at most\r\n"]);
}

#[test]
fn a_script_takes_long_data_among_its_keys() {
    let store = "redis.call('set', KEYS[2], #KEYS[1]) return #KEYS[1]";
    let refusal = |length| format!("-ERR the key has {length} bytes");
    let (mut gateways, client) = Gateways::atomic(3).with_client();
    // The data is in the key's slot, in its group, and in another group.
    for (tag, length) in [("a", LONG_KEY_MAX + 1), ("d", 70_000), ("b", 70_000), ("b", 2 * MIB)] {
        let (data, reply) = (format!("{{{tag}}}{}", text(1, length - 3)), format!(":{length}\r\n"));
        let script = array(["EVAL", store, "2", &data, "a"]);
        let read = array(["EVAL_RO", "return #KEYS[1]", "1", &data]);
        gateways.check(client, &[&script, "DEL a b\r\n", &read], &[&reply, ":1\r\n", &reply]);
        gateways.check(
            client,
            &["MULTI\r\n", &script, "EXEC\r\n"],
            &["+OK\r\n+QUEUED\r\n*1\r\n", &reply],
        );
        let session = gateways.open_session(client);
        let once = array(["ONCE", "a", &session, "1", "EVAL", store, "2", &data, "a"]);
        gateways.check(client, &[&once], &[&reply]);
        let misuse = array(["EVAL", store, "2", "a", &data]);
        assert!(
            gateways.exchange(client, misuse.as_bytes()).starts_with(refusal(length).as_bytes())
        );
    }
}

#[test]
fn a_lowered_limit_holds_for_every_way_to_extend_a_string() {
    const TOO_LONG: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let session = gateways.open_session(client);
    for (said, heard) in [
        ("CONFIG SET proto-max-bulk-len 2mb", "+OK"),
        ("SETRANGE k 2097151 ab", TOO_LONG),
        ("SETRANGE k 2097150 a", ":2097151"),
        ("SETRANGE k 9999999 ''", ":2097151"),
        ("APPEND k b", ":2097152"),
        ("APPEND k c", TOO_LONG),
        ("EVAL \"return redis.call('append', 'k', 'c')\" 1 k", TOO_LONG),
        ("MULTI\r\nAPPEND k c\r\nEXEC", TOO_LONG.trim_start_matches("ERR")),
        ("SETBIT k 16777216 1", BAD_OFFSET),
        ("SETBIT k 16777215 1", ":0"),
        ("BITFIELD k GET u8 0 incrby u8 #2097152 1", BAD_OFFSET),
        (&format!("ONCE k {session} 1 SETBIT k 16777216 1"), BAD_OFFSET),
        ("STRLEN k", ":2097152"),
        ("CONFIG SET proto-max-bulk-len 512mb", "+OK"),
        ("APPEND k c", ":2097153"),
    ] {
        let reply = gateways.exchange(client, format!("{said}\r\n").as_bytes());
        let reply = String::from_utf8_lossy(&reply);
        assert!(reply.contains(heard), "{said}: {reply}");
    }
}

#[test]
fn long_replies_wait_for_room_and_are_refused_only_if_none_comes() {
    const BUDGET: usize = 512 * MIB;
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let value = text(1, 5 * MIB);
    gateways.check(client, &[&array(["SET", "k", &value])], &["+OK\r\n"]);
    gateways.first.sync_memory_usage(BUDGET - 4 * MIB);
    assert_eq!(gateways.say_briefly(client, "GET k"), "");
    gateways.first.sync_memory_usage(BUDGET - 6 * MIB);
    assert!(gateways.exchange(client, b"") == bulk(&value).as_bytes());
    gateways.check(client, &[&"GET k\r\n".repeat(6)], &[&bulk(&value).repeat(6)]);
    gateways.first.sync_memory_usage(BUDGET - 4 * MIB);
    let heard = gateways.say_within(client, "GET k", 5_500);
    assert!(heard.starts_with("-OOM long commands and replies"), "{heard:.100}");
    gateways.ask_and_pass(client, "GETDEL k", 5_500);
    assert!(gateways.exchange(client, b"") == bulk(&value).as_bytes(), "a write's reply is owed");
}

#[test]
fn an_untaken_long_reply_holds_others_up_for_ten_seconds_at_most() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let (holder, value) = (gateways.connect(2), text(1, 5 * MIB));
    gateways.check(client, &[&array(["SET", "k", &value])], &["+OK\r\n"]);
    gateways.first.sync_memory_usage(506 * MIB);
    gateways.first.set_unsent_bytes(holder, 20_000, gateways.cluster.now);
    gateways.ask_and_pass(holder, "GET k", 3_000);
    assert!(gateways.closed.is_empty(), "nobody else needs the room yet");
    gateways.ask_and_pass(client, "GET k", 6_500);
    assert!(gateways.closed.is_empty(), "a slow reader looks the same for so long");
    gateways.pass(2_000);
    assert_eq!(gateways.closed, [holder]);
    assert!(gateways.exchange(client, b"") == bulk(&value).as_bytes());
}

/// The long reply is fetched in pieces, so the short one arrives first. The pool is tight only while both are in flight.
#[test]
fn a_later_reply_does_not_take_the_room_for_which_a_read_has_waited() {
    let (mut gateways, [writer, reader]) = Gateways::new(1, true).with_clients();
    let key = "k".repeat(2_000);
    gateways.check(writer, &[&array(["SET", &key, &text(1, 3 * MIB)])], &["+OK\r\n"]);
    gateways.pool.set_spare_memory(1 << 30, None, true);
    let until_tight = gateways.pool.limit(Part::Short) / 2 - gateways.pool.used(Part::Short);
    let _crowd = gateways.pool.charge(Part::Short, until_tight - 6_000);
    gateways.ask_and_pass(reader, &format!("GETRANGE {key} 0 -1\r\nEXISTS {key}"), 100);
    assert_eq!(gateways.count_sent(b"GETRANGE"), 2, "the first reply has no room");
    assert!(gateways.heard(reader).ends_with(" :1"));
}

const CROWD: usize = 150;

/// Has each client of a crowd ask for another long reply, from replicas that have room for one at a time.
fn crowd_of_long_reads(nodes: u64) -> (Gateways, [ConnectionId; CROWD]) {
    let (mut gateways, clients) = Gateways::new(nodes, true).with_clients();
    gateways.say(clients[0], &format!("SET k {}", "v".repeat(1_000)));
    gateways.cluster.set_limits(Limits { inline_reply_bytes_max: 64, ..Limits::STANDARD });
    let now = gateways.cluster.now;
    for node in gateways.cluster.ids() {
        let reactor = gateways.cluster.reactor_mut(node);
        reactor.record_ram_usage(now, Some(RamUsage::new(0, 1 << 30)));
        reactor.set_pool_room(0);
    }
    for (start, client) in clients.into_iter().enumerate() {
        gateways.ask(client, &format!("GETRANGE k {start} -1"));
    }
    (gateways, clients)
}

#[test]
fn a_crowd_of_long_reads_takes_turns_and_none_expires_while_the_queue_moves() {
    let (mut gateways, clients) = crowd_of_long_reads(1);
    // The gateway seldom has room for a reply, so only a few get through in the time of a command's timeout.
    for _ in 0..20 {
        gateways.first.sync_memory_usage(512 * MIB);
        gateways.pass(400);
        gateways.first.sync_memory_usage(0);
        gateways.pass(2);
    }
    assert!(gateways.first.is_busy());
    gateways.settle();
    for (start, client) in clients.into_iter().enumerate() {
        let length = 1_000 - start;
        assert_eq!(gateways.heard(client), format!("${length} {}", "v".repeat(length)));
    }
    let attempts = gateways.count_sent(b"GETRANGE");
    assert!((CROWD..=4 * CROWD).contains(&attempts), "{attempts}");
}

#[test]
fn long_reads_that_await_their_turn_time_out_together_in_an_outage() {
    let (mut gateways, clients) = crowd_of_long_reads(3);
    gateways.pass(20);
    gateways.crash(NodeId(2));
    gateways.crash(NodeId(3));
    gateways.pass(12_000);
    let replies = clients.map(|client| gateways.heard(client));
    assert!(replies[CROWD - 1].starts_with("-CLUSTERDOWN"), "{}", replies[CROWD - 1]);
    assert!(replies.iter().all(|it| !it.is_empty()));
}

#[test]
fn a_command_waits_for_two_of_the_longest_keys() {
    let (mut gateways, waiter) = Gateways::new(1, true).with_client();
    let [from, to] = ["f", "t"].map(|it| format!("{{k}}{}", it.repeat(LONG_KEY_MAX - 3)));
    gateways.ask_with(waiter, &["BLMOVE", &from, &to, "LEFT", "LEFT", "0"]);
    assert_eq!(gateways.hear(waiter), "");
    let pusher = gateways.connect(2);
    gateways.ask_with(pusher, &["LPUSH", &from, "job"]);
    assert_eq!(gateways.hear(waiter), "$3 job");
}
