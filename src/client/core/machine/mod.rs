//! [`Core`]: takes commands and events, and hands them to the channels and links.

mod chains;
mod dispatch;
mod links;
mod local;
mod lock_queue;
mod map;
mod pieces;
#[cfg(test)]
mod tests;
mod transfers;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use sunstar_base::collections::VecMap;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::sources::Name;
use sunstar_base::{ClusterId, ConnectionId, GroupId, Micros, PeerCore, Slot, Time};
use sunstar_wire::client::{
    FLAG_LONG_VALUE, OperationKind, Outcome as Fate, ReplyView, parse_reply,
};
use sunstar_wire::frame::{Frame, FrameKind, FrameScan, PROTOCOL_VERSION, scan_frame};
use sunstar_wire::handshake::{ClientHelloReply, is_permanent_refusal};
use sunstar_wire::map::parse_map_reply;

use super::action::Action;
use super::channel::Channel;
use super::link::{LinkPhase, LinkPurpose};
use super::lock_waiters::LockWaiters;
use super::map_fetch::MapFetch;
use super::redirects::SlotRedirects;
use super::shared::{Counters, SharedState};
use super::transfer::PiecewiseTransfers;
use super::unrouted::{Caller, CommandRole, Parked, UnroutedCommand};
use super::wire_fields::{Tail, WireFields, check_batch};
use crate::api::{Command, CommandError, Completion, Credentials, Options, Place, Rejection};

/// One client: its routing, its sessions, its outstanding commands.
#[derive(Debug)]
pub struct Core {
    shared: SharedState,
    credentials: Option<Credentials>,
    /// The cluster that every connection must reach. Zero until the caller or the first map names one.
    cluster: ClusterId,
    /// The number of refused connections since the last successful handshake, and the latest reason.
    connect_refusals: Option<(usize, String)>,
    /// One channel per group that is in the latest map or has outstanding commands. A channel's index never changes.
    channels: Vec<Channel>,
    /// Unused indexes in `channels`, available for new groups.
    free_channel_indexes: Vec<usize>,
    channel_by_group: VecMap<GroupId, usize>,
    /// The channels that may have something to send. `Channel::is_dirty` prevents duplicates.
    dirty_channels: Vec<usize>,
    map_fetch: MapFetch,
    /// The per-slot redirects that override the shard map.
    redirects: SlotRedirects,
    lock_waiters: LockWaiters,
    /// The groups' notifications about scripts (`schema/scripts.md`), taken from replies. `None` unless requested.
    script_notes: Option<Vec<u8>>,
    /// Commands whose slots have no known group: they wait for a map.
    awaiting_map: Vec<UnroutedCommand>,
    /// With `Options::in_order`, the slots in `awaiting_map`. New commands for them also wait, to preserve order.
    unmapped_slots: BTreeSet<Slot>,
    transfers: PiecewiseTransfers,
    last_submit_order: u64,
    /// The ID of the newest ordered command sequence (`Caller::order_stream`), and whether new commands join it.
    last_order_stream: u64,
    keeps_command_order: bool,
    /// Whether each new command must be sent directly after the previous one, in the same frame.
    chains_commands: bool,
    /// The role of each new command. Set by `speculate`.
    submitted_role: CommandRole,
    /// Commands that had to be sent right behind the previous one, but could not be. `take_parked` hands them back.
    parked_commands: VecDeque<Parked>,
    /// Set by `shut_down`. New commands are rejected.
    closing: bool,
    /// The `CloseSession` requests in flight, each with the connection that it was sent on.
    pending_closes: VecMap<u64, ConnectionId>,
}

impl Core {
    /// A client that learns the shard map from any of `seeds` (`host:port`).
    ///
    /// # Panics
    /// If `seeds` is empty.
    pub fn new(seeds: &[String], options: Options) -> Self {
        assert!(!seeds.is_empty(), "a client needs an address to begin with");
        let mut shared = SharedState::new(options);
        let map_fetch = MapFetch::new(seeds, &mut shared.random);
        Self {
            keeps_command_order: shared.options.in_order,
            last_order_stream: 0,
            lock_waiters: LockWaiters::default(),
            script_notes: None,
            shared,
            credentials: None,
            cluster: ClusterId(0),
            connect_refusals: None,
            channels: Vec::new(),
            free_channel_indexes: Vec::new(),
            channel_by_group: VecMap::new(),
            dirty_channels: Vec::new(),
            map_fetch,
            redirects: SlotRedirects::default(),
            awaiting_map: Vec::new(),
            unmapped_slots: BTreeSet::new(),
            transfers: PiecewiseTransfers::default(),
            last_submit_order: 0,
            chains_commands: false,
            submitted_role: CommandRole::Ordinary,
            parked_commands: VecDeque::new(),
            closing: false,
            pending_closes: VecMap::new(),
        }
    }

    /// Submits a command, whose completion will carry `ticket`.
    ///
    /// # Errors
    /// If the command is invalid. No completion follows.
    pub fn submit(
        &mut self,
        now: Time,
        ticket: u64,
        command: Command<'_>,
    ) -> Result<(), CommandError> {
        let mut delta = [0; 8];
        let fields = command.to_wire(&mut delta);
        fields.check_limits()?;
        self.submit_validated(now, ticket, &[fields]);
        Ok(())
    }

    /// [`submit`](Self::submit) for a command whose value may continue with a `Tail`. `slot`, if given, is the
    /// command's, and saves hashing its key. A [long](Self::is_long) command is unordered, regardless of the options.
    /// The sources of a call's scripts are sent only if its group lacks them. The client must not be a restricted user.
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
        let (mut delta, string_max) = ([0; 8], self.transfers.string_bytes_max);
        let mut fields = WireFields { tail, ..command.to_wire(&mut delta) }
            .with_string_length_limit(string_max.as_ref());
        if fields.kind == OperationKind::Get {
            fields.flags = FLAG_LONG_VALUE;
        }
        fields.check_limits()?;
        self.shared.advance_clock(now);
        if self.closing {
            self.shared.completions.reject(ticket, Rejection::Closed);
            return Ok(());
        }
        if fields.fits_frame(self.transfers.piece_threshold) {
            let is_call = fields.kind == OperationKind::Call;
            let stripped =
                is_call.then(|| self.shared.scripts.strip_sources(ticket, fields.value)).flatten();
            let fields =
                WireFields { value: stripped.as_deref().unwrap_or(fields.value), ..fields };
            let caller = self.chained_caller(ticket, fields.kind);
            self.route_new_command(slot.unwrap_or_else(|| fields.slot()), &fields, caller);
        } else {
            self.submit_oversized_commands(ticket, &[fields]);
        }
        Ok(())
    }

    /// Keeps a Lua script's source until the call with `ticket`, which only names the script, completes. Even with its
    /// scripts included, the call must not be so [long](Self::is_long) that it needs pieces.
    #[doc(hidden)]
    pub fn lend_source(&mut self, ticket: u64, name: &Name, source: &Arc<[u8]>) {
        self.shared.scripts.retain(ticket, name, || source.clone());
    }

    /// Submits an atomic batch on keys of one slot. Its completions have consecutive tickets from `ticket` on.
    ///
    /// Each command sees the effects of the earlier ones. If one fails, its outcome gives the reason, and the others
    /// are [aborted](Rejection::Aborted).
    ///
    /// # Errors
    /// If the batch is invalid. No completion follows.
    pub fn submit_multi(
        &mut self,
        now: Time,
        ticket: u64,
        commands: &[Command<'_>],
    ) -> Result<(), CommandError> {
        let mut deltas = vec![[0; 8]; commands.len()];
        let commands = commands.iter().zip(&mut deltas);
        let commands: Vec<_> = commands.map(|(command, delta)| command.to_wire(delta)).collect();
        check_batch(&commands)?;
        self.submit_validated(now, ticket, &commands);
        Ok(())
    }

    pub(crate) fn submit_validated(&mut self, now: Time, ticket: u64, commands: &[WireFields<'_>]) {
        self.shared.advance_clock(now);
        let caller = self.new_caller(ticket);
        if self.closing {
            self.reject_commands(&[UnroutedCommand::new(commands, caller)], Rejection::Closed);
        } else {
            self.submit_in_order(commands, caller);
        }
    }

    /// Sets whether the blocking command `ticket` completes on the server's first reply, even a "still waiting" one.
    #[doc(hidden)]
    pub fn hurry(&mut self, ticket: u64, is_hurried: bool) {
        self.shared.blocked_calls.set_immediate(ticket, is_hurried, &mut self.shared.completions);
    }

    /// Lets the wake-up for `token` complete the renewal `ticket` while that is in flight. This lasts until `hurry` or
    /// `withdraw` is called for the ticket, which must happen before the ticket is used again.
    #[doc(hidden)]
    pub fn mark_renewal(&mut self, ticket: u64, token: u64) {
        self.shared.blocked_calls.mark_renewal((ticket, token.cast_signed()));
    }

    /// Drops a blocking command that is waiting on the server. Returns whether it existed; if so, it never completes.
    #[doc(hidden)]
    pub fn withdraw(&mut self, ticket: u64) -> bool {
        self.shared.blocked_calls.cancel(ticket)
    }

    /// Sets how long past its deadline a blocking command with an unknown outcome is retried.
    #[doc(hidden)]
    pub const fn linger_for(&mut self, span: Micros) {
        self.shared.blocked_calls.grace_period = Some(span);
    }

    /// Makes `operation_timeout` restart whenever a group reports that it is busy with long calls, and for a command
    /// that it puts off behind a full reply.
    #[doc(hidden)]
    pub const fn outwait_long_calls(&mut self) {
        self.shared.waits_while_busy = true;
    }

    /// Sets whether all writes for a group go to one of its leaders, so that they rarely overtake each other.
    #[doc(hidden)]
    pub const fn write_to_one_leader(&mut self, is_enabled: bool) {
        self.shared.writes_to_one_leader = is_enabled;
    }

    pub(crate) const fn operation_timeout(&self) -> Micros {
        self.shared.options.operation_timeout
    }

    /// Returns whether a shard map is known. Commands wait until one is.
    pub const fn is_ready(&self) -> bool {
        self.shared.routing.is_some()
    }

    /// Presents these credentials on new connections.
    pub fn set_credentials(&mut self, credentials: Option<Credentials>) {
        self.credentials = credentials;
    }

    /// Restricts the client to `cluster`. Zero accepts the first cluster that answers.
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

    /// Returns why the last connection was refused, once there are as many refusals as seed addresses.
    pub fn refusal(&self) -> Option<&str> {
        let (count, reason) = self.connect_refusals.as_ref()?;
        (*count >= self.map_fetch.seed_count()).then_some(reason)
    }

    /// Records that a node refused the client, or that the driver rejected a node's certificate.
    pub fn handle_refusal(&mut self, reason: &str) {
        let before = self.connect_refusals.take().map_or(0, |(count, _)| count);
        if before == 0 {
            tracing::warn!(reason, "a connection to a node is refused");
        }
        self.connect_refusals = Some((before + 1, reason.to_owned()));
    }

    /// How many nodes the shard map names.
    pub fn node_count(&self) -> usize {
        self.shared.routing.as_ref().map_or(0, |routing| routing.addresses.len())
    }

    /// Returns the client's cumulative statistics.
    pub const fn counters(&self) -> Counters {
        self.shared.counters
    }

    /// When `handle_timeout` is to be called, if nothing else happens.
    pub const fn deadline(&self) -> Option<Time> {
        self.shared.wake_at
    }

    /// Handles a newly established connection by starting the handshake.
    pub fn handle_connected(&mut self, connection: ConnectionId, now: Time) {
        self.shared.advance_clock(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.send_hello(self.cluster, self.credentials.as_ref());
        self.shared.output_for_send(connection);
    }

    /// Handles the next bytes received on `connection`.
    pub fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.shared.advance_clock(now);
        let Some(link) = self.shared.links.get_mut(&connection) else { return };
        link.last_received_at = self.shared.now;
        // Move the buffer out of the link, because handling a frame may modify or remove the link.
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
            Err(BadFrame) => self.abort_link(connection),
        }
    }

    /// Handles a connection that was closed or could not be established.
    pub fn handle_closed(&mut self, connection: ConnectionId, now: Time) {
        self.shared.advance_clock(now);
        if let Some(link) = self.shared.links.remove(&connection) {
            self.shared.counters.connections_lost += 1;
            self.on_link_lost(connection, link.purpose);
        }
    }

    /// Advances the clock and handles all expired timers.
    pub fn handle_timeout(&mut self, now: Time) {
        self.shared.advance_clock(now);
        if self.shared.wake_at.is_none_or(|wake| self.shared.now < wake) {
            return;
        }
        self.shared.wake_at = None;
        self.shared.complete_due_blocked_calls(self.shared.now);
        self.expire_links();
        self.expire_unrouted();
        self.expire_lock_waiters();
        for position in 0..self.channels.len() {
            self.channels[position].handle_timeouts(&mut self.shared);
            self.mark_channel_dirty(position);
        }
        self.abort_silent_links();
        self.resume_due_reads();
    }

    /// Returns the next I/O action for the driver, if any.
    #[inline]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.transfers.last_piecewise_write = None;
        self.last_order_stream += 1;
        self.shared.poll_count += 1;
        let is_idle = self.shared.actions.is_empty()
            && self.shared.completions.internal_outcomes.is_empty()
            && self.dirty_channels.is_empty()
            && self.shared.unrouted_commands.is_empty()
            && !self.shared.map_stale
            && !self.transfers.may_send_pieces
            && !self.redirects.has_paused_commands();
        if is_idle { None } else { self.next_action() }
    }

    fn next_action(&mut self) -> Option<Action> {
        if self.shared.actions.is_empty() {
            self.flush();
        }
        let action = self.shared.actions.pop_front();
        if let Some(Action::Send { connection }) = action
            && let Some(link) = self.shared.links.get_mut(&connection)
        {
            link.is_send_queued = false;
        }
        action
    }

    /// Returns the next completion, if any. Its value is valid until the next call.
    #[inline]
    pub fn poll_completion(&mut self) -> Option<Completion<'_>> {
        self.shared.scripts.release_for_ticket(self.shared.completions.peek_ticket()?);
        self.shared.completions.pop_oldest()
    }

    /// Whether outcomes are waiting to be taken.
    #[inline]
    pub fn has_completions(&self) -> bool {
        !self.shared.completions.is_empty()
    }

    /// Returns the bytes waiting to be sent on `connection`, or none if it is closed.
    pub fn unsent(&self, connection: ConnectionId) -> &[u8] {
        self.shared.links.get(&connection).map_or(&[], |link| link.unsent())
    }

    /// Records that the driver wrote the first `count` bytes of `unsent`.
    ///
    /// # Panics
    /// If `count` exceeds the length of `unsent`.
    pub fn handle_sent(&mut self, connection: ConnectionId, count: usize) {
        if let Some(link) = self.shared.links.get_mut(&connection) {
            link.consume_output(count);
        }
    }

    /// Removes and returns all unsent bytes of `connection`, treating them as sent.
    #[doc(hidden)]
    pub fn take_unsent(&mut self, connection: ConnectionId) -> Vec<u8> {
        let Some(link) = self.shared.links.get_mut(&connection) else { return Vec::new() };
        link.output.drain(..std::mem::take(&mut link.written_bytes));
        std::mem::take(&mut link.output)
    }

    /// Completes all outstanding commands and starts closing the sessions. Keep driving the client until `is_closed`,
    /// or drop it and let the sessions expire.
    pub fn shut_down(&mut self, now: Time) {
        self.shared.advance_clock(now);
        self.closing = true;
        self.shared.complete_due_blocked_calls(Time(u64::MAX));
        self.reject_unrouted();
        for channel in &mut self.channels {
            self.pending_closes.extend(channel.shut_down(&mut self.shared));
        }
        self.fail_transfers();
    }

    /// Whether nothing more needs to be sent or awaited after `shut_down`.
    pub fn is_closed(&self) -> bool {
        self.closing && self.pending_closes.is_empty()
    }

    fn new_caller(&mut self, ticket: u64) -> Caller {
        self.last_submit_order += u64::from(self.shared.options.in_order);
        let deadline = self.shared.now + self.shared.options.operation_timeout;
        self.last_order_stream += u64::from(!self.keeps_command_order);
        Caller {
            ticket,
            deadline,
            submit_order: self.last_submit_order,
            order_stream: self.last_order_stream,
            follows_previous: false,
            is_call: false,
            role: CommandRole::Ordinary,
        }
    }

    fn mark_channel_dirty(&mut self, position: usize) {
        let channel = &mut self.channels[position];
        channel.reroute_if_group_removed(&mut self.shared);
        if !channel.is_dirty {
            channel.is_dirty = true;
            self.dirty_channels.push(position);
        }
    }

    /// Calls `notify` on every channel, and marks the channel dirty if `notify` returns true.
    fn notify_channels(&mut self, notify: impl Fn(&mut Channel, &mut SharedState) -> bool) {
        for position in 0..self.channels.len() {
            if notify(&mut self.channels[position], &mut self.shared) {
                self.mark_channel_dirty(position);
            }
        }
    }

    fn flush(&mut self) {
        let callers = self.channels.iter_mut().flat_map(Channel::callers_mut);
        self.shared.blocked_calls.complete_renewals(callers, &mut self.shared.completions);
        self.advance_transfers();
        self.route_pending();
        self.leave_unneeded_lock_queues();
        self.advance_transfers();
        self.flush_channels();
        // Pieces go last, so that the other commands of this poll do not wait behind them.
        if std::mem::take(&mut self.transfers.may_send_pieces) {
            self.send_pieces();
            self.flush_channels();
        }
        if !self.closing {
            self.map_fetch.start_if_due(&mut self.shared);
        }
    }

    fn flush_channels(&mut self) {
        for at in 0..self.dirty_channels.len() {
            let position = self.dirty_channels[at];
            let channel = &mut self.channels[position];
            channel.is_dirty = false;
            channel.flush(&mut self.shared);
            if channel.is_removable() {
                self.remove_channel(position);
            }
        }
        self.dirty_channels.clear();
    }

    /// Handles every complete frame in `input`, and returns the number of bytes consumed.
    fn handle_frames(&mut self, connection: ConnectionId, input: &[u8]) -> Result<usize, BadFrame> {
        let mut taken = 0;
        loop {
            match scan_frame(&input[taken..], CLIENT_FRAME_BODY_MAX) {
                Ok(FrameScan::Incomplete { .. }) => return Ok(taken),
                Ok(FrameScan::Frame(frame)) => {
                    taken += frame.bytes.len();
                    self.handle_frame(connection, &frame)?;
                }
                Err(error) => {
                    tracing::debug!(%connection, %error, "unreadable frame from a server");
                    return Err(BadFrame);
                }
            }
        }
    }

    fn handle_frame(
        &mut self,
        connection: ConnectionId,
        frame: &Frame<'_>,
    ) -> Result<(), BadFrame> {
        // An earlier frame in the same read may have closed the connection.
        let Some(link) = self.shared.links.get(&connection) else { return Ok(()) };
        match (link.phase, link.purpose) {
            (LinkPhase::Handshaking, _) => {
                let hello = ClientHelloReply::parse(frame).map_err(|_| BadFrame)?;
                if let Some(reason) = hello.refusal.as_deref().filter(|it| is_permanent_refusal(it))
                {
                    self.handle_refusal(reason);
                    return Err(BadFrame);
                }
                self.check_cluster(hello.cluster)?;
                if hello.refusal.is_some() || hello.protocol != PROTOCOL_VERSION {
                    return Err(BadFrame);
                }
                let peer = PeerCore { node: hello.node, core: hello.core };
                self.on_link_ready(connection, peer, hello.smp)
            }
            (LinkPhase::Ready, LinkPurpose::MapFetch) if frame.kind == FrameKind::MapReply => {
                self.on_map(connection, &parse_map_reply(frame).map_err(|_| BadFrame)?.1)
            }
            (LinkPhase::Ready, LinkPurpose::Commands(_)) if frame.kind == FrameKind::MapReply => {
                let (_, view) = parse_map_reply(frame).map_err(|_| BadFrame)?;
                self.update_lane_leaders(connection, &view);
                Ok(())
            }
            (LinkPhase::Ready, LinkPurpose::Commands(_)) if frame.kind == FrameKind::Reply => {
                let reply = parse_reply(frame).map_err(|_| BadFrame)?;
                let result = self.on_reply(connection, &reply);
                let copy_values = || reply.concatenated_values().to_vec();
                self.shared.completions.attach_value_buffer(copy_values);
                self.advance_transfers();
                result
            }
            _ => Err(BadFrame),
        }
    }

    /// Handles a reply frame. The caller must then attach the reply's values to the completed commands.
    fn on_reply(
        &mut self,
        connection: ConnectionId,
        reply: &ReplyView<'_>,
    ) -> Result<(), BadFrame> {
        if self.closing {
            self.pending_closes.remove(&reply.head.request);
            return Ok(());
        }
        let notifications = self.script_notes.as_mut();
        if let Some(notifications) = notifications.filter(|_| !reply.notes.is_empty()) {
            notifications.extend_from_slice(reply.notes);
        }
        if reply.head.request == 0 && reply.head.outcome != Fate::Overloaded {
            for (row, value) in reply.answers() {
                let SharedState { blocked_calls, completions, .. } = &mut self.shared;
                let place =
                    Place { group: reply.head.group, index: row.index, position: row.position };
                match self.lock_waiters.find_by_token(row.number) {
                    Some(entry_id) => self.wake_lock_waiters(entry_id),
                    None => blocked_calls.complete_served(row.number, place, value, completions),
                }
            }
            // The next flush looks for renewals that these wake-ups complete.
            if let Some(&position) = self.channel_by_group.get(&reply.head.group) {
                self.mark_channel_dirty(position);
            }
            return Ok(());
        }
        // A group without a channel has no outstanding commands, so this reply is stale.
        let Some(&position) = self.channel_by_group.get(&reply.head.group) else { return Ok(()) };
        let channel = &mut self.channels[position];
        if reply.head.request == 0 {
            channel.restart_timeouts_on_busy(connection, &self.shared);
            return Ok(());
        }
        channel.on_reply(connection, reply, &mut self.shared).map_err(|_| BadFrame)?;
        self.mark_channel_dirty(position);
        self.forward_redirected();
        let known = self.shared.routing.as_ref().map_or(0, |routing| routing.epoch);
        if reply.head.epoch > known {
            self.shared.map_stale = true;
            self.map_fetch.on_newer_epoch();
        }
        Ok(())
    }
}

/// The server violated the protocol, so the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BadFrame;
