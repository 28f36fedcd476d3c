//! Tests of the limits on the number of clients, their idle time and their unread output.

use super::*;
use crate::UNREAD_MAX;

#[test]
fn a_client_beyond_maxclients_gets_an_error_and_is_closed() {
    let (mut door, first) = Harness::with_client();
    door.send(first, "CONFIG SET maxclients 2\r\n");
    let address = "127.0.0.1:5000".parse().expect("an address");
    let other = ConnectionId(2);
    // Clients on other cores count towards `maxclients` too.
    door.gateway.on_connect(other, (address, address), 1, door.now);
    let heard = door.send(other, "PING\r\n");
    assert_eq!(heard, "-ERR max number of clients + cluster connections reached\r\n");
    assert_eq!(door.closed, [other]);
    let third = door.connect(3);
    assert_eq!(door.send(third, "PING\r\n"), "+PONG\r\n");
    door.check_contains(first, "INFO stats\r\n", "rejected_connections:1");
}

#[test]
fn an_idle_client_is_closed_after_the_timeout() {
    let (mut door, [silent, busy]) = Harness::with_clients();
    door.send(silent, "CONFIG SET timeout 10\r\n");
    for _ in 0..12 {
        door.now = door.now + Micros::from_secs(1);
        door.send(busy, "PING\r\n");
        door.gateway.tick(door.now);
        door.drain_outputs();
    }
    assert_eq!(door.closed, [silent]);
}

/// A client that sends faster than it reads delays only itself, and holds little memory.
#[test]
fn commands_wait_for_replies_to_be_read() {
    let (mut door, client) = Harness::with_client();
    let value = "x".repeat(100 << 10);
    let whole = bulk(&value);
    assert_eq!(door.send(client, &format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n{whole}")), "+OK\r\n");
    door.unread_bytes.insert(client, 0);
    let heard = door.send(client, &"GET k\r\n".repeat(100));
    assert!((UNREAD_MAX..3 * UNREAD_MAX).contains(&heard.len()), "{} bytes at once", heard.len());
    let mut replies = heard.len() / whole.len();
    while replies < 100 {
        door.unread_bytes.insert(client, 0);
        door.gateway.set_unsent_bytes(client, 0, door.now);
        door.run_until_idle();
        let more = door.take_replies(client).len();
        assert!(more > 0, "it goes on after {replies}");
        replies += more / whole.len();
    }
    // The limit also applies to commands that the gateway answers itself.
    door.unread_bytes.insert(client, 0);
    let heard = door.send(client, &"COMMAND\r\n".repeat(5_000));
    assert!(heard.len() < 2 * UNREAD_MAX, "{} bytes at once", heard.len());
    assert!(door.closed.is_empty());
}

/// The size of a read's reply is unknown until it arrives, so any read may return a large value.
#[test]
fn the_number_of_reads_in_flight_is_bounded() {
    let (mut door, client) = Harness::with_client();
    assert_eq!(door.send(client, &"GET k\r\n".repeat(5_000)), "$-1\r\n".repeat(5_000));
    door.is_partitioned = true;
    door.send(client, &"GET k\r\n".repeat(5_000));
    assert_eq!(door.gateway.cx.calls.pending.iter().flatten().count(), 128);
}

#[test]
fn a_client_above_its_output_limit_is_disconnected() {
    let (mut door, [hard, soft, quick]) = Harness::with_clients();
    let limits = "CONFIG SET client-output-buffer-limit \"normal 2000 1000 3\"\r\n";
    assert_eq!(door.send(quick, limits), "+OK\r\n");
    door.gateway.set_unsent_bytes(hard, 2_001, door.now);
    door.gateway.set_unsent_bytes(soft, 1_001, door.now);
    door.gateway.set_unsent_bytes(quick, 1_001, door.now);
    door.drain_outputs();
    assert_eq!(door.closed, [hard]);
    for second in 1..=4 {
        door.now = door.now + Micros::from_secs(1);
        if second == 2 {
            door.gateway.set_unsent_bytes(quick, 900, door.now);
            door.gateway.set_unsent_bytes(quick, 1_100, door.now);
        }
        door.gateway.tick(door.now);
        door.drain_outputs();
    }
    assert_eq!(door.closed, [hard, soft]);
}

/// An output limit above the default backpressure threshold must still be reachable.
#[test]
fn a_client_that_keeps_sending_reaches_a_high_output_limit() {
    let (mut door, [client, other]) = Harness::with_clients();
    let limits = "CONFIG SET client-output-buffer-limit \"normal 4mb 2mb 60\"\r\n";
    assert_eq!(door.send(other, limits), "+OK\r\n");
    let value = "x".repeat(100 << 10);
    assert_eq!(door.send(client, &encode(&["SET", "k", &value])), "+OK\r\n");
    door.unread_bytes.insert(client, 0);
    door.send(client, &"GET k\r\n".repeat(100));
    assert_eq!(door.closed, [client]);
    let replied = door.gateway.totals().hits * value.len() as u64;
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
            let (mut door, [page, other]) = Harness::with_clients();
            let mut heard = String::new();
            for piece in format!("{request}INCR n\r\n").as_bytes().chunks(piece) {
                if door.closed.is_empty() {
                    heard.push_str(&door.send(page, std::str::from_utf8(piece).expect("text")));
                }
            }
            assert!(heard.starts_with(before), "{request}: {heard}");
            assert_eq!(door.closed, [page], "{request}");
            assert_eq!(door.send(other, "GET n\r\n"), "$-1\r\n", "{request}");
        }
    }
}

/// If a client disconnects with a command in flight, the command still runs, and no state is left behind.
#[test]
fn a_client_that_disconnects_early_leaves_no_state() {
    let (mut door, [client, other]) = Harness::with_clients();
    assert_eq!(door.send(client, "SET k 1\r\n"), "+OK\r\n");
    door.is_partitioned = true;
    door.send(client, "INCR k\r\nGET k\r\n");
    door.gateway.on_close(client);
    assert_eq!((door.gateway.client_count(), door.gateway.cx.connections.len()), (1, 2));
    door.heal_partition();
    assert_eq!(door.gateway.cx.connections.len(), 1);
    assert_eq!(door.send(other, "GET k\r\n"), "$1\r\n2\r\n");
}
