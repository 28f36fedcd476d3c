//! An in-memory fake cluster with groups, leaders, sessions and one shared store. It answers frames according
//! to the protocol, and injects the faults that real servers may show.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::arguments_of;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::{
    AlignedBuf, ClusterId, ConnectionId, CoreId, GroupId, Index, NodeId, SLOT_COUNT, SessionId,
    Slot,
};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{
    Answer, FLAG_EXPECT_ABSENT, Operation, OperationKind, Outcome as Fate, ReplyBuilder, ReplyHead,
    Request, Status, WriteBatch, parse_request,
};
use sunstar_wire::frame::{Frame, FrameKind, FrameScan, PROTOCOL_VERSION, scan_frame};
use sunstar_wire::handshake::{ClientHello, ClientHelloReply};
use sunstar_wire::map::{ClusterView, GroupView, NodeView, SlotRun};
use sunstar_wire::resp::{Protocol, Writer};

/// The faults to inject. Numbers are probabilities per frame, in percent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Whether all disks are full, so that only reads succeed.
    pub disks_full: bool,
    /// The frame is rejected with an outcome which guarantees that nothing was executed.
    pub refused: u32,
    /// The frame is answered with `Unknown`, and executed in half of the cases.
    pub doubtful: u32,
    /// The leader changes.
    pub leader_changes: u32,
    /// The group's replicas move to other nodes.
    pub members_change: u32,
    /// All sessions of the group end.
    pub sessions_end: u32,
    /// A slot starts or finishes a move. Half of the time, a new map is published.
    pub slots_move: u32,
    /// A write, and those after it in its frame, are rejected because their replies do not fit.
    pub replies_full: u32,
    /// A write is executed but answered with `ReplyFull`, as by a server of commit d15a47d.
    pub replies_left_out: u32,
    /// A `WrongSlot` answer omits the slot's owner.
    pub owner_unsaid: u32,
}

/// One group.
#[derive(Debug)]
struct Group {
    leader: NodeId,
    /// The nodes that have a replica.
    members: Vec<NodeId>,
    next_session: u64,
    /// Results by sequence.
    sessions: BTreeMap<SessionId, BTreeMap<u64, Remembered>>,
    index: u64,
}

/// A command's answer, with the reply if it is a call.
type Remembered = (Answer, Option<Vec<u8>>);

#[derive(Debug, Default)]
struct Connection {
    node: NodeId,
    /// The core to which the handshake assigned the connection.
    core: CoreId,
    input: AlignedBuf,
}

#[derive(Default)]
pub struct FakeCluster {
    pub random: fastrand::Rng,
    pub faults: Faults,
    nodes: u64,
    /// How many cores each node runs.
    pub smp: u16,
    /// Whether shard maps omit the core count.
    pub smp_unsaid: bool,
    /// Whether each member of a group is one of its leaders.
    pub all_lead: bool,
    /// With `all_lead`, a member that leads no lane.
    pub deposed: Option<NodeId>,
    /// A node that takes connections and answers nothing.
    pub stopped: Option<NodeId>,
    /// A follower that executes requests and names the leader in its replies. Only for read-only clients.
    pub serving_follower: Option<NodeId>,
    /// Whether frames of writes are refused unless they hold only deletes.
    pub memory_full: bool,
    /// Groups whose requests are never answered.
    pub mute: BTreeSet<GroupId>,
    /// Each node's address; at first that of node `n` is `node-n`.
    pub addresses: Vec<String>,
    epoch: u64,
    groups: BTreeMap<GroupId, Group>,
    /// The actual owner of each slot.
    owners: Vec<GroupId>,
    /// The owner of each slot in the published map, which may be stale under `slots_move`.
    map: Vec<GroupId>,
    /// The destination of each moving slot. No group serves such a slot.
    on_their_way: BTreeMap<u16, GroupId>,
    /// Slots that were asked for.
    asked: BTreeSet<u16>,
    /// The keys of all groups. They are shared, so a slot move copies nothing.
    pub store: BTreeMap<Vec<u8>, Vec<u8>>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The number of shard map requests.
    pub map_requests: u64,
    /// Frames of writes seen, repetitions included.
    pub write_frames: u64,
    /// Commands that each node has seen in frames of writes, repetitions included.
    pub writes_by_node: BTreeMap<NodeId, usize>,
    /// Frames of reads seen, repetitions included.
    pub read_frames: u64,
    /// Reads executed as part of a frame of writes.
    pub logged_reads: u64,
    /// Requests that came on a connection to another core than their group's.
    pub forwarded: u64,
    /// The number of retried commands that were answered from their session's stored results.
    pub repetitions: u64,
}

impl FakeCluster {
    pub fn new(nodes: u64, groups: u32, seed: u64) -> Self {
        let owner = |slot: u16| GroupId(u32::from(slot) * groups / u32::from(SLOT_COUNT) + 1);
        let owners: Vec<GroupId> = (0..SLOT_COUNT).map(owner).collect();
        let group = |number: u32| Group {
            leader: NodeId(u64::from(number) % nodes + 1),
            members: (1..=nodes).map(NodeId).collect(),
            next_session: 1,
            sessions: BTreeMap::new(),
            index: 0,
        };
        Self {
            random: fastrand::Rng::with_seed(seed),
            nodes,
            smp: 1,
            addresses: (1..=nodes).map(|node| format!("node-{node}")).collect(),
            epoch: 1,
            groups: (0..groups).map(|number| (GroupId(number + 1), group(number))).collect(),
            map: owners.clone(),
            owners,
            ..Self::default()
        }
    }

    /// Registers a new connection to the node at `address`.
    pub fn connect(&mut self, connection: ConnectionId, address: &str) {
        let position = self.addresses.iter().position(|own| own == address);
        let node = NodeId(position.expect("an address of this cluster") as u64 + 1);
        self.connections.insert(connection, Connection { node, ..Connection::default() });
    }

    pub fn disconnect(&mut self, connection: ConnectionId) {
        self.connections.remove(&connection);
    }

    pub fn set_leader(&mut self, group: GroupId, leader: NodeId) {
        self.groups.get_mut(&group).expect("known").leader = leader;
    }

    /// Moves a group's replicas to `members`, and makes the first one the leader.
    pub fn move_group(&mut self, group: GroupId, members: &[NodeId]) {
        self.epoch += 1;
        let group = self.groups.get_mut(&group).expect("known");
        (group.leader, group.members) = (members[0], members.to_vec());
    }

    pub fn end_sessions(&mut self, group: GroupId) {
        self.groups.get_mut(&group).expect("known").sessions.clear();
    }

    pub fn session_count(&self) -> usize {
        self.groups.values().map(|group| group.sessions.len()).sum()
    }

    /// Handles received bytes, and returns the bytes to send back.
    pub fn receive(&mut self, connection: ConnectionId, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        let Some(state) = self.connections.get_mut(&connection) else { return out };
        if self.stopped == Some(state.node) {
            return out;
        }
        state.input.extend_from_slice(bytes);
        let mut input = std::mem::take(&mut state.input);
        let mut taken = 0;
        while let FrameScan::Frame(frame) = scan_frame(&input[taken..], CLIENT_FRAME_BODY_MAX)
            .expect("the client's frames are sound")
        {
            taken += frame.bytes.len();
            self.handle(connection, &frame, &mut out);
        }
        input.consume(taken);
        self.connections.get_mut(&connection).expect("looked up above").input = input;
        out
    }

    fn handle(&mut self, connection: ConnectionId, frame: &Frame<'_>, out: &mut Vec<u8>) {
        let smp = self.smp;
        let state = self.connections.get_mut(&connection).expect("it was heard");
        if frame.kind == FrameKind::ClientHello {
            let hello = ClientHello::parse(frame).expect("a sound hello");
            state.core = ShardMap::core_of_group(hello.group, smp);
            let (protocol, cluster) = (PROTOCOL_VERSION, ClusterId(7));
            let (node, core, refusal) = (state.node, state.core, None);
            return ClientHelloReply { protocol, cluster, node, core, smp, refusal, admin_port: 0 }
                .encode(out);
        }
        let (node, core) = (state.node, state.core);
        let request = parse_request(frame).expect("a sound request");
        if let Some(group) = group_of(&request) {
            self.forwarded += u64::from(ShardMap::core_of_group(group, smp) != core);
            if self.mute.contains(&group) {
                return;
            }
        }
        match request {
            Request::OpenSession { request, group, .. } if self.faults.disks_full => {
                self.reply(node, request, group, out, |_, head, _| head.outcome = Fate::DiskFull);
            }
            Request::Write(batch) if self.faults.disks_full => {
                self.reply(node, batch.request, batch.group, out, |_, head, _| {
                    head.outcome = Fate::DiskFull;
                });
            }
            Request::Map { request } => {
                self.map_requests += 1;
                self.view().encode(request, out);
            }
            Request::OpenSession { request, group, .. } => {
                self.reply(node, request, group, out, |this, head, _| {
                    let group = this.groups.get_mut(&group).expect("known");
                    head.session = SessionId(group.next_session);
                    group.next_session += 1;
                    group.sessions.insert(head.session, BTreeMap::new());
                });
            }
            Request::CloseSession { request, group, session } => {
                self.reply(node, request, group, out, |this, _, _| {
                    this.groups.get_mut(&group).expect("known").sessions.remove(&session);
                });
            }
            Request::Write(batch) => {
                self.write_frames += 1;
                *self.writes_by_node.entry(node).or_default() += batch.len();
                self.reply(node, batch.request, batch.group, out, |this, head, builder| {
                    this.write(&batch, head, builder);
                });
            }
            Request::Read(batch) => {
                self.read_frames += 1;
                self.reply(node, batch.request, batch.group, out, |this, _, builder| {
                    for operation in batch.operations() {
                        this.read(batch.group, &operation, builder);
                    }
                });
            }
        }
    }

    /// Answers one frame for `group`, unless something goes wrong.
    fn reply(
        &mut self,
        node: NodeId,
        request: u64,
        group: GroupId,
        out: &mut Vec<u8>,
        execute: impl FnOnce(&mut Self, &mut ReplyHead, &mut ReplyBuilder),
    ) {
        self.disturb(group);
        let (session, leader, epoch) = (SessionId(0), NodeId(0), self.epoch);
        let mut head = ReplyHead { request, group, outcome: Fate::Ok, session, leader, epoch };
        let mut builder = ReplyBuilder::new();
        let known = self.groups.get(&group).map(|group| (group.leader, &group.members));
        let Some((leader, members)) = known else {
            head.outcome = Fate::WrongGroup;
            return builder.encode_refusal(&head, Some("the group is gone"), out);
        };
        if self.serving_follower == Some(node) {
            head.leader = leader;
            execute(self, &mut head, &mut builder);
        } else if leader != node && !self.all_lead || self.deposed == Some(node) {
            let member = members.contains(&node);
            head.outcome = if member { Fate::NotLeader } else { Fate::WrongGroup };
            head.leader = if self.random.bool() { leader } else { NodeId(0) };
        } else if self.happens(self.faults.refused) {
            let fates = [Fate::Overloaded, Fate::Superseded, Fate::SessionsFull, Fate::WrongGroup];
            head.outcome = fates[self.random.usize(0..fates.len())];
        } else if self.happens(self.faults.doubtful) {
            if self.random.bool() {
                execute(self, &mut head, &mut builder);
            }
            head.outcome = Fate::Unknown;
        } else {
            execute(self, &mut head, &mut builder);
        }
        if head.outcome == Fate::Ok {
            builder.encode(&head, out);
        } else {
            builder.encode_refusal(&head, Some("for a test"), out);
        }
    }

    fn disturb(&mut self, group: GroupId) {
        if self.happens(self.faults.leader_changes) {
            let members = &self.groups[&group].members;
            let leader = members[self.random.usize(0..members.len())];
            self.set_leader(group, leader);
        }
        if self.happens(self.faults.members_change) {
            let mut members: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
            self.random.shuffle(&mut members);
            members.truncate(self.random.usize(1..=members.len()));
            self.move_group(group, &members);
        }
        if self.happens(self.faults.sessions_end) {
            self.end_sessions(group);
        }
        if self.happens(self.faults.slots_move) {
            self.move_some_slot();
        }
    }

    /// Starts or finishes the move of a random slot that clients have used.
    fn move_some_slot(&mut self) {
        let Some(at) = self.asked.len().checked_sub(1) else { return };
        let slot = *self.asked.iter().nth(self.random.usize(0..=at)).expect("in range");
        if self.on_their_way.contains_key(&slot) {
            self.arrive(slot);
        } else {
            let groups: Vec<GroupId> = self.groups.keys().copied().collect();
            let to = groups[self.random.usize(0..groups.len())];
            self.set_out(slot, to);
        }
        if self.random.bool() {
            self.publish();
        }
    }

    /// Starts moving a slot to `group`. Neither the source nor the destination serves it meanwhile.
    pub fn set_out(&mut self, slot: u16, group: GroupId) {
        if self.owners[usize::from(slot)] != group {
            self.on_their_way.insert(slot, group);
        }
    }

    /// Finishes the move of a slot.
    pub fn arrive(&mut self, slot: u16) {
        if let Some(group) = self.on_their_way.remove(&slot) {
            self.owners[usize::from(slot)] = group;
        }
    }

    /// Publishes a new map that includes all moves, finished or not.
    pub fn publish(&mut self) {
        self.epoch += 1;
        self.map.clone_from(&self.owners);
        for (&slot, &group) in &self.on_their_way {
            self.map[usize::from(slot)] = group;
        }
    }

    /// Gives all slots to `group` at once, and removes all other groups.
    pub fn merge_into(&mut self, group: GroupId) {
        self.on_their_way.clear();
        self.owners.fill(group);
        self.groups.retain(|&id, _| id == group);
        self.publish();
    }

    /// Gives each slot to the group after its current owner, wrapping around.
    pub fn rotate_owners(&mut self) {
        let groups: Vec<GroupId> = self.groups.keys().copied().collect();
        for owner in &mut self.owners {
            let at = groups.binary_search(owner).expect("a group");
            *owner = groups[(at + 1) % groups.len()];
        }
    }

    fn happens(&mut self, percent: u32) -> bool {
        self.random.u32(0..100) < percent
    }

    /// Returns the group to redirect to (0 if withheld), or `None` if `group` serves the slot of `key`.
    fn elsewhere(&mut self, group: GroupId, key: &[u8]) -> Option<i64> {
        let slot = Slot::of_key(key).number();
        self.asked.insert(slot);
        let owner = self.owners[usize::from(slot)];
        let named = match self.on_their_way.get(&slot) {
            Some(&to) if group == owner => to,
            None if group == owner => return None,
            _ => owner,
        };
        let said = !self.happens(self.faults.owner_unsaid);
        Some(if said { i64::from(named.0) } else { 0 })
    }

    fn write(&mut self, batch: &WriteBatch<'_>, head: &mut ReplyHead, builder: &mut ReplyBuilder) {
        if self.memory_full && batch.operations().any(|it| it.kind != OperationKind::Delete) {
            head.outcome = Fate::MemoryFull;
            return;
        }
        let id = batch.group;
        let group = self.groups.get_mut(&id).expect("known");
        group.index += 1;
        let index = Index(group.index);
        let Some(mut results) = group.sessions.remove(&batch.session) else {
            head.outcome = Fate::SessionExpired;
            return;
        };
        results.retain(|&sequence, _| sequence >= batch.lowest_awaited.0);
        let is_new = |operation: Operation<'_>| !results.contains_key(&operation.sequence.0);
        let new = batch.operations().filter(|operation| is_new(*operation)).count();
        assert!(!batch.atomic || new == 0 || new == batch.len(), "{new} of {}", batch.len());
        let failure = if batch.atomic && new > 0 { self.dry_run(id, batch) } else { None };
        let mut is_full = false;
        for (position, operation) in (0..).zip(batch.operations()) {
            is_full |= position > 0 && !batch.atomic && self.happens(self.faults.replies_full);
            let sequence = operation.sequence.0;
            let (answer, reply) = if let Some(first) = results.get(&sequence) {
                self.repetitions += 1;
                first.clone()
            } else {
                let (status, number) = match failure {
                    Some((at, status, number)) if at == position || status == Status::WrongSlot => {
                        (status, number)
                    }
                    Some(_) => (Status::Aborted, 0),
                    None if is_full => (Status::WindowExceeded, 0),
                    None => self.apply(id, &operation),
                };
                let has_reply = operation.kind == OperationKind::Call && status == Status::Ok;
                let reply = has_reply.then(|| self.reply_to_get(&operation));
                (Answer { status, number, index, position }, reply)
            };
            if self.faults.replies_left_out > 0 && self.happens(self.faults.replies_left_out) {
                builder.push_write(Answer { status: Status::ReplyFull, ..answer }, None);
            } else {
                builder.push_write(answer, reply.as_deref());
            }
            results.insert(sequence, (answer, reply));
        }
        self.groups.get_mut(&id).expect("known").sessions.insert(batch.session, results);
    }

    /// The reply to `GET`, the only call that is known here.
    fn reply_to_get(&mut self, operation: &Operation<'_>) -> Vec<u8> {
        assert_eq!(arguments_of(operation.value), Some(vec![b"GET", operation.key]));
        self.logged_reads += 1;
        let mut reply = Vec::new();
        let mut writer = Writer::new(&mut reply, Protocol::Resp3);
        match self.store.get(operation.key) {
            Some(value) => writer.bulk(value),
            None => writer.null(),
        }
        reply
    }

    /// Dry-runs an atomic batch, and returns the position and result of the first failing command.
    fn dry_run(&mut self, group: GroupId, batch: &WriteBatch<'_>) -> Option<(u32, Status, i64)> {
        let before = self.store.clone();
        let failure = (0..).zip(batch.operations()).find_map(|(at, operation)| {
            let (status, number) = self.apply(group, &operation);
            let done = matches!(status, Status::Ok | Status::NotFound);
            (!done).then_some((at, status, number))
        });
        self.store = before;
        failure
    }

    fn apply(&mut self, group: GroupId, operation: &Operation<'_>) -> (Status, i64) {
        if let Some(named) = self.elsewhere(group, operation.key) {
            return (Status::WrongSlot, named);
        }
        let absent = operation.flags & FLAG_EXPECT_ABSENT != 0;
        let expected = (!absent).then_some(operation.expected);
        let holds = self.store.get(operation.key).map(Vec::as_slice) == expected;
        match operation.kind {
            OperationKind::Compare if holds => return (Status::Ok, 0),
            OperationKind::Compare => return (Status::CompareFailed, 0),
            // The number encodes one keyspace hit or one miss.
            OperationKind::Call if self.store.contains_key(operation.key) => {
                return (Status::Ok, 1);
            }
            OperationKind::Call => return (Status::Ok, 1 << 32),
            OperationKind::Delete => {
                let held = self.store.remove(operation.key).is_some();
                return if held { (Status::Ok, 1) } else { (Status::NotFound, 0) };
            }
            _ => {}
        }
        let value = self.store.entry(operation.key.to_vec()).or_default();
        match operation.kind {
            OperationKind::Put => {
                operation.value.clone_into(value);
                return (Status::Ok, 0);
            }
            OperationKind::Append => value.extend_from_slice(operation.value),
            OperationKind::Increment => {
                let text = if value.is_empty() { "0" } else { str::from_utf8(value).unwrap_or("") };
                let Ok(old) = text.parse::<i64>() else { return (Status::NotANumber, 0) };
                let delta = operation.value.try_into().map(i64::from_le_bytes);
                let new = old + delta.expect("eight bytes");
                *value = new.to_string().into_bytes();
                return (Status::Ok, new);
            }
            other => panic!("not part of these tests: {other:?}"),
        }
        (Status::Ok, i64::try_from(value.len()).expect("small"))
    }

    fn read(&mut self, group: GroupId, operation: &Operation<'_>, builder: &mut ReplyBuilder) {
        let index = Index(self.groups[&group].index);
        let mut answer = Answer { status: Status::Ok, number: 0, index, position: 0 };
        if let Some(named) = self.elsewhere(group, operation.key) {
            (answer.status, answer.number) = (Status::WrongSlot, named);
            return builder.push(answer, None);
        }
        let value = self.store.get(operation.key);
        if value.is_none() {
            answer.status = Status::NotFound;
        }
        builder.push(answer, value.map(Vec::as_slice));
    }

    fn other_leaders(&self, group: &Group) -> Vec<NodeId> {
        let others = group.members.iter().copied().filter(|member| *member != group.leader);
        others.filter(|&member| self.all_lead && self.deposed != Some(member)).collect()
    }

    fn view(&self) -> ClusterView {
        let nodes = (1..=self.nodes).map(NodeId).zip(&self.addresses);
        let node = |(node, address): (NodeId, &String)| NodeView {
            node,
            client_address: address.clone(),
            smp: if self.smp_unsaid { 0 } else { self.smp },
        };
        let group = |(&group, state): (&GroupId, &Group)| GroupView {
            group,
            members: state.members.clone(),
            leader: state.leader,
            other_leaders: self.other_leaders(state),
        };
        let mut slots: Vec<SlotRun> = Vec::new();
        for (slot, &group) in (0..SLOT_COUNT).zip(&self.map) {
            match slots.last_mut() {
                Some(run) if run.group == group => run.last = slot,
                _ => slots.push(SlotRun { first: slot, last: slot, group }),
            }
        }
        ClusterView {
            cluster: ClusterId(7),
            epoch: self.epoch,
            nodes: nodes.map(node).collect(),
            groups: self.groups.iter().map(group).collect(),
            slots,
        }
    }
}

/// Returns the group that a request addresses, or `None` for a shard map request.
const fn group_of(request: &Request<'_>) -> Option<GroupId> {
    match request {
        Request::Map { .. } => None,
        Request::OpenSession { group, .. } | Request::CloseSession { group, .. } => Some(*group),
        Request::Write(batch) => Some(batch.group),
        Request::Read(batch) => Some(batch.group),
    }
}
