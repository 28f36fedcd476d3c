//! Tests a core's usage statistics for the bytes and commands of its groups.

use sunstar::base::Slot;
use sunstar::kv::Limits;
use sunstar::reactor::CoreUsage;

use super::cluster::{Cluster, G1};
use super::gateways::Gateways;
use super::redis_databases::with_keys;

#[test]
fn a_group_that_runs_one_long_script_after_another_has_its_true_bytes() {
    let (mut gateways, client) = Gateways::new(3, true).with_client();
    gateways.cluster.set_limits(Limits { time_slice_work: 20_000, ..Limits::STANDARD });
    assert_eq!(gateways.say(client, &with_keys(&gateways, "SETRANGE $a 9999 x")), ":10000");
    let leader = gateways.cluster.leader(G1).expect("it has answered");
    let bytes = |gateways: &mut Gateways| {
        let CoreUsage { groups, largest_keys, .. } =
            gateways.cluster.reactor_mut(leader).take_keyspace_usage();
        assert!(!largest_keys.is_empty());
        let slots = groups.into_iter().filter(|it| it.0 == G1).flat_map(|it| it.1);
        slots.map(|it| it.bytes).sum::<u64>()
    };
    let mut sizes = vec![bytes(&mut gateways)];
    let script = r#"EVAL "for i = 1, 1e6 do end redis.call('append', KEYS[1], string.rep('x', 10000))" 1 $a"#;
    // The scripts arrive faster than they finish.
    for number in 2..12 {
        let client = gateways.connect(number);
        gateways.ask_and_pass(client, &with_keys(&gateways, script), 37);
        sizes.push(bytes(&mut gateways));
    }
    assert!(sizes[0] >= 10_000 && sizes.is_sorted() && sizes[10] >= 30_000, "{sizes:?}");
}

#[test]
fn a_follower_counts_the_reads_that_it_serves_and_no_writes() {
    let (mut cluster, mut client, key) = Cluster::new(3, 1, 4 << 20, 1).with_client();
    let (_, follower) = cluster.leader_and_follower(G1);
    client.append_times(&mut cluster, &key, 64, b"x");
    cluster.run_until(1_000, |cluster| cluster.is_settled());
    let written = cluster.reactor_mut(follower).take_keyspace_usage();
    assert!(written.follower_reads.is_empty() && written.hot_keys.is_empty(), "{written:?}");
    for _ in 0..160 {
        client.read(&mut cluster, follower, &key);
    }
    let read = cluster.reactor_mut(follower).take_keyspace_usage();
    assert_eq!(read.follower_reads, [(G1, Slot::of_key(key.as_bytes()), 160)]);
    assert_eq!(read.hot_keys[0].key, key.as_bytes());
}
