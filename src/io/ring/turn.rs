//! One event-loop turn: processes pending input, runs the reactor, and queues the I/O that it requests.

use sunstar_base::settings::ClusterSettings;
use sunstar_base::{CoreId, Time};
use sunstar_pool::SpoolId;
use sunstar_reactor::{
    CloseConnection, CoreMessage, CoreSend, Effects, Input, RepliesForGateway, Reply,
};
use sunstar_resp::DefragSettings;
use sunstar_wire::client::is_local_connection;

use super::admin_state::AdminState;
use super::authentication::UserEditOrigin;
use super::core::CoreLoop;
use super::listeners::EPOLL_TAG;
use super::mesh_message::MeshMessage;
use super::socket::Socket;
use super::sockets::Token;
use crate::security::PortKind;
use crate::system::{Completion, die};

/// The maximum number of messages received from each other core per event-loop turn.
const MESSAGES_PER_TURN: usize = 1_024;

impl CoreLoop {
    /// Runs one event-loop turn. Returns whether the reactor had any work.
    pub(super) fn run_turn(&mut self) -> bool {
        let started_at = self.node.clock.now();
        self.now = started_at;
        // Chores come first: a shutdown and a replay decide what becomes of this turn's requests.
        self.do_chores();
        self.receive();
        self.execute_commands();
        let did_work = self.finish_turn();
        self.send_replies();
        self.now = self.node.clock.now();
        self.warn_if_slow_turn(started_at);
        did_work
    }

    /// Takes what other cores, the sockets and the disk have brought.
    fn receive(&mut self) {
        self.auth.handshakes.tls_reads_this_turn = 0;
        if let Some(contention) = &mut self.cpu_contention {
            contention.loop_turns += 1;
        }
        self.receive_messages();
        self.handle_completions();
    }

    /// Executes the requests whose batch is due, and passes the gateway's frames to the reactor.
    fn execute_commands(&mut self) {
        if self.batcher.start_round_if_due(self.now) {
            self.serve_delayed_requests();
        }
        if let Some(gateway) = self.gateway.as_mut().map(|it| &mut it.transport.gateway)
            && (gateway.is_copying_large_payload()
                || gateway.batching_deadline().is_some_and(|due| due <= self.now))
        {
            gateway.begin_turn(self.now);
        }
        self.drain_gateway_output();
    }

    /// Queues the replies that the reactor's turn has made. They may unblock commands for the next turn, and free memory.
    fn send_replies(&mut self) {
        if let Some(listener) = &mut self.gateway {
            listener.transport.gateway.end_turn();
        }
        self.drain_gateway_output();
        self.settle_pool();
    }

    fn handle_completions(&mut self) {
        let mut completions = std::mem::take(&mut self.completions);
        self.ring.take_completions(&mut completions);
        for completion in completions.drain(..) {
            self.handle_completion(completion);
        }
        self.completions = completions;
        while let Some(token) = self.sockets.pop_input_ready() {
            self.process_input(token);
        }
    }

    fn handle_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Received(tag, buffer) => {
                self.on_received(Token(tag), &buffer, buffer.is_full());
                self.return_receive_buffer(buffer);
            }
            Completion::Sent(tag, bytes, result) => self.on_sent(Token(tag), bytes, result),
            Completion::FileIoDone(transfer, result) => {
                self.disk.complete_io(transfer, result, |input| {
                    self.reactor_has_input = true;
                    self.reactor.step(self.now, input);
                });
            }
            Completion::Readable(EPOLL_TAG) => {
                self.acceptor.drain_events(&mut self.ring);
                self.poll_background_work();
            }
            Completion::Readable(tag) => self.read_socket(Token(tag)),
            Completion::Writable(tag) => self.update_socket_output(Token(tag), Socket::on_writable),
            Completion::ReceiveFailed(tag, error) => {
                if let Some(socket) = self.sockets.get_mut(Token(tag)) {
                    socket.end_input(error.into());
                }
                self.process_input(Token(tag));
            }
            Completion::WakeFailed(core) => {
                self.node.notifier(CoreId(core.try_into().expect("it was a core"))).notify();
            }
        }
    }

    /// Accepts new connections, and handles the results of background threads.
    pub(super) fn poll_background_work(&mut self) {
        if self.acceptor.has_pending() {
            self.accept();
        }
        while let Some(input) = self.disk.poll() {
            self.step(input);
        }
        while let Some((spool, result)) = self.disk.spools.poll() {
            match (spool, &mut self.gateway) {
                (SpoolId::Input(client), Some(listener)) => {
                    listener.transport.gateway.on_spool_done(client, &result, self.now);
                }
                _ => self.step(Input::SpoolDone { spool, result }),
            }
        }
        while let Some((caller, name, address)) = self.dialler.poll() {
            self.dial(caller, &name, address);
        }
        if let Some(map) = self.map_writer.as_mut().and_then(|writer| writer.poll(self.now)) {
            self.step(Input::ShardMapWritten { epoch: map.epoch });
        }
        if let Some(users) = self.users_writer.as_mut().and_then(|writer| writer.poll(self.now)) {
            self.step(Input::UsersWritten { version: users.version });
        }
        while let Some(query) = self.admin_state.as_ref().and_then(AdminState::poll) {
            self.poll_reload();
            self.handle_query(query);
        }
    }

    pub(super) fn finish_turn(&mut self) -> bool {
        // Read the clock only after receiving all input. With an earlier time, a client's read could be served under a
        // leader lease that had already expired when the client sent it.
        self.now = self.node.clock.now();
        if self.next_reactor_timer_at <= self.now {
            self.step(Input::Tick);
        }
        if !std::mem::take(&mut self.reactor_has_input) {
            return false;
        }
        self.tick_timer.mark_busy();
        if let Some(listener) = &mut self.gateway {
            listener.mark_view_and_stats_stale();
        }
        let mut effects = self.reactor_effects.take().unwrap_or_default();
        self.reactor.finish_turn(self.now, &mut effects);
        self.next_reactor_timer_at = self.reactor.deadline();
        self.backpressure.pool.set_reactor_bytes(self.reactor.pooled_bytes());
        self.apply_effects(&mut effects);
        self.reactor_effects = Some(effects);
        true
    }

    /// Performs the I/O that the reactor requested, and clears `effects`. A new shard map is applied first, since it
    /// defines the peers.
    fn apply_effects(&mut self, effects: &mut Effects) {
        if let Some(map) = effects.map_adopted.take() {
            self.adopt_shard_map(map);
        }
        if let Some((table, freshness)) = effects.user_table.take() {
            self.auth.acl.borrow_mut().update_users(&table, freshness);
            self.refresh_permissions();
            self.defrag.policy.settings =
                DefragSettings::of(&ClusterSettings::in_table(&table.bytes));
        }
        if let Some(unwatched) = effects.unmonitored_nodes.take() {
            self.peering.set_on_demand_nodes(self.now, &unwatched);
            self.handle_peering_output();
        }
        for send in effects.peer_sends.drain(..) {
            self.send_to_peer(send);
        }
        for write in effects.log_writes.drain(..) {
            self.disk.queue_write(write);
        }
        if let Some(error) = &effects.log_unreadable {
            die("reading the log to apply it", error);
        }
        for read in effects.log_read_requests.drain(..) {
            self.disk.queue_read(read);
        }
        for CoreSend { to, message } in effects.core_sends.drain(..) {
            self.send_to_core(to, message);
        }
        for Reply { connection, bytes } in effects.replies.drain(..) {
            self.reply(connection, bytes);
        }
        for RepliesForGateway { connection, replies } in effects.gateway_replies.drain(..) {
            let listener = self.gateway.as_mut().expect("it made the connection");
            listener.transport.on_local_replies(connection, replies, self.now);
        }
        if let Some(listener) = &mut self.gateway
            && !effects.invalidations.is_empty()
        {
            listener.transport.gateway.on_keys_changed(std::mem::take(&mut effects.invalidations));
        }
        for message in effects.pubsub.drain(..) {
            self.pass_to_gateway(message);
        }
        for CloseConnection { connection, reason } in effects.connections_to_close.drain(..) {
            match &mut self.gateway {
                Some(listener) if is_local_connection(connection) => {
                    tracing::error!(core = %self.id, reason, "the reactor could not read a frame of the gateway's");
                    listener.transport.link_closed(connection, self.now);
                }
                _ => self.close_when_sent(Token(connection.0), reason),
            }
        }
        for prepare in effects.segments_to_create.drain(..) {
            self.disk.prepare_segment(prepare.segment);
        }
        if let Some(segment) = effects.segment_awaited_by_log.take() {
            self.disk.skip_zeroing(segment);
        }
        for segment in effects.segment_removals.drain(..) {
            self.disk.remove_segment(segment);
        }
        for write in effects.snapshot_writes.drain(..) {
            self.disk.write_snapshot(write);
        }
        for task in effects.spool_tasks.drain(..) {
            self.disk.spools.submit(task);
        }
        for group in effects.snapshot_removals.drain(..) {
            self.disk.remove_snapshots(group);
        }
        if let Some(write) = effects.shard_map_write.take() {
            self.map_writer.as_mut().expect("only core 0 writes maps").queue(self.now, write);
        }
        if let Some(table) = effects.user_table_write.take() {
            self.users_writer.as_mut().expect("only core 0 writes users").queue(self.now, table);
        }
        for answer in effects.admin_answers.drain(..) {
            self.route_admin_response(answer);
        }
        for ticket in effects.unanswered_admin_tickets.drain(..) {
            self.abandon_query(ticket);
        }
    }

    /// Sends a message to another core. A client request is rejected if that core's queue is full.
    fn send_to_core(&mut self, to: CoreId, message: CoreMessage) {
        match message {
            CoreMessage::Request { connection, frame } if self.mesh.is_full(to, frame.len()) => {
                self.step(Input::FrameForwardingFailed { connection, frame: &frame });
            }
            message => self.mesh.send(to, MeshMessage::ToReactor(message)),
        }
    }

    fn receive_messages(&mut self) {
        for from in 0..self.mesh.core_count() {
            for _ in 0..MESSAGES_PER_TURN {
                let Some(message) = self.mesh.receive(from) else { break };
                let from = CoreId(u16::try_from(from).expect("cores are numbered by u16"));
                self.handle_message(from, message);
            }
        }
    }

    fn handle_message(&mut self, from: CoreId, message: MeshMessage) {
        match message {
            MeshMessage::ToReactor(message) => self.step(Input::CoreMessage { from, message }),
            MeshMessage::ClientSocket(detached, credentials) => {
                self.adopt_client(detached, credentials.as_deref());
            }
            MeshMessage::RespClient(detached) => self.start_handshake(detached, PortKind::Resp),
            MeshMessage::SecurityUpdate(security) => self.apply_security(security),
            MeshMessage::EditUsers { request_id, request } => {
                let (author, edit) = *request;
                self.edit_users(UserEditOrigin::Gateway(from, request_id), author, edit);
            }
            MeshMessage::UsersEdited { request_id, answer } => {
                self.on_users_edited(request_id, answer);
            }
            MeshMessage::PeerSocket(detached, link) => self.adopt_link(detached, link),
            MeshMessage::PeerUpdate(update) => {
                self.peering.handle_event(self.now, update);
                self.handle_peering_output();
            }
            MeshMessage::ToGateway(message) => {
                let reason = "only gateways with ports write, and all cores have one";
                let listener = self.gateway.as_mut().expect(reason);
                listener.transport.gateway.on_message(from.0, *message, self.now);
            }
            MeshMessage::LeaderZoneNodes(nodes) => {
                self.step(Input::LeaderZone { nodes: &nodes });
            }
            MeshMessage::StatusRequest { request_id, detail } => {
                let report = Box::new(self.status_report(detail));
                self.mesh.send(from, MeshMessage::StatusReport { request_id, report });
            }
            MeshMessage::StatusReport { request_id, report } => {
                self.collect_report(request_id, *report);
            }
            MeshMessage::AdminRequest { request_id, group, operation } => {
                self.step(Input::AdminGroup { ticket: request_id, group, operation });
            }
            MeshMessage::AdminAnswer(answer) => self.route_admin_response(*answer),
            MeshMessage::AdminQueryDropped(request_id) => self.abandon_query(request_id),
        }
    }

    fn warn_if_slow_turn(&self, started_at: Time) {
        let limit = self.node.config.blocked_reactor_notify_ms;
        if limit == 0 {
            return;
        }
        let elapsed = self.now.since(started_at);
        if elapsed.0 > limit * 1_000 {
            tracing::warn!(core = %self.id, took_ms = elapsed.0 / 1_000, "a turn was long");
        }
    }
}
