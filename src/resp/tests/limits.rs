//! Tests of the limits on the number of clients, their idle time and their unread output.

use super::*;
use crate::UNREAD_MAX;

#[test]
fn a_client_beyond_maxclients_gets_an_error_and_is_closed() {
    let (mut env, first) = Harness::with_client();
    env.send(first, "CONFIG SET maxclients 2\r\n");
    let address = "127.0.0.1:5000".parse().expect("an address");
    let other = ConnectionId(2);
    // Clients on other cores count towards `maxclients` too.
    env.gateway.on_connect(other, (address, address), 1, env.now);
    let replies = env.send(other, "PING\r\n");
    assert_eq!(replies, "-ERR max number of clients + cluster connections reached\r\n");
    assert_eq!(env.closed, [other]);
    let third = env.connect(3);
    assert_eq!(env.send(third, "PING\r\n"), "+PONG\r\n");
    env.check_contains(first, "INFO stats\r\n", "rejected_connections:1");
}

#[test]
fn an_idle_client_is_closed_after_the_timeout() {
    let (mut env, [silent, busy]) = Harness::with_clients();
    env.send(silent, "CONFIG SET timeout 10\r\n");
    for _ in 0..12 {
        env.now = env.now + Micros::from_secs(1);
        env.send(busy, "PING\r\n");
        env.gateway.tick(env.now);
        env.drain_outputs();
    }
    assert_eq!(env.closed, [silent]);
}

/// A client that sends faster than it reads delays only itself, and holds little memory.
#[test]
fn commands_wait_for_replies_to_be_read() {
    let (mut env, client) = Harness::with_client();
    let value = "x".repeat(100 << 10);
    let whole = bulk(&value);
    assert_eq!(env.send(client, &format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n{whole}")), "+OK\r\n");
    env.unread_bytes.insert(client, 0);
    let output = env.send(client, &"GET k\r\n".repeat(100));
    assert!((UNREAD_MAX..3 * UNREAD_MAX).contains(&output.len()), "{} bytes at once", output.len());
    let mut replies = output.len() / whole.len();
    while replies < 100 {
        env.unread_bytes.insert(client, 0);
        env.gateway.set_unsent_bytes(client, 0, env.now);
        env.run_until_idle();
        let more = env.take_replies(client).len();
        assert!(more > 0, "it goes on after {replies}");
        replies += more / whole.len();
    }
    // The limit also applies to commands that the gateway answers itself.
    env.unread_bytes.insert(client, 0);
    let output = env.send(client, &"COMMAND\r\n".repeat(5_000));
    assert!(output.len() < 2 * UNREAD_MAX, "{} bytes at once", output.len());
    assert_eq!(env.closed, []);
}

/// The size of a read's reply is unknown until it arrives, so any read may return a large value. The large replies of
/// speculative reads are dropped (`flow.rs`).
#[test]
fn the_number_of_reads_in_flight_is_bounded() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, &"GET k\r\n".repeat(5_000)), "$-1\r\n".repeat(5_000));
    env.is_partitioned = true;
    env.send(client, &"GET k\r\n".repeat(5_000));
    let reads = env.gateway.cx.calls.pending_by_ticket.iter().flatten();
    let count = |speculative| reads.clone().filter(|it| it.is_speculative == speculative).count();
    assert_eq!([false, true].map(count), [128, 4_096]);
}

#[test]
fn a_client_above_its_output_limit_is_disconnected() {
    let (mut env, [hard, soft, quick]) = Harness::with_clients();
    let limits = "CONFIG SET client-output-buffer-limit \"normal 2000 1000 3\"\r\n";
    assert_eq!(env.send(quick, limits), "+OK\r\n");
    env.gateway.set_unsent_bytes(hard, 2_001, env.now);
    env.gateway.set_unsent_bytes(soft, 1_001, env.now);
    env.gateway.set_unsent_bytes(quick, 1_001, env.now);
    env.drain_outputs();
    assert_eq!(env.closed, [hard]);
    for second in 1..=4 {
        env.now = env.now + Micros::from_secs(1);
        if second == 2 {
            env.gateway.set_unsent_bytes(quick, 900, env.now);
            env.gateway.set_unsent_bytes(quick, 1_100, env.now);
        }
        env.gateway.tick(env.now);
        env.drain_outputs();
    }
    assert_eq!(env.closed, [hard, soft]);
}

/// Backpressure must not pause a client before it reaches a high output limit, or the limit would never apply.
#[test]
fn a_client_that_keeps_sending_reaches_a_high_output_limit() {
    let (mut env, [client, other]) = Harness::with_clients();
    let limits = "CONFIG SET client-output-buffer-limit \"normal 4mb 2mb 60\"\r\n";
    assert_eq!(env.send(other, limits), "+OK\r\n");
    let value = "x".repeat(100 << 10);
    assert_eq!(env.send(client, &encode(&["SET", "k", &value])), "+OK\r\n");
    env.unread_bytes.insert(client, 0);
    env.send(client, &"GET k\r\n".repeat(100));
    assert_eq!(env.closed, [client]);
    let replied = env.gateway.totals().hits * value.len() as u64;
    assert!(replied > 4 << 20, "{replied} bytes");
}

/// A web page can make a browser send any body, but the HTTP headers before it are recognizable.
#[test]
fn an_http_request_is_closed_before_its_body_runs() {
    for (before, request) in [
        ("", "POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\r\n"),
        ("", "post / http/1.1\r\n\r\n"),
        ("", "PUT /x HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"),
        ("+PONG\r\n+PONG\r\n", "PING\r\nPING\r\nPOST / HTTP/1.1\r\n\r\n"),
    ] {
        for piece in [1, 7, 1_000] {
            let (mut env, [page, other]) = Harness::with_clients();
            let mut replies = String::new();
            for piece in format!("{request}INCR n\r\n").as_bytes().chunks(piece) {
                if env.closed.is_empty() {
                    replies.push_str(&env.send(page, std::str::from_utf8(piece).expect("text")));
                }
            }
            assert!(replies.starts_with(before), "{request}: {replies}");
            assert_eq!(env.closed, [page], "{request}");
            assert_eq!(env.send(other, "GET n\r\n"), "$-1\r\n", "{request}");
        }
    }
}

/// If a client disconnects with a command in flight, the command still runs, and no state is left behind.
#[test]
fn a_client_that_disconnects_early_leaves_no_state() {
    let (mut env, [client, other]) = Harness::with_clients();
    assert_eq!(env.send(client, "SET k 1\r\n"), "+OK\r\n");
    env.is_partitioned = true;
    env.send(client, "INCR k\r\nGET k\r\n");
    env.gateway.on_close(client);
    assert_eq!((env.gateway.client_count(), env.gateway.cx.connections.len()), (1, 2));
    env.heal_partition();
    assert_eq!(env.gateway.cx.connections.len(), 1);
    assert_eq!(env.send(other, "GET k\r\n"), "$1\r\n2\r\n");
}
