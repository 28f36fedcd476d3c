//! Long pipelines of reads fill their link, and keep their order across frames.

use sunstar::base::{ConnectionId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::sim::{ClusterSpec, Testbench};
use sunstar::wire::retries::RetryCounts;

use super::distant;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

/// The bytes per microsecond of a link of 1 Gbit/s.
const GIGABIT: u64 = 125;

fn store(bench: &mut Testbench, client: ConnectionId, key: &str, bytes: usize) {
    bench.call(client, &["SETRANGE", key, &(bytes - 1).to_string(), "x"]);
}

fn send_gets<'a>(bench: &mut Testbench, client: ConnectionId, keys: impl Iterator<Item = &'a str>) {
    let gets: Vec<_> = keys.map(|key| ["GET", key]).collect();
    bench.send(client, &gets.iter().map(|get| &get[..]).collect::<Vec<_>>());
}

fn await_value(bench: &mut Testbench, client: ConnectionId) -> Vec<u8> {
    match bench.await_reply(client).0 {
        Reply::Bulk(value) => value,
        other => panic!("{other:?}"),
    }
}

/// Returns the percentage of `LEADER`'s link that a whole pipeline gets, which reads from each of that node's groups in turn.
fn link_percent(groups: u32, node: NodeId, value_bytes: usize) -> u64 {
    const BYTES: usize = 192 * MIB;
    let mut bench = distant(ClusterSpec::for_measuring(groups));
    let (client, count) = (bench.connect(node), BYTES / value_bytes);
    let map = bench.world.shard_map();
    let led = map.groups.iter().filter(|it| it.id.0 > 0 && it.preferred_leader == LEADER);
    let keys: Vec<_> = led.map(|it| bench.tag_in(it.id)).collect();
    for key in &keys {
        store(&mut bench, client, key, value_bytes);
    }
    bench.limit_link(LEADER, GIGABIT);
    RetryCounts::take();
    let began = bench.world.now();
    send_gets(&mut bench, client, keys.iter().map(String::as_str).cycle().take(count));
    assert!((0..count).all(|_| await_value(&mut bench, client).len() == value_bytes));
    assert_eq!(RetryCounts::take(), RetryCounts::default());
    let percent = 100 * BYTES as u64 / (GIGABIT * bench.world.now().since(began).0);
    println!("{} groups, {node:?}, values of {value_bytes} bytes: {percent} %", keys.len());
    percent
}

#[test]
fn reads_at_the_leader_take_half_of_a_long_link() {
    assert!([KIB, MIB].map(|bytes| link_percent(1, LEADER, bytes)).iter().all(|&it| it >= 50));
}

#[test]
fn reads_at_a_follower_take_half_of_a_long_link() {
    let percents = [KIB, MIB].map(|bytes| link_percent(1, FOLLOWER, bytes));
    assert!(percents.iter().all(|&it| it >= 50));
}

#[test]
fn reads_of_several_groups_take_half_of_a_long_link() {
    assert!(
        [4 * KIB, MIB].map(|bytes| link_percent(6, FOLLOWER, bytes)).iter().all(|&it| it >= 50)
    );
}

#[test]
fn reads_of_long_values_take_a_quarter_to_half_of_a_long_link() {
    for (groups, node, bytes, percent_min) in [
        (1, LEADER, 3 * MIB, 50),
        (1, FOLLOWER, 1_200 * KIB, 45),
        (1, FOLLOWER, 8 * MIB, 25),
        (6, FOLLOWER, 3 * MIB, 25),
    ] {
        assert!(link_percent(groups, node, bytes) >= percent_min);
    }
}

#[test]
fn few_long_values_are_fetched_in_vain() {
    const BYTES_PER_US: u64 = 25;
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let client = bench.connect(FOLLOWER);
    store(&mut bench, client, "small", 1);
    store(&mut bench, client, "long", 3 * MIB);
    bench.limit_link(LEADER, BYTES_PER_US);
    let began = bench.world.now();
    let keys = [vec!["small"; 200], vec!["long"; 50]].concat();
    let reads: Vec<_> = keys.into_iter().map(|key| ["GETRANGE", key, "0", "-1"]).collect();
    bench.send(client, &reads.iter().map(|read| &read[..]).collect::<Vec<_>>());
    let wanted: u64 = (0..250).map(|_| await_value(&mut bench, client).len() as u64).sum();
    let possible = BYTES_PER_US * bench.world.now().since(began).0;
    assert!(possible < wanted * 7 / 4, "the time of {possible} bytes for {wanted}");
}

#[test]
fn pipelines_that_share_a_slow_link_cause_no_timeout() {
    for bytes_per_us in [3, 20] {
        let mut bench = distant(ClusterSpec::for_measuring(1));
        let clients = [FOLLOWER, NodeId(3)].map(|node| bench.connect(node));
        store(&mut bench, clients[0], "key", 32 * KIB);
        bench.limit_link(LEADER, bytes_per_us);
        RetryCounts::take();
        for client in clients {
            send_gets(&mut bench, client, ["key"; 500].into_iter());
        }
        for client in clients.repeat(500) {
            await_value(&mut bench, client);
        }
        assert_eq!(RetryCounts::take(), RetryCounts::default());
    }
}

/// A long value is fetched after the frames behind its own have run.
#[test]
fn a_later_frame_never_shows_an_older_state() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let (reader, writer) = (bench.connect(FOLLOWER), bench.connect(LEADER));
    store(&mut bench, writer, "large", MIB - KIB);
    store(&mut bench, writer, "long", 2 * MIB + KIB);
    let script = "for _, key in ipairs(KEYS) do redis.call('SETRANGE', key, 0, ARGV[1]) end";
    // Two reads share a frame. The gaps vary, so that the long value is the last of its frame in some batch.
    let keys: Vec<_> =
        (20..24).flat_map(|gap| [vec!["large"; gap], vec!["long"]].concat()).collect();
    send_gets(&mut bench, reader, keys.iter().copied());
    let mut versions = Vec::new();
    for version in 1_000..1_100 {
        bench.call(writer, &["EVAL", script, "2", "large", "long", &version.to_string()]);
        while let Some((Reply::Bulk(value), _)) = bench.take_reply(reader) {
            versions.push(String::from_utf8_lossy(&value[..4]).into_owned());
        }
        if versions.len() == keys.len() {
            break;
        }
    }
    assert!(versions.len() == keys.len() && versions.is_sorted(), "{versions:?}");
}

#[test]
fn a_wide_batch_survives_the_crash_of_its_leader() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let client = bench.connect(FOLLOWER);
    let values = [("a", 100 * KIB), ("b", 200 * KIB), ("c", 300 * KIB)];
    for (key, bytes) in values {
        store(&mut bench, client, key, bytes);
    }
    bench.limit_link(LEADER, GIGABIT);
    send_gets(&mut bench, client, values.repeat(70).iter().map(|it| it.0));
    bench.run_for(Micros::from_millis(470));
    bench.world.kill(LEADER);
    for (_, bytes) in values.repeat(70) {
        assert_eq!(await_value(&mut bench, client).len(), bytes);
    }
}

#[test]
fn the_long_replies_of_abandoned_reads_are_freed() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let client = bench.connect(FOLLOWER);
    store(&mut bench, client, "large", MIB / 2);
    store(&mut bench, client, "long", 4 * MIB);
    let reads = [vec!["large"; 30], vec!["long"; 10]].concat();
    let reads: Vec<_> = reads.into_iter().map(|key| ["GETRANGE", key, "0", "-1"]).collect();
    bench.send(client, &reads.iter().map(|read| &read[..]).collect::<Vec<_>>());
    for _ in &reads {
        await_value(&mut bench, client);
    }
    bench.run_for(Micros::from_secs(1));
    assert!(bench.reactors_of(LEADER).all(|it| it.count_read_buffer_replicas() == 0));
}
