//! Snapshots, old entries and slots fill their link, cross it once, and hold up nobody.

use sunstar::base::{GroupId, Micros, NodeId, Slot};
use sunstar::client::Reply;
use sunstar::reactor::Reactor;
use sunstar::sim::{ClusterSpec, Hardware, Testbench};
use sunstar::wire::retries::{Repeat, RetryCounts, Timeout};

use super::ROUND_TRIP;

const MB: u64 = 1_000_000;
const VALUE_BYTES: u64 = 20_000;

/// The bytes per microsecond of a link of 1 Gbit/s.
const GIGABIT: u64 = 125;

/// The groups between which slots move, and their leaders.
const SOURCE: GroupId = GroupId(1);
const DESTINATION: GroupId = GroupId(2);
const SENDER: NodeId = NodeId(1);
const RECEIVER: NodeId = NodeId(2);

fn spec(groups: u32) -> ClusterSpec {
    let hardware = Some(Hardware::CLOUD);
    ClusterSpec { hardware, entry_cache_bytes_max: MB / 10, ..ClusterSpec::for_measuring(groups) }
}

/// Stores `bytes` in one slot of `group`, by commands that take next to no room in the log. Returns the slot's tag.
fn fill(bench: &mut Testbench, group: GroupId, bytes: u64) -> String {
    let (client, tag, end) = (bench.connect(SENDER), bench.tag_in(group), VALUE_BYTES.to_string());
    let script = "for i = 1, 50 do redis.call('SETRANGE', KEYS[1] .. i, ARGV[1], 'x') end return 1";
    for number in 0..bytes / MB {
        let (reply, _) =
            bench.call(client, &["EVAL", script, "1", &format!("{tag}{number}:"), &end]);
        assert_eq!(reply, Reply::Integer(1));
    }
    tag
}

/// Logs `bytes` of writes to one key while `RECEIVER` is down.
fn write_without_receiver(bench: &mut Testbench, bytes: u64) {
    bench.world.kill(RECEIVER);
    let (client, value) = (bench.connect(SENDER), "v".repeat(100_000));
    for _ in 0..bytes / 100_000 {
        bench.call(client, &["SET", "key", &value]);
    }
}

/// Runs until `RECEIVER` has `bytes` and all has settled. Asserts that they got over half of a gigabit link, and their
/// second half nearly all of it: the window opens during the first.
fn assert_link_is_filled(bench: &mut Testbench, bytes: u64) {
    bench.set_all_round_trips(ROUND_TRIP);
    bench.limit_link(SENDER, GIGABIT);
    bench.take_received_bytes(RECEIVER);
    let (began, mut received) = (bench.world.now(), 0);
    let [first, half, all] = [10_000, bytes / 2, bytes].map(|mark| {
        while received < mark {
            assert!(bench.world.now() < began + Micros::from_secs(10), "only {received} bytes");
            bench.run_for(Micros::from_millis(1));
            received += bench.take_received_bytes(RECEIVER);
        }
        bench.world.now()
    });
    bench.run_until("the transfer", Testbench::has_settled);
    received += bench.take_received_bytes(RECEIVER);
    assert!(received < bytes + bytes / 100, "{received} bytes were sent for {bytes}");
    let percent = |bytes: u64, since| 100 * bytes / (GIGABIT * all.since(since).0);
    let (whole, second_half) = (percent(bytes, first), percent(bytes / 2, half));
    println!("{bytes} bytes at {whole} %, the second half at {second_half} %");
    assert!(whole > 50 && second_half >= 85);
}

fn has_moved(bench: &Testbench, tag: &str) -> bool {
    let slot = Slot::of_key(tag.as_bytes());
    let map = bench.world.shard_map();
    let mut replicas = bench.reactors_of(SENDER).flat_map(Reactor::replicas);
    map.group_of(slot) != SOURCE
        && replicas
            .all(|it| it.group == GroupId(0) || it.epoch == map.epoch && it.leaving_slots == 0)
}

fn assert_nothing_was_sent_again() {
    let counts = RetryCounts::take();
    let repeats = counts.repeats[Repeat::Move as usize] + counts.repeats[Repeat::Append as usize];
    assert_eq!(counts.timeouts[Timeout::Move as usize] + repeats, 0, "{counts:?}");
}

fn terms(bench: &Testbench) -> Vec<u64> {
    bench.reactors_of(SENDER).flat_map(|core| core.replicas().map(|it| it.term.0)).collect()
}

#[test]
fn a_snapshot_fills_a_long_link() {
    let mut bench = Testbench::new(1, spec(1));
    write_without_receiver(&mut bench, 24 * MB);
    fill(&mut bench, SOURCE, 80 * MB);
    bench.world.restart_in(Micros(1), RECEIVER);
    assert_link_is_filled(&mut bench, 80 * MB);
}

#[test]
fn entries_from_the_disk_fill_a_long_link() {
    let mut bench = Testbench::new(1, ClusterSpec { live_segments_max: 32, ..spec(1) });
    // With a smaller state, a snapshot would be sent instead.
    fill(&mut bench, SOURCE, 45 * MB);
    write_without_receiver(&mut bench, 80 * MB);
    bench.world.restart_in(Micros(1), RECEIVER);
    assert_link_is_filled(&mut bench, 80 * MB);
}

#[test]
fn a_large_slot_fills_a_long_link() {
    let mut bench = Testbench::new(1, ClusterSpec { live_segments_max: 64, ..spec(3) });
    let tag = fill(&mut bench, SOURCE, 120 * MB);
    bench.begin_move(&tag, DESTINATION);
    assert_link_is_filled(&mut bench, 120 * MB);
}

#[test]
fn a_slot_is_sent_once_and_deposes_no_leader_at_any_distance_and_rate() {
    for (millis, bytes_per_us) in [(0, 1), (80, 1), (150, GIGABIT), (300, 2), (300, GIGABIT)] {
        let mut bench = Testbench::new(1, spec(3));
        let (tag, before) = (fill(&mut bench, SOURCE, 4 * MB), terms(&bench));
        bench.set_all_round_trips(Micros::from_millis(millis));
        (1..=3).for_each(|node| bench.limit_link(NodeId(node), bytes_per_us));
        bench.take_received_bytes(RECEIVER);
        RetryCounts::take();
        bench.begin_move(&tag, DESTINATION);
        let took = bench.run_until("the move", |it| has_moved(it, &tag));
        let received = bench.take_received_bytes(RECEIVER);
        println!("{millis} ms, {bytes_per_us} MB/s: {received} bytes in {took:?}");
        assert_nothing_was_sent_again();
        assert_eq!(terms(&bench), before);
    }
}

#[test]
fn many_slots_wait_for_the_window_without_asking_again() {
    for bytes_per_us in [2, GIGABIT] {
        let mut bench = Testbench::new(1, spec(3));
        let (client, owned) = (bench.connect(SENDER), bench.world.shard_map().owned_slots(SOURCE));
        let slot_of = |key: &String| Slot::of_key(key.as_bytes());
        let keys = (0..1_000).map(|it| it.to_string()).filter(|key| owned.contains(slot_of(key)));
        let keys: Vec<String> = keys.take(80).collect();
        for (key, end) in keys.iter().zip(["10", "30000", "100000"].iter().cycle()) {
            bench.call(client, &["SETRANGE", key, end, "x"]);
        }
        bench.set_all_round_trips(ROUND_TRIP);
        bench.limit_link(SENDER, bytes_per_us);
        RetryCounts::take();
        bench.begin_moves(keys.iter().map(slot_of), DESTINATION);
        let took = bench.run_until("the moves", |it| has_moved(it, &keys[0]));
        println!("{bytes_per_us} MB/s: {took:?}");
        assert_nothing_was_sent_again();
    }
}

/// The median of three runs counts, since now and then one slow disk write is a run's slowest command.
#[test]
fn a_move_keeps_the_queue_of_its_link_short() {
    for (bytes_per_us, millis_max) in [(10, 40), (GIGABIT, 7), (10 * GIGABIT, 4)] {
        let mut slowest = [1, 2, 3].map(|seed| slowest_write_during_a_move(seed, bytes_per_us));
        slowest.sort_unstable();
        assert!(slowest[1] < Micros::from_millis(millis_max), "{bytes_per_us} MB/s: {slowest:?}");
    }
}

fn slowest_write_during_a_move(seed: u64, bytes_per_us: u64) -> Micros {
    let mut bench = Testbench::new(seed, spec(3));
    let tag = fill(&mut bench, SOURCE, 12 * MB);
    (1..=3).for_each(|node| bench.limit_link(NodeId(node), bytes_per_us));
    let (client, key) = (bench.connect(RECEIVER), bench.tag_in(DESTINATION));
    bench.call(client, &["INCR", &key]);
    bench.begin_move(&tag, DESTINATION);
    let mut slowest = Micros(0);
    while !has_moved(&bench, &tag) {
        slowest = slowest.max(bench.call(client, &["INCR", &key]).1);
    }
    slowest
}

/// Each short command changes a whole value, so the writer outruns the copy however little it sends.
#[test]
fn a_slot_that_changes_faster_than_it_is_copied_pauses_only_for_its_handover() {
    let mut bench = Testbench::new(1, spec(3));
    let tag = fill(&mut bench, SOURCE, 8 * MB);
    let (writer, reader) = (bench.connect(SENDER), bench.connect(NodeId(3)));
    bench.set_all_round_trips(ROUND_TRIP);
    bench.limit_link(SENDER, 4);
    bench.begin_move(&tag, DESTINATION);
    let (began, mut read_at, mut pause) = (bench.world.now(), bench.world.now(), Micros(0));
    let (mut sent, mut written) = (0, 0);
    bench.send(reader, &[&["EXISTS", &tag]]);
    while !has_moved(&bench, &tag) {
        assert!(bench.world.now() < began + Micros::from_secs(30), "the move does not end");
        while sent < written + 32 {
            let key = format!("{tag}{}:{}", sent / 50 % 8, sent % 50 + 1);
            bench.send(writer, &[&["APPEND", &key, "x"]]);
            sent += 1;
        }
        bench.run_for(Micros::from_millis(5));
        while let Some((reply, _)) = bench.take_reply(writer) {
            assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
            written += 1;
        }
        if let Some((reply, at)) = bench.take_reply(reader) {
            assert_eq!(reply, Reply::Integer(0));
            (pause, read_at) = (pause.max(at.since(read_at)), at);
            bench.send(reader, &[&["EXISTS", &tag]]);
        }
    }
    pause = pause.max(bench.await_reply(reader).1.since(read_at));
    println!("{written} writes in {:?}; a read took {pause:?}", bench.world.now().since(began));
    assert!(pause.0 < 10 * ROUND_TRIP.0);
}

#[test]
fn the_moves_of_a_core_share_a_bound_on_memory_at_960_groups() {
    let shape = ClusterSpec { core_counts: vec![16; 3], memory_max: 512 << 20, ..spec(960) };
    let mut bench = Testbench::new(1, shape);
    // Groups that are 48 apart have the same leader and core. The sources are on different cores.
    let moves = [0, 1, 2].map(|it| (GroupId(SOURCE.0 + 3 * it), GroupId(DESTINATION.0 + 48 * it)));
    let moves = moves.map(|(from, to)| (fill(&mut bench, from, 20 * MB), to));
    bench.set_all_round_trips(ROUND_TRIP);
    for (tag, to) in &moves {
        bench.begin_move(tag, *to);
    }
    let (mut peak, began) = (0, bench.world.now());
    while !has_moved(&bench, &moves[0].0) {
        assert!(bench.world.now() < began + Micros::from_secs(10), "the moves do not end");
        bench.run_for(Micros::from_millis(30));
        let in_flight = bench.reactors_of(RECEIVER).map(|core| core.status(false).under_way_bytes);
        peak = in_flight.fold(peak, u64::max);
    }
    println!("{peak} bytes in flight");
    // A core has 32 MiB of the memory, and an eighth of that for windows. Shares follow a new move a round trip late.
    assert!((2 << 20..6 << 20).contains(&peak));
}

#[test]
fn a_slot_that_waits_for_a_lock_is_not_requested_again() {
    // A small slot waits before its first piece, and a large one before its last.
    for bytes in [0, MB] {
        let mut bench = Testbench::new(1, spec(3));
        let tag = fill(&mut bench, SOURCE, bytes);
        let client = bench.connect(NodeId(3));
        let transaction = ["SWAPDB", "1", "2"];
        bench.call(client, &transaction);
        // The gateway dies while its transaction holds all slots.
        bench.set_round_trip(SENDER, NodeId(3), ROUND_TRIP);
        bench.send(client, &[&transaction]);
        bench.run_for(Micros::from_millis(330));
        bench.world.kill(NodeId(3));
        RetryCounts::take();
        bench.begin_move(&tag, DESTINATION);
        let took = bench.run_until("the move", |bench| has_moved(bench, &tag));
        assert!(took > Micros::from_secs(2), "the lock's lease ended after {took:?}");
        assert_eq!(RetryCounts::take().repeats[Repeat::Move as usize], 0);
    }
}
