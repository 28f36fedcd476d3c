//! Pending entries against a plain map.

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_rdb::StreamId;

use super::records::{Section, Topic};
use super::{ConsumerId, Delivery, Group, Header, Update};
use crate::collection::{Collection, Kind};

fn stream_with_group() -> (Collection<'static>, Group) {
    let mut stream = Collection::new(Kind::Stream);
    stream.set_header(Header::default());
    let group = stream.add_group(b"g", StreamId::ZERO, None);
    (stream, group)
}

fn some_ids(random: &mut Rng) -> Vec<StreamId> {
    let part = |number: u64| if number.is_multiple_of(7) { u64::MAX - number } else { number };
    let count = random.usize(..60);
    let mut id = |_| StreamId::new(part(random.u64(..30)), part(random.u64(..20)));
    let mut ids: Vec<_> = (0..count).map(&mut id).collect();
    if random.bool() {
        ids.sort();
    }
    ids
}

fn some_update(random: &mut Rng, removals: u8) -> Update {
    let (owner, time_ms) = (ConsumerId(random.u64(..4)), random.u64(..5) << 40);
    match random.u8(..10) {
        0 => Update::Keep,
        draw if draw <= removals => Update::Remove,
        _ => Update::Set(Delivery { owner, time_ms, count: random.u64(..) >> random.u32(..64) }),
    }
}

#[test]
fn all_orders_of_pending_entries_agree_with_a_map() {
    for seed in 0..4 {
        let ((mut stream, mut group), random) = (stream_with_group(), &mut Rng::with_seed(seed));
        let neighbour = stream.add_group(b"h", StreamId::ZERO, None);
        let (mut model, mut serial) = (BTreeMap::<StreamId, (Delivery, u64)>::new(), 0);
        for round in 0..150 {
            group.update(&mut stream, &some_ids(random), &mut |_, id, old| {
                assert_eq!(old, model.get(&id).map(|it| it.0), "seed {seed}");
                let update = some_update(random, if round < 60 { 2 } else { 9 });
                serial += 1;
                match update {
                    Update::Keep => {}
                    Update::Set(delivery) => _ = model.insert(id, (delivery, serial)),
                    Update::Remove => _ = model.remove(&id),
                }
                update
            });
            let (first, owner) = (StreamId::new(random.u64(..9), 3), ConsumerId(random.u64(..4)));
            let later = || model.range(first..).map(|(&id, it)| (id, it.0));
            assert!(group.pending_from(&stream, first).eq(later()), "seed {seed}");
            let its = later().filter(|it| it.1.owner == owner).map(|it| it.0);
            assert!(group.owned_from(&stream, owner, first).eq(its), "seed {seed}");
            assert_eq!(group.pending_count(&stream), model.len() as u64, "seed {seed}");
            assert_eq!(group.last_pending(&stream), model.keys().next_back().copied());
            if round >= 30 {
                group.sort_by_time(&mut stream);
                let by_time: BTreeMap<_, _> = model
                    .iter()
                    .map(|(&id, (it, serial))| ((it.time_ms, serial), (id, it.time_ms)))
                    .collect();
                assert!(group.oldest(&stream).eq(by_time.into_values()), "seed {seed}");
            }
        }
        stream.remove_group(b"g", &group);
        stream.remove_group(b"h", &neighbour);
        assert_eq!(stream.len(), 1, "only the header stays");
    }
}

#[test]
fn a_pending_entry_of_a_queue_takes_under_25_bytes_and_leaves_nothing() {
    let (mut stream, mut group) = stream_with_group();
    let ids: Vec<_> = (0..10_000).map(|it| StreamId::new((1 << 40) + it / 50, it % 50)).collect();
    for (batch, number) in ids.chunks(5).zip(0..) {
        let delivery =
            Delivery { owner: ConsumerId(number % 10), time_ms: (1 << 40) + number, count: 1 };
        group.update(&mut stream, batch, &mut |_, _, _| Update::Set(delivery));
    }
    assert!(stream.cost().actual < 25 * 10_000, "{:?}", stream.cost());
    assert_eq!(group.acknowledge(&mut stream, &ids), 10_000);
    assert_eq!(stream.len(), 12, "the header, the group and ten counts");
}

#[test]
fn malformed_records_cause_no_panic() {
    for seed in 0..200 {
        println!("seed {seed}");
        let ((mut stream, mut group), random) = (stream_with_group(), &mut Rng::with_seed(seed));
        for topic in [Topic::Directory, Topic::Counts, Topic::ById, Topic::ByConsumer].repeat(2) {
            let [key, value]: [Vec<u8>; 2] = [40, 400].map(|max| {
                let length = random.usize(..max) >> random.u8(..8);
                (0..length).map(|_| random.u8(..) >> random.u8(..8)).collect()
            });
            Section::of(1, topic).put(&mut stream, &key, &value);
        }
        group.sort_by_time(&mut stream);
        group.update(&mut stream, &some_ids(random), &mut |_, _, _| some_update(random, 3));
        assert_eq!(stream.stream_state().groups.len(), 1);
        stream.remove_group(b"g", &group);
        assert_eq!(stream.len(), 1);
    }
}
