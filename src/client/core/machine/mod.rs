//! [`Core`]: takes commands and events, and hands them to the channels and links.

mod chains;
mod courses;
mod links;
mod local;
mod map;
mod queueing;
#[cfg(test)]
mod tests;
mod transfers;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use sunstar_base::collections::VecMap;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::sources::Name;
use sunstar_base::{ClusterId, ConnectionId, GroupId, Micros, PeerCore, Slot, Time};
use sunstar_wire::client::{OperationKind, Outcome as Fate, ReplyView, parse_reply};
use sunstar_wire::frame::{Frame, FrameKind, PROTOCOL_VERSION, Scan, scan};
use sunstar_wire::handshake::{ClientHelloReply, is_lasting_refusal};
use sunstar_wire::map::parse_map_reply;

use super::action::Action;
use super::channel::Channel;
use super::detours::Detours;
use super::fields::{Fields, Tail, check_batch};
use super::link::{Phase, Purpose};
use super::map_fetch::MapFetch;
use super::queued::Queued;
use super::shared::{Counters, Shared};
use super::stray::{Caller, Parked, Stray};
use super::transfer::Transfers;
use crate::api::{
    Command, CommandError, Completion, Credentials, Evidence, Options, Outcome, Rejection,
};

/// One client: its routing, its sessions, its outstanding commands.
#[derive(Debug)]
pub struct Core {
    shared: Shared,
    credentials: Option<Credentials>,
    /// The cluster that every connection must reach. Zero until the caller or the first map names one.
    cluster: ClusterId,
    /// How often nodes have refused the client since one last let it in, and the last reason.
    refusals: Option<(usize, String)>,
    /// One per group that the newest map lists or that has a command in doubt; a group keeps its
    /// position as long as it has one.
    channels: Vec<Channel>,
    /// Positions in `channels` without a group, to be given to the next ones.
    vacant: Vec<usize>,
    /// A group's position in `channels`.
    by_group: VecMap<GroupId, usize>,
    /// Channels that may have something to send; each at most once, marked by `Channel::queued`.
    to_pump: Vec<usize>,
    map: MapFetch,
    /// Slots for which groups named another group than the map does.
    detours: Detours,
    queued: Queued,
    /// What groups have said of scripts, if the caller wants it.
    script_notes: Option<Vec<u8>>,
    /// Commands whose slots have no known group: they wait for a map.
    unmapped: Vec<Stray>,
    /// With `Options::in_order`, their slots: other commands on these wait too, so as not to overtake them.
    unmapped_slots: BTreeSet<Slot>,
    /// Commands and replies that travel in pieces.
    transfers: Transfers,
    /// The last `Caller::serial` given.
    serial: u64,
    /// The last `Caller::stream` given, and whether new commands get it too.
    stream: u64,
    shares_stream: bool,
    /// New commands follow the one before them.
    is_chaining: bool,
    /// Followers that the caller has yet to take back.
    parked: VecDeque<Parked>,
    /// Set by `shut_down`: nothing is taken any more.
    closing: bool,
    /// Replies to `CloseSession` still awaited: request, and the connection it was sent on.
    farewells: VecMap<u64, ConnectionId>,
}

impl Core {
    /// A client that learns the shard map from any of `seeds` (`host:port`).
    ///
    /// # Panics
    /// If `seeds` is empty.
    pub fn new(seeds: &[String], options: Options) -> Self {
        assert!(!seeds.is_empty(), "a client needs an address to begin with");
        let mut shared = Shared::new(options);
        let map = MapFetch::new(seeds, &mut shared.random);
        Self {
            shares_stream: shared.options.in_order,
            stream: 0,
            queued: Queued::default(),
            script_notes: None,
            shared,
            credentials: None,
            cluster: ClusterId(0),
            refusals: None,
            channels: Vec::new(),
            vacant: Vec::new(),
            by_group: VecMap::new(),
            to_pump: Vec::new(),
            map,
            detours: Detours::default(),
            unmapped: Vec::new(),
            unmapped_slots: BTreeSet::new(),
            transfers: Transfers::default(),
            serial: 0,
            is_chaining: false,
            parked: VecDeque::new(),
            closing: false,
            farewells: VecMap::new(),
        }
    }

    /// Takes a command; its outcome will come with `ticket`.
    ///
    /// # Errors
    /// If no server would accept it; then no outcome will come.
    pub fn submit(
        &mut self,
        now: Time,
        ticket: u64,
        command: Command<'_>,
    ) -> Result<(), CommandError> {
        let mut delta = [0; 8];
        let fields = command.fields(&mut delta);
        fields.check()?;
        self.submit_checked(now, ticket, &[fields]);
        Ok(())
    }

    /// [`submit`](Self::submit) for a command whose value may continue with a `Tail`. `slot`, if given, is the command's,
    /// and saves hashing its key. A [long](Self::is_long) one keeps no order with others, whatever the options say.
    /// The sources of a call's scripts are sent only if its group lacks them.
    ///
    /// # Errors
    /// As `submit`.
    #[doc(hidden)]
    pub fn submit_with_tail(
        &mut self,
        now: Time,
        ticket: u64,
        (command, tail): (Command<'_>, Option<&Tail<'_>>),
        slot: Option<Slot>,
    ) -> Result<(), CommandError> {
        let (mut delta, string_max) = ([0; 8], self.transfers.string_max);
        let fields = Fields { tail, ..command.fields(&mut delta) }.limited(string_max.as_ref());
        fields.check()?;
        self.shared.advance(now);
        if self.closing {
            let outcome = Outcome::Rejected(Rejection::Closed);
            self.shared.completions.failed(ticket, outcome, Evidence::default());
            return Ok(());
        }
        if fields.fits_frame(self.transfers.call_max) {
            let is_call = fields.kind == OperationKind::Call;
            let named =
                is_call.then(|| self.shared.sources.withhold(ticket, fields.value)).flatten();
            let fields = Fields { value: named.as_deref().unwrap_or(fields.value), ..fields };
            let caller = self.chained_caller(ticket, fields.kind);
            self.route_new(slot.unwrap_or_else(|| fields.slot()), &fields, caller);
        } else {
            self.transfer(ticket, &[fields]);
        }
        Ok(())
    }

    /// Holds a source that the call of this ticket names without bringing it, until the call has its outcome. The call must
    /// not be [long](Self::is_long) even with its sources.
    #[doc(hidden)]
    pub fn lend_source(&mut self, ticket: u64, name: &Name, source: &Arc<[u8]>) {
        self.shared.sources.hold(ticket, name, || source.clone());
    }

    /// Takes commands that happen all or not at all, on keys of one slot; the outcome of each will
    /// come, with `ticket` and those that follow it.
    ///
    /// They see what those before them do. If one of them fails, that one's outcome says why, and the
    /// others' that they were [aborted](Rejection::Aborted).
    ///
    /// # Errors
    /// If no server would accept them; then no outcome will come.
    pub fn submit_multi(
        &mut self,
        now: Time,
        ticket: u64,
        commands: &[Command<'_>],
    ) -> Result<(), CommandError> {
        let mut deltas = vec![[0; 8]; commands.len()];
        let commands = commands.iter().zip(&mut deltas);
        let commands: Vec<_> = commands.map(|(command, delta)| command.fields(delta)).collect();
        check_batch(&commands)?;
        self.submit_checked(now, ticket, &commands);
        Ok(())
    }

    /// Takes one command, or an atomic batch, that has passed its checks.
    pub(crate) fn submit_checked(&mut self, now: Time, ticket: u64, commands: &[Fields<'_>]) {
        self.shared.advance(now);
        let caller = self.caller(ticket);
        if self.closing {
            self.reject_all(&[Stray::new(commands, caller)], Rejection::Closed);
        } else {
            self.submit_in_order(commands, caller);
        }
    }

    /// Sets whether a call of `BLOCK` with this ticket completes as soon as it is answered, although its client waits.
    #[doc(hidden)]
    pub fn hurry(&mut self, ticket: u64, is_hurried: bool) {
        self.shared.held.hurry(ticket, is_hurried, &mut self.shared.completions);
    }

    /// Takes back a call of `BLOCK` that was answered and whose client waits. Returns whether it was one; then no outcome comes.
    #[doc(hidden)]
    pub fn withdraw(&mut self, ticket: u64) -> bool {
        self.shared.held.withdraw(ticket)
    }

    /// Sets how long past its deadline a call of `BLOCK` may stay in doubt.
    #[doc(hidden)]
    pub const fn linger_for(&mut self, span: Micros) {
        self.shared.held.lingering = Some(span);
    }

    /// From now on `operation_timeout` starts anew whenever a group says that it is busy with long calls.
    #[doc(hidden)]
    pub const fn outwait_long_calls(&mut self) {
        self.shared.outwaits_long_calls = true;
    }

    pub(crate) const fn operation_timeout(&self) -> Micros {
        self.shared.options.operation_timeout
    }

    /// Whether a shard map is known. Before, commands wait.
    pub const fn is_ready(&self) -> bool {
        self.shared.routing.is_some()
    }

    /// Presents these credentials on new connections.
    pub fn set_credentials(&mut self, credentials: Option<Credentials>) {
        self.credentials = credentials;
    }

    /// Uses no cluster but this one. Zero means the first that answers.
    ///
    /// # Panics
    /// If the client already has a shard map.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        assert!(!self.is_ready(), "the client already uses cluster {:016x}", self.cluster.0);
        self.cluster = cluster;
    }

    /// The cluster that the client uses; zero until one is set or has answered.
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Why the client is not let in, once it was refused as often as it has seeds.
    pub fn refusal(&self) -> Option<&str> {
        let (count, reason) = self.refusals.as_ref()?;
        (*count >= self.map.seed_count()).then_some(reason)
    }

    /// A node has refused the client, or the driver a node's certificate.
    pub fn handle_refusal(&mut self, reason: &str) {
        let before = self.refusals.take().map_or(0, |(count, _)| count);
        if before == 0 {
            tracing::warn!(reason, "a connection to a node is refused");
        }
        self.refusals = Some((before + 1, reason.to_owned()));
    }

    /// How many nodes the shard map names.
    pub fn node_count(&self) -> usize {
        self.shared.routing.as_ref().map_or(0, |routing| routing.addresses.len())
    }

    /// What this client went through.
    pub const fn counters(&self) -> Counters {
        self.shared.counters
    }

    /// When `handle_timeout` is to be called, if nothing else happens.
    pub const fn deadline(&self) -> Option<Time> {
        self.shared.wake_at
    }

    /// The connection stands.
    pub fn handle_connected(&mut self, connection: ConnectionId, now: Time) {
        self.shared.advance(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.greet(self.cluster, self.credentials.as_ref());
        self.shared.output(connection);
    }

    /// Bytes came in, in order.
    pub fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.shared.advance(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.heard_at = self.shared.now;
        // Out of the link, so that handling a frame may change anything, this link included.
        let mut input = std::mem::take(&mut link.input);
        let is_read_in_place = input.is_empty() && bytes.as_ptr().addr().is_multiple_of(8);
        if !is_read_in_place {
            input.extend_from_slice(bytes);
        }
        match self.handle_frames(connection, if is_read_in_place { bytes } else { &input }) {
            Ok(taken) => {
                if is_read_in_place {
                    input.extend_from_slice(&bytes[taken..]);
                } else {
                    input.consume(taken);
                }
                if let Some(link) = self.shared.links.get_mut(&connection) {
                    link.input = input;
                }
            }
            Err(Distrust) => self.give_up(connection),
        }
    }

    /// The connection is gone, or never came to be.
    pub fn handle_closed(&mut self, connection: ConnectionId, now: Time) {
        self.shared.advance(now);
        if let Some(link) = self.shared.links.remove(&connection) {
            self.shared.counters.connections_lost += 1;
            self.after_loss(connection, link.purpose);
        }
    }

    /// Time passed.
    pub fn handle_timeout(&mut self, now: Time) {
        self.shared.advance(now);
        if self.shared.wake_at.is_none_or(|wake| self.shared.now < wake) {
            return;
        }
        self.shared.wake_at = None;
        self.shared.release_held(self.shared.now);
        self.expire_links();
        self.expire_strays();
        self.expire_places();
        for position in 0..self.channels.len() {
            self.channels[position].expire(&mut self.shared);
            self.queue(position);
        }
        self.give_up_silent();
        self.resume_transfers();
    }

    /// The next thing to do, if any.
    #[inline]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.transfers.newest = None;
        self.stream += 1;
        let is_idle = self.shared.actions.is_empty()
            && self.shared.completions.steps.is_empty()
            && self.to_pump.is_empty()
            && self.shared.strays.is_empty()
            && !self.shared.map_stale
            && !self.detours.has_waiting();
        if is_idle { None } else { self.next_action() }
    }

    fn next_action(&mut self) -> Option<Action> {
        if self.shared.actions.is_empty() {
            self.pump();
        }
        let action = self.shared.actions.pop_front();
        if let Some(Action::Send { connection }) = action
            && let Some(link) = self.shared.links.get_mut(&connection)
        {
            link.announced = false;
        }
        action
    }

    /// The next outcome, if any; its value is to be read before the next call.
    #[inline]
    pub fn poll_completion(&mut self) -> Option<Completion<'_>> {
        self.shared.sources.release(self.shared.completions.next_ticket()?);
        self.shared.completions.take()
    }

    /// Whether outcomes are waiting to be taken.
    #[inline]
    pub fn has_completions(&self) -> bool {
        !self.shared.completions.is_empty()
    }

    /// What is to be sent on `connection`; empty if it is gone.
    pub fn unsent(&self, connection: ConnectionId) -> &[u8] {
        self.shared.links.get(&connection).map_or(&[], |link| link.unsent())
    }

    /// The first `count` bytes of `unsent` went out.
    ///
    /// # Panics
    /// If there were fewer: a bug of the driver's.
    pub fn handle_sent(&mut self, connection: ConnectionId, count: usize) {
        if let Some(link) = self.shared.links.get_mut(&connection) {
            link.consume(count);
        }
    }

    /// Takes all of `unsent`, as if it went out.
    #[doc(hidden)]
    pub fn take_unsent(&mut self, connection: ConnectionId) -> Vec<u8> {
        let Some(link) = self.shared.links.get_mut(&connection) else { return Vec::new() };
        link.output.drain(..std::mem::take(&mut link.sent));
        std::mem::take(&mut link.output)
    }

    /// Ends the client: everything outstanding gets an outcome, and the groups are asked to forget
    /// its sessions. Drive it on until `is_closed`, or drop it and let the sessions expire.
    pub fn shut_down(&mut self, now: Time) {
        self.shared.advance(now);
        self.closing = true;
        self.shared.release_held(Time(u64::MAX));
        self.reject_strays();
        for channel in &mut self.channels {
            self.farewells.extend(channel.shut_down(&mut self.shared));
        }
        self.end_transfers();
    }

    /// Whether nothing more needs to be sent or awaited after `shut_down`.
    pub fn is_closed(&self) -> bool {
        self.closing && self.farewells.is_empty()
    }

    fn caller(&mut self, ticket: u64) -> Caller {
        self.serial += u64::from(self.shared.options.in_order);
        let deadline = self.shared.now + self.shared.options.operation_timeout;
        self.stream += u64::from(!self.shares_stream);
        Caller {
            ticket,
            deadline,
            serial: self.serial,
            stream: self.stream,
            follows: false,
            is_call: false,
        }
    }

    fn queue(&mut self, position: usize) {
        let channel = &mut self.channels[position];
        channel.hand_back(&mut self.shared);
        if !channel.queued {
            channel.queued = true;
            self.to_pump.push(position);
        }
    }

    fn pump(&mut self) {
        self.advance_transfers();
        self.route_strays();
        self.leave_used_places();
        self.advance_transfers();
        for at in 0..self.to_pump.len() {
            let position = self.to_pump[at];
            let channel = &mut self.channels[position];
            channel.queued = false;
            channel.pump(&mut self.shared);
            if channel.is_over() {
                self.vacate(position);
            }
        }
        self.to_pump.clear();
        if !self.closing {
            self.map.pump(&mut self.shared);
        }
    }

    /// Handles every whole frame of `input`; how many bytes these were.
    fn handle_frames(&mut self, connection: ConnectionId, input: &[u8]) -> Result<usize, Distrust> {
        let mut taken = 0;
        loop {
            match scan(&input[taken..], CLIENT_FRAME_BODY_MAX) {
                Ok(Scan::Incomplete { .. }) => return Ok(taken),
                Ok(Scan::Frame(frame)) => {
                    taken += frame.bytes.len();
                    self.handle_frame(connection, &frame)?;
                }
                Err(error) => {
                    tracing::debug!(%connection, %error, "unreadable frame from a server");
                    return Err(Distrust);
                }
            }
        }
    }

    fn handle_frame(
        &mut self,
        connection: ConnectionId,
        frame: &Frame<'_>,
    ) -> Result<(), Distrust> {
        // A frame before it may have closed the connection.
        let Some(link) = self.shared.links.get(&connection) else { return Ok(()) };
        match (link.phase, link.purpose) {
            (Phase::Greeting, _) => {
                let hello = ClientHelloReply::parse(frame).map_err(|_| Distrust)?;
                if let Some(reason) = hello.refusal.as_deref().filter(|it| is_lasting_refusal(it)) {
                    self.handle_refusal(reason);
                    return Err(Distrust);
                }
                self.check_cluster(hello.cluster)?;
                if hello.refusal.is_some() || hello.protocol != PROTOCOL_VERSION {
                    return Err(Distrust);
                }
                self.on_ready(
                    connection,
                    PeerCore { node: hello.node, core: hello.core },
                    hello.smp,
                )
            }
            (Phase::Ready, Purpose::Map) if frame.kind == FrameKind::MapReply => {
                self.on_map(connection, &parse_map_reply(frame).map_err(|_| Distrust)?.1)
            }
            (Phase::Ready, Purpose::Commands(_)) if frame.kind == FrameKind::MapReply => {
                self.on_leaders(connection, &parse_map_reply(frame).map_err(|_| Distrust)?.1);
                Ok(())
            }
            (Phase::Ready, Purpose::Commands(_)) if frame.kind == FrameKind::Reply => {
                let reply = parse_reply(frame).map_err(|_| Distrust)?;
                let result = self.on_reply(connection, &reply);
                self.shared.completions.supply(|| reply.values().to_vec());
                self.advance_transfers();
                result
            }
            _ => Err(Distrust),
        }
    }

    /// The caller then supplies the reply's values to the completions.
    fn on_reply(
        &mut self,
        connection: ConnectionId,
        reply: &ReplyView<'_>,
    ) -> Result<(), Distrust> {
        if self.closing {
            self.farewells.remove(&reply.head.request);
            return Ok(());
        }
        if let Some(notes) = self.script_notes.as_mut().filter(|_| !reply.notes.is_empty()) {
            notes.extend_from_slice(reply.notes);
        }
        if reply.head.request == 0 && reply.head.outcome != Fate::Overloaded {
            for (row, value) in reply.answers() {
                match self.queued.of_token(row.number) {
                    Some(place) => self.take_turn(place),
                    None => self.shared.held.serve(row.number, value, &mut self.shared.completions),
                }
            }
            return Ok(());
        }
        // Nothing is in doubt in a group that has no channel: the answer comes too late.
        let Some(&position) = self.by_group.get(&reply.head.group) else { return Ok(()) };
        let channel = &mut self.channels[position];
        if reply.head.request == 0 {
            channel.on_busy(connection, &self.shared);
            return Ok(());
        }
        channel.on_reply(connection, reply, &mut self.shared).map_err(|_| Distrust)?;
        self.queue(position);
        self.send_on();
        let known = self.shared.routing.as_ref().map_or(0, |routing| routing.epoch);
        if reply.head.epoch > known {
            self.shared.map_stale = true;
            self.map.note_newer_epoch();
        }
        Ok(())
    }
}

/// The other end of a connection does not speak as it should.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Distrust;
