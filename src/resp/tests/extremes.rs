//! Tests that extreme arguments and huge counters neither crash the node nor exhaust its memory.

use sunstar_commands::Command;
use sunstar_wire::resp::{Protocol, Writer};

use super::*;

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
    for called in Command::all_with_subcommands() {
        let mut door = Harness::new(Faults::default());
        let name = called.name;
        for number in 1..=24 {
            let mut words: Vec<_> = name.split('|').map(str::as_bytes).collect();
            let count = called.arity.unsigned_abs() as usize
                + random.usize(..3) * usize::from(called.arity < 0);
            words.resize_with(count, || EXTREME_ARGUMENTS[random.usize(..EXTREME_ARGUMENTS.len())]);
            let mut request = Vec::new();
            let mut writer = Writer::new(&mut request, Protocol::Resp2);
            writer.array(words.len());
            for word in words {
                writer.bulk(word);
            }
            // Only the gateway is under test, so disconnect it from the cluster.
            door.is_partitioned = true;
            let client = door.connect(number);
            door.gateway.on_input(client, &request, door.now);
            door.drain_outputs();
        }
        door.tick_after(Micros::from_secs(60));
        door.drain_outputs();
        let client = door.connect(99);
        let heard = door.send(client, "PING\r\n");
        assert!(heard == "+PONG\r\n" || name == "client|pause", "after {name}: {heard}");
    }
}

#[test]
fn a_huge_soft_limit_duration_does_not_overflow() {
    let (mut door, client) = Harness::with_client();
    let limit = format!("CONFIG SET client-output-buffer-limit 'normal 0 1 {}'\r\n", i64::MAX);
    assert_eq!(door.send(client, &limit), "+OK\r\n");
    door.gateway.set_unsent_bytes(client, 100, door.now);
    door.gateway.tick(door.now + Micros::from_secs(60));
    door.drain_outputs();
    assert_eq!(door.closed, []);
}

#[test]
fn the_total_call_time_does_not_overflow() {
    let (mut door, client) = Harness::with_client();
    let get = sunstar_commands::Id::GET.command();
    for _ in 0..2 {
        door.gateway.cx.stats.statistics.record_call(get, Micros(u64::MAX - 1), false, true);
    }
    door.check_contains(client, "INFO all\r\n", "cmdstat_get:calls=2,usec=18446744073709551615,");
}

#[test]
fn short_commands_leave_no_long_replies_or_records() {
    let (mut door, client) = Harness::with_client();
    for word in ["INFO", "DOCS"] {
        let heard = door.send(client, &format!("COMMAND {word}{}\r\n", " client".repeat(1_025)));
        assert!(heard.starts_with("-ERR at most 1024"), "{heard:.99}");
    }
    let name = "n".repeat(60_000);
    let setup = format!("CLIENT SETNAME {name}\r\nCONFIG SET slowlog-log-slower-than 0\r\n");
    door.send(client, &setup);
    door.send(client, "AUTH nobody wrong\r\n");
    for (question, part) in [("SLOWLOG GET 1\r\n", "AUTH"), ("ACL LOG\r\n", "nobody")] {
        let heard = door.send(client, question);
        assert!(heard.contains(part) && heard.len() < 5_000, "{} bytes", heard.len());
    }
}
