//! A gateway that is ticked only at its deadlines.

use super::*;

/// Ticks at each deadline until `is_done`, and returns the time that passed.
fn sleep_until(door: &mut Harness, is_done: fn(&Harness) -> bool) -> Micros {
    let began: Time = door.now;
    for _ in 0..100 {
        door.drain_outputs();
        if is_done(door) {
            return door.now.since(began);
        }
        door.now = door.now.max(door.gateway.deadline().expect("something is due"));
        door.gateway.tick(door.now);
    }
    panic!("the deadlines do not advance");
}

#[test]
fn pauses_commands_and_idle_clients_time_out_and_then_nothing_is_due() {
    let (mut door, client) = Harness::with_client();
    door.send(client, "SET k 1\r\nCONFIG SET timeout 10\r\nCLIENT PAUSE 250\r\n");
    door.gateway.on_input(client, b"PING\r\n", door.now);
    assert_eq!(sleep_until(&mut door, |door| !door.sent.is_empty()), Micros::from_millis(250));
    assert_eq!(door.take_replies(client), "+PONG\r\n");

    door.is_partitioned = true;
    door.send(client, "INCR k\r\n");
    assert_eq!(sleep_until(&mut door, |door| !door.sent.is_empty()), Micros::from_secs(5));
    door.heal_partition();
    assert!(sleep_until(&mut door, |door| !door.closed.is_empty()) <= Micros::from_secs(6));
    sleep_until(&mut door, |door| door.gateway.deadline().is_none());
}
