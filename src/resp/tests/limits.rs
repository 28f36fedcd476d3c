//! Limits of what clients may be, hold and leave untaken.

use sunstar_base::Micros;
use sunstar_fake_cluster::cluster::Faults;

use super::Door;
use crate::REPLIES_MAX;

#[test]
fn a_client_too_many_is_told_so_and_closed() {
    let (mut door, first) = Door::with_client();
    door.say(first, "CONFIG SET maxclients 2\r\n");
    let address = "127.0.0.1:5000".parse().expect("an address");
    let other = sunstar_base::ConnectionId(2);
    // One of another core's counts, too.
    door.gateway.connected(other, (address, address), 1, door.now);
    let heard = door.say(other, "PING\r\n");
    assert_eq!(heard, "-ERR max number of clients + cluster connections reached\r\n");
    assert_eq!(door.closed, [other]);
    let third = door.connect(3);
    assert_eq!(door.say(third, "PING\r\n"), "+PONG\r\n");
    assert!(door.say(first, "INFO stats\r\n").contains("rejected_connections:1"));
}

#[test]
fn who_says_nothing_for_too_long_is_closed() {
    let mut door = Door::new(Faults::default());
    let [silent, busy] = [1, 2].map(|client| door.connect(client));
    door.say(silent, "CONFIG SET timeout 10\r\n");
    for _ in 0..12 {
        door.now = door.now + Micros::from_secs(1);
        door.say(busy, "PING\r\n");
        door.gateway.tick(door.now);
        door.pump();
    }
    assert_eq!(door.closed, [silent]);
}

/// Whoever asks for more than it takes waits for itself, and holds little meanwhile.
#[test]
fn commands_wait_for_replies_to_be_taken() {
    let (mut door, client) = Door::with_client();
    let value = "x".repeat(100 << 10);
    let whole = format!("${}\r\n{value}\r\n", value.len());
    assert_eq!(door.say(client, &format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n{whole}")), "+OK\r\n");
    door.untaken.insert(client, 0);
    let heard = door.say(client, &"GET k\r\n".repeat(100));
    assert!((REPLIES_MAX..3 * REPLIES_MAX).contains(&heard.len()), "{} bytes at once", heard.len());
    let mut replies = heard.len() / whole.len();
    while replies < 100 {
        door.untaken.insert(client, 0);
        door.gateway.unsent(client, 0, door.now);
        door.settle();
        let more = door.heard(client).len();
        assert!(more > 0, "it goes on after {replies}");
        replies += more / whole.len();
    }
    // What is answered here, and not by a group, is no exception.
    door.untaken.insert(client, 0);
    let heard = door.say(client, &"COMMAND\r\n".repeat(5_000));
    assert!(heard.len() < 2 * REPLIES_MAX, "{} bytes at once", heard.len());
    assert!(door.closed.is_empty());
}

/// How long their replies are is known when they are there.
#[test]
fn no_more_reads_are_under_way_than_may_all_be_of_large_values() {
    let (mut door, client) = Door::with_client();
    assert_eq!(door.say(client, &"GET k\r\n".repeat(5_000)), "$-1\r\n".repeat(5_000));
    door.is_cut = true;
    door.say(client, &"GET k\r\n".repeat(5_000));
    assert_eq!(door.gateway.cx.calls.pending.iter().flatten().count(), 128);
}

#[test]
fn who_leaves_more_untaken_than_the_limits_say_is_cut_off() {
    let mut door = Door::new(Faults::default());
    let [hard, soft, quick] = [1, 2, 3].map(|client| door.connect(client));
    let limits = "CONFIG SET client-output-buffer-limit \"normal 2000 1000 3\"\r\n";
    assert_eq!(door.say(quick, limits), "+OK\r\n");
    door.gateway.unsent(hard, 2_001, door.now);
    door.gateway.unsent(soft, 1_001, door.now);
    door.gateway.unsent(quick, 1_001, door.now);
    door.pump();
    assert_eq!(door.closed, [hard]);
    for second in 1..=4 {
        door.now = door.now + Micros::from_secs(1);
        if second == 2 {
            door.gateway.unsent(quick, 900, door.now);
            door.gateway.unsent(quick, 1_100, door.now);
        }
        door.gateway.tick(door.now);
        door.pump();
    }
    assert_eq!(door.closed, [hard, soft]);
}

/// A limit that is higher than what a client may leave untaken otherwise is reached all the same.
#[test]
fn who_goes_on_asking_passes_the_limit_and_is_cut_off() {
    let mut door = Door::new(Faults::default());
    let [client, other] = [1, 2].map(|client| door.connect(client));
    let limits = "CONFIG SET client-output-buffer-limit \"normal 4mb 2mb 60\"\r\n";
    assert_eq!(door.say(other, limits), "+OK\r\n");
    let value = "x".repeat(100 << 10);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len());
    assert_eq!(door.say(client, &set), "+OK\r\n");
    door.untaken.insert(client, 0);
    door.say(client, &"GET k\r\n".repeat(100));
    assert_eq!(door.closed, [client]);
    let replied = door.gateway.totals().hits * value.len() as u64;
    assert!(replied > 4 << 20, "{replied} bytes");
}

/// A browser sends what any page wants, and says so in lines that are no commands.
#[test]
fn http_is_cut_off_before_anything_of_its_body_is_carried_out() {
    for (number, (before, request)) in [
        ("", "POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\r\n"),
        ("", "post / http/1.1\r\n\r\n"),
        ("", "PUT /x HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"),
        ("+PONG\r\n+PONG\r\n", "PING\r\nPING\r\nPOST / HTTP/1.1\r\n\r\n"),
    ]
    .into_iter()
    .enumerate()
    {
        for piece in [1, 7, 1_000] {
            let mut door = Door::new(Faults::default());
            let [page, other] = [1, 2].map(|client| door.connect(client));
            let mut heard = String::new();
            for piece in format!("{request}INCR n\r\n").as_bytes().chunks(piece) {
                if door.closed.is_empty() {
                    heard.push_str(&door.say(page, std::str::from_utf8(piece).expect("text")));
                }
            }
            assert!(heard.starts_with(before), "{number}: {heard}");
            assert_eq!(door.closed, [page], "{number}");
            assert_eq!(door.say(other, "GET n\r\n"), "$-1\r\n", "{number}");
        }
    }
}

/// A client that leaves while its command is in flight: that happens all the same, and nothing is kept.
#[test]
fn nothing_is_left_of_who_leaves_early() {
    let mut door = Door::new(Faults::default());
    let [client, other] = [1, 2].map(|client| door.connect(client));
    assert_eq!(door.say(client, "SET k 1\r\n"), "+OK\r\n");
    door.is_cut = true;
    door.say(client, "INCR k\r\nGET k\r\n");
    door.gateway.closed(client);
    assert_eq!((door.gateway.clients(), door.gateway.cx.connections.len()), (1, 2));
    door.mend();
    assert_eq!(door.gateway.cx.connections.len(), 1);
    assert_eq!(door.say(other, "GET k\r\n"), "$1\r\n2\r\n");
}
