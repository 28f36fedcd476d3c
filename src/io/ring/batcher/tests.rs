//! Tests of request batching, with simulated clients and a server in virtual time.

use super::*;

#[derive(Debug, Default)]
struct BatchingStats {
    requests: usize,
    rounds: usize,
    delay_max: Micros,
}

/// Simulates two seconds and measures the last one. Clients start 130 µs apart, and wait `pause(client, now)` after
/// each reply.
fn simulate(
    clients: usize,
    round_time: u64,
    mut pause: impl FnMut(usize, Time) -> u64,
) -> BatchingStats {
    let (mut batcher, mut outcome) = (RequestBatcher::new(), BatchingStats::default());
    let mut patterns: Vec<ClientRequestTiming> =
        (0..clients).map(|_| ClientRequestTiming::default()).collect();
    let mut request_times: Vec<Time> =
        (1..=clients as u64).map(|client| Time(client * 130)).collect();
    let mut answers = vec![Time(0); clients];
    let mut now = Time(1);
    while now < Time(2_000_000) {
        let mut served = Vec::new();
        for client in (0..clients).filter(|&client| request_times[client] == now) {
            if !batcher.try_delay_request(now, client, &mut patterns[client], b"SET") {
                served.push(client);
            }
        }
        if batcher.start_round_if_due(now) {
            batcher.delayed_requests().drain(|client, _| served.push(client));
        }
        outcome.requests += served.len();
        outcome.rounds += served.len().min(1);
        for client in served {
            outcome.delay_max = outcome.delay_max.max(now.since(request_times[client]));
            answers[client] = now + Micros(round_time);
        }
        for client in (0..clients).filter(|&client| answers[client] == now) {
            batcher.record_reply(now, &mut patterns[client]);
            request_times[client] = now + Micros(pause(client, now));
        }
        if now < Time(1_000_000) {
            outcome = BatchingStats::default();
        }
        let timeout = batcher.wait_params(now).map(|wait| now + wait.timeout.max(Micros(1)));
        let events = request_times.iter().chain(&answers).copied();
        now = events.filter(|&at| at > now).chain(timeout).min().unwrap();
    }
    assert!(outcome.requests > 100, "{outcome:?}");
    outcome
}

#[test]
fn closed_loop_clients_converge_on_shared_rounds() {
    let outcome = simulate(4, 400, |client, _| 20 + 10 * client as u64);
    assert_eq!((outcome.requests, outcome.delay_max), (4 * outcome.rounds, Micros(30)));
}

#[test]
fn multiplexing_client_needs_fewer_rounds_and_stays_busy() {
    let (round_time, per_answer, mut busy_until) = (200, 20, Time(0));
    let outcome = simulate(50, round_time, |_, now| {
        busy_until = busy_until.max(now) + Micros(per_answer);
        busy_until.since(now).0
    });
    assert!(outcome.requests as u64 * per_answer >= 999_000, "{outcome:?}");
    assert!(outcome.rounds as u64 * round_time <= 700_000, "{outcome:?}");
}

#[test]
fn no_delay_for_single_or_pausing_clients_or_slow_rounds() {
    let cases = [(1, 400, 20), (3, 400, 450), (50, 400, 40_000), (4, 5_000, 20)];
    for (clients, round_time, pause) in cases {
        let mut random = fastrand::Rng::with_seed(1);
        let outcome = simulate(clients, round_time, |_, _| random.u64(pause..2 * pause));
        assert_eq!(outcome.delay_max, Micros(0), "{clients} clients");
    }
}

#[test]
fn request_delay_is_bounded_for_any_client_behavior() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let outcome =
            simulate(random.usize(2..40), random.u64(50..2_000), |_, _| 1 << random.u32(..13));
        assert!(outcome.delay_max <= RoundTime::HOLD_MAX, "seed {seed}: {outcome:?}");
    }
}

#[test]
fn held_requests_keep_their_order_bytes_and_alignment() {
    let sent = [(1, b"odd".to_vec()), (2, vec![7; 16]), (1, b"x".to_vec())];
    let (mut requests, mut served) = (DelayedRequests::default(), Vec::new());
    for (client, bytes) in &sent {
        requests.push(*client, bytes);
    }
    requests.drain(|client, bytes| {
        assert!(bytes.as_ptr().addr().is_multiple_of(8));
        served.push((client, bytes.to_vec()));
    });
    assert!(served == sent && requests.is_empty());
}
