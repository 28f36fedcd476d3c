//! Tests `recover-quorum` with lagging survivors: each slot gets one owner, and possible data loss is reported.
//!
//! Group 0 is on n1 to n3, `A` on n4 to n6 and `B` on n7 to n9, so that each can lose its majority alone. A survivor that
//! lags is a node with a copy of its disk from earlier.

mod transactions;

use std::collections::BTreeMap;

use sunstar::base::{ClusterVersion, GroupId, NodeId, SLOT_COUNT, Slot, Time};
use sunstar::placement::META;
use sunstar::reactor::{GroupError, GroupOperation, Input, PlacementOperation};
use sunstar::wire::client::{OperationKind, Outcome, Status};

use super::client::Client;
use super::cluster::{Cluster, Faults};
use super::disk::Disk;

const A: GroupId = GroupId(1);
const B: GroupId = GroupId(2);

/// A key whose slot initially belongs to group `A`.
const KEY: &str = "b";

const SEGMENT_BYTES: usize = 2 << 20;
const ROUNDS: usize = 8_000;

fn slot() -> Slot {
    Slot::of_key(KEY.as_bytes())
}

fn members(group: GroupId) -> [NodeId; 3] {
    [1, 2, 3].map(|place| NodeId(u64::from(group.0) * 3 + place))
}

fn survivor(group: GroupId) -> NodeId {
    members(group)[0]
}

fn moving_to(to: GroupId) -> PlacementOperation {
    PlacementOperation::Move { slots: vec![(slot().number(), slot().number())], to }
}

/// The groups whose leaders have the slot as served.
fn servers(cluster: &Cluster) -> Vec<GroupId> {
    let groups = cluster.groups().into_iter().filter(|(_, status)| status.role == "leader");
    let serves = |node, group| {
        cluster.reactor(node).served_slots(group).is_some_and(|slots| slots.contains(slot()))
    };
    groups.filter(|(node, it)| serves(*node, it.group)).map(|(_, it)| it.group).collect()
}

/// Returns whether all groups have adopted the newest shard map and each slot is served exactly once.
fn is_at_rest(cluster: &Cluster) -> bool {
    let Some(master) = cluster.leader(META) else { return false };
    let epoch = cluster.reactor(master).map_epoch();
    let mut leaders = cluster.groups();
    leaders.retain(|(_, it)| it.role == "leader" && it.group.lane() == 0);
    cluster.replicas(master).iter().all(|it| !it.recovering && it.unapplied == 0)
        && leaders.iter().map(|(_, it)| it.slots).sum::<u32>() == u32::from(SLOT_COUNT)
        && leaders.iter().all(|(_, it)| {
            let is_moving = it.arriving + it.leaving > 0;
            it.epoch == epoch && !is_moving && !it.recovering && it.unapplied == 0
        })
}

fn write(cluster: &mut Cluster, group: GroupId, key: &str, value: &[u8]) {
    let mut client = Client::open(cluster, cluster.now.0, group);
    assert_eq!(client.put(cluster, key, value).status, Status::Ok);
}

fn place(cluster: &mut Cluster, group: GroupId, voters: [NodeId; 3]) {
    while cluster.mapped_members(NodeId(1), group) != voters || cluster.holders(group) != voters {
        cluster.administer(NodeId(1), group, GroupOperation::Set { voters: voters.to_vec() });
        cluster.run_rounds(100);
    }
}

/// A cluster's history before it loses a quorum.
struct Past {
    cluster: Cluster,
    /// Copies of the disk of each group's surviving node, taken whenever its log grew.
    images: BTreeMap<GroupId, Vec<Disk>>,
}

impl Past {
    fn new() -> Self {
        let mut cluster = Cluster::new(9, 2, SEGMENT_BYTES, 1);
        place(&mut cluster, A, members(A));
        place(&mut cluster, B, members(B));
        cluster.run_until(ROUNDS, |cluster| is_at_rest(cluster));
        write(&mut cluster, A, KEY, b"0");
        let mut past = Self { cluster, images: BTreeMap::new() };
        past.rest();
        past
    }

    /// Waits until all replicas have caught up, and saves copies of the survivors' disks.
    fn rest(&mut self) {
        self.cluster.run_rounds(30);
        for group in [META, A, B] {
            self.keep(group);
        }
    }

    fn keep(&mut self, group: GroupId) {
        self.images.entry(group).or_default().push(self.cluster.disk(survivor(group)).clone());
    }

    /// Moves the slot, and writes `value` there.
    fn move_to(&mut self, to: GroupId, value: &[u8]) {
        let last = |cluster: &Cluster, group| cluster.brief(survivor(group))[0].last_index;
        let mut seen = [A, B].map(|group| last(&self.cluster, group));
        let operation = moving_to(to);
        self.cluster.step(NodeId(1), Input::Placement { ticket: 0, operation });
        while servers(&self.cluster) != [to] || !is_at_rest(&self.cluster) {
            let appended = [A, B].map(|group| last(&self.cluster, group));
            self.cluster.round();
            for (at, group) in [A, B].into_iter().enumerate() {
                if std::mem::replace(&mut seen[at], appended[at]) != appended[at] {
                    self.keep(group);
                }
            }
        }
        write(&mut self.cluster, to, KEY, value);
        self.rest();
    }

    /// Returns a stopped copy of the cluster in which the survivor of each group in `lags` has the given disk copy.
    fn after_loss(&self, lags: &[(GroupId, usize)], seed: u64) -> Cluster {
        let mut cluster = Cluster::new(9, 2, SEGMENT_BYTES, 1);
        cluster.before_the_first_start();
        cluster.now = Time(self.cluster.now.0 + 1_000_000 + seed);
        for id in self.cluster.ids() {
            *cluster.disk_mut(id) = self.cluster.disk(id).clone();
        }
        for &(group, image) in lags {
            *cluster.disk_mut(survivor(group)) = self.images[&group][image].clone();
        }
        cluster
    }

    /// Returns the cluster of `after_loss`, started after forced recovery of the groups in `lags`.
    fn recovered(&self, lags: &[(GroupId, usize)], seed: u64) -> Cluster {
        let mut cluster = self.after_loss(lags, seed);
        for group in [META, A, B] {
            if lags.iter().any(|lag| lag.0 == group) {
                recover(&mut cluster, group);
            } else {
                cluster.start_each(members(group));
            }
        }
        cluster
    }
}

fn recover(cluster: &mut Cluster, group: GroupId) {
    cluster.force(survivor(group), &[group], &[]);
    cluster.start(survivor(group));
}

/// Reads `KEY` at a group's leader. Returns `None` if the group does not serve the key.
fn read(cluster: &mut Cluster, group: GroupId) -> Option<(Status, Vec<u8>)> {
    let leader = cluster.leader(group)?;
    let mut client = Client::reader(cluster.now.0, group);
    let mut reply = client.read(cluster, leader, KEY);
    let (answer, value) = reply.answers.pop().filter(|_| reply.outcome == Outcome::Ok)?;
    (answer.status != Status::WrongSlot).then_some((answer.status, value))
}

/// Reads `KEY` from both groups until recovery ends, asserts that the value never changes, and returns it.
fn reconciled(cluster: &mut Cluster, case: &str) -> Option<Vec<u8>> {
    let mut answers = Vec::new();
    let begun = cluster.now;
    while !is_at_rest(cluster) || history(cluster).is_empty() {
        assert!(cluster.now.since(begun).0 < 10_000_000, "{case}: {:#?}", cluster.groups());
        answers.extend([A, B].into_iter().filter_map(|group| read(cluster, group)));
        answers.dedup();
        assert!(answers.len() <= 1, "{case}: {answers:?}");
        cluster.round();
    }
    let [owner] = servers(cluster)[..] else { panic!("{case}: {:?}", servers(cluster)) };
    let last = loop {
        if let Some(answer) = read(cluster, owner) {
            break answer;
        }
    };
    assert!(answers.iter().all(|it| *it == last), "{case}: {answers:?}, and then {last:?}");
    (last.0 == Status::Ok).then_some(last.1)
}

/// Returns the entries about recoveries that `sunstar ctl epochs` would print.
fn history(cluster: &mut Cluster) -> Vec<String> {
    let view = cluster.govern(NodeId(1), &PlacementOperation::History { last: 10 });
    let epochs = view.and_then(Result::ok).into_iter().flat_map(|view| view.history);
    epochs.map(|it| it.what).filter(|what| what.starts_with("recovery")).collect()
}

/// Whether the operator is told that the slot may have lost data.
fn is_reported(cluster: &mut Cluster) -> bool {
    let covers = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let ends = first.parse::<u16>().ok().zip(last.parse().ok());
        ends.is_some_and(|(first, last)| (first..=last).contains(&slot().number()))
    };
    history(cluster).iter().any(|what| what.split([' ', ',', ';']).any(covers))
}

/// Asserts that the slot can still move to the other group with its data.
fn assert_moves_on(cluster: &mut Cluster) {
    let from = servers(cluster)[0];
    let to = if from == A { B } else { A };
    write(cluster, from, KEY, b"later");
    cluster.governed(NodeId(1), &moving_to(to));
    cluster.run_until(ROUNDS, |cluster| servers(cluster) == [to] && is_at_rest(cluster));
    assert_eq!(Client::reader(7, to).get(cluster, KEY).as_deref(), Some(&b"later"[..]));
    cluster.assert_replicas_agree();
}

#[test]
fn a_giver_that_lags_at_any_step_serves_nothing_stale() {
    let mut past = Past::new();
    past.move_to(B, b"1");
    assert!(past.images[&A].len() >= 5, "before, adopted, frozen, dropped, after");
    for image in 0..past.images[&A].len() {
        let (mut cluster, case) = (past.recovered(&[(A, image)], 0), format!("image {image}"));
        assert_eq!(reconciled(&mut cluster, &case).as_deref(), Some(&b"1"[..]), "{case}");
        assert_eq!(servers(&cluster), [B]);
        assert!(!is_reported(&mut cluster), "{case}: it has lost nothing");
        assert_moves_on(&mut cluster);
    }
}

#[test]
fn a_taker_that_lags_at_any_step_serves_the_slot_and_says_what_is_lost() {
    let mut past = Past::new();
    // The slot needs several pieces and more than one copy round.
    for number in 0..3 {
        write(&mut past.cluster, A, &format!("{{{KEY}}}{number}"), &vec![7; 200 << 10]);
    }
    past.move_to(B, b"1");
    let mut values = Vec::new();
    for image in 0..past.images[&B].len() {
        let (mut cluster, case) = (past.recovered(&[(B, image)], 0), format!("image {image}"));
        let value = reconciled(&mut cluster, &case);
        let keys = cluster.brief(survivor(B))[0].keys;
        assert_eq!(keys, if value.is_some() { 4 } else { 0 }, "{case}: part of a slot");
        values.push(value);
        assert!(is_reported(&mut cluster), "{case}");
        assert_moves_on(&mut cluster);
    }
    values.dedup();
    assert_eq!(values, [None, Some(b"0".to_vec()), Some(b"1".to_vec())]);
}

#[test]
fn any_survivors_of_a_slot_that_went_to_and_fro_leave_it_one_owner() {
    let mut past = Past::new();
    past.move_to(B, b"1");
    past.move_to(A, b"2");
    past.move_to(B, b"3");
    for seed in 0..12 {
        let mut random = fastrand::Rng::with_seed(seed);
        let lost = random.u8(1..8);
        let groups = [META, A, B].into_iter().filter(|group| lost >> group.0 & 1 == 1);
        let lags: Vec<_> = groups.map(|it| (it, random.usize(..past.images[&it].len()))).collect();
        let case = format!("seed {seed}, {lags:?}");
        let mut cluster = past.recovered(&lags, seed);
        cluster.faults = Faults { lost_percent: 0, doubled_percent: 10, delay_max: 4 };
        // A survivor restarts at a random step of the recovery.
        (0..random.u32(..300)).for_each(|_| cluster.round());
        let restarted = survivor(GroupId(random.u32(..3)));
        cluster.restart(restarted);
        let is_whole = reconciled(&mut cluster, &case).as_deref() == Some(b"3");
        assert!(is_whole || lags.iter().any(|lag| lag.0 == B), "{case}: the owner lost a write");
        assert!(is_whole || is_reported(&mut cluster), "{case}: {:?}", history(&mut cluster));
        assert_moves_on(&mut cluster);
    }
}

#[test]
fn a_recovered_group_waits_for_one_that_is_recovered_later() {
    let mut past = Past::new();
    past.move_to(B, b"1");
    let newest = past.images[&B].len() - 1;
    let mut cluster = past.after_loss(&[(META, 0), (A, 0), (B, newest)], 0);
    recover(&mut cluster, META);
    recover(&mut cluster, A);
    cluster.run_rounds(6_000);
    assert!(cluster.brief(survivor(A))[0].recovering);
    assert_eq!(read(&mut cluster, A), None);
    let refused = cluster.govern(NodeId(1), &moving_to(B)).expect("answered");
    assert_eq!(refused.map_err(|it| it.reason).err(), Some(GroupError::NotReady));
    recover(&mut cluster, B);
    assert_eq!(reconciled(&mut cluster, "later").as_deref(), Some(&b"1"[..]));
    assert_eq!(servers(&cluster), [B], "the move is remembered");
    assert_moves_on(&mut cluster);
}

#[test]
fn the_slots_of_an_abandoned_group_begin_empty() {
    let mut past = Past::new();
    past.move_to(B, b"1");
    let mut cluster = past.after_loss(&[], 0);
    cluster.start_each(members(META));
    cluster.force(survivor(A), &[A], &[B]);
    cluster.start(survivor(A));
    assert_eq!(reconciled(&mut cluster, "abandoned"), None);
    assert!(history(&mut cluster)[0].ends_with("lost all data: 3300,8192-16383"));
    assert!(cluster.map_of(NodeId(1)).group(B).is_none());
    write(&mut cluster, A, KEY, b"later");
}

#[test]
fn a_shard_master_that_lags_learns_of_groups_that_came_and_went() {
    let mut past = Past::new();
    let added = GroupId(3);
    past.cluster.governed(NodeId(1), &PlacementOperation::Join { groups: 1, lanes: 1 });
    past.cluster.governed(NodeId(1), &PlacementOperation::Leave { groups: vec![A] });
    past.cluster.governed(NodeId(1), &moving_to(added));
    past.cluster.governed(NodeId(1), &PlacementOperation::Forget { group: A });
    write(&mut past.cluster, added, KEY, b"1");
    place(&mut past.cluster, added, members(A));
    place(&mut past.cluster, B, members(B));
    let map = past.cluster.map_of(NodeId(1));

    let mut cluster = past.recovered(&[(META, 0)], 0);
    assert_eq!(reconciled(&mut cluster, "groups").as_deref(), Some(&b"1"[..]));
    assert_eq!(servers(&cluster), [added]);
    let after = cluster.map_of(NodeId(1));
    assert!(after.epoch > map.epoch && after.ranges() == map.ranges());
}

/// Three nodes that hold everything, and a group with three lanes that has the slot.
#[test]
fn a_group_with_lanes_keeps_what_every_lane_has() {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, 2);
    cluster.governed(NodeId(1), &PlacementOperation::Join { groups: 1, lanes: 3 });
    cluster.governed(NodeId(1), &moving_to(B));
    cluster.run_until(ROUNDS, |cluster| {
        let mut replicas = cluster.groups().into_iter().filter(|(_, it)| it.group == B);
        let has_all_lanes = replicas.all(|(_, it)| it.lanes.len() == 3);
        servers(cluster) == [B] && is_at_rest(cluster) && has_all_lanes
    });
    let mut client = Client::open(&mut cluster, 1, B);
    for lane in 0..3 {
        let node = cluster.leader(B.with_lane(lane)).expect("it takes part");
        let connection = client.send_write(&mut cluster, node, OperationKind::Append, KEY, b"x");
        let reply = Client::answer(&mut cluster, connection, ROUNDS).expect("answered");
        assert_eq!(reply.outcome, Outcome::Ok);
    }
    cluster.run_rounds(30);
    cluster.crash_each(cluster.ids());
    cluster.force(NodeId(1), &[META, A, B], &[]);
    cluster.start(NodeId(1));
    assert_eq!(reconciled(&mut cluster, "lanes").as_deref(), Some(&b"xxx"[..]));
    assert_moves_on(&mut cluster);
}

#[test]
fn survivors_that_missed_the_upgrade_are_reconciled_too() {
    let mut cluster = Cluster::new(6, 4, SEGMENT_BYTES, 4);
    cluster.older.insert(NodeId(6));
    cluster.restart_blank();
    write(&mut cluster, A, KEY, b"0");
    cluster.run_rounds(300);
    let early = cluster.disk(NodeId(1)).clone();
    cluster.older.clear();
    cluster.restart_all();
    let taker = GroupId(4);
    cluster.governed(NodeId(1), &moving_to(taker));
    cluster.run_until(ROUNDS, |cluster| {
        let is_upgraded =
            cluster.groups().iter().all(|(_, it)| it.version == ClusterVersion::NEWEST.0);
        is_upgraded && servers(cluster) == [taker] && is_at_rest(cluster)
    });
    write(&mut cluster, taker, KEY, b"1");
    cluster.crash_each(cluster.ids());
    *cluster.disk_mut(NodeId(1)) = early;
    cluster.force(NodeId(1), &[META, A], &[]);
    for info in cluster.map().groups.clone().iter().filter(|info| info.id != A) {
        let left: Vec<_> = info.members.iter().filter(|it| it.0 > 3).collect();
        if let [&only] = left[..] {
            cluster.force(only, &[info.id], &[]);
        }
    }
    cluster.start_each([1, 4, 5, 6].map(NodeId));
    assert_eq!(reconciled(&mut cluster, "upgrade").as_deref(), Some(&b"1"[..]));
    assert_eq!(servers(&cluster), [taker]);
}
