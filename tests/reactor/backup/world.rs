//! A cluster with clients and faults, as the host of the real backup program.

use std::collections::BTreeMap;

use sunstar::base::{
    AlignedBuf, ConnectionId, GroupId, Index, Micros, NodeId, Slot, Time, WallTime,
};
use sunstar::kv::SlotContent;
use sunstar::raft::Lease;
use sunstar::reactor::{GroupOperation, Input, PlacementOperation};
use sunstar::wire::backup::{BackupStep, PinnedSnapshotInfo};
use sunstar::wire::client::{encode_map_request, parse_reply};
use sunstar::wire::frame::scan_trusted;
use sunstar::wire::map::{ClusterView, parse_map_reply};
use sunstar_backup::{
    Backup, BackupError, BackupIds, BackupIo, Progress, ReplicaId, Request, Response, Verifier,
};

use super::clients::{Counter, number};
use crate::client::Client;
use crate::cluster::{Cluster, Faults, G1};

const NODES: u64 = 4;

/// Rounds that the backup waits for replies.
const PATIENCE: u64 = 250;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Plan {
    #[default]
    Follow,
    SingleCut,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) random: fastrand::Rng,
    pub(super) is_stormy: bool,
    pub(super) plan: Plan,
    /// Whether a bug is planted that makes every read appear to confirm the pinned snapshot.
    pub(super) forges_reads: bool,
    /// Fetched values have a flipped bit, as if from a node's faulty memory.
    pub(super) corrupts_values: bool,
    /// Rounds for which the answers to pins are late, as if one of them waited behind a script.
    pub(super) pin_rounds: usize,
    /// The keys that are overwritten after the next fetch, and the memory of all nodes' images after each since.
    pub(super) keys_to_overwrite: Vec<String>,
    pub(super) image_bytes: Vec<u64>,
    /// The requests that are resent periodically, and the time at which resending stops.
    repeated: (Vec<(ReplicaId, Request)>, Time),
    pinned: BTreeMap<ReplicaId, Index>,
    counters: Vec<Counter>,
    parts: Vec<Vec<u8>>,
    connections: u64,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let lease = (seed % 2 == 1).then_some(Lease { drift_percent: 10 });
        let cluster = Cluster::with_leases(NODES, 2, 8 << 20, seed, lease).led_within(2_000, 2);
        let counters = (1..=8).map(Counter::new).collect();
        Self { cluster, counters, random: fastrand::Rng::with_seed(seed), ..Self::default() }
    }

    /// Starts the backup program on what is stored.
    pub(super) fn open_backup(&mut self) -> Backup {
        if self.parts.is_empty() {
            return Backup::create(self, BackupIds::default()).expect("storing cannot fail");
        }
        let mut chain = Verifier::default();
        for part in &self.parts {
            chain.read(part).expect("as written");
        }
        Backup::resume(chain)
    }

    /// Retries until a restore point is added, and panics after 50 failures.
    pub(super) fn insist(&mut self, backup: &mut Backup) {
        let mut errors = Vec::new();
        while let Err(error) = backup.add_restore_point(self) {
            errors.push(error);
            assert!(errors.len() < 50, "{errors:?}");
            self.run(100);
        }
    }

    /// Writes about `bytes` bytes into the first counter's slot.
    pub(super) fn fill(&mut self, bytes: usize) {
        let tag = &self.counters[0].key;
        let group = self.cluster.group_of(tag);
        let keys: Vec<_> = (0..100).map(|number| format!("{{{tag}}}{number}")).collect();
        let mut client = Client::open(&mut self.cluster, 1, group);
        client.write_all(&mut self.cluster, &keys, &vec![7; bytes / keys.len()]);
    }

    /// Sets each of the first group's `keys` to 32 kB of `byte`.
    pub(super) fn write(&mut self, keys: &[String], byte: u8) {
        let mut client = Client::open(&mut self.cluster, 1, G1);
        for some in keys.chunks(20) {
            client.write_all(&mut self.cluster, some, &vec![byte; 32_000]);
        }
    }

    pub(super) fn stored_bytes(&self) -> usize {
        self.parts.iter().map(Vec::len).sum()
    }

    /// Checks that each restore point holds counter values that were possible at its timestamp.
    pub(super) fn check_cuts(&self) -> Result<(), String> {
        let (mut chain, mut slots, mut cuts) = (Verifier::default(), BTreeMap::new(), 0);
        for bytes in &self.parts {
            let part = chain.read(bytes).expect("as written");
            for (slot, piece) in part.pieces {
                let content = slots.entry(slot).or_insert_with(|| SlotContent::new(slot));
                content.apply(piece).expect("it leads to the source's hash");
            }
            let Some(cut) = part.restore_point else { continue };
            cuts = cut.number;
            for counter @ Counter { key, .. } in &self.counters {
                let found =
                    slots.values().flat_map(|it| it.strings(0)).find(|it| it.0 == key.as_bytes());
                let value = found.and_then(|it| number(&it.1)).unwrap_or(0);
                let possible = counter.possible_at(Time(cut.time.0));
                if !possible.contains(&value) {
                    return Err(format!("cut {cuts}: {key} is {value}, not in {possible:?}"));
                }
            }
        }
        let writes: usize =
            self.counters.iter().map(|it| *it.possible_at(self.cluster.now).start()).sum();
        println!("{cuts} cuts, {writes} writes, epoch {}", self.cluster.map_of(NodeId(1)).epoch);
        assert!(writes > 0, "the clients did nothing");
        Ok(())
    }

    pub(super) fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.cluster.round();
            for counter in &mut self.counters {
                counter.step(&mut self.cluster, &mut self.random);
            }
            if self.is_stormy {
                match self.random.u8(..120) {
                    0 => self.harm(),
                    1 | 2 => self.govern(),
                    _ => {}
                }
            }
        }
    }

    pub(super) fn calm(&mut self) {
        self.is_stormy = false;
        self.heal();
    }

    fn heal(&mut self) {
        self.cluster.faults = Faults::default();
        self.cluster.start_stopped();
        self.cluster.mend_cuts();
    }

    /// Replaces the present fault with another.
    fn harm(&mut self) {
        self.heal();
        let (node, group) = self.pick();
        match self.random.u8(..7) {
            0 => self.cluster.crash(node),
            1 => {
                let others = (1..=NODES).map(NodeId).filter(|&other| other != node);
                self.cluster.cut_off(node, others);
            }
            2 | 3 => {
                self.cluster.faults = Faults { lost_percent: 2, doubled_percent: 5, delay_max: 3 }
            }
            _ => {
                let operation = GroupOperation::Transfer { node };
                self.cluster.step(node, Input::AdminGroup { ticket: 0, group, operation });
            }
        }
    }

    fn govern(&mut self) {
        let (node, group) = self.pick();
        let operation = match self.random.u8(..12) {
            0 | 1 if self.cluster.map_of(node).groups.len() < 3 => {
                PlacementOperation::Join { groups: 1, lanes: self.random.u16(1..=3) }
            }
            2 if group != GroupId(1) => PlacementOperation::Leave { groups: vec![group] },
            3 | 4 => PlacementOperation::Forget { group },
            _ => {
                let some = self.counters.iter().filter(|_| self.random.u8(..4) == 0);
                let slots = some.map(|counter| Slot::of_key(counter.key.as_bytes()).number());
                let slots = slots.map(|slot| (slot, slot)).collect();
                PlacementOperation::Move { slots, to: group }
            }
        };
        self.cluster.step(node, Input::Placement { ticket: 0, operation });
    }

    /// Picks a random running node and a random group.
    fn pick(&mut self) -> (NodeId, GroupId) {
        let node = self.random.choice(self.cluster.ids()).expect("some node is up");
        (node, self.random.choice(self.cluster.map_of(node).groups).expect("some group").id)
    }

    /// Delivers each frame after a delay of its own, which may outlast a pause, and collects the replies.
    fn deliver(&mut self, frames: &[(NodeId, Vec<u8>)]) -> Vec<Option<AlignedBuf>> {
        let delay_max = if self.is_stormy && self.random.u8(..24) == 0 { 150 } else { 2 };
        let mut plan = || {
            self.connections += 1;
            (ConnectionId(self.connections), self.random.u64(..delay_max))
        };
        let plans: Vec<_> = frames.iter().map(|_| plan()).collect();
        for round in 0..PATIENCE {
            let mut is_waiting = false;
            for ((node, frame), &(connection, delay)) in frames.iter().zip(&plans) {
                if delay == round {
                    self.cluster.send(*node, connection, frame.clone());
                }
                is_waiting |=
                    self.cluster.is_up(*node) && !self.cluster.replies.contains_key(&connection);
            }
            if !is_waiting {
                break;
            }
            self.run(1);
        }
        let replies = plans.iter().map(|(connection, _)| self.cluster.replies.remove(connection));
        replies.map(|reply| reply.map(|bytes| AlignedBuf::copy_of(&bytes))).collect()
    }

    /// Lets `pin_rounds` pass, and sends the repeated questions meanwhile.
    fn delay_pins(&mut self) {
        for _ in 0..self.pin_rounds / 250 {
            let (questions, until) = &self.repeated;
            let due = questions.iter().filter(|_| self.cluster.now < *until);
            self.deliver(&due.map(encode).collect::<Vec<_>>());
            self.run(250);
        }
    }

    fn forge(&mut self, (replica, question): &(ReplicaId, Request), response: &mut Response) {
        if let Request::Backup(_, BackupStep::PinSnapshot { .. }) = question {
            let snapshot = PinnedSnapshotInfo::parse(&response.step_result).expect("well formed");
            self.pinned.insert(*replica, snapshot.index);
        }
        response.index = self.pinned.get(replica).copied().unwrap_or_default();
    }
}

pub(crate) fn encode((replica, question): &(ReplicaId, Request)) -> (NodeId, Vec<u8>) {
    let mut frame = Vec::new();
    question.encode(0, replica.group, &mut frame);
    (replica.node, frame)
}

impl BackupIo for World {
    fn now(&self) -> WallTime {
        WallTime(self.cluster.now.0)
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        let (node, mut frame) = (self.pick().0, Vec::new());
        encode_map_request(0, &mut frame);
        let reply = self.deliver(&[(node, frame)]).remove(0);
        let reply = reply.ok_or_else(|| BackupError::Transient("no map".to_owned()))?;
        Ok(parse_map_reply(&scan_trusted(&reply).expect("a frame")).expect("a map").1)
    }

    fn exchange(&mut self, questions: &[(ReplicaId, Request)]) -> Vec<Result<Response, String>> {
        let replies = self.deliver(&questions.iter().map(encode).collect::<Vec<_>>());
        if let [(_, Request::Backup(_, BackupStep::PinSnapshot { .. })), ..] = questions {
            self.delay_pins();
        }
        let decode = |(reply, question): (Option<AlignedBuf>, _)| {
            let reply =
                reply.filter(|_| !self.is_stormy || self.random.u8(..) > 0).ok_or("no reply")?;
            let frame = scan_trusted(&reply).expect("a frame");
            let mut response = Response::from_reply(&parse_reply(&frame).expect("a reply"))?;
            if self.forges_reads {
                self.forge(question, &mut response);
            }
            if let (_, Request::Backup(_, BackupStep::Fetch(_))) = question
                && let [_, _, .., last] = &mut response.step_result[..]
            {
                *last ^= u8::from(self.corrupts_values);
            }
            Ok(response)
        };
        replies.into_iter().zip(questions).map(decode).collect()
    }

    fn wants_single_cut(&self) -> bool {
        self.plan == Plan::SingleCut
    }

    fn repeat(&mut self, questions: &[(ReplicaId, Request)], limit: Micros) {
        self.repeated = (questions.to_vec(), self.cluster.now + limit);
    }

    fn store(&mut self, number: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        assert_eq!(number, self.parts.len() as u64);
        self.parts.push(bytes);
        Ok(())
    }

    fn progress(&mut self, _: Progress) -> Result<(), BackupError> {
        let keys = std::mem::take(&mut self.keys_to_overwrite);
        if !keys.is_empty() {
            self.write(&keys, 8);
            self.run(1_000);
        } else if self.image_bytes.is_empty() {
            return Ok(());
        }
        self.run(40);
        let usages = self.cluster.nodes.values().map(|node| node.reactor.memory_usage());
        self.image_bytes.push(usages.map(|it| it.cow_image_bytes).sum());
        Ok(())
    }
}
