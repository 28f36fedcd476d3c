//! Tests the native client's typed commands against a real node.

use std::time::Duration;

use sunstar::client::blocking::Client;
use sunstar::client::collections::End::{Back, Front};
use sunstar::client::collections::{
    Entry, EntryId, Geo, Hash, HyperLogLog, List, Position, Request, RequestError, Set, SortedSet,
    Stream,
};
use sunstar::client::{ClientError, Options, Rejection};
use sunstar_testbed::{Cluster, wait_until};

use crate::support::{ONE, connect, testbed};

const MOMENT: Duration = Duration::from_millis(20);

struct Caller(Client);

impl Caller {
    fn of(cluster: &Cluster) -> Self {
        let mut client = connect(cluster);
        wait_until("collections are served", || client.run(List(b"{t}").pop(Front, 1)).is_ok());
        Self(client)
    }

    fn run<T>(&mut self, request: Request<'_, T>) -> T {
        self.0.run(request).expect("it succeeds").value
    }
}

#[test]
fn every_typed_command_decodes_its_reply() {
    let cluster = testbed().start(ONE);
    let mut it = Caller::of(&cluster);
    for part in [hashes, lists, sets, sorted_sets, streams, places_and_estimates] {
        part(&mut it);
    }
    assert_eq!(it.0.run(List(b"{t}h").len()), Err(RequestError::WrongType));
    assert_eq!(it.0.get(b"{t}h").err(), Some(ClientError::Rejected(Rejection::WrongType)));
    let missing = it.0.run(List(b"{t}").set(0, "a"));
    assert_eq!(missing, Err(RequestError::Failed("ERR no such key".into())));
}

/// Each side waits for the other's push, so in every exchange one of them is likely to be woken.
#[test]
fn waiting_clients_pass_an_element_back_and_forth() {
    let cluster = testbed().start(ONE);
    let mut one = Caller::of(&cluster);
    let (there, back, patience) = (List(b"{t}there"), List(b"{t}back"), Duration::from_mins(1));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut other = Caller::of(&cluster);
            for _ in 0..20 {
                other.run(there.move_within(Front, back, Back, patience));
            }
        });
        for number in 0..20 {
            one.run(there.push(Back, [[number]]));
            assert_eq!(one.run(back.pop_within(Front, patience)), Some(vec![number]));
        }
    });
}

#[test]
fn a_tokio_task_waits_while_its_client_pushes() {
    let cluster = testbed().start(ONE);
    drop(Caller::of(&cluster));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        use sunstar::client::tokio::Client;
        let client = Client::connect(&cluster.targets(), Options::default()).await.unwrap();
        let (clone, list) = (client.clone(), List(b"{t}l"));
        let waiting =
            tokio::spawn(async move { clone.run(list.pop_within(Front, Duration::MAX)).await });
        assert_eq!(client.run(list.pop_within(Front, MOMENT)).await.unwrap().value, None);
        client.run(list.push(Back, ["a"])).await.unwrap();
        assert_eq!(waiting.await.unwrap().unwrap().value, Some("a".into()));

        // The timeouts of these short waits order the steps: each comes after what was submitted before it.
        let abandoned = client.run(list.pop_within(Front, Duration::MAX));
        tokio::select! {
            biased;
            popped = abandoned => panic!("the list is empty: {popped:?}"),
            _ = client.run(list.pop_within(Front, MOMENT)) => {}
        }
        assert_eq!(client.run(list.pop_within(Front, MOMENT)).await.unwrap().value, None);
        client.run(list.push(Back, ["b"])).await.unwrap();
        let popped = client.run(list.pop_within(Front, MOMENT)).await.unwrap();
        assert_eq!(popped.value, Some("b".into()), "a dropped wait takes no element");
    });
}

fn hashes(it: &mut Caller) {
    let hash = Hash(b"{t}h");
    assert_eq!(it.run(hash.set([("a", "1"), ("b", "2")])), 2);
    assert!(!it.run(hash.set_if_absent("a", "9")) && it.run(hash.contains("b")));
    assert_eq!(it.run(hash.increment("a", -3)), -2);
    assert_eq!((it.run(hash.remove(["b", "c"])), it.run(hash.len())), (1, 1));
    assert_eq!(it.run(hash.get_many(["a", "b"])), [it.run(hash.get("a")), None]);
    assert_eq!(it.run(hash.entries()), [("a".into(), "-2".into())]);
    assert_eq!(it.run(hash.scan(0, 10)), (0, it.run(hash.entries())));
}

fn lists(it: &mut Caller) {
    let (list, other) = (List(b"{t}l"), List(b"{t}m"));
    assert_eq!(it.run(list.pop_within(Back, MOMENT)), None);
    assert_eq!(it.run(list.pop(Back, 1)), [] as [Vec<u8>; 0]);
    assert_eq!(it.run(list.push(Front, ["e", "d", "c", "b", "a"])), 5);
    it.run(list.set(1, "x"));
    it.run(list.trim(0, -2));
    assert_eq!((it.run(list.position("x")), it.run(list.remove("x", 0))), (Some(1), 1));
    assert_eq!(it.run(list.range(0, -1)), [b"a", b"c", b"d"]);
    assert_eq!(it.run(list.move_to(Front, other, Back)), it.run(other.get(0)));
    assert_eq!(it.run(list.pop(Back, 5)), [b"d", b"c"]);
}

fn sets(it: &mut Caller) {
    let (set, other) = (Set(b"{t}s"), Set(b"{t}u"));
    assert_eq!((it.run(set.insert(["a", "b", "c"])), it.run(set.remove(["c"]))), (3, 1));
    assert!(it.run(set.move_to(other, "b")) && it.run(other.contains("b")));
    let requests = [set.union(&[other]), set.difference(&[other]), set.intersection(&[other])];
    assert_eq!(requests.map(|of| it.run(of).len()), [2, 1, 0]);
    assert_eq!(it.run(set.scan(0, 10)), (0, it.run(set.members())));
    assert_eq!((it.run(set.pop(2)), it.run(set.len())), (vec!["a".into()], 0));
}

fn streams(it: &mut Caller) {
    let ids_of = |entries: Vec<Entry>| entries.iter().map(|it| it.id).collect::<Vec<_>>();
    let stream = Stream(b"{t}x");
    let group = stream.group(b"g");
    let (one, other) = (group.consumer(b"one"), group.consumer(b"other"));
    it.run(group.create(None));
    assert_eq!(it.run(one.read_within(1, MOMENT)), []);
    let ids = ["a", "b", "c"].map(|value| it.run(stream.append([("f", value)])));
    assert_eq!(it.run(stream.range(ids[1]..ids[2], 9))[0].fields, [("f".into(), "b".into())]);
    assert_eq!(ids_of(it.run(stream.read_within(ids[0], 9, MOMENT))), ids[1..]);
    assert_eq!(ids_of(it.run(one.read(2))), ids[..2]);
    let info = &it.run(stream.groups())[0];
    assert_eq!((info.consumers, info.pending, info.last, info.lag), (1, 2, ids[1], Some(1)));
    assert_eq!(it.run(stream.remove([ids[0]])), 1);
    assert_eq!(it.run(one.read_pending(EntryId::ZERO, 1))[0].fields, []);
    let found = it.run(other.claim_idle(Duration::ZERO, EntryId::ZERO, 9));
    assert_eq!((found.next, found.gone, ids_of(found.entries)), (None, vec![ids[0]], vec![ids[1]]));
    assert_eq!(it.run(group.release([ids[1]])), 1);
    assert_eq!(ids_of(it.run(one.claim(Duration::MAX, ids))), [ids[1]]);
    let pending = &it.run(group.pending(.., 9))[0];
    assert_eq!((&pending.consumer[..], pending.deliveries), (&b"one"[..], 3));
    assert_eq!((it.run(group.acknowledge(ids)), it.run(stream.trim_acknowledged())), (1, 1));
    it.run(group.seek(None));
    assert_eq!(it.run(one.read(0)), []);
    assert_eq!((it.run(one.remove()), it.run(group.destroy())), (0, true));
    assert_eq!((it.run(stream.trim(0)), it.run(stream.len())), (1, 0));
}

fn sorted_sets(it: &mut Caller) {
    let set = SortedSet(b"{t}z");
    let all = [("a", f64::NEG_INFINITY), ("b", 0.1), ("c", 2.0), ("d", 1e300)]
        .map(|(name, score)| (Vec::from(name), score));
    assert_eq!(it.run(set.insert(all.clone())), 4);
    assert_eq!(it.run(set.scan(0, 10)), (0, all.to_vec()));
    assert_eq!(it.run(set.range(Back, 0, 0)), all[3..]);
    assert_eq!(it.run(set.range_by_score(0.1..2.0, 9)), all[1..2]);
    assert_eq!((it.run(set.count(..=2.0)), it.run(set.rank("c"))), (3, Some(2)));
    assert_eq!([Some(it.run(set.increment("c", 0.5))), it.run(set.score("c"))], [Some(2.5); 2]);
    assert_eq!(it.run(set.pop(Front, 1)), all[..1]);
    assert_eq!(it.run(set.pop_within(Back, MOMENT)).as_ref(), all.last());
    let counts = [set.remove(["b"]), set.remove_by_score(..), set.len()];
    assert_eq!(counts.map(|count| it.run(count)), [1, 1, 0]);
}

fn places_and_estimates(it: &mut Caller) {
    let (geo, at) = (Geo(b"{t}g"), |latitude| Position { longitude: 10.0, latitude });
    assert_eq!(it.run(geo.insert([("a", at(50.0)), ("b", at(51.0))])), 2);
    let positions = it.run(geo.positions(["a", "c"]));
    assert!(matches!(positions[..], [Some(Position { latitude: 49.999..50.001, .. }), None]));
    assert!(matches!(it.run(geo.distance("a", "b")), Some(111_000.0..111_500.0)));
    assert_eq!(it.run(geo.nearest(at(50.9), 2e5, 1))[0].0, b"b");
    let (one, other) = (HyperLogLog(b"{t}p"), HyperLogLog(b"{t}q"));
    assert!(it.run(one.insert(["a", "b"])) && it.run(other.insert(["b", "c"])));
    it.run(one.merge(&[other]));
    assert_eq!(it.run(one.count()), 3);
}
