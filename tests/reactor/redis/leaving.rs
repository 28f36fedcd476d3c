//! Tests clients that disconnect while blocked or before their reply, and blocking commands during an outage.

use sunstar::base::{ClusterVersion, ConnectionId, GroupId, NodeId, Slot};
use sunstar::resp::Output;

use crate::gateways::Gateways;

/// Clients 1 and 2 of three nodes. Another node than the gateway's leads the group of `{t}`.
fn gateways_of(version: ClusterVersion) -> (Gateways, ConnectionId, ConnectionId) {
    let (mut gateways, [worker, other]) = Gateways::of_version(3, true, version).with_clients();
    assert_eq!(gateways.say(other, "DEL {t}q"), ":0");
    (gateways, worker, other)
}

fn gateways() -> (Gateways, ConnectionId, ConnectionId) {
    gateways_of(ClusterVersion::NEWEST)
}

fn end(gateways: &mut Gateways, client: ConnectionId) {
    gateways.first.input_ended(client, gateways.cluster.now);
}

/// The worker's command waits, and the push that serves it is on its way when the worker leaves.
fn race(
    gateways: &mut Gateways,
    command: &str,
    push: &str,
    leave: fn(&mut Gateways, ConnectionId),
) {
    let (worker, pusher) = (gateways.connect(8), gateways.connect(9));
    gateways.ask_and_pass(worker, command, 20);
    gateways.ask(pusher, push);
    leave(gateways, worker);
    assert_eq!(gateways.hear_all(worker), "", "{command}");
    gateways.first.on_close(pusher);
}

fn cut(gateways: &mut Gateways, is_cut: bool) {
    let pairs = (1..=3).flat_map(|from| (1..=3).map(move |to| (NodeId(from), NodeId(to))));
    gateways.cluster.cuts = pairs.filter(|_| is_cut).collect();
}

const LIST: (&str, &str) = ("RPUSH {t}q a b c", "LRANGE {t}q 0 -1 => *3 $1 a $1 b $1 c");
const SORTED: (&str, &str) = (
    "ZADD {t}q -inf a 0.1 b 3 c",
    "ZRANGE {t}q 0 -1 WITHSCORES => *6 $1 a $4 -inf $1 b $3 0.1 $1 c $1 3",
);
const POPS: [(&str, (&str, &str)); 9] = [
    ("BLPOP {t}none {t}q 0", LIST),
    ("BRPOP {t}q 0", LIST),
    ("BLMPOP 0 2 {t}none {t}q LEFT COUNT 2", LIST),
    ("BLMPOP 0 1 {t}q right COUNT 5", LIST),
    ("BZPOPMIN {t}q 0", SORTED),
    ("BZPOPMAX {t}q 0", SORTED),
    ("BZMPOP 0 1 {t}q MAX COUNT 2", SORTED),
    ("BZMPOP 0 1 {t}q MIN COUNT 9", SORTED),
    ("BRPOP {t}q {t}q 9", LIST),
];

#[test]
fn what_is_popped_for_a_client_that_has_left_goes_back_as_it_was() {
    for version in [ClusterVersion::OLDEST_SERVED, ClusterVersion::NEWEST] {
        let (mut gateways, _, other) = gateways_of(version);
        for leave in [end, |gateways: &mut Gateways, client| gateways.first.on_close(client)] {
            for (command, (push, check)) in POPS {
                race(&mut gateways, command, push, leave);
                gateways.script(other, &format!("{check}\nDEL {{t}}q => :1"));
            }
        }
        assert!(
            !gateways.say(other, "INFO errorstats").contains("errorstat_"),
            "leaving is no error"
        );
    }
}

#[test]
fn replies_that_were_never_written_go_back_last_first() {
    for version in [ClusterVersion::OLDEST_SERVED, ClusterVersion::NEWEST] {
        let (mut gateways, _, other) = gateways_of(version);
        gateways.script(other, "SELECT 2 => +OK");
        for (command, (push, check)) in POPS {
            let worker = gateways.connect(1);
            gateways.stuck.push(worker);
            gateways.say(other, push);
            gateways.ask_and_pass(worker, &format!("SELECT 2\r\n{command}\r\n{command}"), 40);
            let (read, whole) = check.split_once(" => ").expect("a command and its reply");
            gateways.ask_and_pass(other, read, 20);
            assert_ne!(gateways.heard(other), whole, "{command}");
            gateways.first.on_close(worker);
            gateways.settle();
            gateways.script(other, &format!("{check}\nDEL {{t}}q => :1"));
        }
    }
}

#[test]
fn elements_of_several_clients_keep_their_order_and_their_lifetime() {
    for (pop, order) in [("BLPOP", [3, 4, 5, 6]), ("BRPOP", [4, 6, 3, 5])] {
        let (mut gateways, _, other) = gateways();
        for worker in (3..=6).map(|number| gateways.connect(number)).collect::<Vec<_>>() {
            gateways.ask_and_pass(worker, &format!("{pop} {{t}}q 0"), 20);
        }
        gateways.ask(other, "MULTI\r\nRPUSH {t}q a b c d\r\nEXPIRE {t}q 100\r\nEXEC");
        for worker in order {
            end(&mut gateways, ConnectionId(worker));
        }
        gateways.hear_all(other);
        gateways.script(other, "LRANGE {t}q 0 -1 => *4 $1 a $1 b $1 c $1 d\nTTL {t}q => :100");
    }
}

#[test]
fn a_move_is_undone_and_a_pop_under_once_is_not() {
    let (mut gateways, worker, other) = gateways();
    gateways.say(other, "RPUSH {t}to a z");
    for command in ["BLMOVE {t}q {t}to LEFT RIGHT 0", "BRPOPLPUSH {t}q {t}to 0"] {
        race(&mut gateways, command, LIST.0, end);
        gateways.script(other, LIST.1);
        gateways.script(other, "LRANGE {t}to 0 -1 => *2 $1 a $1 z\nDEL {t}q => :1");
    }
    race(&mut gateways, "XREAD BLOCK 0 STREAMS {t}s $", "XADD {t}s * f v", end);
    gateways.script(other, "XLEN {t}s => :1");
    let session = gateways.open_session(other);
    let once = format!("ONCE {{t}}q {session} 1 BLPOP {{t}}q 0");
    race(&mut gateways, &once, LIST.0, end);
    gateways.script(worker, &format!("LLEN {{t}}q => :2\n{once} => *2 $4 {{t}}q $1 a"));
}

#[test]
fn the_next_waiter_gets_what_goes_back() {
    let (mut gateways, first, second) = gateways();
    for worker in [first, second] {
        gateways.ask_and_pass(worker, "BLPOP {t}q 0\r\nSET {t}behind 1", 20);
    }
    let pusher = gateways.connect(3);
    gateways.ask(pusher, "RPUSH {t}q x");
    end(&mut gateways, first);
    assert_eq!([gateways.hear_all(first), gateways.heard(second)], ["", "*2 $4 {t}q $1 x +OK"]);
    assert_eq!(
        (gateways.say(pusher, "LLEN {t}q"), gateways.closed),
        (":1 :0".to_owned(), vec![first])
    );
}

#[test]
fn an_element_goes_back_once_whatever_happens_meanwhile() {
    let troubles: [fn(&mut Gateways); 3] = [
        |gateways| gateways.crash_leader_of(Slot::of_key(b"t")),
        |gateways| gateways.cluster.move_slot(Slot::of_key(b"t"), GroupId(1)),
        |gateways| {
            cut(gateways, true);
            gateways.pass(6_000);
            cut(gateways, false);
        },
    ];
    for version in [ClusterVersion::OLDEST_SERVED, ClusterVersion::NEWEST] {
        for trouble in troubles {
            let (mut gateways, worker, other) = gateways_of(version);
            gateways.stuck.push(worker);
            gateways.ask_and_pass(worker, "BLPOP {t}q 0", 20);
            gateways.script(other, "RPUSH {t}q a b c => :3");
            gateways.first.on_close(worker);
            gateways.pass(1);
            trouble(&mut gateways);
            gateways.settle();
            gateways.script(other, LIST.1);
        }
    }
}

#[test]
fn a_pop_on_several_groups_loses_nothing_either() {
    let (mut gateways, worker, other) = gateways();
    assert_ne!(gateways.cluster.group_of("b"), gateways.cluster.group_of("t"));
    gateways.stuck.push(worker);
    gateways.ask_and_pass(worker, "BLPOP b {t}q 0", 20);
    gateways.script(other, "RPUSH {t}q a b c => :3");
    gateways.script(other, "LLEN {t}q => :2");
    gateways.first.on_close(worker);
    gateways.settle();
    gateways.script(other, &format!("{}\nDEL {{t}}q => :1", LIST.1));
    race(&mut gateways, "BLPOP b {t}q 0", LIST.0, end);
    gateways.script(other, LIST.1);
}

#[test]
fn waits_outlast_an_outage() {
    let (mut gateways, _, pusher) = gateways();
    let commands = ["BLPOP {t}q 0", "BLPOP {t}q 0", "BLPOP b {t}q 0", "BLPOP {t}none 2"];
    let workers = [3, 4, 5, 6].map(|number| gateways.connect(number));
    gateways.ask_and_pass(workers[0], commands[0], 1_100);
    cut(&mut gateways, true);
    // The push reaches the leader's log in one frame with a pop that will take one of its elements.
    gateways.ask(pusher, "RPUSH {t}q x x x");
    workers.iter().zip(commands).skip(1).for_each(|(&it, command)| gateways.ask(it, command));
    gateways.pass(13_000);
    assert_eq!(workers.map(|it| gateways.heard(it)), [""; 4]);
    assert_eq!(gateways.heard(pusher), "-UNCERTAIN outcome unknown");
    cut(&mut gateways, false);
    gateways.pass(6_000);
    gateways.ask(pusher, "RPUSH {t}q x x x");
    gateways.settle();
    let job = "*2 $4 {t}q $1 x";
    assert_eq!(workers.map(|it| gateways.heard(it)), [job, job, job, "*-1"]);
    gateways.heard(pusher);
    assert!([":0", ":3"].contains(&&*gateways.say(pusher, "LLEN {t}q")));
}

#[test]
fn a_wait_far_beyond_its_timeout_ends_with_its_connection_and_loses_nothing() {
    let (mut gateways, worker, other) = gateways();
    gateways.say(other, LIST.0);
    cut(&mut gateways, true);
    gateways.ask_and_pass(worker, "BLPOP {t}q 1", 33_000);
    assert_eq!((gateways.heard(worker), &gateways.closed), (String::new(), &vec![worker]));
    cut(&mut gateways, false);
    gateways.settle();
    gateways.script(other, LIST.1);
}

#[test]
fn all_that_was_sent_before_the_end_of_input_is_answered() {
    let (mut gateways, client, other) = gateways();
    let pushes = "RPUSH {t}q x\r\n".repeat(300);
    let commands = format!("{pushes}BLPOP {{t}}q 0\r\nMULTI\r\nLLEN {{t}}q\r\nEXEC\r\nSUBSCRIBE c");
    gateways.ask(client, &commands);
    gateways.first.on_input(client, b"*2\r\n$3\r\nDEL\r\n$4\r\n{t}", gateways.cluster.now);
    end(&mut gateways, client);
    let heard = gateways.hear_all(client);
    let tail = ":300 *2 $4 {t}q $1 x +OK +QUEUED *1 :299 *3 $9 subscribe $1 c :1";
    assert!(heard.ends_with(tail), "{heard}");
    // After the end of input, a command that would block closes the connection.
    gateways.ask(other, "INCR {t}n\r\nBLPOP {t}none 0\r\nINCR {t}n");
    end(&mut gateways, other);
    assert_eq!((gateways.hear_all(other), gateways.closed), (":1".to_owned(), vec![client, other]));
}

/// The end of a client's input lies behind all that it has sent.
#[test]
fn a_blocked_client_is_read_until_a_limit_closes_it() {
    for command in ["BLPOP {t}q 0", "BLPOP a b c {t}q 0"] {
        let (mut gateways, [worker, other]) = Gateways::atomic(3).with_clients();
        gateways.script(other, "CONFIG SET client-query-buffer-limit 8mb => +OK");
        gateways.ask_and_pass(worker, &(command.to_owned() + &"\r\nINCR n".repeat(10_000)), 200);
        let mut send_mib = |count: usize| {
            gateways.first.on_input(
                worker,
                &b"INCR n\r\n".repeat(count << 17),
                gateways.cluster.now,
            );
            std::iter::from_fn(|| gateways.first.poll()).collect::<Vec<_>>()
        };
        let closes = |it: &Output| matches!(it, Output::Disconnect { .. });
        let stops = |it: &Output| closes(it) || matches!(it, Output::PauseReading { .. });
        assert!(!send_mib(7).iter().any(stops), "{command}");
        assert!(send_mib(1).iter().any(closes), "{command}");
    }
}
