//! Runs reactors under seeded faults of every kind, then without faults, and checks the guarantees throughout.
//!
//! Disks are corrupted too, one at a time. A node detects the damage when it starts, and no other disk is lost or
//! damaged until the peers have repaired it (the *fault atlas*).
//!
//! Safety, at every moment: at most one leader per group and term; an acknowledged append is in the
//! value exactly once, at the length its answer gave; a read sees every append acknowledged before
//! it began. Liveness, once the faults have stopped: everything outstanding is answered, and all
//! replicas agree.

use std::collections::BTreeMap;

use sunstar::base::{ConnectionId, GroupId, NodeId, Sequence, SessionId, Term};
use sunstar::raft::Lease;
use sunstar::reactor::{GroupMembers, GroupOperation};
use sunstar::wire::client::{
    Operation, OperationKind, Outcome, RequestBuilder, Status, encode_open_session,
};

use super::bit_rot::BitRot;
use super::client::{Reply, key_of, read_frame, reply_of};
use super::cluster::{Cluster, Faults, seeds};
use super::replacement::{is_replaced, let_in};

const NODES: u64 = 3;
const GROUPS: u32 = 2;
const CLIENTS: u64 = 6;
const STORM_ROUNDS: usize = 3_000;
const CALM_ROUNDS: usize = 20_000;
/// The number of rounds after which a client retries at a random node.
const PATIENCE: usize = 150;
/// A small segment size, so that runs recycle segments and take snapshots.
const SEGMENT_BYTES: usize = 128 << 10;

/// A client with one command outstanding at a time: appends its own records to a shared key, and
/// reads it back.
#[derive(Default)]
struct Client {
    number: u64,
    group: GroupId,
    key: String,
    session: SessionId,
    /// The sequence number of the pending command, which also numbers the appended records.
    sequence: u64,
    doing: Doing,
    /// The connection and (next field) the round of the last attempt.
    connection: ConnectionId,
    asked: usize,
    connections: u64,
    /// Records whose appends were acknowledged, with the length each made.
    acknowledged: Vec<(String, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Doing {
    #[default]
    Opening,
    Appending,
    /// A read, with the key's largest acknowledged length at the time when the read began.
    Reading(usize),
}

#[derive(Default)]
struct Storm {
    cluster: Cluster,
    random: fastrand::Rng,
    clients: Vec<Client>,
    round: usize,
    leaders: BTreeMap<(GroupId, Term), NodeId>,
    /// The length each key is known to have had at least.
    lengths: BTreeMap<String, usize>,
    crashes: usize,
    reads: usize,
    /// The number of disk reads of log entries.
    log_reads: u64,
    /// The node that has lost its disk and is not yet admitted by all peers.
    wiped: Option<NodeId>,
    replacements: usize,
    /// The node whose disk is damaged or erased, so that a restart would detect data loss.
    rotten: Option<NodeId>,
    rot: Rot,
    /// The number of disks that were erased but kept their incarnation.
    forgotten: usize,
}

/// The numbers of bit flips, by outcome.
#[derive(Clone, Copy, Default)]
struct Rot {
    /// The flips that lost no data.
    harmless: usize,
    /// The flips that were detected at startup and then repaired.
    repaired: usize,
    /// The flips that made recovery reject the log, so that the node was replaced.
    refused: usize,
}

impl Storm {
    fn new(seed: u64) -> Self {
        let lease = seed.is_multiple_of(3).then_some(Lease { drift_percent: 10 });
        let mut cluster = Cluster::with_leases(NODES, GROUPS, SEGMENT_BYTES, seed, lease);
        // With tiny slices even plain writes are suspended, at every point of the storm.
        if seed % 3 == 1 {
            cluster.set_limits(sunstar::kv::Limits { time_slice_work: 150, ..Default::default() });
        }
        cluster.live_segments_max = 3;
        // The entry cache is so small that most returning followers need entries from the disk.
        cluster.restart_with_entry_cache(2 << 10);
        let client = |(number, group)| {
            let key = key_of(&cluster, group, "storm");
            Client { number, group, key, ..Client::default() }
        };
        let clients = (0..CLIENTS).zip((1..=GROUPS).map(GroupId).cycle()).map(client).collect();
        let random = fastrand::Rng::with_seed(!seed);
        Self { cluster, random, clients, round: PATIENCE, ..Self::default() }
    }

    fn run(&mut self) {
        for _ in 0..STORM_ROUNDS {
            self.do_harm();
            self.step();
        }
        self.calm_down();
        while let Some(wiped) = self.wiped {
            self.step();
            self.replace(wiped);
            assert!(self.round < STORM_ROUNDS + CALM_ROUNDS, "{wiped} does not come back");
        }
        while let Some(rotten) = self.rotten {
            self.step();
            let patient = self.round < STORM_ROUNDS + CALM_ROUNDS;
            assert!(patient, "{rotten} is not repaired: {:?}", self.cluster.replicas(rotten));
        }
        let goal: Vec<u64> = self.clients.iter().map(|client| client.sequence + 3).collect();
        for _ in 0..CALM_ROUNDS {
            self.step();
            if self.clients.iter().zip(&goal).all(|(client, goal)| client.sequence >= *goal) {
                return self.check_values();
            }
        }
        let stuck = self.clients.iter().zip(goal).filter(|(client, goal)| client.sequence < *goal);
        for (Client { number, group, sequence, doing, .. }, goal) in stuck {
            println!("client {number} of {group} at {sequence} of {goal}: {doing:?}");
        }
        self.cluster.fail("no progress after the storm");
    }

    fn step(&mut self) {
        self.round += 1;
        for i in 0..self.clients.len() {
            self.drive(i);
        }
        self.cluster.round();
        self.check_leaders();
        self.look_at_rotten();
    }

    /// Starts a node, whose disk may have rotted meanwhile.
    fn start(&mut self, id: NodeId) {
        if self.may_lose(id) && self.random.u32(0..3) == 0 {
            self.flip_a_bit(id);
        }
        self.cluster.start(id);
    }

    fn flip_a_bit(&mut self, id: NodeId) {
        let disk = self.cluster.disk_mut(id);
        let Some(rot) = BitRot::choose(disk, &mut self.random) else { return };
        rot.apply(disk);
        match self.cluster.found(id) {
            Ok(_) if self.cluster.would_be_certain(id) => self.rot.harmless += 1,
            Ok(_) => self.rotten = Some(id),
            Err(error) => {
                assert!(rot.refusable, "{id}, {rot:?}: {error}");
                self.rot.refused += 1;
                self.rotten = None;
                self.wipe(id);
            }
        }
    }

    /// Clears `rotten` once the peers have repaired the damaged node.
    fn look_at_rotten(&mut self) {
        let Some(id) = self.rotten.filter(|_| self.round.is_multiple_of(20)) else { return };
        let certain = |cluster: &Cluster| cluster.brief(id).iter().all(|g| g.doubt.is_none());
        let healed = self.cluster.is_up(id) && certain(&self.cluster);
        if healed && self.cluster.would_be_certain(id) {
            self.rot.repaired += 1;
            self.rotten = None;
        }
    }

    /// Returns whether the other nodes can recover without the data of node `id`.
    fn may_lose(&self, id: NodeId) -> bool {
        let mut others = (1..=NODES).map(NodeId).filter(|&other| other != id);
        self.wiped.is_none()
            && self.rotten.is_none_or(|one| one == id)
            && others.all(|other| self.cluster.would_be_certain(other))
    }

    fn wipe(&mut self, id: NodeId) {
        self.cluster.wipe(id);
        self.wiped = Some(id);
    }

    /// Advances the replacement of a node that lost its disk by one step, as an administrator would.
    fn replace(&mut self, node: NodeId) {
        let incarnation = self.cluster.incarnation(node);
        for group in (0..=GROUPS).map(GroupId) {
            let asked = NodeId(self.random.u64(1..=NODES));
            let operation = GroupOperation::Replace { node, incarnation };
            _ = self.cluster.administer(asked, group, operation);
        }
        let mut members = Vec::new();
        for group in (0..=GROUPS).map(GroupId) {
            let asked = NodeId(self.random.u64(1..=NODES));
            let answer = self.cluster.members(asked, group);
            members.extend(answer.filter(|members| is_replaced(members, node, incarnation)));
        }
        if members.len() <= GROUPS as usize {
            return;
        }
        // Nodes that are down admit the new disk on a later call, in any order.
        let_in(&mut self.cluster, node);
        // No other disk may be lost until the replaced node votes again.
        let votes = |members: &GroupMembers| members.voters.contains(&node);
        if !self.cluster.is_refused(node) && members.iter().all(votes) {
            self.replacements += 1;
            self.wiped = None;
        }
    }

    /// Occasionally crashes or restarts a node, cuts a link, fills a disk, or changes the fault rates.
    fn do_harm(&mut self) {
        let random = &mut self.random;
        let id = NodeId(random.u64(1..=NODES));
        match random.u32(0..1_000) {
            0..4 if self.cluster.is_up(id) => {
                let loss = random.u32(0..8);
                self.crashes += 1;
                self.log_reads += self.cluster.status(id).log_reads;
                self.cluster.crash(id);
                self.lose_disk(id, loss);
            }
            50..60 if self.wiped.is_some() => self.replace(self.wiped.expect("just asked")),
            // The node may crash after the handover or in the middle of it.
            38..40 if self.cluster.is_up(id) => self.cluster.hand_over(id),
            4..20 if !self.cluster.is_up(id) => self.start(id),
            20..24 => _ = self.cluster.cuts.insert((id, NodeId(random.u64(1..=NODES)))),
            24..34 => self.cluster.cuts.clear(),
            40..46 => _ = self.cluster.full.insert(id),
            46..50 => self.cluster.full.clear(),
            34..38 => {
                self.cluster.faults = Faults {
                    lost_percent: random.u32(0..30),
                    doubled_percent: random.u32(0..20),
                    delay_max: random.u64(0..30),
                };
            }
            _ => {}
        }
    }

    /// Replaces or erases a crashed node's disk, depending on the random number `loss`.
    fn lose_disk(&mut self, id: NodeId, loss: u32) {
        if loss == 0 && self.may_lose(id) {
            self.wipe(id);
            self.rotten = None;
        } else if loss == 1 && self.may_lose(id) {
            self.cluster.forget(id);
            self.forgotten += 1;
            self.rotten = Some(id);
        }
    }

    fn calm_down(&mut self) {
        self.cluster.faults = Faults::default();
        self.cluster.cuts.clear();
        self.cluster.full.clear();
        self.cluster.start_stopped();
    }

    /// Handles a client's reply, or retries its command after the timeout.
    fn drive(&mut self, i: usize) {
        let connection = self.clients[i].connection;
        if let Some(bytes) = self.cluster.replies.remove(&connection) {
            let reply = reply_of(&bytes);
            if reply.outcome == Outcome::Ok {
                self.take_answer(i, &reply);
            } else {
                // A rejected attempt had no effect, so the client soon retries at a random node.
                self.clients[i].asked = self.round.saturating_sub(PATIENCE - 5);
                self.clients[i].connection = ConnectionId(0);
            }
        }
        if self.round - self.clients[i].asked >= PATIENCE {
            self.ask(i);
        }
    }

    fn take_answer(&mut self, i: usize, reply: &Reply) {
        let (client, answer) = (&mut self.clients[i], reply.answers.first());
        match client.doing {
            Doing::Opening => {
                client.session = reply.session;
                client.sequence = 1;
                client.doing = Doing::Appending;
            }
            Doing::Appending => {
                let (answer, _) = answer.expect("one answer per command");
                assert_eq!(answer.status, Status::Ok);
                let length = usize::try_from(answer.number).expect("a length");
                client.acknowledged.push((client.record(), length));
                let known = self.lengths.entry(client.key.clone()).or_default();
                *known = length.max(*known);
                client.doing = Doing::Reading(*known);
            }
            Doing::Reading(length) => {
                let (_, value) = answer.expect("one answer per command");
                assert!(value.len() >= length, "a stale read: {} < {length}", value.len());
                assert!(value.ends_with(b";"), "a torn value");
                self.reads += 1;
                client.sequence += 1;
                client.doing = Doing::Appending;
            }
        }
        self.clients[i].asked = 0;
    }

    fn ask(&mut self, i: usize) {
        let node = NodeId(self.random.u64(1..=NODES));
        let client = &mut self.clients[i];
        if let Doing::Reading(_) = client.doing {
            // A retried read must see all writes acknowledged by now.
            client.doing = Doing::Reading(self.lengths[&client.key]);
        }
        client.asked = self.round;
        client.connections += 1;
        client.connection = ConnectionId(client.number * 1_000_000 + client.connections);
        self.cluster.send(node, client.connection, client.frame());
    }

    fn check_leaders(&mut self) {
        for (id, group) in self.cluster.groups() {
            if group.role == "leader" {
                let place = (group.group, group.term);
                let known = *self.leaders.entry(place).or_insert(id);
                assert_eq!(known, id, "two leaders of {place:?}");
            }
        }
    }

    /// Checks that every acknowledged record is in its key's value exactly once, at the offset that its reply gave.
    fn check_values(&mut self) {
        self.cluster.assert_converges(CALM_ROUNDS);
        for id in self.cluster.ids() {
            let status = self.cluster.status(id);
            self.log_reads += status.log_reads;
            assert_eq!(status.divergences, 0, "{id}: a false alarm");
        }
        for client in &self.clients {
            let mut reader = super::client::Client::reader(90 + client.number, client.group);
            let value = reader.get(&mut self.cluster, &client.key).expect("appended to");
            let value = String::from_utf8(value).expect("text");
            for (record, length) in &client.acknowledged {
                assert_eq!(value.matches(record).count(), 1, "{record} in {value}");
                assert!(value[..*length].ends_with(record), "{record} at {length} of {value}");
            }
        }
    }
}

impl Client {
    fn record(&self) -> String {
        format!("<{}.{}>;", self.number, self.sequence)
    }

    fn frame(&self) -> Vec<u8> {
        let (mut bytes, mut builder) = (Vec::new(), RequestBuilder::new());
        match self.doing {
            Doing::Opening => encode_open_session(1, self.group, &mut bytes),
            Doing::Appending => {
                let (sequence, record) = (Sequence(self.sequence), self.record());
                let (key, value) = (self.key.as_bytes(), record.as_bytes());
                let kind = OperationKind::Append;
                builder.push(&Operation { sequence, kind, flags: 0, key, value, expected: &[] });
                builder.encode_write(1, self.group, self.session, sequence, &mut bytes);
            }
            Doing::Reading(_) => read_frame(self.group, &self.key)(1, &mut bytes),
        }
        bytes
    }
}

/// In this seed, a replica loses its snapshot while the segments that the snapshot freed are still readable.
#[test]
fn a_lost_snapshot_and_a_later_lost_disk_leave_a_majority() {
    Storm::new(17_983_027_390_004).run();
}

#[test]
fn storms_break_no_promise() {
    let (mut crashes, mut replacements, mut appends, mut reads) = (0, 0, 0, 0);
    let (mut no_room, mut log_reads, mut rot, mut forgotten) = (0, 0, Rot::default(), 0);
    let seeds = seeds("SUNSTAR_STORMS", 0..24);
    for seed in seeds.clone() {
        // The seed of a failure is the last one printed.
        println!("storm {seed}");
        let mut storm = Storm::new(seed);
        storm.run();
        crashes += storm.crashes;
        replacements += storm.replacements;
        forgotten += storm.forgotten;
        appends += storm.clients.iter().map(|client| client.acknowledged.len()).sum::<usize>();
        reads += storm.reads;
        no_room += storm.cluster.no_room;
        log_reads += storm.log_reads;
        rot.harmless += storm.rot.harmless;
        rot.repaired += storm.rot.repaired;
        rot.refused += storm.rot.refused;
    }
    let Rot { harmless, repaired, refused } = rot;
    println!(
        "{crashes} crashes, {replacements} lost disks, {forgotten} that forgot everything, {appends} \
         appends and {reads} reads acknowledged, {no_room} times a full disk, {log_reads} reads of logs; \
         bits flipped: {repaired} repaired, {refused} refused, {harmless} harmless"
    );
    let seeds = seeds.count();
    assert!(no_room > seeds, "{no_room} times a full disk: too roomy");
    assert!(log_reads > 0, "nobody was ever far enough behind");
    assert!(repaired > seeds / 4, "{repaired} disks repaired: too sound");
    assert!(
        crashes > seeds && replacements > seeds / 8 && forgotten > seeds / 8 && appends > 1_000,
        "{crashes} crashes, {replacements} lost disks, {appends} appends: too calm"
    );
}
