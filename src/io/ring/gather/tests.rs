//! Clients and a server in virtual time.

use super::*;

#[derive(Debug, Default)]
struct Outcome {
    requests: usize,
    rounds: usize,
    held_max: Micros,
}

/// Clients start 130 µs apart, and pause for `pause(client, now)` after each answer. Counts the second of two seconds.
fn run(clients: usize, round_time: u64, mut pause: impl FnMut(usize, Time) -> u64) -> Outcome {
    let (mut gather, mut outcome) = (Gather::new(), Outcome::default());
    let mut habits: Vec<Habit> = (0..clients).map(|_| Habit::default()).collect();
    let mut asks: Vec<Time> = (1..=clients as u64).map(|client| Time(client * 130)).collect();
    let mut answers = vec![Time(0); clients];
    let mut now = Time(1);
    while now < Time(2_000_000) {
        let mut served = Vec::new();
        for client in (0..clients).filter(|&client| asks[client] == now) {
            if !gather.hold(now, client, &mut habits[client], b"SET") {
                served.push(client);
            }
        }
        if gather.begins_round(now) {
            gather.held().drain(|client, _| served.push(client));
        }
        outcome.requests += served.len();
        outcome.rounds += served.len().min(1);
        for client in served {
            outcome.held_max = outcome.held_max.max(now.since(asks[client]));
            answers[client] = now + Micros(round_time);
        }
        for client in (0..clients).filter(|&client| answers[client] == now) {
            gather.answered(now, &mut habits[client]);
            asks[client] = now + Micros(pause(client, now));
        }
        if now < Time(1_000_000) {
            outcome = Outcome::default();
        }
        let timeout = gather.wait(now).map(|wait| now + wait.at_most.max(Micros(1)));
        now = asks
            .iter()
            .chain(&answers)
            .copied()
            .filter(|&at| at > now)
            .chain(timeout)
            .min()
            .unwrap();
    }
    assert!(outcome.requests > 100, "{outcome:?}");
    outcome
}

#[test]
fn closed_loop_clients_come_to_share_every_round() {
    let outcome = run(4, 400, |client, _| 20 + 10 * client as u64);
    assert_eq!((outcome.requests, outcome.held_max), (4 * outcome.rounds, Micros(30)));
}

#[test]
fn a_program_that_serves_its_connections_in_turn_gets_fewer_rounds_and_never_runs_dry() {
    let (round_time, per_answer, mut busy_until) = (200, 20, Time(0));
    let outcome = run(50, round_time, |_, now| {
        busy_until = busy_until.max(now) + Micros(per_answer);
        busy_until.since(now).0
    });
    assert!(outcome.requests as u64 * per_answer >= 999_000, "{outcome:?}");
    assert!(outcome.rounds as u64 * round_time <= 700_000, "{outcome:?}");
}

#[test]
fn nobody_is_held_who_is_alone_or_pauses_or_has_slow_rounds() {
    for (clients, round_time, pause) in
        [(1, 400, 20), (3, 400, 450), (50, 400, 40_000), (4, 5_000, 20)]
    {
        let mut random = fastrand::Rng::with_seed(1);
        let outcome = run(clients, round_time, |_, _| random.u64(pause..2 * pause));
        assert_eq!(outcome.held_max, Micros(0), "{clients} clients");
    }
}

#[test]
fn whatever_clients_do_no_request_is_held_for_long() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let outcome = run(random.usize(2..40), random.u64(50..2_000), |_, _| 1 << random.u32(..13));
        assert!(outcome.held_max <= RoundTime::HOLD_MAX, "seed {seed}: {outcome:?}");
    }
}

#[test]
fn held_requests_keep_their_order_bytes_and_alignment() {
    let sent = [(1, b"odd".to_vec()), (2, vec![7; 16]), (1, b"x".to_vec())];
    let (mut requests, mut served) = (Requests::default(), Vec::new());
    for (client, bytes) in &sent {
        requests.push(*client, bytes);
    }
    requests.drain(|client, bytes| {
        assert!(bytes.as_ptr().addr().is_multiple_of(8));
        served.push((client, bytes.to_vec()));
    });
    assert!(served == sent && requests.is_empty());
}
