//! A gateway that is ticked only at its deadlines.

use super::*;

/// Ticks at each deadline until `is_done`, and returns the time that passed.
fn sleep_until(env: &mut Harness, is_done: fn(&Harness) -> bool) -> Micros {
    let start: Time = env.now;
    for _ in 0..100 {
        env.drain_outputs();
        if is_done(env) {
            return env.now.since(start);
        }
        env.now = env.now.max(env.gateway.deadline().expect("something is due"));
        env.gateway.tick(env.now);
    }
    panic!("the deadlines do not advance");
}

#[test]
fn pauses_commands_and_idle_clients_time_out_and_then_nothing_is_due() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "SET k 1\r\nCONFIG SET timeout 10\r\nCLIENT PAUSE 250\r\n");
    env.gateway.on_input(client, b"PING\r\n", env.now);
    assert_eq!(
        sleep_until(&mut env, |env| !env.untaken_replies.is_empty()),
        Micros::from_millis(250)
    );
    assert_eq!(env.take_replies(client), "+PONG\r\n");

    env.is_partitioned = true;
    env.send(client, "INCR k\r\n");
    assert_eq!(sleep_until(&mut env, |env| !env.untaken_replies.is_empty()), Micros::from_secs(5));
    env.heal_partition();
    assert!(sleep_until(&mut env, |env| !env.closed.is_empty()) <= Micros::from_secs(6));
    sleep_until(&mut env, |env| env.gateway.deadline().is_none());
}
