//! Tests of the batching delay, with simulated time.

use sunstar_wire::client::LOCAL_CONNECTION_ID_BIT;

use super::*;

const LONG_RUN_QUEUE_WAIT: Micros = Micros(300);

/// A request's time, connection and length.
type Request = (u64, u64, usize);

/// A thousand requests of 100 bytes, `interval` apart, from these connections in turn.
fn workload(interval: u64, connections: &[u64]) -> Vec<Request> {
    (1..=1_000).zip(connections.iter().cycle()).map(|(k, &it)| (k * interval, it, 100)).collect()
}

/// Returns when each request is released. The wall clock is `offset` ahead of the core's monotonic clock.
fn release_times(cpu_wait: Micros, offset: u64, requests: &[Request]) -> Vec<u64> {
    let (mut timer, mut released) = (BatchTimer::default(), Vec::new());
    timer.set_cpu_wait(cpu_wait);
    for (k, &(now, connection, length)) in requests.iter().enumerate() {
        if let Some(due) = timer.hold_requests_until().filter(|due| due.0 < now) {
            assert!(!timer.poll_is_delaying(due));
            released.resize(k, due.0);
        }
        let origin = ClientOrigin { core: None, connection: ConnectionId(connection) };
        timer.add(Time(now), WallTime(now + offset), origin, length);
        if !timer.poll_is_delaying(Time(now)) {
            released.resize(k + 1, now);
        }
    }
    released.resize(requests.len(), timer.hold_requests_until().unwrap_or_default().0);
    released
}

fn batching_delay_per_request(cpu_wait: Micros, requests: &[Request]) -> Vec<u64> {
    let times = release_times(cpu_wait, 0, requests);
    times.iter().zip(requests).map(|(released, it)| released - it.0).collect()
}

#[test]
fn cores_with_different_starts_and_periods_tick_together() {
    for (cpu_wait, offset, period) in [(128, 0, 1_024), (300, 77, 2_048), (90_000, 5_001, 4_096)] {
        let mut released =
            release_times(Micros(cpu_wait), offset, &workload(300, &[1, 2, 3])).split_off(100);
        released.dedup();
        assert!(released.iter().all(|at| (at + offset) % period == 0), "{released:?}");
        assert!(released.windows(2).all(|pair| pair[1] - pair[0] == period), "{released:?}");
    }
}

#[test]
fn requests_are_not_delayed_when_batching_gains_nothing() {
    let large = workload(300, &[1, 2]).iter().map(|it| (it.0, it.1, BATCH_BYTES_MAX / 2)).collect();
    let together = workload(5_000, &[1]).iter().flat_map(|&it| [it, (it.0, 2, it.2)]).collect();
    let mut monitored = [1; 100];
    monitored[0] = 2;
    let local = [LOCAL_CONNECTION_ID_BIT | 1, LOCAL_CONNECTION_ID_BIT | 2];
    for (case, cpu_wait, requests) in [
        ("CPU time to spare", Micros(127), workload(300, &[1, 2])),
        ("one client", LONG_RUN_QUEUE_WAIT, workload(300, &[1])),
        ("one client and a rare one", LONG_RUN_QUEUE_WAIT, workload(300, &monitored)),
        ("one gateway", LONG_RUN_QUEUE_WAIT, workload(300, &local)),
        ("far apart", LONG_RUN_QUEUE_WAIT, workload(2_048, &[1, 2])),
        ("together anyway", LONG_RUN_QUEUE_WAIT, together),
        ("large", LONG_RUN_QUEUE_WAIT, large),
    ] {
        let waits = batching_delay_per_request(cpu_wait, &requests);
        assert!(waits.iter().all(|&wait| wait == 0), "{case}");
    }
}

#[test]
fn a_client_that_is_left_alone_soon_stops_waiting() {
    let mut requests = workload(300, &[1, 2]);
    requests.extend(workload(3_000, &[1]).iter().map(|it| (300_000 + it.0, it.1, it.2)));
    let waits = batching_delay_per_request(LONG_RUN_QUEUE_WAIT, &requests);
    assert!(waits[1_000] > 0);
    assert!(waits[1_001 + usize::from(BATCHING_START_SCORE_MIN)..].iter().all(|&wait| wait == 0));
}

#[test]
fn a_large_request_releases_the_delayed_ones() {
    let mut requests = workload(300, &[1, 2]);
    requests.push((300_001, 3, BATCH_BYTES_MAX));
    assert_eq!(release_times(LONG_RUN_QUEUE_WAIT, 0, &requests)[999..], [300_001; 2]);
}

#[test]
fn whatever_clients_do_no_request_waits_for_more_than_a_period() {
    for seed in 0..20 {
        let (mut random, mut now) = (fastrand::Rng::with_seed(seed), 0);
        let request = |_| {
            // Multiples of 128 µs make some requests arrive exactly on a batching tick.
            now += 128 * random.u64(..8);
            (now, random.u64(..4), random.usize(..500))
        };
        let requests: Vec<_> = (0..1_000).map(request).collect();
        let longest = batching_delay_per_request(Micros(u64::MAX), &requests).into_iter().max();
        let is_bounded = longest.is_some_and(|it| it > 0 && it <= BATCH_PERIOD_MAX.0);
        assert!(is_bounded, "seed {seed}: {longest:?}");
    }
}
