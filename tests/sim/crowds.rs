//! Crowds of Redis clients on simulated clusters. Each core's pool is checked after every step.

use sunstar::base::{ConnectionId, GroupId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::sim::{ClusterSpec, Testbench};
use sunstar::wire::retries::RetryCounts;

/// Returns a cluster whose pools have 80 MiB, and `count` clients of one of its nodes.
fn crowd(node: NodeId, count: usize) -> (Testbench, Vec<ConnectionId>) {
    let spec = ClusterSpec { memory_max: 128 << 20, ..ClusterSpec::for_measuring(1) };
    let mut bench = Testbench::new(1, spec);
    let clients = (0..count).map(|_| bench.connect(node)).collect();
    (bench, clients)
}

#[test]
fn writers_wait_for_each_other_without_a_timeout() {
    for node in [NodeId(1), NodeId(2)] {
        let (mut bench, clients) = crowd(node, 200);
        bench.call(clients[0], &["SET", "k", ""]);
        RetryCounts::take();
        let value = "v".repeat(150_000);
        for &client in &clients {
            bench.send(client, &[&["SET", "k", &value], &["INCR", "count"]]);
        }
        let mut counts = Vec::new();
        for &client in &clients {
            bench.await_reply(client);
            let Reply::Integer(count) = bench.await_reply(client).0 else { panic!("no count") };
            counts.push(count);
        }
        counts.sort_unstable();
        assert!(counts.into_iter().eq(1..=200), "each runs once");
        assert_eq!(RetryCounts::take(), RetryCounts::default());
    }
}

/// A reply holds only a few large values, so the last reader waits for many times a command's timeout.
#[test]
fn readers_of_a_large_value_behind_a_long_link_do_not_time_out() {
    let (mut bench, clients) = crowd(NodeId(2), 120);
    bench.call(clients[0], &["SETRANGE", "k", "999999", "x"]);
    bench.set_all_round_trips(Micros::from_millis(200));
    bench.run_for(Micros::from_secs(2));
    let began = bench.world.now();
    for &client in &clients {
        bench.send(client, &[&["GET", "k"]]);
    }
    for &client in &clients {
        let reply = bench.await_reply(client).0;
        assert!(matches!(&reply, Reply::Bulk(it) if it.len() == 1_000_000), "{reply:?}");
    }
    assert!(bench.world.now().since(began) > Micros::from_secs(4), "it was not tried");
}

#[test]
fn readers_that_began_to_wait_one_after_another_share_a_revision() {
    let (mut bench, clients) = crowd(NodeId(1), 101);
    let (&writer, readers) = clients.split_first().expect("there are some");
    let prefix = bench.tag_in(GroupId(1));
    bench.call(writer, &["FEED", "CREATE", &prefix]);
    let Reply::Array(listing) = bench.call(writer, &["FEED", "LIST", &prefix]).0 else { panic!() };
    let Reply::Bulk(cursor) = &listing[0] else { panic!("{listing:?}") };
    let cursor = str::from_utf8(cursor).expect("text");
    let (early, late) = readers.split_at(80);
    for (at, &reader) in early.iter().enumerate() {
        let count = (10 + at).to_string();
        bench.send(reader, &[&["FEED", "READ", &prefix, cursor, "COUNT", &count, "BLOCK", "0"]]);
        bench.run_for(Micros::from_millis(2));
    }
    let value = "v".repeat(60_000);
    let keys: Vec<_> = (0..10).map(|number| format!("{prefix}{number}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
    bench.call(writer, &std::iter::once("MSET").chain(pairs).collect::<Vec<_>>());
    for &reader in late {
        bench.send(reader, &[&["FEED", "READ", &prefix, cursor, "BLOCK", "0"]]);
    }
    let first = bench.await_reply(readers[0]).0;
    assert!(format!("{first:?}").len() > 600_000);
    assert!(readers[1..].iter().all(|&reader| bench.await_reply(reader).0 == first));
    let peak = bench.world.peak_of_long_bytes();
    assert!(peak < 20 * 600_000, "{peak} bytes");
}

/// Each command collects 800 KB from two groups, and all together several times the pool.
#[test]
fn commands_across_groups_wait_for_room_and_run_once() {
    let spec = ClusterSpec { memory_max: 128 << 20, ..ClusterSpec::for_measuring(2) };
    let mut bench = Testbench::new(1, spec);
    let clients: Vec<_> = (0..250).map(|_| bench.connect(NodeId(1))).collect();
    let keys = [1, 2].map(|group| bench.tag_in(GroupId(group)));
    let value = Reply::Bulk(vec![b'v'; 400_000]);
    for key in &keys {
        bench.call(clients[0], &["SET", key, &"v".repeat(400_000)]);
    }
    // The gateway's node leads only the first group, whose replies now come long before the other's.
    bench.set_round_trip(NodeId(1), NodeId(2), Micros::from_millis(40));
    bench.run_for(Micros::from_secs(2));
    for &client in &clients {
        bench.send(client, &[&["MGET", &keys[0], &keys[1]]]);
    }
    for &client in &clients {
        assert!(
            bench.await_reply(client).0 == Reply::Array(vec![value.clone(); 2]),
            "they differ, and are too long to show"
        );
    }
    for (at, &client) in clients.iter().enumerate() {
        let count = ["INCR", &format!("{}{at}", keys[0])];
        bench
            .send(client, &[&["MULTI"], &["GET", &keys[0]], &["GET", &keys[1]], &count, &["EXEC"]]);
    }
    let replies = Reply::Array(vec![value.clone(), value, Reply::Integer(1)]);
    for &client in &clients {
        let last = (0..5).map(|_| bench.await_reply(client).0).last().expect("there are five");
        assert!(last == replies, "{:.200}", format!("{last:?}"));
    }
    let peak = bench.world.peak_of_long_bytes();
    assert!(peak < 40 << 20, "{peak}");
}
