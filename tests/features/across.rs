//! Tests cross-group transactions and scripts, also while nodes are killed.

use std::net::SocketAddr;

use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::{Progress, wait_until, work_during};

use crate::support::{STEADY, THREE, start_redis, testbed};

/// Keys of three groups.
const READ: [&str; 4] = ["MGET", "a", "b", "c"];

/// Writes all three keys and reads them, until the connection breaks. Counts what has succeeded.
fn write_and_read(address: SocketAddr, number: usize, progress: &Progress) -> std::io::Result<()> {
    let mut client = Connection::try_connect(address)?;
    while !progress.is_stopped() {
        client.ask_all(&["MULTI", "INCR a", "INCR b", "INCR c", "EXEC"])?;
        if let Reply::Array(values) = client.call(&READ)? {
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
            progress.round_done(number);
        }
    }
    Ok(())
}

#[test]
fn nobody_sees_half_a_transaction_and_nothing_stays_held() {
    let (mut cluster, resp) = testbed().start_resp(THREE, &["--resp-forward", "--groups=3"]);
    let work = |number: usize, progress: &Progress| {
        wait_until("the round is over", || {
            write_and_read(resp[number], number, progress).is_ok() || progress.is_stopped()
        });
    };
    for victims in [0..1, 0..3, 2..3] {
        work_during(resp.len(), work, |progress| {
            let go_on = || {
                let wanted = progress.in_all() + 10;
                wait_until("transactions go on", || progress.in_all() >= wanted);
            };
            go_on();
            victims.clone().for_each(|at| cluster.node(at).kill());
            victims.clone().for_each(|at| cluster.node(at).start());
            go_on();
        });
    }
    cluster.ctl().await_health();
    cluster.assert_replicas_agree();
}

#[test]
fn a_script_moves_an_amount_between_groups_and_is_in_the_slow_log() {
    let (_cluster, mut redis) = start_redis(THREE, &["--resp-forward", "--groups=3", STEADY]);
    let script =
        "local all = redis.call('getdel', KEYS[1]) return redis.call('incrby', KEYS[2], all)";
    assert_eq!(redis.ask("MSET a 7 b 1"), "+OK");
    assert_eq!(redis.ask("CONFIG SET slowlog-log-slower-than 0"), "+OK");
    assert_eq!(redis.call(&["EVAL", script, "2", "a", "b"]).unwrap().to_string(), ":8");
    assert_eq!(redis.ask("MGET a b"), "nil 8");
    assert!(redis.ask("SLOWLOG GET").contains(script));
}
