//! Tests that 100,000 increments each run exactly once, while replies are lost, leaders are killed and slots
//! move between groups.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use sunstar::base::{GroupId, Micros, Slot};
use sunstar::client::blocking::{Client, Ticket};
use sunstar::client::core::Counters;
use sunstar::client::{Command, Options};
use sunstar_testbed::{Cluster, Progress, Proxy, wait_until, work_during};

use crate::support::{Losses, RawConnection, THREE, testbed};

const CLIENTS: usize = 8;
const INCREMENTS: usize = 100_000;
/// The number of counters, which all clients share.
const COUNTERS: usize = 24;
/// The number of increments that each client keeps in flight.
const IN_FLIGHT: usize = 256;
/// The number of increments in one round of progress.
const ROUND: usize = 50;
/// The number of replies per lost reply.
const LOST: u64 = 20;

/// The results that one client received.
#[derive(Debug, Default)]
struct Outcomes {
    /// The sums answered, by counter.
    sums: Vec<Vec<i64>>,
    /// The errors of increments that were not acknowledged.
    failures: Vec<String>,
    counters: Counters,
}

#[test]
fn increments_happen_once_though_replies_are_lost_leaders_die_and_slots_move() {
    let losses = Losses::every(LOST);
    let (mut cluster, proxies) = behind_proxies(&losses);
    let targets: Vec<_> = proxies.iter().map(|proxy| proxy.address().to_string()).collect();
    let increment = |client, progress: &_| increment_until_stopped(&targets, client, progress);
    let outcomes = work_during(CLIENTS, increment, |progress| {
        for (from, to) in [(1, 2), (2, 3), (3, 1)] {
            let slots = slots_of_counters(&cluster, GroupId(from));
            let (there, back) = (format!("g{to}"), format!("g{from}"));
            progress.await_more("before slots move", 10);
            cluster.ctl().done(&["move", &slots, "--to", &there]);
            let victim = cluster.busiest_leader();
            cluster.node(victim).kill();
            progress.await_more("with slots on their way and a leader dead", 10);
            cluster.bring_back(victim);
            cluster.ctl().done(&["move", &slots, "--to", &there, "--wait"]);
            progress.await_more("with slots elsewhere", 10);
            let victim = cluster.busiest_leader();
            cluster.node(victim).kill();
            // A change that is passed to a dead shard master has an unknown outcome.
            cluster.await_loss_of(victim);
            cluster.ctl().done(&["move", &slots, "--to", &back, "--wait"]);
            progress.await_more("with slots back and a leader dead", 10);
            cluster.bring_back(victim);
        }
        let rounds = (INCREMENTS / ROUND) as u64;
        wait_until("all increments are answered", || progress.in_all() >= rounds);
    });
    check(&targets, &outcomes);
    cluster.assert_replicas_agree();

    let sum = |of: fn(&Counters) -> u64| {
        outcomes.iter().map(|outcomes| of(&outcomes.counters)).sum::<u64>()
    };
    let repeated = sum(|counters| counters.frames_repeated);
    let rerouted = sum(|counters| counters.rerouted);
    eprintln!("{} replies lost, {repeated} frames repeated, {rerouted} rerouted", losses.count());
    assert!(losses.count() > 100 && repeated >= losses.count(), "the test lost few replies");
    assert!(rerouted > 0, "the test moved nothing");
}

/// Starts three nodes whose shard map lists proxies as their client addresses.
fn behind_proxies(losses: &Arc<Losses>) -> (Cluster, Vec<Proxy>) {
    let mut cluster = testbed().prepare(THREE);
    let mut proxies = Vec::new();
    cluster.introduce_as(|config| {
        proxies.push(losses.proxy(config.client));
        (config.peer, proxies.last().expect("just added").address())
    });
    cluster.start_all();
    (cluster, proxies)
}

fn key(counter: usize) -> String {
    format!("counter-{counter}")
}

/// Returns the slots of the counters that `group` currently owns, formatted for `ctl`.
fn slots_of_counters(cluster: &Cluster, group: GroupId) -> String {
    let map = RawConnection::greet(cluster.all()[0].config().client, group).0.map();
    let runs = || map.slots.iter().filter(|run| run.group == group);
    let is_of_group = |slot: &u16| runs().any(|run| (run.first..=run.last).contains(slot));
    let slots = (0..COUNTERS).map(|counter| Slot::of_key(key(counter).as_bytes()).number());
    let slots: BTreeSet<u16> = slots.filter(is_of_group).collect();
    assert!(!slots.is_empty(), "no counter is in {group}");
    slots.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

fn options(client: usize) -> Options {
    Options {
        // The timeout is generous, because a single unknown outcome fails the test.
        operation_timeout: Micros::from_secs(90),
        // The client resends a request after this time without a reply.
        request_timeout: Micros::from_millis(300),
        // Small frames cause many replies, so that many are lost.
        frame_commands_max: 16,
        seed: client as u64 + 1,
        ..Options::default()
    }
}

fn increment_until_stopped(targets: &[String], client: usize, progress: &Progress) -> Outcomes {
    let mut connection = Client::connect(targets, options(client)).expect("a cluster that serves");
    let mut outcomes = Outcomes { sums: vec![Vec::new(); COUNTERS], ..Outcomes::default() };
    let mut on_their_way = VecDeque::new();
    for number in (0..usize::MAX).take_while(|_| !progress.is_stopped()) {
        let counter = (number + 3 * client) % COUNTERS;
        let key = key(counter);
        let command = Command::Increment { key: key.as_bytes(), delta: 1 };
        on_their_way.push_back((counter, connection.submit(command).expect("a small command")));
        if number >= IN_FLIGHT {
            let (counter, ticket) = on_their_way.pop_front().expect("many");
            outcomes.take(counter, ticket, &mut connection);
            if number % ROUND == 0 {
                progress.round_done(client);
            }
        }
    }
    for (counter, ticket) in on_their_way {
        outcomes.take(counter, ticket, &mut connection);
    }
    Outcomes { counters: connection.counters(), ..outcomes }
}

impl Outcomes {
    fn take(&mut self, counter: usize, ticket: Ticket, connection: &mut Client) {
        match connection.wait(ticket) {
            Ok(answer) => self.sums[counter].push(answer.number),
            Err(error) => self.failures.push(format!("{}: {error}", key(counter))),
        }
    }
}

/// Asserts that every increment succeeded, and that each counter returned every number from 1 to its final
/// value exactly once.
fn check(targets: &[String], outcomes: &[Outcomes]) {
    let failures: Vec<_> = outcomes.iter().flat_map(|outcomes| &outcomes.failures).collect();
    assert!(failures.is_empty(), "{} failed or in doubt: {failures:?}", failures.len());
    let mut connection = Client::connect(targets, options(CLIENTS)).expect("it serves");
    let mut acknowledged = 0;
    for counter in 0..COUNTERS {
        let mut sums: Vec<i64> =
            outcomes.iter().flat_map(|it| &it.sums[counter]).copied().collect();
        sums.sort_unstable();
        let value = connection.get(key(counter).as_bytes()).expect("a read").value;
        let value = String::from_utf8(value.unwrap_or_default()).expect("a number");
        assert_eq!(value, sums.len().to_string(), "{}: held, and acknowledged", key(counter));
        let wrong = sums.iter().zip(1..).find(|(sum, expected)| **sum != *expected);
        assert_eq!(wrong, None, "{}: a sum answered and the one expected", key(counter));
        acknowledged += sums.len();
    }
    eprintln!("{acknowledged} increments acknowledged");
    assert!(acknowledged >= INCREMENTS, "{acknowledged}");
}
