//! One host's protocol, without I/O: calls, frames and completions go in, and frames, records and jobs come out.
//!
//! Each event-loop *turn* processes a batch of inputs, as in Sunstar's reactor. The driver calls
//! [`Protocol::begin_turn`], passes in everything that has arrived, and calls [`Protocol::finish_turn`]. All groups
//! then share one write, and one frame for each peer.
//!
//! Only the groups that got an input or reached a deadline take part in a turn, so idle groups cost nothing.

pub(crate) mod calls;
pub(crate) mod codec;
mod context;
pub(crate) mod deadline;
pub(crate) mod export;
pub(crate) mod frame;
mod group;
pub(crate) mod jobs;
mod journal;
mod link;
pub(crate) mod machine;
mod outbox;
pub(crate) mod output;
pub(crate) mod panics;
mod payload;
mod peers;
pub(crate) mod reassembly;
pub(crate) mod roster;
pub(crate) mod session_record;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod trail_part;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use sunstar_base::{GroupId, Micros, Time, WallTime};

use self::calls::{Callback, Request, RequestBatch};
use self::context::{AddressValidator, ClockReader, Context};
use self::deadline::NEVER;
use self::frame::{Fragment, Frame, GroupMsg, HostMsg, SenderInfo};
use self::group::{Group, Importer};
use self::jobs::{Job, JobResult};
use self::outbox::Recipient;
use self::peers::PeerEvent;
use self::reassembly::Reassembler;
use crate::api::config::HostConfig;
use crate::api::error::{ConfigError, Error, Reason};
use crate::api::members::Address;
use crate::parts::{Arrival, FailureDetector, Record};

const MEMBER_HINTS_MAX: usize = 1 << 16;

/// The number of election timeouts without a new fragment, after which an incomplete message is discarded.
const REASSEMBLY_ELECTION_TIMEOUTS: u64 = 30;

/// The capacity that the command buffer keeps between event-loop turns.
const COMMAND_BUFFER_BYTES: usize = 1 << 20;

/// The protocol state of all groups on one host.
pub(crate) struct Protocol {
    context: Context,
    reassembler: Reassembler,
    groups: BTreeMap<GroupId, Group>,
    /// The groups to advance in this event-loop turn.
    dirty_groups: BTreeSet<GroupId>,
    /// The groups' deadlines. An item is stale unless its time equals its group's `timer_deadline`.
    timers: BinaryHeap<Reverse<(Time, GroupId)>>,
    /// For each group that does not run here, a host that sent Raft messages for it. The group may thus exist already,
    /// so that host must be asked before the group is created here.
    member_hints: BTreeMap<GroupId, Address>,
    /// The callers that wait for the host to stop. `Some` once a stop was requested.
    stop_waiters: Option<Vec<Callback<()>>>,
}

impl Protocol {
    pub(crate) fn new(
        config: HostConfig,
        detector: Box<dyn FailureDetector>,
        seed: u64,
        stopwatch: ClockReader,
        address_rule: AddressValidator,
    ) -> Self {
        Self {
            context: Context::new(config, detector, seed, stopwatch, address_rule),
            reassembler: Reassembler::default(),
            groups: BTreeMap::new(),
            dirty_groups: BTreeSet::new(),
            timers: BinaryHeap::new(),
            member_hints: BTreeMap::new(),
            stop_waiters: None,
        }
    }

    pub(crate) fn begin_turn(&mut self, now: Time, wall: WallTime) {
        (self.context.now, self.context.wall_time) = (now, wall);
        (self.context.outbox.now, self.context.outbox.own_ping_info.wall_time) = (now, wall);
    }

    pub(crate) fn handle_requests(
        &mut self,
        RequestBatch { requests, command_bytes }: &mut RequestBatch,
    ) {
        requests.drain(..).for_each(|request| self.handle_request(request, command_bytes));
        command_bytes.clear();
        command_bytes.shrink_to(COMMAND_BUFFER_BYTES);
    }

    fn handle_request(&mut self, request: Request, commands: &[u8]) {
        match request {
            Request::ForGroup(id, call) => match self.groups.get_mut(&id) {
                Some(group) => {
                    group.handle_call(&mut self.context, call, commands);
                    self.dirty_groups.insert(id);
                }
                None => call.fail(Error::Rejected(Reason::Stopped)),
            },
            Request::Start(start, done) => match self.check_can_start(start.config.group) {
                Ok(id) => {
                    let hint = self.member_hints.remove(&id);
                    self.insert(id, |context| Group::start(context, *start, hint, done));
                }
                Err(error) => done(Err(error)),
            },
            Request::ImportGroup(import, done) => {
                let vacant = self.check_can_start(import.group);
                match vacant.and_then(|id| Ok((id, Importer::new(&mut self.context, *import)?))) {
                    Ok((id, importing)) => {
                        self.insert(id, |context| Group::import(context, id, importing, done));
                    }
                    Err(error) => done(Err(error)),
                }
            }
            Request::DeleteGroup { group, keeps_tombstone, on_done } => {
                match self.check_can_start(group) {
                    Ok(id) => self.insert(id, |it| Group::delete(it, id, keeps_tombstone, on_done)),
                    Err(error) => on_done(Err(error)),
                }
            }
            Request::SalvageGroup(id, machine, done) => match self.check_can_start(id) {
                Ok(id) => self.insert(id, |context| Group::salvage(context, id, machine, done)),
                Err(error) => done(Err(error)),
            },
            Request::Stop(done) => {
                self.stop_waiters.get_or_insert_default().push(done);
                self.for_each_group(Group::begin_stop);
            }
        }
    }

    pub(crate) fn handle_arrival(&mut self, arrival: Arrival) {
        if let Arrival::Frame(bytes) = &arrival {
            self.context.received_bytes += bytes.len() as u64;
        }
        match arrival {
            Arrival::Frame(bytes) => match Frame::decode(&bytes) {
                Ok(frame) => self.receive(frame),
                Err(error) => self.context.warn_throttled(format_args!("dropped a frame: {error}")),
            },
            Arrival::Disconnected(address) => {
                self.context.peers.record_disconnect(self.context.now, &address);
                self.dispatch_peer_events();
            }
        }
    }

    /// Reports that the records from the last [`Self::take_log_records`] are durable.
    pub(crate) fn write_completed(&mut self) {
        self.context.write_queue.write_completed(self.context.now, self.context.election_timeout);
    }

    pub(crate) fn job_completed(&mut self, id: GroupId, mut report: JobResult) {
        if let JobResult::LoadGroup(loaded @ Ok(None)) = &mut report
            && let Some(error) = self.address_conflict(id)
        {
            *loaded = Err(Reason::Config(error));
        }
        let group = self.groups.get_mut(&id).expect("a group outlives its jobs");
        group.job_completed(&mut self.context, report);
        self.dirty_groups.insert(id);
    }

    /// Whether a group has stopped, and waits no longer for its state machine's snapshots.
    pub(crate) fn has_abandoned_snapshots(&self, id: GroupId) -> bool {
        self.context.now >= self.groups[&id].abandons_snapshots_at
    }

    pub(crate) fn finish_turn(&mut self, is_disk_full: bool) {
        let now = self.context.now;
        self.update_disk_health(is_disk_full);
        self.poll_peers();
        while let Some(&Reverse((due, id))) = self.timers.peek().filter(|next| next.0.0 <= now) {
            self.timers.pop();
            if let Some(group) = self.groups.get_mut(&id).filter(|it| it.timer_deadline == due) {
                group.timer_deadline = NEVER;
                self.dirty_groups.insert(id);
            }
        }
        // Poll the groups that transfer snapshots, because their background jobs may have produced or consumed chunks.
        self.dirty_groups.extend(self.context.transfers.groups());
        loop {
            while let Some((id, action)) = self.context.write_queue.pop_ready_action() {
                if let Some(group) = self.groups.get_mut(&id) {
                    group.on_log_written(&mut self.context, action);
                    self.dirty_groups.insert(id);
                }
            }
            let Some(id) = self.dirty_groups.pop_first() else { break };
            self.advance_group(id);
        }
        self.context.turn_count += 1;
    }

    /// Takes the records for the next log write, unless a write is already in flight.
    pub(crate) fn take_log_records(&mut self) -> Option<Vec<(GroupId, Record)>> {
        let Context { now, write_queue, election_timeout, .. } = &mut self.context;
        write_queue.take_records(*now).inspect(|_| write_queue.watch_write(*now, *election_timeout))
    }

    pub(crate) fn take_jobs(&mut self) -> Vec<(GroupId, Job)> {
        std::mem::take(&mut self.context.jobs_to_start)
    }

    pub(crate) fn send_frames(&mut self, mut send: impl FnMut(&Address, Vec<u8>)) {
        let Context { outbox, peers, sent_bytes, .. } = &mut self.context;
        for (recipient, frame) in outbox.take_frames() {
            let address = match &recipient {
                Recipient::Node(node) => peers.address(*node),
                Recipient::Address(address) => Some(address),
            };
            if let Some(address) = address {
                *sent_bytes += frame.len() as u64;
                send(address, frame);
            }
        }
    }

    /// Returns when the protocol must next be polled if no input arrives.
    pub(crate) fn deadline(&self) -> Time {
        let groups = self.timers.peek().map_or(NEVER, |next| next.0.0);
        let Context { now, write_queue, peers, heartbeat_interval, .. } = &self.context;
        // Poll while the disk is full, because the storage does not wake the host when space is free again.
        let poll_at = if write_queue.is_disk_full() { *now + *heartbeat_interval } else { NEVER };
        groups.min(peers.deadline()).min(write_queue.stall.deadline().unwrap_or(NEVER)).min(poll_at)
    }

    /// Whether a stop was requested and all groups have stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stop_waiters.is_some() && self.groups.is_empty()
    }

    /// Fails all pending requests. Returns the callbacks that wait for the host to stop.
    pub(crate) fn abort(self, reason: &Reason) -> Vec<Callback<()>> {
        for group in self.groups.into_values() {
            group.abort(reason);
        }
        self.stop_waiters.unwrap_or_default()
    }

    fn check_can_start(&self, id: GroupId) -> Result<GroupId, Error> {
        if self.stop_waiters.is_some() {
            return Err(Error::Rejected(Reason::Stopped));
        }
        if id >= GroupId::END {
            return Err(ConfigError::GroupId { id: id.0, end: GroupId::END.0 }.into());
        }
        if self.groups.contains_key(&id) { Err(ConfigError::Running(id).into()) } else { Ok(id) }
    }

    /// Returns an error if a new group lists a node ID at a different address than a running group does.
    fn address_conflict(&self, id: GroupId) -> Option<ConfigError> {
        let founders = self.groups[&id].founders()?.all();
        let is_new = |&(node, at): &_| {
            node != self.context.node() && self.context.peers.address(node) != Some(at)
        };
        founders.filter(is_new).find_map(|(node, listed)| {
            let mut groups = self.groups.iter();
            let (group, address) =
                groups.find_map(|(&id, group)| Some((id, group.members()?.address(node)?)))?;
            let conflict = || ConfigError::SharedNode { node, address: address.clone(), group };
            (address != listed).then(conflict)
        })
    }

    fn insert(&mut self, id: GroupId, make: impl FnOnce(&mut Context) -> Group) {
        self.groups.insert(id, make(&mut self.context));
        self.context.group_count = self.groups.len();
    }

    fn advance_group(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let due = group.process_pending_input(&mut self.context);
        if group.has_stopped() {
            self.groups.remove(&id).expect("found just now").notify_stopped();
            self.context.group_count = self.groups.len();
        } else if due < group.timer_deadline {
            group.timer_deadline = due;
            self.timers.push(Reverse((due, id)));
        }
    }

    fn receive(&mut self, Frame { sender, to, messages }: Frame<'_>) {
        let own = self.context.config.node;
        if to.is_some_and(|to| to != own) || sender.node == own {
            let SenderInfo { node, address, .. } = sender;
            let to = to.unwrap_or(own);
            let warning = format_args!("dropped a frame from {node} at {address:?} for {to}");
            return self.context.warn_throttled(warning);
        }
        let pings = messages.iter().any(|(_, message)| matches!(message, HostMsg::Ping(_)));
        let is_peer = self.context.peers.record_frame(self.context.now, &sender, pings);
        self.dispatch_peer_events();
        for (id, message) in messages {
            match message {
                HostMsg::Discover { .. }
                | HostMsg::Uninitialized(_)
                | HostMsg::GroupInfo(_)
                | HostMsg::JoinVetoed(_)
                | HostMsg::NotRunning => {
                    self.deliver_to_group(&sender, id, message);
                }
                _ if !is_peer => {
                    let SenderInfo { node, address, .. } = sender;
                    let warning =
                        format_args!("{address:?} claims to be {node}, which is elsewhere");
                    self.context.warn_throttled(warning);
                }
                HostMsg::Fragment(piece) => self.receive_fragment(sender, &piece),
                HostMsg::Ping(info) => {
                    self.context.outbox.answer_ping(sender.node, &info);
                    self.context.peers.record_ping_info(self.context.now, sender.node, info);
                }
                HostMsg::Pong(info) => {
                    self.context.outbox.handle_pong(sender.node, &info);
                    self.context.peers.record_ping_info(self.context.now, sender.node, info);
                    self.context.peers.record_pong(self.context.now, sender.node);
                    self.dispatch_peer_events();
                }
                HostMsg::Group { .. } => {
                    self.context.peers.refresh_peer(self.context.now, sender.node);
                    self.deliver_to_group(&sender, id, message);
                }
            }
        }
    }

    fn receive_fragment(&mut self, sender: SenderInfo<'_>, piece: &Fragment<'_>) {
        let reassembled = self.reassembler.add(self.context.now, sender.boot_id, piece);
        let Some(bytes) = reassembled else { return };
        match Frame::decode_messages(&bytes) {
            Ok(mut messages) => {
                messages.retain(|(_, message)| matches!(message, HostMsg::Group { .. }));
                self.receive(Frame { sender, to: None, messages });
            }
            Err(error) => self.context.warn_throttled(format_args!("dropped a note: {error}")),
        }
    }

    fn deliver_to_group(&mut self, sender: &SenderInfo<'_>, id: GroupId, message: HostMsg<'_>) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.receive(&mut self.context, sender, message);
            self.dirty_groups.insert(id);
        } else if let HostMsg::Discover { .. } | HostMsg::Group { .. } = message {
            let is_hint = matches!(message, HostMsg::Group { body: GroupMsg::Raft { .. }, .. });
            if is_hint && self.member_hints.len() < MEMBER_HINTS_MAX {
                self.member_hints.insert(id, sender.address.into());
            }
            self.context.outbox.reply(sender, id, &HostMsg::NotRunning);
        }
    }

    fn update_disk_health(&mut self, is_full: bool) {
        let Context { now, write_queue, outbox, election_timeout, config, .. } = &mut self.context;
        write_queue.update_health(*now, *election_timeout, is_full);
        let (health, is_slow, node) =
            (&mut outbox.own_ping_info.health, write_queue.is_disk_slow(), config.node);
        if (health.is_disk_full, health.is_disk_slow) == (is_full, is_slow) {
            return;
        }
        (health.is_disk_full, health.is_disk_slow) = (is_full, is_slow);
        match (is_full, is_slow) {
            (true, _) => tracing::warn!(%node, "the disk is full: commands are refused"),
            (_, true) => tracing::warn!(%node, "a write of the log has stalled: check the disk"),
            _ => tracing::info!(%node, "the disk works again"),
        }
        self.dirty_groups.extend(self.groups.keys());
    }

    fn poll_peers(&mut self) {
        let Context { now, election_timeout, peers, outbox, .. } = &mut self.context;
        if peers.is_refresh_due(*now) {
            self.reassembler
                .expire(*now - Micros(REASSEMBLY_ELECTION_TIMEOUTS * election_timeout.0));
            outbox.retain_links(|node| peers.address(node).is_some());
            for group in self.groups.values() {
                group.for_each_peer(|node| peers.refresh_peer(*now, node));
            }
        }
        for node in peers.take_pings(*now) {
            outbox.ping(node);
        }
        if std::mem::take(&mut peers.health_changed) {
            self.dirty_groups.extend(self.groups.keys());
        }
        self.dispatch_peer_events();
    }

    fn dispatch_peer_events(&mut self) {
        for event in self.context.peers.take_events() {
            self.context.outbox.own_ping_info.health.unreachable_peers =
                self.context.peers.unreachable_nodes().collect();
            if let PeerEvent::Down(node) = event {
                self.context.outbox.reset_link(node);
            }
            self.for_each_group(|group, context| group.on_peer_event(context, event));
        }
    }

    fn for_each_group(&mut self, mut visit: impl FnMut(&mut Group, &mut Context)) {
        for (&id, group) in &mut self.groups {
            visit(group, &mut self.context);
            self.dirty_groups.insert(id);
        }
    }
}
