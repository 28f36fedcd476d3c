//! Tests eviction, defragmentation, and discovery through Sentinel.

use sunstar_testbed::resp::Connection;
use sunstar_testbed::wait_until;

use crate::support::resp::{info_field, start};
use crate::support::{ONE, THREE_SMP2};

#[test]
fn a_cache_stays_within_its_limit_on_all_cores_and_after_all_nodes_were_down() {
    const LIMIT: u64 = 4 << 20;
    let (mut cluster, gateways) = start(THREE_SMP2, true);
    let command = format!("CONFIG SET maxmemory {LIMIT} maxmemory-policy allkeys-lru");
    assert_eq!(Connection::connect(gateways[1]).ask(&command), "+OK");
    for round in 0..2 {
        let mut redis = Connection::connect(gateways[0]);
        for batch in 0..30 {
            let set = |number| format!("SETRANGE key:{round}:{batch}:{number} 3999 x");
            let replies = redis.ask_all(&(0..100).map(set).collect::<Vec<_>>()).unwrap();
            assert!(replies.iter().all(|it| it == ":4000"), "{replies:?}");
        }
        let mut all: Vec<_> =
            gateways.iter().map(|&gateway| Connection::connect(gateway)).collect();
        wait_until("every node's data is just below the limit", || {
            let mut data = all.iter_mut().map(|it| info_field(it, "used_memory_dataset"));
            data.all(|it| (LIMIT * 3 / 4..=LIMIT).contains(&it))
        });
        assert!(all.iter_mut().map(|it| info_field(it, "evicted_keys")).sum::<u64>() > 1_900);
        cluster.assert_replicas_agree();
        cluster.kill_all();
        cluster.start_all();
    }
}

#[test]
fn sparse_pages_are_emptied_unless_that_is_switched_off() {
    let (_cluster, gateways) = start(ONE, true);
    let mut redis = Connection::connect(gateways[0]);
    assert_eq!(redis.ask("CONFIG SET activedefrag no active-defrag-ignore-bytes 1mb"), "+OK");
    let sets = (0..5_000).map(|number| format!("SETRANGE {{k}}{number} 3999 x"));
    let deletes = (0..5_000).filter(|it| it % 5 != 0).map(|number| format!("DEL {{k}}{number}"));
    for batch in sets.chain(deletes).collect::<Vec<_>>().chunks(500) {
        redis.ask_all(batch).unwrap();
    }
    let waste_mib = |redis: &mut Connection| info_field(redis, "allocator_frag_bytes") >> 20;
    wait_until("the waste is measured", || waste_mib(&mut redis) >= 15);
    assert_eq!(info_field(&mut redis, "active_defrag_hits"), 0);

    let before = waste_mib(&mut redis);
    assert_eq!(redis.ask("CONFIG SET activedefrag yes"), "+OK");
    wait_until("most of the waste is gone", || waste_mib(&mut redis) + 10 <= before);
    wait_until("the passes end", || info_field(&mut redis, "active_defrag_running") == 0);
    assert!(info_field(&mut redis, "active_defrag_key_hits") > 100);
}

#[test]
fn a_sentinel_names_a_node_that_serves_whichever_dies() {
    let (mut cluster, gateways) = start(THREE_SMP2, true);
    for dead in 0..3 {
        cluster.node(dead).kill();
        let mut sentinel = Connection::connect(gateways[(dead + 1) % 3]);
        wait_until("the named node takes a write", || {
            let named = sentinel.ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").replace(' ', ":");
            let master = named.parse().ok().and_then(|it| Connection::try_connect(it).ok());
            master.is_some_and(|mut it| it.ask("SET a 1") == "+OK")
        });
        cluster.node(dead).start();
        cluster.node(dead).await_ready();
    }
}
