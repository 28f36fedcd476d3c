//! Pops that name queues of several groups. `a` and `b` belong to two groups.

use crate::gateways::Gateways;

const POPS: [(&str, &str); 8] = [
    ("BLPOP a b 5", "RPUSH # x"),
    ("BRPOP a b 5", "RPUSH # x"),
    ("BLMPOP 5 2 a b LEFT", "RPUSH # x"),
    ("LMPOP 2 a b LEFT", "RPUSH # x"),
    ("BZPOPMIN a b 5", "ZADD # 1 x"),
    ("BZPOPMAX a b 5", "ZADD # 1 x"),
    ("BZMPOP 5 2 a b MIN COUNT 2", "ZADD # 1 x"),
    ("ZMPOP 2 a b MAX", "ZADD # 1 x"),
];

#[test]
fn no_pop_passes_over_a_queue_that_was_filled_with_the_later_one() {
    let (mut gateways, [worker, writer]) = Gateways::atomic(1).with_clients();
    for (pop, push) in POPS {
        let fill =
            format!("MULTI\r\n{}\r\n{}\r\nEXEC", push.replace('#', "a"), push.replace('#', "b"));
        // The transaction races with each step of the pop's first check of its keys, and of the next check.
        let early = (0..6).map(|lead| (lead, [(writer, &fill[..]), (worker, pop)]));
        let late = (0..6).chain(45..70).map(|lead| (lead, [(worker, pop), (writer, &fill[..])]));
        for (lead, [first, second]) in early.chain(late) {
            gateways.ask_and_pass(first.0, first.1, lead);
            gateways.ask(second.0, second.1);
            let heard = gateways.hear_all(worker);
            let is_early = heard == "*-1" && !pop.starts_with('B');
            assert!(heard.contains("$1 a") || is_early, "{pop}, {lead} ms apart: {heard}");
            gateways.say(writer, "DEL a b");
        }
    }
}

#[test]
fn workers_share_their_rounds_and_go_on_to_the_next_queue() {
    let (mut gateways, workers) = Gateways::atomic(1).with_clients::<20>();
    gateways.say(workers[0], &format!("RPUSH b x\r\nRPUSH c{}", " y".repeat(19)));
    for &worker in &workers {
        gateways.ask(worker, "BLPOP a b c 0.001");
    }
    gateways.pass(40);
    let mut heard: Vec<_> = workers.iter().map(|&worker| gateways.heard(worker)).collect();
    heard.sort();
    assert_eq!(heard[0], "*2 $1 b $1 x");
    assert_eq!(heard[1..], ["*2 $1 c $1 y"; 19]);
}

#[test]
fn an_element_of_a_later_queue_goes_back_if_its_client_has_left() {
    let (mut gateways, other) = Gateways::atomic(1).with_setup("RPUSH b x y z");
    for pop in ["BLPOP a b 0", "BLMPOP 0 2 a b RIGHT COUNT 2"] {
        for rounds in 0..20 {
            let worker = gateways.connect(2);
            gateways.stuck = vec![worker];
            gateways.ask_and_pass(worker, pop, rounds);
            gateways.first.on_close(worker);
            gateways.settle();
            assert_eq!(
                gateways.say(other, "LRANGE b 0 -1"),
                "*3 $1 x $1 y $1 z",
                "{pop}: {rounds}"
            );
        }
    }
}

#[test]
fn a_pop_whose_outcome_is_unknown_ends_its_connection_without_an_error() {
    let (mut gateways, worker) = Gateways::atomic(1).with_setup("RPUSH b x");
    gateways.lost = Some(b"TRYHOLD");
    gateways.ask_and_pass(worker, "BLPOP a b 0", 6_000);
    assert_eq!((gateways.heard(worker), gateways.closed), (String::new(), vec![worker]));
}

#[test]
fn a_busy_worker_needs_no_look_and_still_takes_the_first_queue_first() {
    let mut gateways = Gateways::atomic(1);
    let (worker, pop) = (gateways.connect(1), "BLPOP a b c 0.001");
    gateways.say(worker, "RPUSH b 1 2 3\r\nRPUSH c 4");
    assert_eq!(gateways.say(worker, pop), "*2 $1 b $1 1");
    // A preliminary check of the queues would also read this key.
    gateways.lost = Some(b"unasked");
    assert_eq!(gateways.say_within(worker, "BLPOP a b unasked 0", 40), "*2 $1 b $1 2");
    gateways.lost = None;
    gateways.say(worker, "RPUSH a 0");
    for expected in ["*2 $1 a $1 0", "*2 $1 b $1 3", "*2 $1 c $1 4", "*-1"] {
        assert_eq!(gateways.say_within(worker, pop, 200), expected);
    }
}
