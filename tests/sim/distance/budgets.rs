//! The round trips of each kind of call. The tables of `docs/regions.md` say what to expect.

use sunstar::base::call::call_of;
use sunstar::base::{ConnectionId, GroupId, Micros, NodeId, Slot};
use sunstar::client::{Command, Reply};
use sunstar::sim::{ClusterSpec, Testbench};

use super::{ROUND_TRIP, distant};

const PAGE: &str = include_str!("../../../docs/regions.md");

/// The time after a call until its locks and its decision are gone.
const PAUSE: Micros = Micros(5 * ROUND_TRIP.0);

/// The scripts, by the names that stand for them in a call.
const SCRIPTS: [(&str, &str); 4] = [
    ("writer", "for _, key in ipairs(KEYS) do redis.call('incr', key) end"),
    ("reader", "for _, key in ipairs(KEYS) do redis.call('get', key) end"),
    ("strayer", "redis.call('incr', KEYS[1]) redis.call('incr', ARGV[1])"),
    ("publisher", "redis.call('incr', KEYS[1]) redis.call('publish', 'news', 'script')"),
];

/// The calls for each row of the tables, by the row's first words. [`Client::time`] has the notation.
const CALLS: [(&str, &[&str]); 29] = [
    ("A read,", &["GET @a", "MGET @a @a2", "HGETALL @a", "EVAL_RO reader 1 @a"]),
    ("A write,", &["SET @a 1", "MULTI; INCR @a; GET @a2; EXEC", "EVAL writer 1 @a"]),
    ("A pipeline of reads", &["16 * GET @a", "1000 * GET @a"]),
    ("A pipeline with writes", &["30 * SET @a 1; INCR @a2", "8 * INCR @a; GET @a"]),
    ("`WATCH` of a key that exists", &["SET @a 1; UNWATCH | WATCH @a"]),
    ("`WATCH` of a missing key", &["UNWATCH | WATCH @a"]),
    ("A blocking pop that finds", &["RPUSH @a x | BLPOP @a 0"]),
    ("From a push to the reply", &["BLPOP @a 0 & RPUSH @a x"]),
    ("A write of a [caching", &["CLIENT TRACKING ON | SET @a 1"]),
    ("`PUBLISH`", &["PUBLISH news 1", "8 * PUBLISH news 1"]),
    ("A script that publishes", &["EVAL publisher 1 @a"]),
    ("`MGET`", &["MGET @a @b", "EXISTS @a @b"]),
    ("`SINTER`", &["SINTER @a @b", "EVAL_RO reader 2 @a @b"]),
    ("`MSET`", &["MSET @a 1 @b 1", "DEL @a @b", "MULTI; INCR @a; SET @b 1 EX 99; EXEC"]),
    ("`EXEC` after `WATCH`", &["WATCH @a @b | MULTI; INCR @a; INCR @b; EXEC"]),
    ("A script that declares", &["EVAL writer 2 @a @b", "SET @a 1 | RENAME @a @b"]),
    ("A script that uses one undeclared", &["EVAL strayer 1 @a @b"]),
    ("A script right after", &["EVAL writer 2 @a @b | EVAL writer 2 @a @b"]),
    ("A read or write right after", &["MSET @a 1 @b 1 | GET @b", "MSET @a 1 @b 1 | INCR @b"]),
    ("Pipelined reads", &["4 * GET @a; GET @b"]),
    ("Pipelined writes", &["15 * SET @a 1; SET @b 1", "15 * MSET @a 1 @b 1"]),
    ("Pipelined scripts that each keep", &["4 * EVAL writer 1 @a; EVAL writer 1 @b"]),
    ("Pipelined scripts that each use", &["4 * EVAL writer 2 @a @b"]),
    ("`BLPOP` that finds", &["RPUSH @b x | BLPOP @a @b 0"]),
    ("From a push to the first key", &["BLPOP @a @b 0 & RPUSH @a x"]),
    ("From a push to a later key", &["BLPOP @a @b 0 & RPUSH @b x"]),
    ("`DBSIZE`", &["DBSIZE", "KEYS none"]),
    ("`FLUSHALL`", &["FLUSHALL"]),
    ("`GET` of 8 MiB", &["SETRANGE @a 8388607 x | GET @a"]),
];

#[test]
fn calls_keep_their_budgets_at_the_leader() {
    // n1 leads the first two of four groups.
    assert_column(1, ClusterSpec::for_measuring(4), NodeId(1), &[1, 2]);
}

#[test]
fn calls_keep_their_budgets_at_a_follower() {
    assert_column(2, ClusterSpec::for_measuring(3), NodeId(3), &[1, 2]);
}

#[test]
fn calls_keep_their_budgets_with_lanes() {
    // Only every second group gets lanes.
    assert_column(3, ClusterSpec { lanes: 3, ..ClusterSpec::for_measuring(3) }, NodeId(1), &[1, 3]);
}

#[test]
fn calls_between_three_regions_take_the_times_of_the_example() {
    let calls = [
        "GET @a",
        "SET @a 1",
        "MSET @c 1 @b 1 @a 1",
        "EVAL writer 2 @a @c",
        "EVAL writer 2 @a @c | EVAL writer 2 @a @c",
    ];
    let (mut bench, rows) = (three_regions(), rows_of("Three regions"));
    assert_eq!(rows.len(), calls.len());
    for (row, call) in rows.iter().zip(calls) {
        let millis = [1, 2, 3].map(|node| {
            let took = Client::new(&mut bench, NodeId(node), &[1, 2, 3]).measure(&mut bench, call);
            (took.0 / 10_000 * 10).to_string()
        });
        assert_eq!(row[1..], millis, "{call}");
    }
}

/// Waits are renewed once a second, so some of these pushes come just before a renewal.
#[test]
fn a_renewal_delays_no_blocked_client() {
    let mut bench = distant(ClusterSpec::for_measuring(3));
    let (leader, follower) = (NodeId(1), NodeId(3));
    for (node, wait, budget) in
        [(leader, "BLPOP @a 0", 1_u64), (follower, "BLPOP @a 0", 2), (follower, "BLPOP @a @b 0", 4)]
    {
        // The gap is shorter than a write, but too long to fill the window of frames in flight.
        let gap = Micros(ROUND_TRIP.0 * budget.min(2) * 5 / 8);
        let mut waiters = Vec::new();
        for _ in 0..=1_000_000 / gap.0 {
            let waiter = Client::new(&mut bench, node, &[1, 2]);
            waiter.send(&mut bench, wait);
            waiters.push(waiter);
        }
        bench.run_for(Micros(3 * PAUSE.0));
        let mut pushed_at = Vec::new();
        for waiter in &waiters {
            let pusher = Client { connection: bench.connect(node), ..waiter.clone() };
            pushed_at.push(bench.world.now());
            pusher.send(&mut bench, "RPUSH @a x");
            bench.run_for(gap);
        }
        let mut times = Vec::new();
        for (waiter, pushed_at) in waiters.iter().zip(pushed_at) {
            let (reply, at) = bench.await_reply(waiter.connection);
            assert!(matches!(reply, Reply::Array(_)), "{wait}: {reply:?}");
            times.push(at.since(pushed_at).0);
        }
        let limit = budget * ROUND_TRIP.0 + ROUND_TRIP.0 / 3;
        assert!(times.iter().all(|&took| took < limit), "{node}, {wait}: {times:?}");
    }
}

/// The script's first reads skip the read round. If they missed the write, it would have to run again.
#[test]
fn a_script_keeps_its_budget_right_after_a_write_through_another_lane() {
    let mut bench = distant(ClusterSpec { lanes: 3, ..ClusterSpec::for_measuring(3) });
    for (node, other) in [(1, 2), (2, 3), (3, 1)] {
        let client = Client::new(&mut bench, NodeId(node), &[1, 3]);
        let writer = Client { connection: bench.connect(NodeId(other)), ..client.clone() };
        let alone = client.measure(&mut bench, "EVAL writer 2 @a @b");
        for write in ["INCR @a", "INCR @b"] {
            writer.time(&mut bench, write);
            // News of the write takes half a round trip to the script's site. The disks add a little.
            bench.run_for(Micros(ROUND_TRIP.0 / 2 + 2_000));
            let took = client.time(&mut bench, "EVAL writer 2 @a @b");
            assert!(took.0 < alone.0 + ROUND_TRIP.0 / 3, "n{node}, {write}: {took:?}, {alone:?}");
            bench.run_for(PAUSE);
        }
    }
}

#[test]
fn a_client_that_waits_for_a_far_node_delays_no_other_client() {
    let mut bench = three_regions();
    let listener = Client::new(&mut bench, NodeId(3), &[]);
    listener.time(&mut bench, "SUBSCRIBE news");
    for node in [1, 2].map(NodeId) {
        let other = Client::new(&mut bench, node, &[1]);
        let calls = ["GET @a", "SET @a 1", "EVAL writer 1 @a"];
        let alone = calls.map(|call| other.measure(&mut bench, call));
        for slow_call in [
            "EVAL publisher 1 @a",
            "MULTI; EVAL publisher 1 @a; PUBLISH news 1; EXEC",
            "EVAL publisher 2 @a @b",
            "CLIENT TRACKING ON; SET @a 1",
        ] {
            let slow = Client::new(&mut bench, node, &[1, 2]);
            slow.time(&mut bench, slow_call);
            for (call, alone) in calls.iter().zip(alone) {
                bench.run_for(PAUSE);
                slow.send(&mut bench, slow_call);
                for _ in 0..4 {
                    let took = other.time(&mut bench, call);
                    assert!(
                        took.0 < alone.0 + 15_000,
                        "{node}: {call} beside {slow_call}: {took:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_later_message_does_not_overtake_that_of_a_script() {
    assert_order_of_messages(three_regions());
}

#[test]
fn a_long_reply_waits_for_the_message_of_its_script() {
    let mut bench = three_regions();
    let [client, listener] = [1, 3].map(|node| bench.connect(NodeId(node)));
    bench.call(listener, &["SUBSCRIBE", "news"]);
    let script = "redis.call('publish', 'news', 1) return ('x'):rep(1024):rep(5 * 1024)";
    let key = bench.tag_in(GroupId(1));
    let (reply, _) = bench.call(client, &["EVAL", script, "1", &key]);
    assert!(matches!(reply, Reply::Bulk(it) if it == vec![b'x'; 5 << 20]));
    assert!(bench.take_reply(listener).is_some());
}

#[test]
fn a_native_caller_waits_for_the_message_of_its_script_but_not_for_ever() {
    let mut bench = three_regions();
    let listener = bench.connect(NodeId(3));
    bench.call(listener, &["SUBSCRIBE", "news"]);
    let key = bench.tag_in(GroupId(1));
    let call = call_of(["RUN", "", "", "", "return redis.call('publish', 'news', 1)", "1", &key]);
    let command = Command::Call { key: key.as_bytes(), call: &call, reads: false };
    let mut client = bench.native_client();
    assert_eq!(bench.call_natively(&mut client, command).0, b":0\r\n");
    assert!(bench.take_reply(listener).is_some());

    bench.set_round_trip(NodeId(1), NodeId(3), Micros::from_secs(30));
    let (_, took) = bench.call_natively(&mut client, command);
    assert!((500..700).contains(&(took.0 / 1_000)), "{took:?}");
}

fn assert_order_of_messages(mut bench: Testbench) {
    let listener = Client::new(&mut bench, NodeId(3), &[]);
    listener.time(&mut bench, "SUBSCRIBE news");
    let [busy, client] = [1, 3].map(|node| Client::new(&mut bench, NodeId(node), &[1, 2]));
    for script in ["EVAL publisher 1 @a", "EVAL publisher 2 @a @b"].repeat(2) {
        // At n1, the script's message waits behind one of these.
        busy.send(&mut bench, "12 * PUBLISH other 1; PING");
        client.time(&mut bench, &format!("{script}; PUBLISH news later"));
        for expected in ["script", "later"] {
            let words = ["message", "news", expected].map(|it| Reply::Bulk(it.into()));
            assert_eq!(bench.await_reply(listener.connection).0, Reply::Array(words.into()));
        }
    }
}

#[test]
fn a_script_is_answered_although_a_node_never_gets_its_message() {
    let mut bench = three_regions();
    let client = Client::new(&mut bench, NodeId(1), &[1]);
    client.time(&mut bench, "EVAL publisher 1 @a");
    bench.set_round_trip(NodeId(1), NodeId(3), Micros::from_secs(30));
    let took = client.time(&mut bench, "EVAL publisher 1 @a; INCR @a");
    assert!((500..1_100).contains(&(took.0 / 1_000)), "{took:?}");
}

/// Compares one column of the budgets with the calls of a client at `node`, whose keys are in `groups`.
fn assert_column(column: usize, spec: ClusterSpec, node: NodeId, groups: &[u32]) {
    let (mut bench, rows, mut wrong) = (distant(spec), rows_of("Round trips"), Vec::new());
    assert_eq!(rows.len(), CALLS.len(), "each row needs its calls");
    for (row, (name, calls)) in rows.iter().zip(CALLS) {
        assert!(row[0].starts_with(name), "{} is not {name}", row[0]);
        let budget: u64 = row[column].parse().expect("a number of round trips");
        for call in calls {
            let took = Client::new(&mut bench, node, groups).measure(&mut bench, call);
            // The disks add a little. A call that is quicker than its budget shows that the page is outdated.
            if took.0.abs_diff(budget * ROUND_TRIP.0) > ROUND_TRIP.0 / 3 {
                wrong.push(format!("{call}: {took:?} are not {budget} round trips"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns the cells of the rows with figures in one section of the page.
fn rows_of(heading: &str) -> Vec<Vec<&'static str>> {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).expect("a section");
    let rows = section.lines().filter_map(|it| it.strip_prefix("| ")?.strip_suffix(" |"));
    let rows = rows.map(|row| row.split(" | ").collect::<Vec<_>>());
    rows.filter(|cells| cells[1].starts_with(|it: char| it.is_ascii_digit())).collect()
}

/// Starts the cluster of the page's example. Each node leads the group with its own number.
fn three_regions() -> Testbench {
    let mut bench = Testbench::new(1, ClusterSpec::for_measuring(3));
    for (one, other, millis) in [(1, 2, 30), (1, 3, 80), (2, 3, 60)] {
        bench.set_round_trip(NodeId(one), NodeId(other), Micros::from_millis(millis));
    }
    bench.run_for(Micros::from_secs(2));
    bench
}

/// A connection with slots of its own.
#[derive(Clone)]
struct Client {
    node: NodeId,
    connection: ConnectionId,
    /// The hash tags that `@a`, `@b` and `@c` stand for.
    tags: Vec<String>,
}

impl Client {
    fn new(bench: &mut Testbench, node: NodeId, groups: &[u32]) -> Self {
        let connection = bench.connect(node);
        let map = bench.world.shard_map();
        let tag_in = |&group| {
            let mut tags = (0..1_000).map(|number| format!("{{{}.{number}}}", connection.0));
            tags.find(|tag| map.group_of(Slot::of_key(tag.as_bytes())) == GroupId(group))
        };
        Self { node, connection, tags: groups.iter().filter_map(tag_in).collect() }
    }

    /// Times a call after a first run, which opens connections and sessions, and stores scripts.
    fn measure(&self, bench: &mut Testbench, call: &str) -> Micros {
        self.time(bench, call);
        bench.run_for(PAUSE);
        let took = self.time(bench, call);
        bench.run_for(PAUSE);
        took
    }

    /// Runs a call, and returns the time that its last pipeline took.
    ///
    /// - `;` separates the commands of a pipeline, and `3 * …` repeats them all.
    /// - `|` separates pipelines. Each is sent when the one before has its replies.
    /// - Before `&` stands a command that blocks another connection. The time then ends with that command's reply.
    fn time(&self, bench: &mut Testbench, call: &str) -> Micros {
        let mut began = bench.world.now();
        if let Some((blocking, waking)) = call.split_once(" & ") {
            let waiter = Self { connection: bench.connect(self.node), ..self.clone() };
            waiter.send(bench, blocking);
            bench.run_for(Micros(2 * PAUSE.0));
            began = bench.world.now();
            self.time(bench, waking);
            let (reply, at) = bench.await_reply(waiter.connection);
            assert!(matches!(reply, Reply::Array(_)), "{call}: {reply:?}");
            return at.since(began);
        }
        for pipeline in call.split(" | ") {
            began = bench.world.now();
            for _ in 0..self.send(bench, pipeline) {
                let (reply, _) = bench.await_reply(self.connection);
                assert!(!matches!(reply, Reply::Error(_)), "{call}: {reply:?}");
            }
        }
        bench.world.now().since(began)
    }

    /// Sends a pipeline, and returns the number of its commands.
    fn send(&self, bench: &mut Testbench, pipeline: &str) -> usize {
        let (count, text) = pipeline.split_once(" * ").unwrap_or(("1", pipeline));
        let names = ["@a", "@b", "@c"].into_iter().zip(&self.tags);
        let text = names.fold(text.to_owned(), |text, (name, tag)| text.replace(name, tag));
        let expand = |word| SCRIPTS.iter().find(|it| it.0 == word).map_or(word, |it| it.1);
        let commands: Vec<Vec<_>> =
            text.split("; ").map(|it| it.split(' ').map(expand).collect()).collect();
        let commands: Vec<_> = commands.iter().map(Vec::as_slice).collect();
        let commands = commands.repeat(count.parse().expect("a number"));
        bench.send(self.connection, &commands);
        commands.len()
    }
}
