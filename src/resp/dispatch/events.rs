//! The events that the driver reports to a gateway, and the questions that it asks.

use std::net::SocketAddr;

use sunstar_acl::LoginError;
use sunstar_base::{
    AlignedBuf, Change, ClusterVersion, ConnectionId, CoreId, Micros, PeerCore, Time,
};
use sunstar_txn::Unfinished;
use sunstar_wire::client::ReplyHead;
use sunstar_wire::pubsub::{ToBroker, ToGateway};

use crate::blocking::{release_record, unblock_clients};
use crate::commands::{announce_changes, serve_batch};
use crate::connection::{Client, Connection, Ending};
use crate::context::{CutReason, Loading, Output};
use crate::gateway::Gateway;
use crate::node::{Assignment, Mode, NodeFigures, Parameter, Stamp, View};
use crate::plan::{CrossGroup, Order};
use crate::planted::{PlantedBug, is_planted};
use crate::routing::end_wait_across;
use crate::stats::{CrossTotals, Totals};

impl Gateway {
    /// Takes a new view of the cluster.
    pub fn see(&mut self, view: View) {
        self.cx.stats.peak_bytes = self.cx.stats.peak_bytes.max(view.figures.state_bytes);
        self.sentinel.see(&self.cx, &view);
        let before = std::mem::replace(&mut self.cx.view, view).map;
        if before.epoch != self.cx.view.map.epoch {
            if before.nodes.iter().any(|node| self.cx.view.map.node(node.id) != Some(node)) {
                self.cx.calls.core.refresh_map();
            }
            self.cx.has_one_owner = self.cx.view.has_one_owner();
            self.pubsub.release_shard_channels(&mut self.cx);
        }
        let view = &self.cx.view;
        self.cx.outages.see(view);
        self.cx.calls.core.see_leaders(&|group| view.leader(group), &|node| view.is_up(node));
    }

    /// Sets the cluster version that is in force, or will be in a moment. Until then the gateway assumes the newest.
    pub fn see_version(&mut self, version: ClusterVersion) {
        self.cx.rules = version.rules();
        self.cx.calls.core.mark_chains(self.cx.rules.stops_chains());
        let own = PeerCore { node: self.cx.view.node, core: CoreId(self.cx.settings.core) };
        self.cx
            .calls
            .core
            .limit_links(self.cx.rules.relays_hang_ups().then_some(own), self.cx.settings.smp);
    }

    /// Sets the initial values of `proto-max-bulk-len` and `client-query-buffer-limit`.
    pub fn limit_sizes(&mut self, argument_max: u64, command_max: u64) {
        let limits = [(Parameter::ArgumentMax, argument_max), (Parameter::QueryMax, command_max)];
        for (parameter, bytes) in limits {
            let (value, stamp) = (bytes.cast_signed(), Stamp(Time(0), 0));
            self.cx.change_parameter(Assignment { parameter, value, stamp, is_own: false });
        }
    }

    /// Has calls of more than `call_max` bytes staged, in pieces of as little as `piece_min`: for tests. A blocking
    /// command must fit.
    ///
    /// Does nothing while calls wait that were found short. Staged after all, they would lose their order.
    pub fn shrink_pieces(&mut self, call_max: usize, piece_min: usize) {
        if self.router.is_idle() {
            self.cx.calls.core.shrink_pieces(call_max, piece_min);
        }
    }

    /// Learns how many bytes of long commands and replies the node's other cores hold, and returns how many this one does.
    pub fn share_budget(&mut self, elsewhere: usize) -> usize {
        self.cx.budget.elsewhere = elsewhere;
        self.cx.budget.used()
    }

    /// Learns whether another core lacks room in the budget for long commands and replies, and returns whether this one does.
    pub fn share_want(&mut self, elsewhere: bool) -> bool {
        self.cx.flow.is_wanted_elsewhere = elsewhere;
        self.cx.lacks_room()
    }

    /// Whether [`begin_turn`](Self::begin_turn) has something to go on with.
    pub fn wants_turn(&self) -> bool {
        self.cx.has_next_turn()
    }

    /// Lets long commands and replies take their next step. Optional: every tick does the same.
    pub fn begin_turn(&mut self, now: Time) {
        self.cx.advance(now);
        self.cx.begin_turn();
        self.router.sequencer.tick(self.cx.now);
    }

    /// When pipelines stop waiting for each other. That may be sooner than the next tick, and [`begin_turn`](Self::begin_turn) suffices.
    #[inline]
    pub const fn turn_due(&self) -> Option<Time> {
        self.router.sequencer.deadline()
    }

    /// Sets how far the node is in applying its log after a start; `None` once it serves.
    pub fn set_loading(&mut self, loading: Option<Loading>, now: Time) {
        self.cx.advance(now);
        self.cx.service.loading = loading;
        self.cx.review_service(self.access.freshness());
    }

    /// The cluster as it was last seen.
    pub const fn view(&self) -> &View {
        &self.cx.view
    }

    /// Clients that connect to `address` find a single Redis there, whatever [`Settings::forward`](crate::Settings) says.
    pub fn add_plain_listener(&mut self, address: SocketAddr) {
        self.cx.listeners.add_plain(address);
    }

    /// A client has connected, from and to these addresses. `elsewhere`: clients of the node's other cores.
    pub fn connected(
        &mut self,
        connection: ConnectionId,
        (from, to): (SocketAddr, SocketAddr),
        elsewhere: usize,
        now: Time,
    ) {
        self.cx.advance(now);
        let listener = self.cx.listeners.accepting(to);
        if !self.cx.has_room(elsewhere) {
            let also = if listener.mode.forwards() { "" } else { " + cluster connections" };
            return self
                .cx
                .turn_away(connection, &format!("ERR max number of clients{also} reached"));
        }
        if self.access.guard().shuts_out(from.ip()) {
            return self.cx.turn_away(connection, &LoginError::Protected.to_string());
        }
        self.cx.stats.statistics.accepted += 1;
        let client = Client::new(self.cx.next_client_id(), from, to, listener, self.cx.now);
        let login = self.access.guard().anonymous();
        self.cx.connections.insert(Connection::new(connection, client, login));
    }

    /// A client sent bytes.
    pub fn received(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.cx.advance(now);
        self.cx.stats.statistics.bytes_in += bytes.len() as u64;
        self.cx.stats.statistics.receipts += 1;
        self.serve(connection, bytes);
    }

    /// A client has closed its sending half, and may still read. What it has sent is executed and answered, as far as that needs
    /// no waiting for an element, and [`Output::Close`] follows.
    pub fn ended(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance(now);
        let Some(state) = self.cx.connections.get_mut(connection) else { return };
        state.input.has_ended = true;
        if is_planted(PlantedBug::HalfCloseDropsCommands) {
            let reason = CutReason::Other("it has left");
            return self.cx.outbox.emit(Output::Cut { connection, reason });
        }
        self.blocking.end_wait(&mut self.cx, connection);
        self.cx.outbox.ready.push_back(connection);
    }

    /// A client's connection is closed. Its commands in flight go on.
    pub fn closed(&mut self, connection: ConnectionId) {
        self.blocking.abandon_wait(&mut self.cx, connection);
        self.blocking.give_back_unwritten(&mut self.cx, connection);
        self.monitors.end_monitor(&mut self.cx, connection);
        self.tracker.end_tracking(&mut self.cx, connection);
        if let Some(state) = self.cx.connections.get_mut(connection) {
            self.pubsub.remove_all(state);
            self.tracker.forget_target(state.client.id);
            let wait = state.waiting.across.take();
            end_wait_across(&mut self.cx, wait);
        }
        match self.cx.connections.get_mut(connection) {
            Some(state) if state.burst.in_flight > 0 => {
                state.leave();
                self.cx.connections.gone += 1;
            }
            _ => self.cx.forget(connection),
        }
    }

    /// Advances the gateway's time, and handles the timeouts that are due.
    pub fn tick(&mut self, now: Time) {
        self.cx.advance(now);
        self.cx.review_service(self.access.freshness());
        for connection in self.cx.take_dismissed() {
            self.ended(connection, now);
        }
        self.cx.stats.statistics.tick(self.cx.now);
        self.cx.share_room();
        self.cx.calls.core.handle_timeout(self.cx.now);
        self.router.send_delayed(&mut self.cx);
        self.router.sequencer.tick(self.cx.now);
        if self.router.merger.mark_late(self.cx.now) {
            self.router.review_outages(&mut self.cx);
        }
        self.barriers.tick(self.cx.now);
        announce_changes(self);
        self.cx.maybe_resume();
        self.cx.begin_turn();
        self.cx.check_full_clients();
        self.blocking.end_probes(&mut self.cx);
        self.blocking.resume_returns(&mut self.cx);
        if self.scripts.describing.resume() {
            self.cx.release_postponed();
        }
        if self.cx.check_clients() {
            self.blocking.abandon_overdue_waits(&mut self.cx);
            self.pubsub.expire_arrivals(&mut self.cx);
        }
    }

    /// When `tick` is due if nothing else happens; `None`: never. Valid once `poll` has returned `None`.
    ///
    /// It may be in the past, and may be earlier than necessary.
    pub fn deadline(&self) -> Option<Time> {
        let pause = self.cx.postponed.pause.map(|pause| pause.until);
        [
            self.cx.calls.core.deadline(),
            pause,
            self.cx.postponed.retry_at,
            self.cx.next_check(),
            self.cx.dismissal_due(),
            self.cx.flow.check_at,
            self.cx.has_next_turn().then_some(self.cx.now),
            self.blocking.deadline(),
            self.router.deadline(),
            self.barriers.deadline(),
            self.sentinel.deadline(),
            self.scripts.describing.is_busy().then_some(self.cx.now),
            self.cx.stats.statistics.next_sample(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The address at which native clients reach this node, from [`Settings`](crate::Settings).
    pub fn client_address(&self) -> &str {
        &self.cx.settings.client_address
    }

    /// How many clients this core has.
    pub fn clients(&self) -> usize {
        self.cx.connections.clients()
    }

    /// Whether commands are in flight, or held back.
    pub fn is_busy(&self) -> bool {
        self.has_work() || !self.cx.postponed.connections.is_empty()
    }

    /// Whether any topic has work in flight, or due later.
    fn has_work(&self) -> bool {
        self.cx.calls.is_busy()
            || self.inquiries.is_busy()
            || self.barriers.is_busy()
            || self.pubsub.is_busy()
            || self.blocking.deadline().is_some()
            || self.router.deadline().is_some()
            || self.cx.has_next_turn()
    }

    /// Begins a shutdown, after the node has handed over the groups that it could. Cluster clients are sent on by
    /// `MOVED`; the others get `LOADING`, which has them try again, on another node if they can.
    pub fn part(&mut self) {
        self.cx.is_stopping = true;
        self.cx.calls.core.linger_for(Micros(0));
        unblock_clients(&mut self.cx, None, Ending::Stopping);
    }

    /// Whether every command that was begun has its reply, and none waits for its turn. Commands that a pause holds back
    /// have not begun.
    pub fn owes_nothing(&self) -> bool {
        !self.has_work() && self.cx.outbox.ready.is_empty() && self.cx.outbox.outputs.is_empty()
    }

    /// Reports that a connection of the client core is established.
    pub fn core_connected(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance(now);
        self.cx.calls.core.handle_connected(connection, self.cx.now);
    }

    /// Passes received frames to the client core.
    pub fn core_received(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.cx.advance(now);
        self.cx.calls.core.handle_bytes(connection, bytes, self.cx.now);
    }

    /// Reports that a connection of the client core is closed, or could not be made.
    pub fn core_closed(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance(now);
        self.cx.calls.core.handle_closed(connection, self.cx.now);
    }

    /// What the client core has to send on a connection.
    pub fn core_unsent(&self, connection: ConnectionId) -> &[u8] {
        self.cx.calls.core.unsent(connection)
    }

    /// Reports that the first `count` bytes of [`core_unsent`](Self::core_unsent) were sent.
    pub fn core_sent(&mut self, connection: ConnectionId, count: usize) {
        self.cx.calls.core.handle_sent(connection, count);
    }

    /// Returns the driver's next action, if any. `INFO` gets the node's figures from the last view.
    pub fn poll(&mut self) -> Option<Output> {
        let figures = self.figures_last_seen();
        self.poll_with(&|| figures)
    }

    /// The figures from the last view. Core 0 reports those of the whole node, and the other cores none.
    fn figures_last_seen(&self) -> NodeFigures {
        if self.cx.settings.core == 0 { self.cx.view.figures } else { NodeFigures::default() }
    }

    /// Returns the driver's next action, if any. `figures` is called for this core's current figures when `INFO` needs them.
    pub fn poll_with(&mut self, figures: &dyn Fn() -> NodeFigures) -> Option<Output> {
        // Most polls find nothing, so each step begins with an inlined test for an empty queue.
        loop {
            if self.cx.calls.long.has_new() {
                self.cx.calls.long.hand_over(&mut self.cx.calls.core, &self.cx.budget, self.cx.now);
            }
            if let Some(action) = self.cx.calls.core.poll_action() {
                return Some(Output::Core(action));
            }
            if let Some(command) = self.cx.calls.core.take_parked() {
                self.cx.park(command);
                continue;
            }
            if !self.cx.calls.core.script_notes().is_empty() || !self.cx.script_notes.is_empty() {
                self.take_script_notes();
            }
            if self.cx.calls.core.has_completions() {
                self.settle();
                continue;
            }
            while let Some(message) = self.cx.outbox.messages.pop_front() {
                self.pubsub.publish_held(&mut self.cx, message);
            }
            if let Some((popped, pending)) = self.router.popped.pop() {
                self.blocking.take_popped(&mut self.cx, &mut self.tracker, popped, pending);
                continue;
            }
            if self.inquiries.is_due() {
                self.inquire(figures);
                continue;
            }
            if self.tracker.send_due(&mut self.cx)
                || self.barriers.maybe_advance(&mut self.cx, &self.tracker)
            {
                continue;
            }
            // Outputs go first, so that a client's untaken bytes are known before more of its commands are executed.
            if let Some(output) = self.cx.outbox.outputs.pop_front() {
                return Some(output);
            }
            if let Some(connection) = self.cx.outbox.ready.pop_front() {
                self.serve(connection, &[]);
                continue;
            }
            if self.router.sequencer.is_due() {
                self.sequence();
                continue;
            }
            if self.cx.outages.take_growth() {
                self.router.review_outages(&mut self.cx);
                continue;
            }
            if self.router.merger.is_due() {
                self.router.send_merged(&mut self.cx);
                continue;
            }
            if self.monitors.flush(&mut self.cx) {
                continue;
            }
            let Some(connection) = self.cx.outbox.touched.pop() else {
                // The output that was just sent may have made room for the client core to fetch long replies.
                if !self.cx.calls.core.lacks_room() {
                    return None;
                }
                self.cx.share_room();
                if self.cx.calls.core.lacks_room() && !self.cx.calls.core.has_completions() {
                    return None;
                }
                continue;
            };
            if let Some(output) = self.next_output(connection) {
                return Some(output);
            }
        }
    }

    /// Reports that the wall clock was set. `offset`: the microseconds since 1970 at the node's time zero.
    pub const fn wall_clock_set(&mut self, offset: u64) {
        self.cx.settings.wall_offset = offset;
    }

    /// This core's counters.
    pub fn totals(&self) -> Totals {
        self.cx.stats.statistics.totals()
    }

    /// A client's socket has taken the last byte of the oldest [`Output::Deliver`], or may have.
    pub fn written(&mut self, connection: ConnectionId) {
        let state = self.cx.connections.get_mut(connection);
        if let Some((popped, _)) = state.and_then(|it| it.waiting.undelivered.pop_front()) {
            release_record(&mut self.cx, &popped);
        }
    }

    /// From now on work on keys of several groups is atomic. That needs cluster version 4. The driver is to call
    /// [`resolve`](Self::resolve).
    pub const fn commit_cross_group(&mut self) {
        self.router.policy.cross_group = CrossGroup::Atomic;
    }

    /// From now on work on keys of several groups is split again: the cluster turns out to have an earlier version.
    pub const fn split_cross_group(&mut self) {
        if matches!(self.router.policy.cross_group, CrossGroup::Atomic) {
            self.router.policy.cross_group = CrossGroup::Split;
        }
    }

    /// Finishes the transactions that have been abandoned, of those that this core's reactor names. To be called a few
    /// times a second, by every gateway of a cluster in which one [commits](Self::commit_cross_group) across groups.
    #[doc(hidden)]
    pub fn resolve(&mut self, unfinished: &[(Unfinished, bool)], now: Time) {
        self.cx.advance(now);
        self.router.resolve(&mut self.cx, unfinished);
        self.router.coordination.cache.expire(now);
        self.router.coordination.charge_cache();
    }

    /// Checks the connections' queues, the locked batches and the commits. For tests, once `poll` has returned `None`.
    ///
    /// # Panics
    /// If one of them breaks an invariant.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        self.cx.connections.iter().for_each(|state| state.burst.check_invariants());
        self.router.check_invariants(&self.cx);
    }

    /// The counters of this gateway's work across groups.
    pub fn cross_totals(&self) -> CrossTotals {
        CrossTotals { pipelined: self.cx.stats.pipelined, ..self.router.coordination.totals() }
    }

    /// From now on refuses what cannot be atomic because its keys are in several groups.
    pub const fn refuse_cross_group(&mut self) {
        self.router.policy.cross_group = CrossGroup::Refuse;
    }

    /// Whether the pipelined commands of plain clients keep their order between slots.
    pub fn orders_pipelines(&self) -> bool {
        self.cx.listeners.has_plain() && self.router.order(&self.cx, Mode::Plain) != Order::None
    }

    /// From now on pipelined commands keep their order only within a slot, also where work is atomic.
    pub const fn unorder_pipelines(&mut self) {
        self.router.policy.orders_pipelines = false;
    }

    /// Takes the changes that this core's reactor reports. Call it after passing on the replies of the same turn.
    pub fn changed(&mut self, changes: Vec<Change>) {
        self.tracker.changed(&mut self.cx, changes);
    }

    /// Reports that all replies of this turn were passed on, so that the invalidations can follow them.
    pub fn end_turn(&mut self) {
        self.tracker.end_turn();
        self.barriers.end_turn();
    }

    /// From now on caching clients read their own writes. The driver is to call `take_barrier_read` after polling.
    #[doc(hidden)]
    pub const fn enable_barriers(&mut self) {
        self.barriers.is_enabled = true;
    }

    /// The next read of a tracking barrier, as a frame for this core's reactor, whichever node leads its group.
    #[doc(hidden)]
    pub fn take_barrier_read(&mut self) -> Option<AlignedBuf> {
        self.barriers.take_read()
    }

    /// Takes the reactor's answer to a frame from `take_barrier_read`.
    #[doc(hidden)]
    pub fn barrier_answered(&mut self, head: &ReplyHead) {
        self.barriers.answered(&mut self.cx, head);
    }

    /// Reports how many of the bytes sent to a client are not taken yet. Call it whenever that number changes.
    pub fn unsent(&mut self, connection: ConnectionId, bytes: usize, now: Time) {
        self.cx.advance(now);
        self.cx.note_unsent(connection, bytes);
    }

    /// Takes a message of this core's broker. `INFO` gets the node's figures from the last view.
    pub fn brokered(&mut self, message: ToGateway, now: Time) {
        let figures = self.figures_last_seen();
        self.brokered_with(message, now, &|| figures);
    }

    /// Takes a message of this core's broker. `figures` is as for [`poll_with`](Self::poll_with).
    pub fn brokered_with(
        &mut self,
        message: ToGateway,
        now: Time,
        figures: &dyn Fn() -> NodeFigures,
    ) {
        self.cx.advance(now);
        match message {
            ToGateway::Serve(id, batch) => {
                let answers = serve_batch(self, &batch, figures);
                self.cx.outbox.emit(Output::PubSub(ToBroker::Served(id, answers)));
            }
            ToGateway::Done(ticket, answers) => {
                self.pubsub.complete(&mut self.cx, &mut self.inquiries, ticket, Some(&answers));
            }
            ToGateway::Refused(ticket) => {
                self.pubsub.complete(&mut self.cx, &mut self.inquiries, ticket, None);
            }
        }
    }
}
