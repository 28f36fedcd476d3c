//! A push of many elements serves the clients that wait across groups in shared rounds. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, NodeId};

use super::rivals::{QUIET, STEPS, multi, owner, three_groups, warm_client};
use crate::gateways::Gateways;

/// The number of rounds within which a blocked client has joined the wait queues of its keys.
const ARRIVAL: usize = 20;

/// Blocks `count` clients one after another, cycling through the commands `waits` and through `nodes`.
fn crowd(
    gateways: &mut Gateways,
    count: usize,
    waits: &[&str],
    nodes: &[u64],
) -> Vec<ConnectionId> {
    let turns = waits.iter().cycle().zip(nodes.iter().cycle()).take(count);
    let block = |(wait, &node): (&&str, &u64)| {
        let worker = gateways.connect_to(node);
        gateways.ask_and_pass(worker, wait, ARRIVAL);
        worker
    };
    turns.map(block).collect()
}

/// Returns a command that adds `count` jobs to `b`, as the data type that `wait` pops from.
fn push(wait: &str, count: usize) -> String {
    if wait.starts_with("BZ") {
        (0..count).fold("ZADD b".to_owned(), |write, job| format!("{write} {job} job{job}"))
    } else {
        (0..count).fold("RPUSH b".to_owned(), |write, job| format!("{write} job{job}"))
    }
}

fn job_in(reply: &str) -> Option<&str> {
    reply.split(' ').find(|word| word.starts_with("job"))
}

/// Returns the rounds that one push takes to serve `count` blocked clients in arrival order.
fn rounds_to_serve(gateways: &mut Gateways, count: usize, waits: &[&str], nodes: &[u64]) -> u64 {
    let (workers, writer) = (crowd(gateways, count, waits, nodes), gateways.connect_to(1));
    let since = gateways.now_ms();
    gateways.ask(writer, &push(waits[0], count));
    for (job, worker) in workers.into_iter().enumerate() {
        let reply = gateways.await_replies(worker, 1);
        assert_eq!(job_in(&reply), Some(&*format!("job{job}")), "{waits:?}: {reply}");
    }
    let rounds = gateways.now_ms() - since;
    gateways.ask(writer, "EXISTS b");
    assert_eq!(gateways.await_replies(writer, 2), format!(":{count} :0"), "{waits:?}");
    rounds
}

#[test]
fn the_rounds_of_a_push_do_not_grow_with_its_waiters() {
    let crowds: [&[&str]; 7] = [
        &["BLPOP a b 0"],
        &["BLPOP b a 0"],
        &["BLMPOP 0 3 a c b LEFT"],
        &["BZPOPMIN a b 0"],
        &["BLMOVE b c LEFT RIGHT 0"],
        // Sidekiq shuffles its queues for each wait.
        &["BLPOP b a d 0", "BLPOP d b a 0", "BLPOP a d b 0", "BLPOP a b d 0"],
        &["BLPOP a b 0", "BLPOP b 0", "BLMOVE b c LEFT RIGHT 0", "BLPOP f b g 0"],
    ];
    let mut gateways = three_groups();
    for waits in crowds {
        let [few, many] =
            [5, 40].map(|count| rounds_to_serve(&mut gateways, count, waits, &[1, 2, 3]));
        // One after another, each further waiter would take at least four rounds.
        assert!(many < few + 35 && many <= 2 * QUIET as u64, "{waits:?}: {few} and {many} rounds");
    }
    let reader = gateways.connect_to(1);
    assert_eq!(gateways.call(reader, "LLEN c\r\nLINDEX c 44"), ":56 $5 job39");
}

#[test]
fn nor_do_those_of_a_transaction_that_fills_two_queues() {
    let mut gateways = three_groups();
    let (workers, writer) =
        (crowd(&mut gateways, 40, &["BLPOP a b 0"], &[1, 2, 3]), gateways.connect_to(1));
    let pushes = [push("", 20).replace(" b ", " a "), push("", 20)];
    gateways.ask_and_pass(writer, &multi(&pushes.join("; ")), 2 * QUIET);
    for (at, worker) in workers.into_iter().enumerate() {
        let (key, job) = (["a", "b"][at / 20], format!("job{}", at % 20));
        assert_eq!(gateways.heard(worker), format!("*2 $1 {key} ${} {job}", job.len()));
    }
}

#[test]
fn a_guest_takes_nothing_while_an_earlier_key_has_an_element() {
    let mut gateways = three_groups();
    let workers = crowd(&mut gateways, 2, &["BLPOP a b 0", "BLPOP c b 0"], &[2, 3]);
    let [leader, other] = ["c", "b"].map(|key| gateways.cluster.leader(owner(&gateways, key)));
    assert_ne!(leader, other);
    // The second worker's gateway hears of `b`, but not of `c`.
    gateways.stalled.insert((NodeId(3), leader.expect("it has one")));
    let writer = gateways.connect_to(1);
    gateways.call(writer, "RPUSH c urgent");
    gateways.call_and_pass(writer, "RPUSH b x y", QUIET);
    assert!(gateways.has_sent(b"JOIN"));
    gateways.stalled.clear();
    let replies = [workers[0], workers[1]].map(|it| gateways.await_replies(it, 1));
    assert_eq!(replies, ["*2 $1 b $1 x", "*2 $1 c $6 urgent"]);
    assert_eq!(gateways.call(writer, "LRANGE b 0 -1"), "*1 $1 y");
}

#[test]
fn a_guest_that_gets_no_element_keeps_its_place_and_its_timeout() {
    let mut gateways = three_groups();
    let waits = ["BLMPOP 0 2 a b LEFT COUNT 9", "BLPOP a b 0", "BLPOP a b 0", "BLPOP a b 0.2"];
    let (workers, writer) = (crowd(&mut gateways, 4, &waits, &[1, 2, 3]), gateways.connect_to(1));
    let since = gateways.now_ms() - ARRIVAL as u64;
    gateways.call(writer, &push("", 4));
    assert!(gateways.await_replies(workers[0], 1).ends_with("job3"));
    for (key, worker) in [("a", workers[1]), ("b", workers[2])] {
        gateways.call(writer, &format!("RPUSH {key} x"));
        assert_eq!(gateways.hear_after(worker, QUIET), format!("*2 $1 {key} $1 x"));
    }
    assert_eq!(gateways.await_replies(workers[3], 1), "*-1");
    assert!((200..240).contains(&(gateways.now_ms() - since)), "{} ms", gateways.now_ms() - since);
}

#[test]
fn the_error_of_a_guest_is_its_own() {
    let mut gateways = three_groups();
    let waits = ["BLPOP a b 0", "BLMOVE b c LEFT LEFT 0", "BLPOP a b 0"];
    let (workers, writer) = (crowd(&mut gateways, 3, &waits, &[1, 2, 3]), gateways.connect_to(1));
    gateways.call(writer, "SET c text\r\nRPUSH b x y z");
    let [first, mover, last] = [0, 1, 2].map(|at| gateways.await_replies(workers[at], 1));
    assert!(mover.starts_with("-WRONGTYPE"), "{mover}");
    assert_eq!([first, last], ["*2 $1 b $1 x", "*2 $1 b $1 y"]);
    assert_eq!(gateways.call(writer, "LRANGE b 0 -1"), "*1 $1 z");
}

#[test]
fn the_element_of_a_guest_that_leaves_or_is_unblocked_at_any_step_is_not_lost() {
    let (mut gateways, [writer]) = three_groups().with_clients_at([1]);
    for (step, leaves) in (0..20).flat_map(|step| [(step, true), (step, false)]) {
        let first = crowd(&mut gateways, 1, &["BLPOP a b 0"], &[2])[0];
        let guest = gateways.connect_to(1);
        let unblock = gateways.call(guest, "CLIENT ID").replace(':', "CLIENT UNBLOCK ");
        gateways.stuck.extend(leaves.then_some(guest));
        gateways.ask_and_pass(guest, "BLPOP a b 0", ARRIVAL);
        let last = crowd(&mut gateways, 1, &["BLPOP a b 0"], &[3])[0];
        gateways.ask_and_pass(writer, &push("", 3), step);
        if leaves {
            gateways.disconnect(guest);
        } else {
            let operator = gateways.connect_to(1);
            gateways.call(operator, &unblock);
        }
        gateways.pass(2 * QUIET);
        let heard = [first, guest, last, writer].map(|it| gateways.heard(it)).join(" ");
        let heard = format!("{heard} {}", gateways.call(writer, "LPOP b 9"));
        let mut jobs: Vec<_> = heard.split(' ').filter_map(job_in).collect();
        jobs.sort_unstable();
        assert_eq!(jobs, ["job0", "job1", "job2"], "step {step}, leaves: {leaves}: {heard}");
    }
}

#[test]
fn guests_are_served_once_if_the_first_gateway_dies_at_any_step() {
    let (mut gateways, [writer]) = three_groups().with_clients_at([1]);
    for step in STEPS {
        let (first, wait) = (warm_client(&mut gateways, 3), "BLMOVE b c LEFT RIGHT 0");
        gateways.ask_and_pass(first, wait, ARRIVAL);
        let guests = crowd(&mut gateways, 3, &[wait], &[1, 2]);
        gateways.ask_and_pass(writer, &push("", 4), step + 3);
        gateways.kill_gateway(NodeId(3), step % 2 == 0);
        gateways.start_gateway(NodeId(3));
        let replies: Vec<_> = guests.into_iter().map(|it| gateways.await_replies(it, 1)).collect();
        let mut jobs: Vec<_> = replies.iter().filter_map(|it| job_in(it)).collect();
        jobs.sort_unstable();
        jobs.dedup();
        assert_eq!(jobs.len(), 3, "step {step}: {replies:?}");
        assert_eq!(gateways.heard(writer), ":4");
        let lists = gateways.call(writer, "LPOP c 9\r\nLPOP b 9");
        let all: Vec<_> = lists.split(' ').filter_map(job_in).collect();
        assert_eq!(all, ["job0", "job1", "job2", "job3"], "step {step}");
    }
}
