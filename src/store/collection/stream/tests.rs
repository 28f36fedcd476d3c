//! Model tests of stream entries and pending entries against plain maps.

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_base::{ClusterVersion, ReplayRules};
use sunstar_rdb::StreamId;

use super::PendingUpdate::{Keep, Remove, SetDelivery};
use super::keys::{FIRST_UNPACKABLE_ID_MS, PackedEntryId};
use super::records::{
    FIELD_NAME_PAGES_SECTION, MetadataSection, RecordType, TRIM_CANDIDATES_SECTION,
};
use super::{ConsumerId, Delivery, PendingUpdate, StreamGroup, StreamHeader};
use crate::collection::{Collection, Kind, SavedItemKeys, UndoLog, ValueDiffCursor, ValueFormat};
use crate::tree::Item;

const V5_RULES: ReplayRules = ClusterVersion::FIFTH.replay_rules();
const V6_RULES: ReplayRules = ClusterVersion::SIXTH.replay_rules();

fn stream_with_group(rules: ReplayRules) -> (Collection<'static>, StreamGroup) {
    let mut stream = Collection::new(Kind::Stream);
    stream.set_stream_header(StreamHeader::default());
    let group = stream.add_group(b"g", (StreamId(1), None), rules);
    (stream, group)
}

fn random_ids(random: &mut Rng) -> Vec<StreamId> {
    let part = |number: u64| if number.is_multiple_of(7) { u64::MAX - number } else { number };
    let count = random.usize(..60);
    let mut id = |_| StreamId::new(part(random.u64(1..60)), part(random.u64(..30)));
    let mut ids: Vec<_> = (0..count).map(&mut id).collect();
    if random.bool() {
        ids.sort();
    }
    ids
}

fn random_update(random: &mut Rng, removals: u8) -> PendingUpdate {
    let owner = ConsumerId(random.u64(..40).div_ceil(13));
    let time_ms = if owner == ConsumerId::UNOWNED { 0 } else { random.u64(..200) << 30 };
    match random.u8(..10) {
        0 => Keep,
        draw if draw <= removals => Remove,
        _ => {
            let count = random.u64(..) >> random.u32(..64);
            SetDelivery(Delivery { owner, time_ms, count })
        }
    }
}

fn random_bytes(random: &mut Rng, max: usize) -> Vec<u8> {
    let length = random.usize(..max) >> random.u8(..8);
    (0..length).map(|_| random.u8(..) >> random.u8(..8)).collect()
}

/// Each pending entry with the serial number of its delivery.
type PendingModel = BTreeMap<StreamId, (Delivery, u64)>;

fn compare_pending(
    stream: &Collection<'_>,
    group: StreamGroup,
    model: &PendingModel,
    random: &mut Rng,
) {
    let (first, owner) = (StreamId::new(random.u64(..9), 3), ConsumerId(random.u64(..4)));
    let later = || model.range(first..).map(|(&id, it)| (id, it.0));
    assert!(group.pending_from_id(stream, first).eq(later()));
    let own_ids = later().filter(|it| it.1.owner == owner).map(|it| it.0);
    assert!(group.pending_ids_of(stream, owner, first).eq(own_ids));
    assert_eq!(group.pending_count(stream), model.len() as u64);
    assert_eq!(group.last_pending(stream), model.keys().next_back().copied());
    let count = |owner| model.values().filter(|it| it.0.owner == owner).count() as u64;
    let owners = (1..4).map(|it| (ConsumerId(it), count(ConsumerId(it))));
    assert!(group.pending_per_consumer(stream).eq(owners.filter(|it| it.1 > 0)));
    let time_ms = random.u64(..40) << 30;
    for owner in [None, Some(owner)] {
        let is_old = |it: &(StreamId, Delivery)| it.1.time_ms <= time_ms;
        let found = group.filter_pending(stream, owner, first, Some(time_ms));
        let own_ids = later().filter(|it| owner.is_none_or(|owner| it.1.owner == owner));
        assert!(found.filter(is_old).eq(own_ids.filter(is_old)));
    }
    if group.can_list_by_age() {
        let rows = model.iter().map(|(&id, (it, serial))| ((it.time_ms, serial), (id, it.time_ms)));
        let by_time: BTreeMap<_, _> = rows.collect();
        assert!(group.pending_by_age(stream).eq(by_time.into_values()));
    }
}

#[test]
fn all_orders_of_pending_entries_agree_with_a_map() {
    for (seed, rules) in (0..4).zip([V5_RULES, V6_RULES].into_iter().cycle()) {
        println!("seed {seed}");
        let ((mut stream, mut group), random) =
            (stream_with_group(rules), &mut Rng::with_seed(seed));
        stream.add_entry(StreamId(1), &[b"", b""], rules);
        let neighbour = stream.add_group(b"h", (StreamId::ZERO, None), rules);
        let (mut model, mut serial) = (PendingModel::new(), 0);
        for round in 0..200 {
            group.update_pending(&mut stream, &random_ids(random), &mut |_, id, old| {
                assert_eq!(old, model.get(&id).map(|it| it.0));
                let update = random_update(random, if round < 80 { 2 } else { 9 });
                serial += 1;
                match update {
                    Keep => {}
                    SetDelivery(delivery) => _ = model.insert(id, (delivery, serial)),
                    Remove => _ = model.remove(&id),
                }
                update
            });
            for ids in random_ids(random).chunks(random.usize(1..12)).take(4) {
                let count = ids.iter().filter_map(|id| model.remove(id)).count();
                assert_eq!(group.acknowledge(&mut stream, ids), count);
            }
            match round {
                30 => group.build_time_table(&mut stream),
                90 if seed == 0 => group.add_time_index_if_small(&mut stream),
                _ => {}
            }
            compare_pending(&stream, group, &model, random);
        }
        assert_eq!(group.has_time_index(), seed != 2);
        stream.remove_group(b"g", &group);
        stream.remove_group(b"h", &neighbour);
        let remaining = stream.len() - FIELD_NAME_PAGES_SECTION.rank_range(&stream).len();
        assert_eq!(remaining, 2, "the header and the entry stay");
    }
}

#[test]
fn a_pending_entry_of_a_queue_takes_under_25_bytes_and_leaves_nothing() {
    for (rules, records) in [(V5_RULES, 11), (V6_RULES, 12)] {
        let (mut stream, mut group) = stream_with_group(rules);
        let ids: Vec<_> =
            (0..10_000).map(|it| StreamId::new((1 << 40) + it / 50, it % 50)).collect();
        for (batch, number) in ids.chunks(5).zip(0..) {
            let delivery =
                Delivery { owner: ConsumerId(number % 10), time_ms: (1 << 40) + number, count: 1 };
            group.update_pending(&mut stream, batch, &mut |_, _, _| SetDelivery(delivery));
        }
        assert!(stream.memory_cost().bytes < 25 * 10_000, "{:?}", stream.memory_cost());
        assert_eq!(group.acknowledge(&mut stream, &ids), 10_000);
        assert_eq!(stream.len(), 1 + records, "the group, ten counts and the acknowledgements");
    }
}

type Entries = BTreeMap<StreamId, Vec<Vec<u8>>>;

fn random_fields(random: &mut Rng) -> Vec<Vec<u8>> {
    let name = |random: &mut Rng| match random.u8(..20) {
        0 => vec![b'n'; random.usize(..3_000)],
        1..10 => random_bytes(random, 20),
        _ => b"name".to_vec(),
    };
    (0..random.u8(1..4)).flat_map(|_| [name(random), random_bytes(random, 300)]).collect()
}

fn compare_entries(stream: &Collection<'_>, model: &Entries, probe: StreamId) {
    let owned = |fields: super::EntryFields<'_>| {
        assert_eq!(fields.count(), fields.pairs().count());
        fields.pairs().flatten().map(<[u8]>::to_vec).collect::<Vec<_>>()
    };
    let all = stream.entries_in(stream.entry_ranks(), true).map(|it| (it.id, owned(it.fields)));
    assert!(all.eq(model.clone().into_iter().rev()));
    assert_eq!(stream.entry(probe).map(owned).as_ref(), model.get(&probe));
    assert_eq!(stream.rank_at_or_after(probe), 1 + model.range(..probe).count());
}

/// The cluster version alternates, as it can when transactions move a stream between groups.
#[test]
fn plain_and_packed_entries_agree_with_a_map_and_leave_no_names_behind() {
    for (seed, first_ms) in (0..6).zip([0, 1 << 60, FIRST_UNPACKABLE_ID_MS - 9].into_iter().cycle())
    {
        println!("seed {seed}");
        let (mut stream, random) = (Collection::new(Kind::Stream), &mut Rng::with_seed(seed));
        stream.set_stream_header(StreamHeader::default());
        let (mut model, mut ids) = (Entries::new(), vec![StreamId::new(first_ms, 0)]);
        for round in 0..600 {
            let last = ids[ids.len() - 1];
            let id = match random.u8(..40) {
                0 => StreamId::new(last.parts()[0] + 1, 0),
                _ => StreamId(last.0 + (1 << (random.u32(..56) >> random.u8(..6)))),
            };
            let (strings, rules) = (random_fields(random), [V5_RULES, V6_RULES][round / 20 % 2]);
            stream.add_entry(id, &strings.iter().map(Vec::as_slice).collect::<Vec<_>>(), rules);
            model.insert(id, strings);
            ids.push(id);
            let probe = StreamId(ids[random.usize(..ids.len())].0 + random.u128(..8) / 7);
            if round % 100 == 99 {
                let count = random.usize(..model.len() / 2);
                stream.remove_entries(1..1 + count, rules);
                (0..count).for_each(|_| _ = model.pop_first());
            } else if random.bool() {
                assert_eq!(stream.remove_entry(probe), model.remove(&probe).is_some());
            }
            if round % 10 == 0 {
                compare_entries(&stream, &model, ids[random.usize(..ids.len())]);
            }
        }
        assert!(stream.newest_field_name_page() > 1);
        let mut left: Vec<_> = model.into_keys().collect();
        random.shuffle(&mut left);
        assert!(left.into_iter().all(|id| stream.remove_entry(id)));
        assert_eq!(stream.len(), 2, "the header and the newest page");
    }
}

#[test]
fn field_names_are_shared_and_unique_names_cost_little() {
    let size_of_each = |rules, step: u128, sets: u128| {
        let mut stream = Collection::new(Kind::Stream);
        for number in 1..=10_000 {
            let name = format!("sensor{}", number % sets);
            let strings = [name.as_bytes(), b"57", b"temperature", b"21.5", b"humidity", b"55"];
            stream.add_entry(StreamId((1 << 104) + number * step), &strings, rules);
        }
        stream.memory_cost().bytes / 10_000
    };
    for step in [1, 1 << 64] {
        for sets in [1, 12] {
            let size = size_of_each(V6_RULES, step, sets);
            assert!(size <= 40, "{size}");
        }
        assert!(size_of_each(V6_RULES, step, 10_000) < size_of_each(V5_RULES, step, 10_000));
    }
}

#[test]
fn a_part_with_a_malformed_packed_key_is_rejected() {
    let mut stream = Collection::new(Kind::Stream);
    stream.add_entry(StreamId::new(7, 9), &[b"f", b"v"], V6_RULES);
    let (format, part, _) =
        stream.convert_to_large().encode_next_part(None, ValueDiffCursor::default(), 1_000);
    assert_eq!(part[..15], *b"\x07\x07\0\0\0\0\0\0\0\x02\xF1\x09\x02\x01v");
    assert!(format.needs_cluster_version_6(&part[..15]));
    assert!(format.needs_cluster_version_6(&part[15..]));
    assert_eq!(ValueFormat::validate(format.flags(), &part), Some(format));
    // Corrupt in turn the change tag, the milliseconds, the sequence number's length and its leading byte.
    for (at, byte) in [(0, 1), (8, 0xF0), (10, 0xF2), (10, 1), (11, 0)] {
        let mut changed = part.clone();
        changed[at] = byte;
        assert_eq!(ValueFormat::validate(format.flags(), &changed), None, "byte {at}");
    }
}

#[test]
fn malformed_records_and_entries_cause_no_panic() {
    for (seed, rules) in (0..400).zip([V5_RULES, V6_RULES].into_iter().cycle()) {
        println!("seed {seed}");
        let ((mut stream, mut group), random) =
            (stream_with_group(rules), &mut Rng::with_seed(seed));
        let topics = [
            RecordType::ConsumersByName,
            RecordType::PendingCounts,
            RecordType::PendingById,
            RecordType::PendingByConsumer,
            RecordType::DeferredAcks,
            RecordType::PendingByConsumerWithTime,
            RecordType::AgeSummary,
        ];
        let sections = topics.into_iter().map(|it| MetadataSection::new(1, it));
        let sections = sections.chain([FIELD_NAME_PAGES_SECTION, TRIM_CANDIDATES_SECTION]);
        for section in sections.flat_map(|it| [it; 2]) {
            section.put(&mut stream, &random_bytes(random, 40), &random_bytes(random, 400));
        }
        for short in random_ids(random).into_iter().filter_map(PackedEntryId::from_id) {
            let ((order, name), value) = (short.key(), random_bytes(random, 40));
            stream.convert_to_large().put(Item { order, name, value: &value });
        }
        stream.mark_untrimmable(&[], StreamId::MAX);
        group.build_time_table(&mut stream);
        let ids = random_ids(random);
        group.update_pending(&mut stream, &ids, &mut |_, _, _| random_update(random, 3));
        for id in random_ids(random) {
            group.acknowledge(&mut stream, &[id]);
            stream.remove_entry(id);
        }
        group.pending_by_age(&stream).for_each(drop);
        group.filter_pending(&stream, None, StreamId::ZERO, Some(1 << 40)).for_each(drop);
        stream.add_entry(StreamId::new(99, 0), &[b"f", b"v"], rules);
        assert!(stream.entries_in(stream.entry_ranks(), false).all(|it| it.fields.count() > 0));
        assert_eq!(stream.to_rdb().stream_state().groups.len(), 1);
        stream.remove_group(b"g", &group);
        assert_eq!(super::records::group_number_of(stream.at(stream.len() - 1)), 0);
    }
}

#[test]
fn a_short_trim_is_charged_and_undone_like_single_removals() {
    let (mut stream, _) = stream_with_group(V6_RULES);
    (1..900)
        .for_each(|id| stream.add_entry(StreamId::new(id / 9, id), &[b"f", &[7; 40]], V6_RULES));
    let whole = stream.convert_to_large().hash();
    for count in [15, 16, 100, 255, 256] {
        let [together, singly] = [count, 1].map(|step| {
            let (large, start, end) =
                (stream.convert_to_large(), sunstar_meter::thread_total_work(), 1 + step);
            large.begin_undo_log(UndoLog::new(0, SavedItemKeys::default(), V6_RULES, None));
            (0..count / step).for_each(|_| large.remove_range(1..end));
            let log = large.take_undo_log().unwrap();
            let work = sunstar_meter::thread_total_work() - start;
            let effect = (work, log.bytes(), large.hash(), large.data_bytes());
            assert_eq!(large.recomputed_hash(), large.hash());
            large.undo(*log);
            assert_eq!([large.hash(), large.recomputed_hash()], [whole; 2]);
            effect
        });
        assert_eq!(together, singly, "{count}");
    }
}
