//! One host's protocol, without I/O: calls, frames and completions go in, and frames, records and jobs come out.
//!
//! A turn is a batch, as in Sunstar's reactor. The driver calls [`Protocol::begin_turn`], passes in everything that has
//! arrived, and calls [`Protocol::finish_turn`]. All groups then share one write, and one frame for each peer.
//!
//! Only the groups that got an input or reached a deadline take part in a turn, so idle groups cost nothing.

pub(crate) mod assembly;
pub(crate) mod calls;
pub(crate) mod codec;
mod context;
pub(crate) mod deadline;
pub(crate) mod export;
pub(crate) mod frame;
mod group;
pub(crate) mod image;
pub(crate) mod jobs;
mod journal;
mod link;
pub(crate) mod machine;
mod outbox;
pub(crate) mod output;
pub(crate) mod panics;
mod payload;
mod peers;
pub(crate) mod roster;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use sunstar_base::{GroupId, Micros, Time, WallTime};

use self::assembly::Assembly;
use self::calls::{Done, Request, Requests};
use self::context::{AddressRule, Context, Stopwatch};
use self::deadline::NEVER;
use self::frame::{Frame, Note, Piece, Sender, Word};
use self::group::{Group, Importing};
use self::jobs::{Job, Report};
use self::outbox::Recipient;
use self::peers::PeerEvent;
use crate::api::config::HostConfig;
use crate::api::error::{ConfigError, Error, Reason};
use crate::api::members::Address;
use crate::parts::{Arrival, FailureDetector, Record};

/// The most groups of which a rumour is kept.
const RUMOURS_MAX: usize = 1 << 16;

/// Election timeouts without a further piece, after which an incomplete note is given up.
const ASSEMBLY_TIMEOUTS: u64 = 30;

/// The room for a turn's commands that is kept after a burst.
const KEPT_COMMAND_BYTES: usize = 1 << 20;

/// All groups of one host.
pub(crate) struct Protocol {
    context: Context,
    assembly: Assembly,
    groups: BTreeMap<GroupId, Group>,
    /// The groups that take part in this turn.
    touched: BTreeSet<GroupId>,
    /// When groups are due. An item is stale unless its time is its group's `armed`.
    timers: BinaryHeap<Reverse<(Time, GroupId)>>,
    /// Who took this host for a member of a group that does not run here. Such a group is not founded again before
    /// that host was asked.
    rumours: BTreeMap<GroupId, Address>,
    /// Set once the host is to stop: who waits for that.
    stopping: Option<Vec<Done<()>>>,
}

impl Protocol {
    pub(crate) fn new(
        config: HostConfig,
        detector: Box<dyn FailureDetector>,
        seed: u64,
        stopwatch: Stopwatch,
        address_rule: AddressRule,
    ) -> Self {
        Self {
            context: Context::new(config, detector, seed, stopwatch, address_rule),
            assembly: Assembly::default(),
            groups: BTreeMap::new(),
            touched: BTreeSet::new(),
            timers: BinaryHeap::new(),
            rumours: BTreeMap::new(),
            stopping: None,
        }
    }

    pub(crate) fn begin_turn(&mut self, now: Time, wall: WallTime) {
        (self.context.now, self.context.wall) = (now, wall);
        (self.context.outbox.now, self.context.outbox.pulse.date) = (now, wall);
    }

    pub(crate) fn take_requests(&mut self, Requests { list, commands }: &mut Requests) {
        list.drain(..).for_each(|request| self.request(request, commands));
        commands.clear();
        commands.shrink_to(KEPT_COMMAND_BYTES);
    }

    fn request(&mut self, request: Request, commands: &[u8]) {
        match request {
            Request::Call(id, call) => match self.groups.get_mut(&id) {
                Some(group) => {
                    group.call(&mut self.context, call, commands);
                    self.touched.insert(id);
                }
                None => call.fail(Error::Rejected(Reason::Stopped)),
            },
            Request::Start(start, done) => match self.check_vacant(start.config.group) {
                Ok(id) => {
                    let rumour = self.rumours.remove(&id);
                    self.insert(id, |context| Group::start(context, *start, rumour, done));
                }
                Err(error) => done(Err(error)),
            },
            Request::Import(import, done) => {
                let vacant = self.check_vacant(import.group);
                match vacant.and_then(|id| Ok((id, Importing::new(&mut self.context, *import)?))) {
                    Ok((id, importing)) => {
                        self.insert(id, |context| Group::import(context, id, importing, done));
                    }
                    Err(error) => done(Err(error)),
                }
            }
            Request::Delete { group, keeps_tombstone, done } => match self.check_vacant(group) {
                Ok(id) => {
                    self.insert(id, |context| Group::delete(context, id, keeps_tombstone, done));
                }
                Err(error) => done(Err(error)),
            },
            Request::Salvage(id, machine, done) => match self.check_vacant(id) {
                Ok(id) => self.insert(id, |context| Group::salvage(context, id, machine, done)),
                Err(error) => done(Err(error)),
            },
            Request::Stop(done) => {
                self.stopping.get_or_insert_default().push(done);
                self.each_group(Group::leave);
            }
        }
    }

    pub(crate) fn arrive(&mut self, arrival: Arrival) {
        if let Arrival::Frame(bytes) = &arrival {
            self.context.received_bytes += bytes.len() as u64;
        }
        match arrival {
            Arrival::Frame(bytes) => match Frame::decode(&bytes) {
                Ok(frame) => self.receive(frame),
                Err(error) => self.context.complain(format_args!("dropped a frame: {error}")),
            },
            Arrival::Disconnected(address) => {
                self.context.peers.disconnected(self.context.now, &address);
                self.tell_peer_events();
            }
        }
    }

    /// The records of the last [`Self::take_records`] are durable.
    pub(crate) fn written(&mut self) {
        self.context.journal.written(self.context.now);
    }

    pub(crate) fn report(&mut self, id: GroupId, mut report: Report) {
        if let Report::Load(loaded @ Ok(None)) = &mut report
            && let Some(error) = self.shared_node(id)
        {
            *loaded = Err(Reason::Config(error));
        }
        let group = self.groups.get_mut(&id).expect("a group outlives its jobs");
        group.report(&mut self.context, report);
        self.touched.insert(id);
    }

    pub(crate) fn finish_turn(&mut self, is_disk_full: bool) {
        let now = self.context.now;
        self.watch_disk(is_disk_full);
        self.watch_peers();
        while let Some(&Reverse((due, id))) = self.timers.peek().filter(|next| next.0.0 <= now) {
            self.timers.pop();
            if let Some(group) = self.groups.get_mut(&id).filter(|group| group.armed == due) {
                group.armed = NEVER;
                self.touched.insert(id);
            }
        }
        // Their jobs may have filled or drained a pipe.
        self.touched.extend(self.context.transfers.groups());
        loop {
            while let Some((id, sequel)) = self.context.journal.take_sequel() {
                if let Some(group) = self.groups.get_mut(&id) {
                    group.resume(&mut self.context, sequel);
                    self.touched.insert(id);
                }
            }
            let Some(id) = self.touched.pop_first() else { break };
            self.advance(id);
        }
        self.context.turn += 1;
    }

    /// The next write, unless one is in flight.
    pub(crate) fn take_records(&mut self) -> Option<Vec<(GroupId, Record)>> {
        self.context.journal.take_records(self.context.now)
    }

    pub(crate) fn take_jobs(&mut self) -> Vec<(GroupId, Job)> {
        std::mem::take(&mut self.context.jobs)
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

    /// When the next turn is due, if nothing arrives.
    pub(crate) fn deadline(&self) -> Time {
        let groups = self.timers.peek().map_or(NEVER, |next| next.0.0);
        let Context { now, journal, peers, election_timeout, heartbeat_interval, .. } =
            &self.context;
        // A storage does not wake its host when it has room again.
        let look_at = if journal.is_full() { *now + *heartbeat_interval } else { NEVER };
        groups.min(peers.deadline()).min(journal.stalls_at(*election_timeout)).min(look_at)
    }

    /// Whether the host was to stop, and all its groups have.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stopping.is_some() && self.groups.is_empty()
    }

    /// Fails all that still waits. Returns who waits for the host's end.
    pub(crate) fn abandon(self, reason: &Reason) -> Vec<Done<()>> {
        for group in self.groups.into_values() {
            group.abandon(reason);
        }
        self.stopping.unwrap_or_default()
    }

    fn check_vacant(&self, id: GroupId) -> Result<GroupId, Error> {
        if self.stopping.is_some() {
            return Err(Error::Rejected(Reason::Stopped));
        }
        if id >= GroupId::END {
            return Err(ConfigError::GroupId { id: id.0, end: GroupId::END.0 }.into());
        }
        if self.groups.contains_key(&id) { Err(ConfigError::Running(id).into()) } else { Ok(id) }
    }

    /// Peers are known by their IDs. So a new group cannot list an ID at another address than a running group does.
    fn shared_node(&self, id: GroupId) -> Option<ConfigError> {
        let founders = self.groups[&id].founders()?.all();
        let is_new = |&(node, at): &_| {
            node != self.context.node() && self.context.peers.address(node) != Some(at)
        };
        founders.filter(is_new).find_map(|(node, given)| {
            let (group, address) = self
                .groups
                .iter()
                .find_map(|(&id, group)| Some((id, group.members()?.address(node)?)))?;
            (address != given).then(|| ConfigError::SharedNode {
                node,
                address: address.clone(),
                group,
            })
        })
    }

    fn insert(&mut self, id: GroupId, make: impl FnOnce(&mut Context) -> Group) {
        self.groups.insert(id, make(&mut self.context));
        self.context.group_count = self.groups.len();
    }

    fn advance(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let due = group.advance(&mut self.context);
        if group.has_ended() {
            self.groups.remove(&id).expect("found just now").finish();
            self.context.group_count = self.groups.len();
        } else if due < group.armed {
            group.armed = due;
            self.timers.push(Reverse((due, id)));
        }
    }

    fn receive(&mut self, Frame { sender, to, notes }: Frame<'_>) {
        let own = self.context.config.node;
        if to.is_some_and(|to| to != own) || sender.node == own {
            let Sender { node, address, .. } = sender;
            let to = to.unwrap_or(own);
            let what = format_args!("dropped a frame from {node} at {address:?} for {to}");
            return self.context.complain(what);
        }
        let pings = notes.iter().any(|(_, note)| matches!(note, Note::Ping(_)));
        let is_peer = self.context.peers.heard(self.context.now, &sender, pings);
        self.tell_peer_events();
        for (id, note) in notes {
            match note {
                Note::Ask { .. } | Note::Blank(_) | Note::Description(_) | Note::Absent => {
                    self.deliver(&sender, id, note);
                }
                _ if !is_peer => {
                    let Sender { node, address, .. } = sender;
                    let what = format_args!("{address:?} claims to be {node}, which is elsewhere");
                    self.context.complain(what);
                }
                Note::Piece(piece) => self.take_piece(sender, &piece),
                Note::Ping(pulse) => {
                    self.context.outbox.answer_ping(sender.node, pulse.as_ref());
                    self.context.peers.take_pulse(self.context.now, sender.node, pulse);
                }
                Note::Pong(pulse) => {
                    self.context.outbox.take_pong(sender.node, pulse.as_ref());
                    self.context.peers.take_pulse(self.context.now, sender.node, pulse);
                    self.context.peers.answered(self.context.now, sender.node);
                    self.tell_peer_events();
                }
                Note::Member { .. } => {
                    self.context.peers.keep(self.context.now, sender.node);
                    self.deliver(&sender, id, note);
                }
            }
        }
    }

    fn take_piece(&mut self, sender: Sender<'_>, piece: &Piece<'_>) {
        let Some(bytes) = self.assembly.add(self.context.now, sender.life, piece) else { return };
        match Frame::decode_notes(&bytes) {
            Ok(mut notes) => {
                notes.retain(|(_, note)| matches!(note, Note::Member { .. }));
                self.receive(Frame { sender, to: None, notes });
            }
            Err(error) => self.context.complain(format_args!("dropped a note: {error}")),
        }
    }

    fn deliver(&mut self, sender: &Sender<'_>, id: GroupId, note: Note<'_>) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.receive(&mut self.context, sender, note);
            self.touched.insert(id);
        } else if let Note::Ask { .. } | Note::Member { .. } = note {
            let is_rumour = matches!(note, Note::Member { word: Word::Raft { .. }, .. });
            if is_rumour && self.rumours.len() < RUMOURS_MAX {
                self.rumours.insert(id, sender.address.into());
            }
            self.context.outbox.reply(sender, id, &Note::Absent);
        }
    }

    fn watch_disk(&mut self, is_full: bool) {
        let Context { now, journal, outbox, election_timeout, config, .. } = &mut self.context;
        journal.review(*now, *election_timeout, is_full);
        let (health, is_slow, node) = (&mut outbox.pulse.health, journal.is_slow(), config.node);
        if (health.is_full, health.is_slow) == (is_full, is_slow) {
            return;
        }
        (health.is_full, health.is_slow) = (is_full, is_slow);
        match (is_full, is_slow) {
            (true, _) => tracing::warn!(%node, "the disk is full: commands are refused"),
            (_, true) => tracing::warn!(%node, "a write of the log has stalled: check the disk"),
            _ => tracing::info!(%node, "the disk works again"),
        }
        self.touched.extend(self.groups.keys());
    }

    fn watch_peers(&mut self) {
        let Context { now, election_timeout, peers, outbox, .. } = &mut self.context;
        if peers.is_roll_call_due(*now) {
            self.assembly.expire(*now - Micros(ASSEMBLY_TIMEOUTS * election_timeout.0));
            outbox.keep_links(|node| peers.address(node).is_some());
            for group in self.groups.values() {
                group.each_member(|node| peers.keep(*now, node));
            }
        }
        for node in peers.take_pings(*now) {
            outbox.ping(node);
        }
        if std::mem::take(&mut peers.has_news) {
            self.touched.extend(self.groups.keys());
        }
        self.tell_peer_events();
    }

    fn tell_peer_events(&mut self) {
        for event in self.context.peers.take_events() {
            self.context.outbox.pulse.health.missed = self.context.peers.missed().collect();
            if let PeerEvent::Down(node) = event {
                self.context.outbox.reset(node);
            }
            self.each_group(|group, context| group.peer_event(context, event));
        }
    }

    fn each_group(&mut self, mut visit: impl FnMut(&mut Group, &mut Context)) {
        for (&id, group) in &mut self.groups {
            visit(group, &mut self.context);
            self.touched.insert(id);
        }
    }
}
