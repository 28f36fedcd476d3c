//! A push of many elements serves the clients that wait across groups in shared rounds. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::rivals::{QUIET, STEPS, multi, owner, three_groups, warm_client};
use crate::front_door::Door;

/// The number of rounds within which a blocked client has joined the wait queues of its keys.
const ARRIVAL: usize = 20;

/// Blocks `count` clients one after another, cycling through the commands `waits` and through `nodes`.
fn crowd(door: &mut Door, count: usize, waits: &[&str], nodes: &[u64]) -> Vec<ConnectionId> {
    let turns = waits.iter().cycle().zip(nodes.iter().cycle()).take(count);
    let block = |(wait, &node): (&&str, &u64)| {
        let worker = door.connect_to(node);
        door.ask_and_pass(worker, wait, ARRIVAL);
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
fn rounds_to_serve(door: &mut Door, count: usize, waits: &[&str], nodes: &[u64]) -> u64 {
    let (workers, writer) = (crowd(door, count, waits, nodes), door.connect_to(1));
    let since = door.now_ms();
    door.ask(writer, &push(waits[0], count));
    for (job, worker) in workers.into_iter().enumerate() {
        let reply = door.await_replies(worker, 1);
        assert_eq!(job_in(&reply), Some(&*format!("job{job}")), "{waits:?}: {reply}");
    }
    let rounds = door.now_ms() - since;
    door.ask(writer, "EXISTS b");
    assert_eq!(door.await_replies(writer, 2), format!(":{count} :0"), "{waits:?}");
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
    let mut door = three_groups();
    for waits in crowds {
        let [few, many] = [5, 40].map(|count| rounds_to_serve(&mut door, count, waits, &[1, 2, 3]));
        // One after another, each further waiter would take at least four rounds.
        assert!(many < few + 35 && many <= 2 * QUIET as u64, "{waits:?}: {few} and {many} rounds");
    }
    let reader = door.connect_to(1);
    assert_eq!(door.call(reader, "LLEN c\r\nLINDEX c 44"), ":56 $5 job39");
}

#[test]
fn nor_do_those_of_a_transaction_that_fills_two_queues() {
    let mut door = three_groups();
    let (workers, writer) =
        (crowd(&mut door, 40, &["BLPOP a b 0"], &[1, 2, 3]), door.connect_to(1));
    let pushes = [push("", 20).replace(" b ", " a "), push("", 20)];
    door.ask_and_pass(writer, &multi(&pushes.join("; ")), 2 * QUIET);
    for (at, worker) in workers.into_iter().enumerate() {
        let (key, job) = (["a", "b"][at / 20], format!("job{}", at % 20));
        assert_eq!(door.heard(worker), format!("*2 $1 {key} ${} {job}", job.len()));
    }
}

#[test]
fn a_cluster_of_version_5_serves_them_one_after_another() {
    let mut door = Door::atomic_of(3, ClusterVersion::FIFTH);
    let rounds = rounds_to_serve(&mut door, 20, &["BLPOP a b 0"], &[1]);
    assert!(rounds > 2 * QUIET as u64, "{rounds} rounds");
    assert!(!door.has_sent(b"JOIN") && !door.has_sent(b"SERVE"));
}

#[test]
fn a_guest_takes_nothing_while_an_earlier_key_has_an_element() {
    let mut door = three_groups();
    let workers = crowd(&mut door, 2, &["BLPOP a b 0", "BLPOP c b 0"], &[2, 3]);
    let [leader, other] = ["c", "b"].map(|key| door.cluster.leader(owner(&door, key)));
    assert_ne!(leader, other);
    // The second worker's gateway hears of `b`, but not of `c`.
    door.stalled.insert((NodeId(3), leader.expect("it has one")));
    let writer = door.connect_to(1);
    door.call(writer, "RPUSH c urgent");
    door.call_and_pass(writer, "RPUSH b x y", QUIET);
    assert!(door.has_sent(b"JOIN"));
    door.stalled.clear();
    let replies = [workers[0], workers[1]].map(|it| door.await_replies(it, 1));
    assert_eq!(replies, ["*2 $1 b $1 x", "*2 $1 c $6 urgent"]);
    assert_eq!(door.call(writer, "LRANGE b 0 -1"), "*1 $1 y");
}

#[test]
fn a_guest_that_gets_no_element_keeps_its_place_and_its_timeout() {
    let mut door = three_groups();
    let waits = ["BLMPOP 0 2 a b LEFT COUNT 9", "BLPOP a b 0", "BLPOP a b 0", "BLPOP a b 0.2"];
    let (workers, writer) = (crowd(&mut door, 4, &waits, &[1, 2, 3]), door.connect_to(1));
    let since = door.now_ms() - ARRIVAL as u64;
    door.call(writer, &push("", 4));
    assert!(door.await_replies(workers[0], 1).ends_with("job3"));
    for (key, worker) in [("a", workers[1]), ("b", workers[2])] {
        door.call(writer, &format!("RPUSH {key} x"));
        assert_eq!(door.hear_after(worker, QUIET), format!("*2 $1 {key} $1 x"));
    }
    assert_eq!(door.await_replies(workers[3], 1), "*-1");
    assert!((200..240).contains(&(door.now_ms() - since)), "{} ms", door.now_ms() - since);
}

#[test]
fn the_error_of_a_guest_is_its_own() {
    let mut door = three_groups();
    let waits = ["BLPOP a b 0", "BLMOVE b c LEFT LEFT 0", "BLPOP a b 0"];
    let (workers, writer) = (crowd(&mut door, 3, &waits, &[1, 2, 3]), door.connect_to(1));
    door.call(writer, "SET c text\r\nRPUSH b x y z");
    let [first, mover, last] = [0, 1, 2].map(|at| door.await_replies(workers[at], 1));
    assert!(mover.starts_with("-WRONGTYPE"), "{mover}");
    assert_eq!([first, last], ["*2 $1 b $1 x", "*2 $1 b $1 y"]);
    assert_eq!(door.call(writer, "LRANGE b 0 -1"), "*1 $1 z");
}

#[test]
fn the_element_of_a_guest_that_leaves_or_is_unblocked_at_any_step_is_not_lost() {
    let (mut door, [writer]) = three_groups().with_clients_at([1]);
    for (step, leaves) in (0..20).flat_map(|step| [(step, true), (step, false)]) {
        let first = crowd(&mut door, 1, &["BLPOP a b 0"], &[2])[0];
        let guest = door.connect_to(1);
        let unblock = door.call(guest, "CLIENT ID").replace(':', "CLIENT UNBLOCK ");
        door.stuck.extend(leaves.then_some(guest));
        door.ask_and_pass(guest, "BLPOP a b 0", ARRIVAL);
        let last = crowd(&mut door, 1, &["BLPOP a b 0"], &[3])[0];
        door.ask_and_pass(writer, &push("", 3), step);
        if leaves {
            door.disconnect(guest);
        } else {
            let operator = door.connect_to(1);
            door.call(operator, &unblock);
        }
        door.pass(2 * QUIET);
        let heard = [first, guest, last, writer].map(|it| door.heard(it)).join(" ");
        let heard = format!("{heard} {}", door.call(writer, "LPOP b 9"));
        let mut jobs: Vec<_> = heard.split(' ').filter_map(job_in).collect();
        jobs.sort_unstable();
        assert_eq!(jobs, ["job0", "job1", "job2"], "step {step}, leaves: {leaves}: {heard}");
    }
}

#[test]
fn guests_are_served_once_if_the_first_gateway_dies_at_any_step() {
    let (mut door, [writer]) = three_groups().with_clients_at([1]);
    for step in STEPS {
        let (first, wait) = (warm_client(&mut door, 3), "BLMOVE b c LEFT RIGHT 0");
        door.ask_and_pass(first, wait, ARRIVAL);
        let guests = crowd(&mut door, 3, &[wait], &[1, 2]);
        door.ask_and_pass(writer, &push("", 4), step + 3);
        door.kill_gateway(NodeId(3), step % 2 == 0);
        door.start_gateway(NodeId(3));
        let replies: Vec<_> = guests.into_iter().map(|it| door.await_replies(it, 1)).collect();
        let mut jobs: Vec<_> = replies.iter().filter_map(|it| job_in(it)).collect();
        jobs.sort_unstable();
        jobs.dedup();
        assert_eq!(jobs.len(), 3, "step {step}: {replies:?}");
        assert_eq!(door.heard(writer), ":4");
        let lists = door.call(writer, "LPOP c 9\r\nLPOP b 9");
        let all: Vec<_> = lists.split(' ').filter_map(job_in).collect();
        assert_eq!(all, ["job0", "job1", "job2", "job3"], "step {step}");
    }
}
