//! Long values and long pipelines of reads take few round trips.

use sunstar::base::{ConnectionId, GroupId, Micros, NodeId};
use sunstar::client::{Command, Reply};
use sunstar::sim::{ClusterSpec, Testbench};
use sunstar::wire::retries::{Repeat, RetryCounts, Timeout};

use super::{ROUND_TRIP, distant};

const MIB: usize = 1 << 20;
const CLIENT_HOST: NodeId = NodeId(0);
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

/// Returns a value whose pieces all differ.
fn value_of(bytes: usize) -> String {
    let blocks: Vec<_> = (0..bytes / 1_024).map(|at| format!("{at:8}").repeat(128)).collect();
    blocks.concat()
}

/// Connects to a node whose gateway then has its session and connection.
fn warm_client(bench: &mut Testbench, node: NodeId) -> ConnectionId {
    let client = bench.connect(node);
    bench.call(client, &["SET", "small", "1"]);
    client
}

#[track_caller]
fn assert_round_trips(what: &str, took: Micros, max: u64) {
    let count = (took.0 + ROUND_TRIP.0 / 2) / ROUND_TRIP.0;
    assert!(count <= max, "{what} takes {count} round trips, not {max}");
}

#[track_caller]
fn assert_bulk(reply: &Reply, value: &str) {
    assert!(
        matches!(reply, Reply::Bulk(it) if it == value.as_bytes()),
        "{:.200}",
        format!("{reply:?}")
    );
}

#[test]
fn a_long_value_is_written_and_read_in_few_round_trips() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(1)), value_of(16 * MIB));
    for (node, set_max, get_max) in [(LEADER, 10, 2), (FOLLOWER, 16, 7)] {
        let client = warm_client(&mut bench, node);
        RetryCounts::take();
        assert_round_trips("SET", bench.call(client, &["SET", "long", &value]).1, set_max);
        let (reply, took) = bench.call(client, &["GET", "long"]);
        assert_bulk(&reply, &value);
        assert_round_trips("GET", took, get_max);
        let (reply, took) = bench.call(client, &["GETDEL", "long"]);
        assert_bulk(&reply, &value);
        assert_round_trips("GETDEL", took, get_max);
        assert_eq!(RetryCounts::take(), RetryCounts::default());
    }
}

#[test]
fn the_long_reply_of_a_collection_takes_one_round_trip_at_the_leader() {
    let (mut bench, element) = (distant(ClusterSpec::for_measuring(1)), value_of(MIB / 8));
    let client = bench.connect(LEADER);
    bench.call(client, &[&["RPUSH", "list"][..], &[element.as_str(); 64]].concat());
    let (reply, took) = bench.call(client, &["LRANGE", "list", "0", "-1"]);
    assert!(
        reply == Reply::Array(vec![Reply::Bulk(element.into_bytes()); 64]),
        "they differ, and are too long to show"
    );
    assert_round_trips("LRANGE", took, 1);
}

#[test]
fn a_distant_rust_client_sends_and_fetches_many_pieces_at_once() {
    let mut bench = Testbench::new(1, ClusterSpec::for_measuring(1));
    bench.set_round_trip(CLIENT_HOST, LEADER, ROUND_TRIP);
    let (mut client, key) = (bench.native_client(), b"long");
    let value = value_of(16 * MIB).into_bytes();
    bench.call_natively(&mut client, Command::Delete { key });
    assert_round_trips(
        "put",
        bench.call_natively(&mut client, Command::Put { key, value: &value }).1,
        8,
    );
    let (read, took) = bench.call_natively(&mut client, Command::Get { key });
    assert!(read == value);
    assert_round_trips("get", took, 7);
}

#[test]
fn long_replies_fill_a_gigabit_link() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(1)), value_of(8 * MIB));
    let [near, far] = [LEADER, FOLLOWER].map(|node| warm_client(&mut bench, node));
    bench.call(near, &["SET", "long", &value]);
    bench.limit_link(LEADER, 125);
    // The first reply opens the window. The other two differ by 32 MiB, and not by the read that begins them.
    let [_, short, long] = [3, 1, 5].map(|count| {
        let (reply, took) = bench.call(far, &[vec!["MGET"], vec!["long"; count]].concat());
        assert!(matches!(reply, Reply::Array(values) if values.len() == count));
        took.0
    });
    let percent = 100 * 32 * MIB as u64 / (125 * (long - short));
    assert!(percent >= 50, "{percent} % of the link");
}

#[test]
fn other_clients_are_served_during_long_transfers() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(1)), value_of(8 * MIB));
    let [long, other] = [FOLLOWER; 2].map(|node| warm_client(&mut bench, node));
    bench.send(long, &[&["SET", "long", &value], &["GET", "long"]]);
    for command in ["INCR", "GET"] {
        while bench.take_reply(long).is_none() {
            assert_round_trips(command, bench.call(other, &[command, "small"]).1, 3);
        }
    }
}

#[test]
fn transfers_that_share_a_slow_link_cause_no_timeout() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(1)), value_of(4 * MIB));
    let clients = [FOLLOWER; 3].map(|node| warm_client(&mut bench, node));
    bench.limit_link(LEADER, 2);
    RetryCounts::take();
    let (ok, bulk) = (Reply::Simple("OK".to_owned()), Reply::Bulk(value.clone().into_bytes()));
    for (command, reply) in [(&["SET", "long", &value][..], ok), (&["GET", "long"], bulk)] {
        for client in clients {
            bench.send(client, &[command]);
        }
        assert!(clients.iter().all(|&client| bench.await_reply(client).0 == reply));
    }
    assert_eq!(RetryCounts::take(), RetryCounts::default());
}

#[test]
fn transfers_go_on_while_their_slot_moves() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(2)), value_of(8 * MIB));
    let (client, key) = (bench.connect(NodeId(3)), bench.tag_in(GroupId(1)));
    bench.send(client, &[&["SET", &key, &value]]);
    bench.begin_move(&key, GroupId(2));
    assert_eq!(bench.await_reply(client).0, Reply::Simple("OK".to_owned()));
    assert_bulk(&bench.call(client, &["GET", &key]).0, &value);
}

#[test]
fn a_long_pipeline_of_small_reads_takes_few_round_trips() {
    let keys: Vec<_> = (0..2_000).map(|at| format!("k{at}")).collect();
    let gets: Vec<_> = keys.iter().map(|key| ["GET", key]).collect();
    let gets: Vec<_> = gets.iter().map(|get| &get[..]).collect();
    for (groups, node, max) in [(1, LEADER, 2), (1, FOLLOWER, 2), (3, LEADER, 8)] {
        let mut bench = distant(ClusterSpec::for_measuring(groups));
        let client = bench.connect(node);
        for key in keys.iter().step_by(100) {
            bench.call(client, &["SET", key, key]);
        }
        let (replies, took) = bench.pipeline(client, &gets);
        keys.iter().zip(&replies).step_by(100).for_each(|(key, reply)| assert_bulk(reply, key));
        assert_round_trips("the pipeline", took, max);
    }
}

#[test]
fn long_values_among_small_ones_share_their_rounds() {
    for (kib, groups, node, max) in
        [(1_000, 3, LEADER, 16), (1_200, 1, FOLLOWER, 8), (3_000, 1, LEADER, 12)]
    {
        let mut bench = distant(ClusterSpec::for_measuring(groups));
        let (client, value) = (warm_client(&mut bench, node), value_of(kib << 10));
        let long_gets = ["a", "b", "c"].map(|key| ["GET", key]);
        for [_, key] in long_gets {
            bench.call(client, &["SET", key, &value]);
        }
        let get_at = |at: usize| match at % 1_000 {
            999 => &long_gets[at % 3][..],
            _ => &["GET", "small"],
        };
        let gets: Vec<_> = (0..40_000).map(get_at).collect();
        let (replies, took) = bench.pipeline(client, &gets);
        for (get, reply) in gets.iter().zip(&replies) {
            assert_bulk(reply, if get[1] == "small" { "1" } else { &value });
        }
        assert_round_trips("a pipeline with 40 long values", took, max);
    }
}

/// The reply stays behind in the old group, so the read is repeated after the next one was answered. If large values
/// fill a frame before them, both reads have been sent a second time.
#[test]
fn a_repeated_long_read_is_not_newer_than_the_read_behind_it() {
    for large_count in [0, 4] {
        let mut bench = Testbench::new(1, ClusterSpec::for_measuring(2));
        let (long, writer) = (bench.tag_in(GroupId(1)), bench.connect(LEADER));
        let [short, large] = ["short", "large"].map(|name| format!("{long}{name}"));
        for (key, kib) in [(&long, 16 << 10), (&large, 1_000), (&short, 1)] {
            bench.call(writer, &["SET", key, &value_of(kib << 10)]);
        }
        for node in [LEADER, FOLLOWER] {
            bench.set_round_trip(node, NodeId(3), ROUND_TRIP);
        }
        let client = warm_client(&mut bench, NodeId(3));
        // `SORT_RO` keeps the reads off the fast path, which fetches no long reply.
        let (get_large, absent) = (["GET", &large], format!("{long}absent"));
        let rest: [&[&str]; 3] = [&["SORT_RO", &absent], &["GET", &long], &["GET", &short]];
        bench.send(client, &[&vec![&get_large[..]; large_count][..], &rest].concat());
        for _ in 0..=large_count {
            bench.await_reply(client);
        }
        bench.pipeline(writer, &[&["SET", &short, "new"], &["SET", &long, "new"]]);
        bench.begin_move(&long, GroupId(2));
        let reply = format!("{:.200}", format!("{:?}", bench.await_reply(client).0));
        assert!(reply.contains("TRYAGAIN its long reply was lost"), "{large_count}: {reply}");
        assert_bulk(&bench.await_reply(client).0, &value_of(1 << 10));
    }
}

#[test]
fn the_first_of_many_long_values_does_not_wait_for_the_others() {
    let (mut bench, value) = (distant(ClusterSpec::for_measuring(1)), value_of(3 * MIB));
    let client = warm_client(&mut bench, FOLLOWER);
    bench.call(client, &["SET", "long", &value]);
    // Small replies raise the number of reads in a batch.
    for count in [16, 32, 64] {
        bench.pipeline(client, &vec![&["GET", "small"][..]; count]);
    }
    let began = bench.world.now();
    bench.send(client, &[&["GET", "long"][..]; 128]);
    let (reply, at) = bench.await_reply(client);
    assert_bulk(&reply, &value);
    assert_round_trips("the first reply", at.since(began), 10);
}

#[test]
fn large_values_among_many_small_ones_keep_their_places() {
    let (large, long) = (value_of(MIB / 2), value_of(3 * MIB));
    let pairs = [["a", "1"], ["b", "2"], ["c", "3"], ["large", &large], ["long", &long]];
    let pair_at = |at| match at {
        300..320 | 900 => pairs[3],
        700 => pairs[4],
        _ => pairs[at % 3],
    };
    let gets: Vec<_> = (0..1_500).map(|at| ["GET", pair_at(at)[0]]).collect();
    let gets: Vec<_> = gets.iter().map(|get| &get[..]).collect();
    for groups in [1, 3] {
        let mut bench = distant(ClusterSpec::for_measuring(groups));
        let client = bench.connect(FOLLOWER);
        for [key, value] in pairs {
            bench.call(client, &["SET", key, value]);
        }
        for (at, reply) in bench.pipeline(client, &gets).0.iter().enumerate() {
            assert_bulk(reply, pair_at(at)[1]);
        }
        assert_bulk(&bench.call(client, &["ECHO", "end"]).0, "end");
    }
}

#[test]
fn a_long_read_follows_its_slot_without_a_pause() {
    let mut bench = Testbench::new(1, ClusterSpec::for_measuring(2));
    let (key, value) = (bench.tag_in(GroupId(1)), value_of(4 * MIB));
    let writer = bench.connect(LEADER);
    bench.call(writer, &["SET", &key, &value]);
    for node in [LEADER, FOLLOWER] {
        bench.set_round_trip(node, NodeId(3), ROUND_TRIP);
    }
    let client = warm_client(&mut bench, NodeId(3));
    RetryCounts::take();
    bench.send(client, &[&["GET", &key]]);
    bench.begin_move(&key, GroupId(2));
    assert_bulk(&bench.await_reply(client).0, &value);
    assert_eq!(RetryCounts::take().repeats[Repeat::Request as usize], 0);
}

#[test]
fn a_long_message_reaches_a_distant_subscriber_in_few_round_trips() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let (publisher, subscriber) = (bench.connect(LEADER), bench.connect(FOLLOWER));
    bench.call(subscriber, &["SUBSCRIBE", "news"]);
    bench.call(publisher, &["PUBLISH", "news", "short"]);
    let (reply, took) = bench.call(publisher, &["PUBLISH", "news", &value_of(7 * MIB)]);
    assert_eq!(reply, Reply::Integer(1));
    assert_round_trips("PUBLISH", took, 7);
}

#[test]
fn other_publishers_pass_a_long_message_and_its_own_connection_does_not() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let [long, other] = [LEADER; 2].map(|node| warm_client(&mut bench, node));
    let subscriber = bench.connect(FOLLOWER);
    bench.pipeline(subscriber, &[&["SUBSCRIBE", "long"], &["SUBSCRIBE", "own"]]);
    let script = ["EVAL", "return redis.call('PUBLISH', 'other', 1)", "1", "small"];
    bench.call(other, &script);
    RetryCounts::take();
    let value = value_of(24 * MIB);
    bench.send(long, &[&["PUBLISH", "long", &value], &["PUBLISH", "own", "1"]]);
    while bench.take_reply(long).is_none() {
        assert_round_trips("a script", bench.call(other, &script).1, 4);
        assert_round_trips("PUBLISH", bench.call(other, &["PUBLISH", "other", "2"]).1, 3);
    }
    for (channel, message) in [("long", value.as_str()), ("own", "1")] {
        let parts = ["message", channel, message].map(|it| Reply::Bulk(it.into()));
        assert!(bench.await_reply(subscriber).0 == Reply::Array(parts.to_vec()), "{channel}");
    }
    assert_eq!(RetryCounts::take(), RetryCounts::default());
}

#[test]
fn a_script_waits_for_its_long_message_as_long_as_pieces_arrive() {
    let mut bench = distant(ClusterSpec::for_measuring(2));
    let [first, second] = [1, 2].map(|group| bench.tag_in(GroupId(group)));
    let (publisher, subscriber) = (bench.connect(FOLLOWER), bench.connect(NodeId(3)));
    bench.call(subscriber, &["SUBSCRIBE", "news"]);
    bench.call(publisher, &["MSET", &first, "1", &second, "2"]);
    for node in [LEADER, FOLLOWER] {
        bench.set_round_trip(node, NodeId(3), Micros(2 * ROUND_TRIP.0));
    }
    let script = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end \
                  return redis.call('PUBLISH', 'news', string.rep('x', 24 * 2^20))";
    for keys in [&["1", &first][..], &["2", &first, &second]] {
        RetryCounts::take();
        let eval = [&["EVAL", script], keys].concat();
        let (replies, took) = bench.pipeline(publisher, &[&eval, &["PUBLISH", "news", "next"]]);
        assert_eq!(replies, [0, 1].map(Reply::Integer));
        assert!(took > Micros::from_secs(2), "{took:?} show nothing");
        for length in [24 * MIB, "next".len()] {
            let Reply::Array(parts) = bench.await_reply(subscriber).0 else { panic!("no message") };
            assert!(matches!(&parts[2], Reply::Bulk(it) if it.len() == length), "{keys:?}");
        }
        assert_eq!(RetryCounts::take().timeouts[Timeout::Publish as usize], 0);
    }
}
