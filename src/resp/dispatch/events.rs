//! The methods by which the I/O loop passes events to a gateway and queries its state.

use std::net::SocketAddr;

use sunstar_acl::LoginError;
use sunstar_base::{AlignedBuf, Change, ConnectionId, Micros, NodeId, Rules, Time};
use sunstar_pool::{Part, SpoolResult};
use sunstar_txn::Unfinished;
use sunstar_wire::client::ReplyHead;
use sunstar_wire::pubsub::ToGateway;

use crate::blocking::{release_stored_pop_reply, unblock_clients};
use crate::commands::serve_broker_batch;
use crate::connection::{CancelReason, Client, Connection};
use crate::context::{LoadingProgress, Output};
use crate::gateway::Gateway;
use crate::node::{ChangeTime, NodeStats, Parameter, ParameterChange, RedisMode, TopologyView};
use crate::plan::CrossGroupPolicy;
use crate::routing::end_cross_group_wait;
use crate::stats::{CrossGroupTotals, GatewayTotals};

impl Gateway {
    /// Replaces the gateway's view of the cluster.
    pub fn update_topology(&mut self, view: TopologyView) {
        self.cx.stats.peak_state_bytes =
            self.cx.stats.peak_state_bytes.max(view.stats.state_machine_bytes);
        self.sentinel.update_topology(&self.cx, &view);
        let before = std::mem::replace(&mut self.cx.topology, view);
        let TopologyView { map, leaders, nodes, .. } = &self.cx.topology;
        if (map, leaders, nodes) != (&before.map, &before.leaders, &before.nodes) {
            self.cx.listing = self.cx.listing.next(&self.cx.topology);
        }
        if before.map.epoch != self.cx.topology.map.epoch {
            if before.map.nodes.iter().any(|node| self.cx.topology.map.node(node.id) != Some(node))
            {
                self.cx.calls.client.refresh_map();
            }
            self.cx.is_single_group = self.cx.topology.is_single_group();
            self.cx.range_starts = self.cx.topology.range_starts();
            self.pubsub.release_shard_channels(&mut self.cx);
        }
        let view = &self.cx.topology;
        self.cx.group_outages.update_topology(view);
        self.cx.calls.client.see_leaders(&|group| view.leader(group), &|node| view.is_up(node));
    }

    /// Sets the rules by which commands are served. While there are none, commands that depend on them wait. The default
    /// is those of the newest version.
    pub fn set_rules(&mut self, rules: Option<Rules>) {
        self.cx.availability.awaits_version = rules.is_none();
        self.cx.rules = rules.unwrap_or(self.cx.rules);
    }

    /// Sets the initial values of `proto-max-bulk-len` and `client-query-buffer-limit`.
    pub fn set_size_limits(&mut self, argument_max: u64, command_max: u64) {
        let limits =
            [(Parameter::ArgumentBytesMax, argument_max), (Parameter::QueryBufferMax, command_max)];
        for (parameter, bytes) in limits {
            let (value, changed_at) = (bytes.cast_signed(), ChangeTime(Time(0), 0));
            let change = ParameterChange { parameter, value, changed_at, is_node_local: false };
            self.cx.change_parameter(change);
        }
    }

    /// For tests: splits requests above `call_max` bytes into pieces as small as `piece_min`. A blocking command must
    /// fit in `call_max`.
    ///
    /// Does nothing while requests are queued: they were routed as unsplit, so splitting them could reorder them.
    pub fn set_piece_limits(&mut self, call_max: usize, piece_min: usize) {
        if self.router.is_idle() {
            self.cx.calls.client.shrink_pieces(call_max, piece_min);
        }
    }

    /// Sets the bytes of long commands and replies that the other cores hold, and returns this core's.
    pub fn sync_memory_usage(&mut self, elsewhere: usize) -> usize {
        self.cx.pool.set_long_bytes_elsewhere(elsewhere);
        self.cx.pool.used(Part::Long)
    }

    /// Records whether another core lacks memory for large commands and replies. Returns whether this core does.
    pub fn sync_memory_shortage(&mut self, elsewhere: bool) -> bool {
        self.cx.flow_control.other_core_lacks_memory = elsewhere;
        self.cx.has_memory_shortage()
    }

    /// Whether [`begin_turn`](Self::begin_turn) has work to continue.
    pub fn is_copying_large_payload(&self) -> bool {
        self.cx.is_copying_large_payload() || self.pubsub.has_unfinished_batch()
    }

    /// Starts an event-loop turn: continues copying long commands and replies. Optional, as `tick` does this too.
    pub fn begin_turn(&mut self, now: Time) {
        self.cx.advance_time(now);
        self.continue_copies();
        self.router.sequencer.tick(self.cx.now);
    }

    pub(super) fn continue_copies(&mut self) {
        self.pubsub.allow_more_deliveries(&self.cx);
        self.cx.continue_payload_copies();
    }

    /// Returns when to stop waiting for more pipelined commands to batch. That may be before the next tick, so
    /// [`begin_turn`](Self::begin_turn) checks it.
    #[inline]
    pub const fn batching_deadline(&self) -> Option<Time> {
        self.router.sequencer.deadline()
    }

    /// Sets how far the node is in applying its log after a start; `None` once it serves.
    pub fn set_loading(&mut self, loading: Option<LoadingProgress>, now: Time) {
        self.cx.advance_time(now);
        self.cx.availability.facts.loading = loading;
        self.cx.update_availability(self.acl.users_freshness());
    }

    /// Returns why the health checks of some listener do not succeed, as of the last tick.
    pub fn outage(&self) -> Option<String> {
        let has_plain = self.cx.listeners.has_plain_listener();
        let mode = if has_plain { RedisMode::Plain } else { RedisMode::Cluster };
        Some(self.cx.health_check_error(mode)?.trim_start_matches("LOADING ").to_owned())
    }

    /// Returns the current view of the cluster.
    pub const fn topology(&self) -> &TopologyView {
        &self.cx.topology
    }

    /// Presents the cluster as a standalone Redis on `address`, regardless of [`Settings::proxies_commands`](crate::Settings).
    pub fn add_plain_listener(&mut self, address: SocketAddr) {
        self.cx.listeners.add_plain_listener(address);
    }

    /// Accepts a new client connection. `elsewhere` is the number of clients on the node's other cores.
    pub fn on_connect(
        &mut self,
        connection: ConnectionId,
        (from, to): (SocketAddr, SocketAddr),
        elsewhere: usize,
        now: Time,
    ) {
        self.cx.advance_time(now);
        let listener = self.cx.listeners.find_by_address(to);
        if !self.cx.can_accept_client(elsewhere) {
            let also = if listener.redis_mode.proxies() { "" } else { " + cluster connections" };
            let error = format!("ERR max number of clients{also} reached");
            return self.cx.reject_connection(connection, &error);
        }
        if self.acl.acl().blocks_ip(from.ip()) {
            return self.cx.reject_connection(connection, &LoginError::ProtectedMode.to_string());
        }
        self.cx.stats.statistics.accepted_connections += 1;
        let id = self.cx.next_client_id();
        let client = Client::new(id, from, to, listener, self.cx.listing.version, self.cx.now);
        let login = self.acl.acl().anonymous_login();
        self.cx.connections.insert(Connection::new(connection, client, login, &self.cx.pool));
        self.pubsub.resume_listening(&mut self.cx);
    }

    /// Returns how many bytes may be read from a client's socket. Ask before each read while the pool
    /// [limits reading](sunstar_pool::Pool::limits_reading). After 0, [`Output::PauseReading`] follows.
    pub fn admit_input(&mut self, connection: ConnectionId, now: Time) -> usize {
        self.cx.advance_time(now);
        self.cx.admit_input(connection)
    }

    /// Handles bytes received from a client.
    pub fn on_input(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.cx.advance_time(now);
        self.cx.stats.statistics.bytes_in += bytes.len() as u64;
        self.cx.stats.statistics.socket_reads += 1;
        self.serve_client(connection, bytes);
    }

    /// Handles the result of an [`Output::Spool`]. Call it once for each result, also if the client has gone.
    pub fn on_spool_done(&mut self, connection: ConnectionId, result: &SpoolResult, now: Time) {
        self.cx.advance_time(now);
        self.cx.end_transfer(connection, result);
    }

    /// Handles a client's half-close. The commands received so far are executed and answered, unless they would block,
    /// and [`Output::Close`] follows.
    pub fn input_ended(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance_time(now);
        let Some(state) = self.cx.connections.get_mut(connection) else { return };
        state.input.has_ended = true;
        self.pop_delivery.end_wait_on_eof(&mut self.cx, connection);
        self.cx.outbox.runnable.push_back(connection);
    }

    /// Reports that a client's socket discards its output from now on, because the client has gone. The writes that it has
    /// sent are still executed, but not its reads.
    pub fn output_ended(&mut self, connection: ConnectionId) {
        if let Some(state) = self.cx.connections.get_mut(connection) {
            state.replies.are_discarded = true;
            (state.pool_share.awaited_reply_bytes, state.batch.last_reply_bytes) = (0, 0);
            self.cx.outbox.runnable.push_back(connection);
        }
    }

    /// Handles a closed client connection. Its commands in flight continue.
    pub fn on_close(&mut self, connection: ConnectionId) {
        self.cx.admission.leave(connection);
        self.cx.remove_spool(connection);
        self.pop_delivery.close_blocked_connection(&mut self.cx, connection);
        self.pop_delivery.push_back_undelivered(&mut self.cx, connection);
        self.monitors.end_monitor(&mut self.cx, connection);
        self.tracker.end_tracking(&mut self.cx, connection);
        if let Some(state) = self.cx.connections.get_mut(connection) {
            self.pubsub.unsubscribe_all(state);
            self.tracker.remove_redirect_target(state.client.id);
            let wait = state.blocking.cross_group.take();
            end_cross_group_wait(&mut self.cx, wait);
            self.pubsub.audience.share_changes(&mut self.cx);
        }
        match self.cx.connections.get_mut(connection) {
            Some(state) if state.batch.in_flight > 0 => {
                state.mark_disconnected();
                self.cx.connections.clientless_count += 1;
                self.router.restart_jobs_with_room(&mut self.cx, connection);
            }
            _ => self.cx.remove_connection(connection),
        }
    }

    /// The address at which native clients reach this node, from [`Settings`](crate::Settings).
    pub fn native_client_address(&self) -> &str {
        &self.cx.settings.native_address
    }

    /// How many clients this core has.
    pub fn client_count(&self) -> usize {
        self.cx.connections.client_count()
    }

    /// Whether commands are in flight, or held back.
    pub fn is_busy(&self) -> bool {
        self.has_work()
            || !self.cx.postponed_clients.connections.is_empty()
            || self.cx.admission.waiter_count() > 0
            || self.cx.flow_control.spool_transfers > 0
    }

    /// Whether any subsystem has work in flight or scheduled.
    fn has_work(&self) -> bool {
        self.cx.calls.is_busy()
            || self.cx.fast_path.is_busy()
            || self.broadcasts.has_in_flight()
            || self.invalidation_barriers.is_busy()
            || self.pubsub.is_busy()
            || self.feed_readers.is_busy()
            || self.pop_delivery.deadline().is_some()
            || self.router.deadline().is_some()
            || self.is_copying_large_payload()
    }

    /// Begins a shutdown, after the node has transferred the leaderships that it could. Cluster clients get `MOVED`;
    /// others get `LOADING`, which makes them retry, on another node if they can.
    pub fn begin_shutdown(&mut self) {
        self.cx.is_stopping = true;
        self.cx.calls.client.linger_for(Micros(0));
        unblock_clients(&mut self.cx, None, CancelReason::Stopping);
        self.feed_readers.begin_shutdown(&mut self.cx);
    }

    /// Whether every started command has its reply, and none is ready to run. Paused commands have not started.
    pub fn is_drained(&self) -> bool {
        !self.has_work() && self.cx.outbox.runnable.is_empty() && self.cx.outbox.outputs.is_empty()
    }

    /// Reports that a connection of the client core is established.
    pub fn on_native_connect(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance_time(now);
        self.cx.calls.client.handle_connected(connection, self.cx.now);
    }

    /// Passes bytes received from a Raft group to the gateway's embedded native-protocol client.
    pub fn on_native_input(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.cx.advance_time(now);
        self.cx.calls.client.handle_bytes(connection, bytes, self.cx.now);
    }

    /// Reports that one of the gateway's own connections to a cluster node has closed, or could not be opened.
    pub fn on_native_close(&mut self, connection: ConnectionId, now: Time) {
        self.cx.advance_time(now);
        self.cx.calls.client.handle_closed(connection, self.cx.now);
    }

    /// Returns the bytes that the client core has to send on a connection.
    pub fn native_bytes_to_send(&self, connection: ConnectionId) -> &[u8] {
        self.cx.calls.client.unsent(connection)
    }

    /// Reports that the first `count` bytes of [`native_bytes_to_send`](Self::native_bytes_to_send) were sent.
    pub fn on_native_bytes_sent(&mut self, connection: ConnectionId, count: usize) {
        self.cx.calls.client.handle_sent(connection, count);
    }

    /// Returns the driver's next action, if any. `INFO` gets the node's statistics from the last view.
    pub fn poll(&mut self) -> Option<Output> {
        let stats = self.cached_node_stats();
        self.poll_with_stats(&|| stats)
    }

    /// Returns the statistics from the last view. Core 0 reports those of the whole node, and the other cores none.
    fn cached_node_stats(&self) -> NodeStats {
        if self.cx.settings.core == 0 { self.cx.topology.stats } else { NodeStats::default() }
    }

    /// Returns the driver's next action, if any. `stats` is called for this core's current statistics when `INFO` needs
    /// them.
    pub fn poll_with_stats(&mut self, stats: &dyn Fn() -> NodeStats) -> Option<Output> {
        // Most polls find nothing, so each step begins with an inlined test for an empty queue.
        loop {
            if self.cx.calls.long_calls.has_new_calls() {
                let cx = &mut self.cx;
                cx.calls.long_calls.submit_new_calls(&mut cx.calls.client, &cx.pool, cx.now);
            }
            if let Some(action) = self.cx.calls.client.poll_action() {
                return Some(Output::EmbeddedClientIo(action));
            }
            if let Some(command) = self.cx.calls.client.take_parked() {
                self.cx.requeue_unexecuted(command);
                continue;
            }
            if !self.cx.calls.client.script_notes().is_empty() || !self.cx.script_events.is_empty()
            {
                self.process_script_events();
            }
            if let Some((tag, reply)) = self.cx.calls.client.take_forwarded_reply() {
                self.on_fast_frame_reply(tag, &reply.view());
                continue;
            }
            if self.cx.calls.client.has_completions() {
                self.process_completions();
                continue;
            }
            while let Some(message) = self.cx.outbox.ready_publishes.pop_front() {
                self.pubsub.publish_deferred(&mut self.cx, message);
            }
            if let Some((popped, pending)) = self.router.blocking_pop_replies.pop() {
                let Self { pop_delivery, cx, tracker, .. } = self;
                pop_delivery.handle_popped(cx, tracker, popped, pending);
                continue;
            }
            if self.pubsub.may_serve_batch() {
                serve_broker_batch(self, stats);
                continue;
            }
            if self.broadcasts.has_work() {
                self.process_core_request(stats);
                continue;
            }
            if self.tracker.flush_invalidations(&mut self.cx)
                || self.invalidation_barriers.maybe_advance(&mut self.cx, &self.tracker)
            {
                continue;
            }
            // Outputs go first, so that a client's unread bytes are known before more of its commands are executed.
            if let Some(output) = self.cx.outbox.outputs.pop_front() {
                return Some(output);
            }
            if let Some(connection) = self.cx.outbox.runnable.pop_front() {
                self.serve_client(connection, &[]);
                continue;
            }
            if self.router.sequencer.has_work() {
                self.advance_locked_batches();
                continue;
            }
            if self.cx.group_outages.take_new_outage() {
                self.router.handle_outages(&mut self.cx);
                continue;
            }
            if self.router.commit_batcher.has_work() {
                self.router.advance_commit_batches(&mut self.cx);
                continue;
            }
            if self.monitors.flush(&mut self.cx) {
                continue;
            }
            let Some(connection) = self.cx.outbox.connections_to_flush.pop() else {
                if self.feed_readers.has_unsent_reads() {
                    self.feed_readers.send_reads(&mut self.cx);
                    continue;
                }
                if self.cx.admission.are_in_use() && std::mem::take(&mut self.cx.admission.may_wake)
                {
                    self.cx.wake_pool_waiters();
                    continue;
                }
                // The output that was just sent may have freed memory for the client core to fetch long replies.
                if !self.cx.calls.client.lacks_room() {
                    return None;
                }
                self.cx.update_long_reply_budget();
                if self.cx.calls.client.lacks_room() && !self.cx.calls.client.has_completions() {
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
    pub const fn set_wall_clock_offset(&mut self, offset: u64) {
        self.cx.settings.wall_clock_offset_us = offset;
    }

    /// Reports how far the median of the nodes' wall clocks is ahead of this node's.
    #[doc(hidden)]
    pub fn set_median_clock(&mut self, ahead_us: i64) {
        self.router.txn_context.median_clock_ahead_us.set(ahead_us);
    }

    /// Names a node that refuses writes for lack of RAM, so that `OOM` errors can give the cause.
    pub fn set_node_lacking_ram(&mut self, node: Option<NodeId>) {
        self.cx.connections.set_node_lacking_ram(node);
    }

    /// This core's counters.
    pub fn totals(&self) -> GatewayTotals {
        self.cx.stats.statistics.totals()
    }

    /// Reports that the last byte of a client's oldest [`Output::SendAndReportWritten`] was, or may have been, written to its socket.
    pub fn on_reply_written(&mut self, connection: ConnectionId) {
        let state = self.cx.connections.get_mut(connection);
        if let Some((popped, _)) = state.and_then(|it| it.blocking.undelivered_pops.pop_front()) {
            release_stored_pop_reply(&mut self.cx, &popped);
        }
    }

    /// Makes cross-group commands atomic. The driver must then call
    /// [`resolve_abandoned_txns`](Self::resolve_abandoned_txns).
    pub const fn enable_cross_group_txns(&mut self) {
        self.router.policy.cross_group = CrossGroupPolicy::Atomic;
    }

    /// Commits or aborts the cross-group transactions in `unfinished` (this core's list) whose coordinator is gone. If any
    /// gateway [enables](Self::enable_cross_group_txns) such transactions, all must call this a few times a second.
    #[doc(hidden)]
    pub fn resolve_abandoned_txns(&mut self, unfinished: &[(Unfinished, bool)], now: Time) {
        self.cx.advance_time(now);
        self.router.resolve_abandoned_txns(&mut self.cx, unfinished);
        self.router.txn_context.key_copy_cache.expire(now);
        self.router.txn_context.charge_key_cache_memory();
    }

    /// Checks the connections' queues, the locked batches and the commits. For tests, once `poll` has returned `None`.
    ///
    /// # Panics
    /// If one of them breaks an invariant.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        self.cx.connections.iter().for_each(|state| state.batch.check_invariants());
        self.router.check_invariants(&self.cx);
    }

    /// Returns this gateway's counters of cross-group transactions and ordered pipeline commands.
    pub fn cross_group_totals(&self) -> CrossGroupTotals {
        let cross_slot_ordered_commands = self.cx.stats.cross_slot_ordered_commands;
        let totals = self.router.txn_context.cross_group_totals();
        CrossGroupTotals { cross_slot_ordered_commands, ..totals }
    }

    /// Makes the gateway reject commands that cannot be atomic because their keys are in several groups.
    pub const fn refuse_cross_group(&mut self) {
        self.router.policy.cross_group = CrossGroupPolicy::Refuse;
    }

    /// Whether a non-cluster client's pipelined commands execute in order even when they go to different slots.
    pub fn keeps_pipeline_order(&self) -> bool {
        self.cx.listeners.has_plain_listener()
            && self.router.orders_pipelines(&self.cx, RedisMode::Plain)
    }

    /// Makes pipelined commands keep their order only within a slot, even if cross-group commands are atomic.
    pub const fn relax_pipeline_order(&mut self) {
        self.router.policy.keeps_pipeline_order = false;
    }

    /// Handles the key changes that this core's reactor reports. Call it after passing on that turn's replies.
    pub fn on_keys_changed(&mut self, changes: Vec<Change>) {
        self.tracker.distribute_changes(&mut self.cx, changes);
    }

    /// Signals that this event-loop turn's replies are all passed on, so that cache invalidations may now follow them.
    pub fn end_turn(&mut self) {
        self.cx.admission.may_wake = true;
        self.tracker.end_turn();
        self.invalidation_barriers.finish_caught_up_barriers();
    }

    /// Enables read-your-writes for `CLIENT TRACKING`. The I/O loop must then call `take_catch_up_read` after polling.
    #[doc(hidden)]
    pub const fn enable_invalidation_barriers(&mut self) {
        self.invalidation_barriers.is_enabled = true;
    }

    /// Returns the next internal read for `CLIENT TRACKING`, whose reply shows that this node's replica has applied a
    /// client's writes. The caller must pass it to this core's reactor, even if another node leads the group.
    #[doc(hidden)]
    pub fn take_catch_up_read(&mut self) -> Option<AlignedBuf> {
        self.invalidation_barriers.take_catch_up_read()
    }

    /// Handles the reply to a `take_catch_up_read` read, which confirms that a caching client's writes are applied here.
    #[doc(hidden)]
    pub fn on_catch_up_read_reply(&mut self, head: &ReplyHead) {
        self.invalidation_barriers.handle_reply(&mut self.cx, head);
    }

    /// Reports how many bytes of a client's output the socket has not accepted yet. Call it whenever that changes.
    pub fn set_unsent_bytes(&mut self, connection: ConnectionId, bytes: usize, now: Time) {
        self.cx.advance_time(now);
        self.cx.set_unsent_bytes(connection, bytes);
    }

    /// Handles a message from this core's Pub/Sub broker. If it asks for `INFO`, cached node statistics are used.
    pub fn on_broker_message(&mut self, message: ToGateway, now: Time) {
        let stats = self.cached_node_stats();
        self.on_broker_message_with_stats(message, now, &|| stats);
    }

    /// Handles a message from this core's broker. `stats` is as for [`poll_with_stats`](Self::poll_with_stats).
    pub fn on_broker_message_with_stats(
        &mut self,
        message: ToGateway,
        now: Time,
        stats: &dyn Fn() -> NodeStats,
    ) {
        self.cx.advance_time(now);
        match message {
            ToGateway::RequestBatch(id, batch) => {
                self.pubsub.begin_batch(&self.cx, id, batch);
                if self.pubsub.may_serve_batch() {
                    serve_broker_batch(self, stats);
                }
            }
            ToGateway::BatchDone(ticket, answers) => {
                let Self { pubsub, cx, broadcasts, .. } = self;
                pubsub.complete_request(cx, broadcasts, ticket, &answers);
            }
        }
    }
}
