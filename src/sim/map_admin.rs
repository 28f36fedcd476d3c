//! A simulated operator who changes the shard map during a run: adds and removes groups and nodes, and moves slots.
//!
//! ```text
//!   fault ──▶ task ────asked of any node, again and again──▶ answered: done, or permanently rejected
//!                ▲                                                                            │
//!                └── a drained node or a group that left is taken back, or is removed ────────┘
//! ```
//! A request is retried until it is answered, although an unanswered attempt may have succeeded. After the faults stop,
//! the run waits for all started changes to finish.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use sunstar_base::{CoreId, GroupId, Micros, NodeId, SLOT_COUNT, Slot, Time};
use sunstar_placement::{DEFAULT_REPLICAS, NodeInfo, ShardMap};
use sunstar_reactor::{
    AdminOutcome, GroupError, Input, MasterRequest, PlacementAnswer, PlacementOperation,
    PlacementView,
};

use super::clock::NodeClock;
use super::cluster_spec::node_info;
use super::event::Event;
use super::fault_mix::random_duration;
use super::faults::Fault;
use super::inbox::InboxItem;
use super::node::{MemberState, Node};
use super::process::SimulatedProcess;
use super::world::World;

/// The request ID bit that marks requests to change the shard map.
const MAP_CHANGE_REQUEST_ID_BIT: u64 = 1 << 61;
const REPORT_REQUEST_ID: u64 = 1 << 60;
const RETRY_INTERVAL: Micros = Micros::from_millis(300);
/// The range of the delay before a follow-up change, such as removing a drained node.
const FOLLOW_UP_DELAY: RangeInclusive<Micros> = Micros::from_millis(100)..=Micros::from_secs(8);
const NODE_START_DELAY: RangeInclusive<Micros> = Micros::from_millis(1)..=Micros::from_secs(2);
/// The maximum numbers of nodes and groups that random changes create.
const NODES_MAX: usize = 6;
const GROUPS_MAX: usize = 6;

/// A simulated operator who changes the shard map.
#[derive(Debug)]
pub(super) struct MapAdmin {
    /// The unfinished tasks, by ID.
    tasks: BTreeMap<u64, AdminTask>,
    last_task_id: u64,
    /// Whether the simulated operator's next poll is scheduled. True while any of its tasks is unfinished.
    is_poll_scheduled: bool,
    /// The slots that contain the simulated clients' keys. Random slot moves prefer them.
    slots_with_client_keys: Vec<Slot>,
    confirmed_changes: u64,
    /// The highest epoch in any response from the shard master.
    highest_epoch: u64,
    random: fastrand::Rng,
}

#[derive(Clone, Debug)]
struct AdminTask {
    action: AdminAction,
    not_before: Time,
    attempts: u32,
}

#[derive(Clone, Debug)]
enum AdminAction {
    /// Sends a request to the shard master. A map change is tallied under the given `Fault`; a query has `None`.
    SendRequest(Option<Fault>, PlacementOperation),
    /// Starts an added node as soon as the shard map lists it.
    StartNode(NodeId),
}

impl MapAdmin {
    pub(super) fn new(random: fastrand::Rng) -> Self {
        Self {
            tasks: BTreeMap::new(),
            last_task_id: 0,
            is_poll_scheduled: false,
            slots_with_client_keys: Vec::new(),
            confirmed_changes: 0,
            highest_epoch: 0,
            random,
        }
    }

    /// Whether all admin requests are finished, and no response has reported a shard map newer than `epoch`.
    pub(super) fn is_done(&self, epoch: u64) -> bool {
        self.tasks.is_empty() && self.highest_epoch <= epoch
    }

    fn add_task(&mut self, action: AdminAction, not_before: Time) {
        self.last_task_id += 1;
        self.tasks.insert(self.last_task_id, AdminTask { action, not_before, attempts: 0 });
    }

    fn is_removing_node(&self) -> bool {
        use PlacementOperation::RemoveNode;
        let mut actions = self.tasks.values().map(|task| &task.action);
        actions.any(|it| matches!(it, AdminAction::SendRequest(_, RemoveNode { .. })))
    }
}

impl World {
    /// Registers slots that contain keys, which random moves then prefer.
    pub fn register_slots_with_keys(&mut self, slots: impl IntoIterator<Item = Slot>) {
        self.map_admin.slots_with_client_keys.extend(slots);
    }

    /// Returns the number of map changes that the shard master has confirmed.
    pub fn map_change_count(&self) -> u64 {
        self.map_admin.confirmed_changes
    }

    /// Returns how many times a slot has moved to another group.
    pub fn slot_move_count(&self) -> u64 {
        self.invariants.slot_owners.move_count()
    }

    /// Returns the client addresses of the cluster's nodes.
    pub fn client_addresses(&self) -> Vec<String> {
        self.members().into_iter().map(|id| node_info(id).client_address).collect()
    }

    pub(super) fn describe_admin_tasks(&self) -> Vec<String> {
        let tasks = self.map_admin.tasks.values();
        tasks.map(|it| format!("wanted: {:?}, asked {} times", it.action, it.attempts)).collect()
    }

    pub(super) fn change_map_randomly(&mut self, fault: Fault) {
        let Some(operation) = self.choose_operation(fault) else { return };
        self.edit_map(fault, operation);
    }

    /// Moves a few slots that clients use to a random group.
    pub(super) fn move_slots_with_keys(&mut self) {
        let MapAdmin { random, slots_with_client_keys, .. } = &mut self.map_admin;
        let to = random.choice(&self.env.newest_map.groups).expect("a map has groups").id.base();
        let slots = slots_with_client_keys.iter().map(|slot| (slot.number(), slot.number()));
        let slots = random.choose_multiple(slots, 8);
        self.edit_map(Fault::Move, PlacementOperation::Move { slots, to });
    }

    /// Requests a shard map change, and retries until it is answered.
    pub(super) fn edit_map(&mut self, fault: Fault, operation: PlacementOperation) {
        self.map_admin.add_task(AdminAction::SendRequest(Some(fault), operation), self.env.now);
        self.poll_map_admin();
    }

    /// Sends a report from every running node to the shard master. Returns the responses to the previous reports.
    pub(super) fn send_reports(
        &mut self,
        report_of: impl Fn(&SimulatedProcess, Time) -> MasterRequest,
    ) -> Vec<(NodeId, PlacementView)> {
        let mut views = Vec::new();
        for node in self.nodes.values_mut() {
            for answer in
                node.admin_responses.extract_if(.., |answer| answer.ticket == REPORT_REQUEST_ID)
            {
                if let AdminOutcome::ShardMaster(Ok(view)) = answer.answer {
                    views.push((node.id, view));
                }
            }
            let now = node.time(&self.env);
            let Some(process) = &mut node.process else { continue };
            let request = Box::new(report_of(process, now));
            let input = Input::AskMaster { ticket: REPORT_REQUEST_ID, request };
            process.push_input(&mut self.env, CoreId(0), InboxItem::Input(input));
        }
        views
    }

    /// Whether the shard master has answered all of the simulated operator's requests.
    pub(super) fn admin_tasks_done(&mut self) -> bool {
        self.collect_map_responses();
        self.map_admin.tasks.is_empty()
    }

    /// Makes all pending map changes due at once. Called when the faults stop.
    pub(super) fn expedite_map_changes(&mut self) {
        let now = self.env.now;
        for task in self.map_admin.tasks.values_mut() {
            task.not_before = now;
        }
        // An unanswered shard map change may have been applied, so query the map until all groups have adopted it.
        let query = PlacementOperation::Query { epoch: None };
        self.map_admin.add_task(AdminAction::SendRequest(None, query), now);
        self.poll_map_admin();
    }

    /// Handles the shard master's responses, and sends or retries the due requests.
    pub(super) fn poll_map_admin(&mut self) {
        self.collect_map_responses();
        let now = self.env.now;
        let due = self.map_admin.tasks.iter().filter(|(_, task)| task.not_before <= now);
        let due: Vec<_> = due.map(|(&number, it)| (number, it.action.clone())).collect();
        for (number, action) in due {
            match action {
                AdminAction::SendRequest(_, operation) => self.ask_shard_master(number, operation),
                AdminAction::StartNode(id) => self.start_added_node(number, id),
            }
        }
        let MapAdmin { tasks, is_poll_scheduled, .. } = &mut self.map_admin;
        if !tasks.is_empty() && !std::mem::replace(is_poll_scheduled, true) {
            self.env.schedule_in(RETRY_INTERVAL, Event::PollMapAdmin);
        }
    }

    pub(super) fn on_map_admin_timer(&mut self) {
        self.map_admin.is_poll_scheduled = false;
        self.poll_map_admin();
    }

    /// Sends a request to the shard master through a random running node.
    fn ask_shard_master(&mut self, number: u64, operation: PlacementOperation) {
        let running = self.nodes.values().filter(|node| node.process.is_some());
        let running: Vec<NodeId> =
            running.map(|node| node.id).filter(|&id| self.fault_targets.is_reachable(id)).collect();
        let Some(recipient) = self.map_admin.random.choice(running) else { return };
        self.env.trace.log(self.env.now, || format!("{recipient} is asked for {operation:?}"));
        let ticket = MAP_CHANGE_REQUEST_ID_BIT | number;
        self.send_input(recipient, CoreId(0), Input::Placement { ticket, operation });
        self.map_admin.tasks.get_mut(&number).expect("it is not done").attempts += 1;
    }

    fn collect_map_responses(&mut self) {
        let answers = self.nodes.values_mut().flat_map(|node| {
            node.admin_responses.extract_if(.., |it| it.ticket & MAP_CHANGE_REQUEST_ID_BIT != 0)
        });
        for response in answers.collect::<Vec<_>>() {
            if let AdminOutcome::ShardMaster(answer) = response.answer {
                self.handle_map_response(response.ticket & !MAP_CHANGE_REQUEST_ID_BIT, answer);
            }
        }
    }

    fn handle_map_response(&mut self, number: u64, answer: PlacementAnswer) {
        use GroupError::{NoLeader, NoRoom, NodeDown, NotReady, UnderWay};
        // The task may already be finished, because a retried request can be answered twice.
        let Some(task) = self.map_admin.tasks.remove(&number) else { return };
        let AdminAction::SendRequest(fault, operation) = &task.action else { return };
        match answer {
            Ok(view) if operation.is_query() && !view.has_converged() => {
                self.env.trace.log(self.env.now, || format!("not everybody follows: {view:?}"));
                self.map_admin.tasks.insert(number, task);
            }
            Ok(view) => {
                self.map_admin.highest_epoch = self.map_admin.highest_epoch.max(view.epoch);
                self.map_admin.confirmed_changes += u64::from(fault.is_some());
                self.env.trace.log(self.env.now, || format!("done: {operation:?}"));
                if let Some(fault) = *fault {
                    self.fault_counts.increment(fault);
                }
                self.schedule_follow_up(operation);
            }
            Err(refusal) => {
                self.env.trace.log(self.env.now, || format!("{operation:?}: {refusal:?}"));
                match refusal.reason {
                    NoLeader | NotReady | UnderWay | NodeDown | NoRoom => {
                        self.map_admin.tasks.insert(number, task);
                    }
                    // An earlier attempt made the change, but its response was lost.
                    GroupError::NoChange => self.schedule_follow_up(operation),
                    _ => self.abandon_change(operation),
                }
            }
        }
    }

    /// Cleans up after a change that was permanently rejected.
    fn abandon_change(&mut self, operation: &PlacementOperation) {
        if let PlacementOperation::AddNode { node, .. } = operation {
            self.node_mut(*node).member_state = MemberState::Retired;
        }
    }

    /// Schedules the follow-up to a completed change, such as removing a drained node.
    fn schedule_follow_up(&mut self, operation: &PlacementOperation) {
        let random = &mut self.map_admin.random;
        let delay = self.fault_mix.is_active.then(|| random_duration(random, FOLLOW_UP_DELAY));
        let from = self.env.now + delay.unwrap_or(Micros(0));
        let action = match operation {
            PlacementOperation::AddNode { node, .. } => AdminAction::StartNode(*node),
            PlacementOperation::Drain { node } if random.bool() => {
                let operation = PlacementOperation::Undrain { node: *node };
                AdminAction::SendRequest(Some(Fault::Undrain), operation)
            }
            PlacementOperation::Drain { node } => {
                let operation = PlacementOperation::RemoveNode { node: *node };
                AdminAction::SendRequest(Some(Fault::RemoveNode), operation)
            }
            PlacementOperation::Leave { groups } if random.bool() => {
                let operation = PlacementOperation::Forget { group: groups[0] };
                AdminAction::SendRequest(Some(Fault::Forget), operation)
            }
            PlacementOperation::Leave { groups } if random.bool() => {
                let nodes = self.env.newest_map.nodes.iter().map(|node| node.id);
                let members =
                    random.bool().then(|| random.choose_multiple(nodes, DEFAULT_REPLICAS));
                let operation =
                    PlacementOperation::JoinGroup { group: Some(groups[0]), members, lanes: None };
                AdminAction::SendRequest(Some(Fault::Join), operation)
            }
            PlacementOperation::RemoveNode { node } => return self.retire_node(*node),
            _ => return,
        };
        self.map_admin.add_task(action, from);
    }

    /// Switches off the machine of a removed node.
    fn retire_node(&mut self, id: NodeId) {
        self.env.trace.log(self.env.now, || format!("{id} belongs to the cluster no longer"));
        self.nodes.get_mut(&id).expect("a node of the cluster").retire(&mut self.env);
    }

    /// Starts an added node with the newest map, once that map lists it.
    fn start_added_node(&mut self, number: u64, id: NodeId) {
        let map = ShardMap::clone(&self.env.newest_map);
        let removed = self.node_mut(id).member_state == MemberState::Retired;
        if map.node(id).is_none() && !removed {
            return;
        }
        self.map_admin.tasks.remove(&number);
        let after = random_duration(&mut self.map_admin.random, NODE_START_DELAY);
        let node = self.node_mut(id);
        if node.member_state == MemberState::Joining {
            node.set_join_map(map);
            self.restart_in(after, id);
        }
    }

    /// Picks a random map change of kind `fault`, if one is possible.
    fn choose_operation(&mut self, fault: Fault) -> Option<PlacementOperation> {
        let map = self.env.newest_map.clone();
        let staying = map.groups.iter().map(|group| group.id);
        let staying: Vec<GroupId> = staying.filter(|id| !map.leaving.contains(id)).collect();
        let hosts = map.nodes.iter().map(|node| node.id);
        let hosts: Vec<NodeId> = hosts.filter(|id| !map.draining.contains(id)).collect();
        match fault {
            Fault::Join => {
                let random = self.fault_mix.rng_for(fault);
                let addable = GROUPS_MAX.saturating_sub(map.groups.len()).min(2);
                (addable > 0).then(|| {
                    let groups = random.u32(1..=u32::try_from(addable).expect("a few"));
                    let leaders = u16::try_from(hosts.len().min(DEFAULT_REPLICAS)).expect("a few");
                    let lanes = if random.bool() { random.u16(1..=leaders) } else { 1 };
                    PlacementOperation::Join { groups, lanes }
                })
            }
            Fault::Leave => {
                let group = *self.fault_mix.rng_for(fault).choice(&staying)?;
                (staying.len() > 1).then(|| PlacementOperation::Leave { groups: vec![group] })
            }
            Fault::Move => self.random_slot_move(&map, &staying),
            Fault::AddNode => self.try_add_joining_node(),
            Fault::Drain => {
                let busy = self.map_admin.is_removing_node();
                let node = *self.fault_mix.rng_for(fault).choice(&hosts)?;
                (hosts.len() > DEFAULT_REPLICAS && !busy)
                    .then_some(PlacementOperation::Drain { node })
            }
            other => unreachable!("{other} changes no map by itself"),
        }
    }

    /// Picks slots to move: a few (mostly with keys), half of a group's, a random range, or all.
    fn random_slot_move(
        &mut self,
        map: &ShardMap,
        staying: &[GroupId],
    ) -> Option<PlacementOperation> {
        let named = self.map_admin.slots_with_client_keys.clone();
        let random = self.fault_mix.rng_for(Fault::Move);
        let to = random.choice(staying.iter().copied()).filter(|_| staying.len() > 1)?;
        let any = |random: &mut fastrand::Rng| random.u16(0..SLOT_COUNT);
        let slots = match random.u32(0..10) {
            3 if self.spec.concentrates_slots => {
                return Some(PlacementOperation::Gather { auto: random.bool() });
            }
            4 if self.spec.concentrates_slots => return Some(PlacementOperation::Spread {}),
            0 => {
                let group = map.groups[random.usize(0..map.groups.len())].id;
                let owned: Vec<u16> = map.owned_slots(group).iter().map(Slot::number).collect();
                let half = owned.len().div_ceil(2);
                owned.into_iter().take(half).map(|slot| (slot, slot)).collect()
            }
            1 | 2 => {
                let (one, other) = (any(random), any(random));
                vec![(one.min(other), one.max(other))]
            }
            _ => {
                let count = random.usize(1..=4);
                let chosen = (0..count).map(|_| match random.choice(&named) {
                    Some(slot) if random.u32(0..8) > 0 => slot.number(),
                    _ => any(random),
                });
                chosen.map(|slot| (slot, slot)).collect()
            }
        };
        Some(PlacementOperation::Move { slots, to })
    }

    /// Adds a machine unless the node limit is reached, and returns the operation by which it joins.
    fn try_add_joining_node(&mut self) -> Option<PlacementOperation> {
        let active = self.nodes.values().filter(|node| node.member_state != MemberState::Retired);
        if active.count() >= NODES_MAX {
            return None;
        }
        let smp = self.fault_mix.rng_for(Fault::AddNode).u16(1..=2);
        Some(self.add_joining_node(smp))
    }

    /// Adds a machine with `smp` cores, and returns the operation by which it joins.
    pub(super) fn add_joining_node(&mut self, smp: u16) -> PlacementOperation {
        let id = NodeId(self.nodes.keys().map(|id| id.0).max().unwrap_or_default() + 1);
        let random = self.fault_mix.rng_for(Fault::AddNode);
        let clock = NodeClock::new(Time(0), Micros(random.u64(0..1_000_000_000)));
        let mut seed = random.fork();
        let mut node = Node::new(id, smp, ShardMap::clone(&self.env.newest_map), clock, &mut seed);
        node.member_state = MemberState::Joining;
        self.nodes.insert(id, node);
        join_operation(node_info(id))
    }
}

/// Returns the operation that adds a node whose zone and memory are unknown.
pub(super) fn join_operation(info: NodeInfo) -> PlacementOperation {
    let NodeInfo { id: node, client_address, peer_address } = info;
    PlacementOperation::AddNode { node, client_address, peer_address, zone: None, memory: None }
}
