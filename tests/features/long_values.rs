//! Tests values, keys, calls and replies that exceed one frame, through the Rust client.

use sunstar::base::limits::{LONG_KEY_MAX, VALUE_MAX};
use sunstar::client::{ClientError, Command, Multi, MultiAnswer, Rejection, Reply};

use crate::support::{ONE, ONE_SMP2, THREE, connect, start_native, testbed};

fn bytes(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(length as u64).fill(&mut bytes);
    bytes
}

#[test]
fn every_operation_takes_any_key_and_long_values() {
    let (_cluster, mut client) = start_native(ONE_SMP2, &[]);
    let (long, longer) = (bytes(VALUE_MAX + 1), bytes(5 * VALUE_MAX));
    for key in [&b""[..], b"key", &bytes(LONG_KEY_MAX)] {
        assert_eq!(client.get(key).unwrap().value, None);
        assert_eq!(client.increment(key, 7).unwrap().value, 7);
        client.put(key, &long).unwrap();
        assert_eq!(client.increment(key, 1), Err(ClientError::Rejected(Rejection::NotANumber)));
        assert!(!client.compare_and_set(key, Some(&longer), b"").unwrap().value);
        assert!(client.compare_and_set(key, Some(&long), &longer).unwrap().value);
        assert_eq!(client.append(key, &longer).unwrap().value, 10 << 20);
        assert!(
            client.get(key).unwrap().value == Some(longer.repeat(2)),
            "they differ, and are too long to show"
        );
        client.put(key, &longer).unwrap();
        assert!(
            client.call(key, &[b"GETDEL", key]).unwrap().value == Reply::Bulk(longer.clone()),
            "they differ, and are too long to show"
        );
        assert!(!client.delete(key).unwrap().value);
    }
}

#[test]
fn reads_behind_that_of_a_long_string_see_no_earlier_state() {
    let (_cluster, mut client) = start_native(ONE, &[]);
    client.put(b"{t}long", &bytes(2 * VALUE_MAX)).unwrap();
    let reads = [b"{t}long", b"{t}none"].map(|key| client.submit(Command::Get { key }).unwrap());
    let _write = client.submit(Command::Put { key: b"{t}other", value: b"" }).unwrap();
    let [long, none] = reads.map(|ticket| client.wait(ticket).unwrap().place.index);
    assert!(long <= none, "{long} before {none}");
}

#[test]
fn a_long_batch_happens_whole_or_not_at_all() {
    let cluster = testbed().start(ONE);
    let (mut client, value) = (connect(&cluster), bytes(200));
    let keys: Vec<_> = (0..20_000).map(|number| format!("{{t}}{number}")).collect();
    let puts = keys.iter().fold(Multi::new(), |batch, key| batch.put(key.as_bytes(), &value));
    let failing = puts.clone().compare(b"{t}0", None);
    assert_eq!(client.multi(&failing), Ok(MultiAnswer::CompareFailed(keys.len())));
    assert_eq!(client.get(b"{t}0").unwrap().value, None);
    let batch = puts.append(b"{t}0", b"x");
    let Ok(MultiAnswer::Done(answers)) = client.multi(&batch) else { panic!() };
    assert_eq!((answers.len(), answers[keys.len()].number), (keys.len() + 1, 201));
    let mget: Vec<&[u8]> =
        [&b"MGET"[..]].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
    let Reply::Array(values) = client.query(b"{t}", &mget).unwrap().value else { panic!() };
    assert!(
        values[1..] == vec![Reply::Bulk(value); keys.len() - 1],
        "they differ, and are too long to show"
    );
}

#[test]
fn a_long_append_runs_once_although_its_leader_dies() {
    let mut cluster = testbed().start(THREE);
    let (mut client, value) = (connect(&cluster), bytes(6 * VALUE_MAX));
    for round in 0..3 {
        let ticket = client.submit(Command::Append { key: b"log", value: &value }).unwrap();
        // Each write advances the piecewise transfer by a step or two.
        for _ in 0..=3 * round {
            client.put(b"{log}other", b"").unwrap();
        }
        cluster.node(round).kill();
        let length = client.wait(ticket).unwrap().number;
        assert_eq!(length, (i64::try_from(round).unwrap() + 1) * (6 << 20));
        cluster.node(round).start();
        cluster.node(round).await_ready();
    }
    assert!(
        client.get(b"log").unwrap().value == Some(value.repeat(3)),
        "they differ, and are too long to show"
    );
    cluster.assert_replicas_agree();
}

#[test]
fn a_value_beyond_the_memory_is_refused_before_it_is_sent() {
    let (_cluster, mut client) = start_native(ONE, &["--memory=32MiB"]);
    client.put(b"key", b"old").unwrap();
    let frames = client.counters().frames_sent;
    let refused = client.put(b"key", &vec![1; 40 << 20]);
    assert_eq!(refused, Err(ClientError::Rejected(Rejection::MemoryFull)));
    assert!(client.counters().frames_sent - frames < 40, "it has eighty pieces");
    assert_eq!(client.get(b"key").unwrap().value.unwrap(), b"old");
}
