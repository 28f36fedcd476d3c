//! Clients that write their whole pipeline before they read, and those that read slowly.

use sunstar_base::{ConnectionId, Micros};
use sunstar_fake_cluster::cluster::Faults;

use super::Door;
use super::sizes::{bulk, command};

const MIB: usize = 1 << 20;

/// A client that takes nothing, and the reply to `GET k`.
fn start() -> (Door, ConnectionId, String) {
    let mut door = Door::new(Faults::default());
    let (client, value) = (door.connect(1), "v".repeat(4_000));
    assert_eq!(door.say(client, &command(&["SET", "k", &value])), "+OK\r\n");
    door.untaken.insert(client, 0);
    (door, client, bulk(&value))
}

impl Door {
    fn pass(&mut self, millis: u64) {
        self.now = self.now + Micros::from_millis(millis);
        self.gateway.tick(self.now);
        self.settle();
    }

    /// Writes as a socket lets it, and gives up after so many seconds without progress. Returns whether all was written.
    fn write(&mut self, client: ConnectionId, text: &str, seconds: u64) -> bool {
        text.as_bytes().chunks(60_000).all(|piece| {
            for _ in 0..seconds * 20 {
                if self.paused.contains(&client) {
                    self.pass(50);
                }
            }
            let is_read = !self.paused.contains(&client);
            if is_read {
                self.gateway.received(client, piece, self.now);
                self.settle();
            }
            is_read
        })
    }

    fn read_all(&mut self, client: ConnectionId) -> String {
        self.untaken.remove(&client);
        self.gateway.unsent(client, 0, self.now);
        self.settle();
        self.heard(client)
    }
}

/// A `GET k` that is padded to so many bytes with an empty command.
fn padded_get(bytes: usize) -> String {
    format!("GET k\r\n{}\r\n", " ".repeat(bytes - 9))
}

#[test]
fn reads_are_kept_until_their_client_reads() {
    let (mut door, client, reply) = start();
    assert!(door.write(client, &padded_get(1_000).repeat(4_000), 1));
    assert!(door.untaken[&client] < 2 * MIB && door.gateway.cx.budget.used() < 5 * MIB);
    door.gateway.ended(client, door.now);
    assert!(door.read_all(client) == reply.repeat(4_000));
    assert_eq!((door.closed.len(), door.gateway.cx.budget.used()), (1, 0));
}

#[test]
fn writes_go_on_because_their_replies_are_shorter() {
    let (mut door, client, reply) = start();
    door.say(client, "CONFIG SET client-query-buffer-limit 4mb\r\n");
    let sets = command(&["SET", "other", &"x".repeat(50_000)]).repeat(400);
    assert!(door.write(client, &("GET k\r\n".repeat(300) + &sets), 1));
    assert!(door.gateway.cx.budget.used() < MIB, "they are executed, not kept");
    assert!(door.read_all(client) == reply.repeat(300) + &"+OK\r\n".repeat(400));
}

#[test]
fn at_either_limit_a_client_that_takes_nothing_is_closed() {
    for is_budget in [false, true] {
        let (mut door, client, _) = start();
        if is_budget {
            door.leave_room(2 * MIB);
        } else {
            door.say(client, "CONFIG SET client-query-buffer-limit 2mb\r\n");
        }
        assert!(!door.write(client, &padded_get(1_000).repeat(6_000), 5));
        assert!(door.closed.is_empty() && door.gateway.cx.budget.used() < 3 * MIB);
        door.pass(6_000);
        assert_eq!((door.closed.len(), door.gateway.cx.budget.used()), (1, 0));
    }
}

#[test]
fn a_client_that_reads_is_slowed_down_and_never_closed() {
    let (mut door, client, _) = start();
    door.say(client, "CONFIG SET client-query-buffer-limit 2mb\r\n");
    let gets = padded_get(1_000).repeat(60);
    // At first it takes a little every 50 ms, and later every 5 s.
    for (millis, ahead_max) in [(50, MIB / 4), (5_000, 3 * MIB)] {
        for _ in 0..100 {
            door.write(client, &gets, 0);
            door.pass(millis);
            let untaken = door.untaken[&client] - 1;
            door.untaken.insert(client, untaken);
            door.gateway.unsent(client, untaken, door.now);
            door.settle();
        }
        let ahead = door.gateway.cx.connections.get(client).expect("it is open").input.ahead();
        assert!(door.paused == [client] && ahead < ahead_max, "{ahead} bytes");
    }
}
