//! Clients that write their whole pipeline before they read, and those that read slowly.

use super::*;

/// Returns a gateway, a client that reads nothing, and the expected reply to `GET k`.
fn harness_with_stuck_client() -> (Harness, ConnectionId, String) {
    let (mut env, client) = Harness::with_client();
    let value = "v".repeat(4_000);
    assert_eq!(env.send(client, &encode(&["SET", "k", &value])), "+OK\r\n");
    env.unread_bytes.insert(client, 0);
    (env, client, bulk(&value))
}

impl Harness {
    pub(super) fn advance_millis(&mut self, millis: u64) {
        self.tick_after(Micros::from_millis(millis));
        self.run_until_idle();
    }

    /// Writes `text` with socket backpressure, and gives up after `seconds` without progress. Returns whether all was
    /// written.
    fn try_write(&mut self, client: ConnectionId, text: &str, seconds: u64) -> bool {
        text.as_bytes().chunks(60_000).all(|piece| {
            for _ in 0..seconds * 20 {
                if self.paused_connections.contains(&client) {
                    self.advance_millis(50);
                }
            }
            let is_read = !self.paused_connections.contains(&client);
            if is_read {
                self.gateway.on_input(client, piece, self.now);
                self.run_until_idle();
            }
            is_read
        })
    }

    pub(super) fn read_all(&mut self, client: ConnectionId) -> String {
        self.unread_bytes.remove(&client);
        self.gateway.set_unsent_bytes(client, 0, self.now);
        self.run_until_idle();
        self.take_replies(client)
    }
}

/// Returns a `GET k` that is padded to `bytes` with an empty command.
fn padded_get(bytes: usize) -> String {
    format!("GET k\r\n{}\r\n", " ".repeat(bytes - 9))
}

#[test]
fn reads_wait_until_the_client_consumes_replies() {
    let (mut env, client, reply) = harness_with_stuck_client();
    assert!(env.try_write(client, &padded_get(1_000).repeat(4_000), 1));
    assert!(env.unread_bytes[&client] < 2 * MIB && env.gateway.cx.pool.used(Part::Long) < 5 * MIB);
    env.gateway.input_ended(client, env.now);
    assert!(env.read_all(client) == reply.repeat(4_000), "they differ, and are too long to show");
    assert_eq!((env.closed.len(), env.gateway.cx.pool.used(Part::Long)), (1, 0));
}

#[test]
fn writes_still_execute_for_a_client_that_reads_no_replies() {
    let (mut env, client, reply) = harness_with_stuck_client();
    env.send(client, "CONFIG SET client-query-buffer-limit 4mb\r\n");
    let sets = encode(&["SET", "other", &"x".repeat(50_000)]).repeat(400);
    assert!(env.try_write(client, &("GET k\r\n".repeat(300) + &sets), 1));
    assert!(env.gateway.cx.pool.used(Part::Long) < MIB, "they are executed, not kept");
    assert!(
        env.read_all(client) == reply.repeat(300) + &"+OK\r\n".repeat(400),
        "they differ, and are too long to show"
    );
}

#[test]
fn at_either_limit_a_client_that_reads_nothing_is_closed() {
    for is_budget in [false, true] {
        let (mut env, client, _) = harness_with_stuck_client();
        if is_budget {
            env.set_free_budget(2 * MIB);
        } else {
            env.send(client, "CONFIG SET client-query-buffer-limit 2mb\r\n");
        }
        assert!(!env.try_write(client, &padded_get(1_000).repeat(6_000), 5));
        assert!(env.closed.is_empty() && env.gateway.cx.pool.used(Part::Long) < 3 * MIB);
        env.advance_millis(6_000);
        assert_eq!((env.closed.len(), env.gateway.cx.pool.used(Part::Long)), (1, 0));
    }
}

#[test]
fn a_client_that_reads_is_slowed_down_and_never_closed() {
    let (mut env, client, _) = harness_with_stuck_client();
    env.send(client, "CONFIG SET client-query-buffer-limit 2mb\r\n");
    let gets = padded_get(1_000).repeat(60);
    // The client first reads a little every 50 ms, and later every 5 s.
    for (millis, ahead_max) in [(50, MIB / 4), (5_000, 3 * MIB)] {
        for _ in 0..100 {
            env.try_write(client, &gets, 0);
            env.advance_millis(millis);
            let unread = env.unread_bytes[&client] - 1;
            env.unread_bytes.insert(client, unread);
            env.gateway.set_unsent_bytes(client, unread, env.now);
            env.run_until_idle();
        }
        let ahead =
            env.gateway.cx.connections.get(client).expect("it is open").input.unexecuted_bytes();
        assert!(env.paused_connections == [client] && ahead < ahead_max, "{ahead} bytes");
    }
}

#[test]
fn large_values_behind_many_small_ones_wait_for_the_client() {
    let (mut env, client, reply) = harness_with_stuck_client();
    assert!(env.try_write(client, &("GET no\r\n".repeat(200) + &"GET k\r\n".repeat(4_000)), 1));
    assert!(env.unread_bytes[&client] + env.gateway.cx.pool.used(Part::Long) < 4 * MIB);
    env.gateway.input_ended(client, env.now);
    assert!(
        env.read_all(client) == "$-1\r\n".repeat(200) + &reply.repeat(4_000),
        "they differ, and are too long to show"
    );
    let other = env.connect(2);
    env.check_contains(other, "INFO commandstats\r\n", "cmdstat_get:calls=4200,");
}

#[test]
fn connections_share_a_limit_on_speculative_reads() {
    let (mut env, clients) = Harness::with_clients::<4>();
    for client in clients {
        env.send(client, "GET k\r\n");
    }
    for client in clients {
        env.gateway.on_input(client, "GET k\r\n".repeat(5_000).as_bytes(), env.now);
    }
    assert_eq!(env.gateway.cx.flow_control.speculation_load.count.get(), 8_192);
    env.gateway.on_close(clients[0]);
    env.run_until_idle();
    assert_eq!(env.gateway.cx.flow_control.speculation_load.count.get(), 0);
    assert!(
        env.take_replies(clients[3]) == "$-1\r\n".repeat(5_000),
        "they differ, and are too long to show"
    );
}

/// Sends a pipeline whose first batch takes 80 ms. Returns the size of that batch, and whether the socket is read meanwhile.
fn send_slowly(env: &mut Harness, client: ConnectionId, pipeline: &str) -> (usize, bool) {
    env.gateway.on_input(client, pipeline.as_bytes(), env.now);
    let state = env.gateway.cx.connections.get(client).expect("it is open");
    let result = (state.batch.in_flight, !state.input.is_paused);
    env.advance_millis(80);
    result
}

/// Connects a client, and opens its window of reads as far as it goes. `GET k` then returns half a MiB.
fn distant_reader(env: &mut Harness, id: u64) -> ConnectionId {
    let client = env.connect(id);
    env.send(client, &encode(&["SET", "k", &"v".repeat(MIB / 2 - 16)]));
    // No second batch may be full: it would take no time, and close the window.
    for count in [1, 3, 5, 14] {
        send_slowly(env, client, &"GET k\r\n".repeat(count));
        env.take_replies(client);
    }
    client
}

#[test]
fn connections_share_the_widest_window_of_reads() {
    let (mut env, _) = Harness::with_client();
    let [first, second] = [2, 3].map(|id| distant_reader(&mut env, id));
    let pipeline = "GET k\r\n".repeat(31) + &"PING\r\n".repeat(20_000);
    assert_eq!(send_slowly(&mut env, first, &pipeline), (30, true));
    env.gateway.on_input(first, pipeline.as_bytes(), env.now);
    assert_eq!(send_slowly(&mut env, second, &pipeline), (2, false));
}

#[test]
fn unread_replies_narrow_the_windows_of_reads() {
    let (mut env, _) = Harness::with_client();
    let mut counts = Vec::new();
    for id in 2..16 {
        let client = distant_reader(&mut env, id);
        env.unread_bytes.insert(client, 0);
        counts.push(send_slowly(&mut env, client, &"GET k\r\n".repeat(100)).0);
        assert!(env.unread_bytes[&client] < 3 * MIB);
    }
    assert!(counts[0] == 30 && counts[13] <= 4, "{counts:?}");
    assert!(env.closed.is_empty() && env.gateway.cx.pool.used(Part::Long) < 96 * MIB);
}
