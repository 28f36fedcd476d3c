//! Tests that extreme arguments and huge counters neither crash the node nor exhaust its memory.

use sunstar_commands::Command;

use super::*;
use crate::protocol::encode_request;

const EXTREME_ARGUMENTS: [&[u8]; 10] = [
    b"",
    b"0",
    b"1",
    b"-1",
    b"4294967296",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"18446744073709551615",
    b"\xff\xc3",
    "€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€€".as_bytes(),
];

#[test]
fn every_command_survives_extreme_arguments() {
    let mut random = fastrand::Rng::with_seed(1);
    for command in Command::all_with_subcommands() {
        let mut env = Harness::new(Faults::default());
        let name = command.name;
        for number in 1..=24 {
            let mut words: Vec<_> = name.split('|').map(str::as_bytes).collect();
            let count = command.arity.unsigned_abs() as usize
                + random.usize(..3) * usize::from(command.arity < 0);
            words.resize_with(count, || EXTREME_ARGUMENTS[random.usize(..EXTREME_ARGUMENTS.len())]);
            let request = encode_request(words);
            // Only the gateway is under test, so disconnect it from the cluster.
            env.is_partitioned = true;
            let client = env.connect(number);
            env.gateway.on_input(client, &request, env.now);
            env.drain_outputs();
        }
        env.tick_after(Micros::from_secs(60));
        env.drain_outputs();
        let client = env.connect(99);
        let replies = env.send(client, "PING\r\n");
        assert!(replies == "+PONG\r\n" || name == "client|pause", "after {name}: {replies}");
    }
}

#[test]
fn a_huge_soft_limit_duration_does_not_overflow() {
    let (mut env, client) = Harness::with_client();
    let limit = format!("CONFIG SET client-output-buffer-limit 'normal 0 1 {}'\r\n", i64::MAX);
    assert_eq!(env.send(client, &limit), "+OK\r\n");
    env.gateway.set_unsent_bytes(client, 100, env.now);
    env.gateway.tick(env.now + Micros::from_secs(60));
    env.drain_outputs();
    assert_eq!(env.closed, []);
}

#[test]
fn the_total_call_time_does_not_overflow() {
    let (mut env, client) = Harness::with_client();
    let get = sunstar_commands::Id::GET.command();
    for _ in 0..2 {
        env.gateway.cx.stats.statistics.record_call(get, Micros(u64::MAX - 1), false, true);
    }
    env.check_contains(client, "INFO all\r\n", "cmdstat_get:calls=2,usec=18446744073709551615,");
}

#[test]
fn a_short_command_cannot_cause_a_huge_reply_or_log_record() {
    let (mut env, client) = Harness::with_client();
    for word in ["INFO", "DOCS"] {
        let replies = env.send(client, &format!("COMMAND {word}{}\r\n", " client".repeat(1_025)));
        assert!(replies.starts_with("-ERR at most 1024"), "{replies:.99}");
    }
    let name = "n".repeat(60_000);
    let setup = format!("CLIENT SETNAME {name}\r\nCONFIG SET slowlog-log-slower-than 0\r\n");
    env.send(client, &setup);
    env.send(client, "AUTH nobody wrong\r\n");
    for (query, part) in [("SLOWLOG GET 1\r\n", "AUTH"), ("ACL LOG\r\n", "nobody")] {
        let replies = env.send(client, query);
        assert!(replies.contains(part) && replies.len() < 5_000, "{} bytes", replies.len());
    }
}
