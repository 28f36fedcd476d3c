//! A turn: everything that waits is taken in, the reactor does its work, and what it asks for is queued.

use sunstar_base::{CoreId, Time};
use sunstar_reactor::{Close, CoreMessage, CoreSend, Effects, Input, LocalReplies, Reply};
use sunstar_wire::client::is_local;

use super::authentication::EditAsker;
use super::core::Core;
use super::letter::Letter;
use super::listeners::EPOLL;
use super::questions::Questions;
use super::resp_listener::RespListener;
use super::socket::Socket;
use super::sockets::Token;
use crate::security::Port;
use crate::system::{Completion, allocator, cpus, die};

/// Letters taken from one core in one turn, at most.
const LETTERS_MAX: usize = 1_024;

impl Core {
    /// Takes one turn. Returns whether the reactor had anything to do.
    pub(super) fn turn(&mut self) -> bool {
        let began = self.node.clock.now();
        self.now = began;
        self.auth.handshakes.steps = 0;
        self.part();
        let is_tick = began >= self.ticks.next();
        self.follow_replay(is_tick);
        if is_tick {
            self.on_tick();
        }
        if let Some(contention) = &mut self.contention {
            contention.turns += 1;
        }
        self.take_letters();
        self.take_completions();
        if self.gather.begins_round(self.now) {
            self.serve_held();
        }
        if let Some(gateway) = self.resp.as_mut().map(|it| &mut it.transport.gateway)
            && (gateway.wants_turn() || gateway.turn_due().is_some_and(|due| due <= self.now))
        {
            gateway.begin_turn(self.now);
        }
        self.pump_gateway();
        let has_worked = self.finish_turn();
        if let Some(listener) = &mut self.resp {
            listener.transport.gateway.end_turn();
        }
        // This turn's answers may let further commands begin, which the next turn takes.
        self.pump_gateway();
        self.now = self.node.clock.now();
        self.complain_of_long_turn(began);
        has_worked
    }

    fn take_completions(&mut self) {
        let mut completions = std::mem::take(&mut self.completions);
        self.ring.take_completions(&mut completions);
        for completion in completions.drain(..) {
            self.take_completion(completion);
        }
        self.completions = completions;
        while let Some(token) = self.sockets.pop_unread() {
            self.take_input(token);
        }
        self.relieve_buffers();
    }

    fn take_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Received(tag, buffer) => {
                self.received(Token(tag), &buffer, buffer.is_full());
                self.ring.recycle(buffer);
            }
            Completion::Sent(tag, bytes, result) => self.sent(Token(tag), bytes, result),
            Completion::Transferred(transfer, result) => {
                self.disk.complete(transfer, result, |input| {
                    self.stepped = true;
                    self.reactor.step(self.now, input);
                });
            }
            Completion::Readable(EPOLL) => {
                self.listening.acknowledge(&mut self.ring);
                self.take_rare_events();
            }
            Completion::Readable(tag) => self.read(Token(tag)),
            Completion::Writable(tag) => self.write(Token(tag), Socket::writable),
            Completion::Broken(tag, error) => {
                if let Some(socket) = self.sockets.get_mut(Token(tag)) {
                    socket.end(error.into());
                }
                self.take_input(Token(tag));
            }
            Completion::NotWoken(core) => {
                self.node.bell(CoreId(core.try_into().expect("it was a core"))).ring();
            }
        }
    }

    /// Accepts new connections, and takes the results of background threads.
    fn take_rare_events(&mut self) {
        if self.listening.is_due() {
            self.accept();
        }
        while let Some(input) = self.disk.poll() {
            self.step(input);
        }
        while let Some((caller, name, address)) = self.dialler.poll() {
            self.call(caller, &name, address);
        }
        if let Some(map) = self.map_keeper.as_mut().and_then(|keeper| keeper.poll(self.now)) {
            self.step(Input::MapWritten { epoch: map.epoch });
        }
        if let Some(users) = self.users_keeper.as_mut().and_then(|keeper| keeper.poll(self.now)) {
            self.step(Input::UsersWritten { version: users.version });
        }
        while let Some(query) = self.questions.as_ref().and_then(Questions::poll) {
            self.take_reload();
            self.take_query(query);
        }
    }

    pub(super) fn finish_turn(&mut self) -> bool {
        // The time is read after all of this turn's input: a read must not be answered under a
        // lease that had run out when it was sent.
        self.now = self.node.clock.now();
        if self.reactor_due <= self.now {
            self.step(Input::Tick);
        }
        if !std::mem::take(&mut self.stepped) {
            return false;
        }
        self.ticks.keep_busy();
        if let Some(listener) = &mut self.resp {
            listener.reactor_worked();
        }
        let mut effects = self.effects.take().unwrap_or_default();
        self.reactor.finish_turn(self.now, &mut effects);
        self.reactor_due = self.reactor.deadline();
        self.perform(&mut effects);
        self.effects = Some(effects);
        true
    }

    /// Performs and empties `effects`. The map comes first, since it says who the other nodes are.
    fn perform(&mut self, effects: &mut Effects) {
        if let Some(map) = effects.map_adopted.take() {
            self.adopt_map(map);
        }
        if let Some((table, freshness)) = effects.users.take() {
            self.auth.guard.borrow_mut().update(&table, freshness);
            self.guard_changed();
        }
        if let Some(strangers) = effects.strangers.take() {
            self.peering.set_strangers(self.now, &strangers);
            self.pump_peering();
        }
        for send in effects.peer_sends.drain(..) {
            self.send_to_peer(send);
        }
        for write in effects.log_writes.drain(..) {
            self.disk.write(write);
        }
        if let Some(error) = &effects.log_unreadable {
            die("reading the log to apply it", error);
        }
        for read in effects.log_reads.drain(..) {
            self.disk.read(read);
        }
        for CoreSend { to, message } in effects.core_sends.drain(..) {
            self.send_to_core(to, message);
        }
        for Reply { connection, bytes } in effects.replies.drain(..) {
            self.reply(connection, bytes);
        }
        for LocalReplies { connection, replies } in effects.local_replies.drain(..) {
            let listener = self.resp.as_mut().expect("it made the connection");
            listener.transport.local_replies(connection, replies, self.now);
        }
        if let Some(listener) = &mut self.resp
            && !effects.changes.is_empty()
        {
            listener.transport.gateway.changed(std::mem::take(&mut effects.changes));
        }
        for message in effects.pubsub.drain(..) {
            self.pass_to_gateway(message);
        }
        for Close { connection, reason } in effects.closes.drain(..) {
            match &mut self.resp {
                Some(listener) if is_local(connection) => {
                    tracing::error!(core = %self.id, reason, "the reactor could not read a frame of the gateway's");
                    listener.transport.route_closed(connection, self.now);
                }
                _ => self.close_when_sent(Token(connection.0), reason),
            }
        }
        for prepare in effects.prepare_segments.drain(..) {
            self.disk.prepare(prepare.segment);
        }
        if let Some(segment) = effects.hurried_segment.take() {
            self.disk.hurry(segment);
        }
        for segment in effects.segment_removals.drain(..) {
            self.disk.remove_segment(segment);
        }
        for write in effects.snapshot_writes.drain(..) {
            self.disk.snapshot(write);
        }
        for group in effects.snapshot_removals.drain(..) {
            self.disk.remove_snapshots(group);
        }
        if let Some(write) = effects.map_write.take() {
            self.map_keeper.as_mut().expect("only core 0 writes maps").keep(self.now, write);
        }
        if let Some(table) = effects.users_write.take() {
            self.users_keeper.as_mut().expect("only core 0 writes users").keep(self.now, table);
        }
        for answer in effects.admin_answers.drain(..) {
            self.answer_administrator(answer);
        }
        for ticket in effects.admin_unanswered.drain(..) {
            self.give_up_question(ticket);
        }
    }

    /// Sends to another core of this node, unless too much waits there already.
    fn send_to_core(&mut self, to: CoreId, message: CoreMessage) {
        match message {
            CoreMessage::Request { connection, frame } if self.mesh.is_full(to, frame.len()) => {
                self.step(Input::NotForwarded { connection, frame: &frame });
            }
            message => self.mesh.send(to, Letter::Core(message)),
        }
    }

    fn on_tick(&mut self) {
        if let Some(gap) = self.ticks.tick(self.now) {
            tracing::warn!(core = %self.id, gap_ms = gap.0 / 1_000, "the core stalled");
        }
        self.look_at_wall_clock();
        self.expire_clients();
        if self.id == CoreId(0) {
            self.take_reload();
            self.pump_editor();
        }
        self.peering.tick(self.now);
        self.pump_peering();
        // What failed for want of descriptors or disk space is tried again.
        self.take_rare_events();
        self.pump_exports();
        self.disk.mark_end(self.now, self.reactor.durable_log_end());
        if let Some(free_bytes) = self.disk.maybe_measure_space(self.now) {
            self.reactor.note_free_space(free_bytes);
            self.reactor_due = self.reactor.deadline();
        }
        if let Some(contention) = &mut self.contention
            && let Some(wait) =
                contention.maybe_measure(self.now, self.peering.map(), cpus::queued_time)
        {
            self.reactor.note_cpu_wait(wait);
        }
        if self.purging.is_period_over(self.now)
            && self.purging.is_due(self.now, self.meters.busy(), self.reactor.held_bytes())
        {
            allocator::purge();
        }
        if let Some(listener) = &mut self.resp {
            listener.tick(self.now, &self.node, &self.reactor, &self.peering);
            if listener.transport.gateway.is_busy() {
                self.ticks.keep_busy();
            }
        } else if let Some(resp) = self.lookout.look(self.now, &self.reactor) {
            tracing::info!(core = %self.id, "a gateway without a port starts, to finish abandoned transactions");
            let map = self.peering.map().clone();
            self.resp =
                Some(Box::new(RespListener::new(&self.node, &resp, self.id.0, map, &self.auth)));
        }
    }

    /// Tells the reactor and the gateway if the wall clock was set or has drifted. The system gives
    /// no notice of that.
    fn look_at_wall_clock(&mut self) {
        let Some(offset) = self.node.clock.moved_from(self.wall_offset) else { return };
        self.wall_offset = offset;
        self.step(Input::WallClock { offset });
        if let Some(listener) = &mut self.resp {
            listener.transport.gateway.wall_clock_set(offset);
        }
    }

    fn take_letters(&mut self) {
        for from in 0..self.mesh.cores() {
            for _ in 0..LETTERS_MAX {
                let Some(letter) = self.mesh.receive(from) else { break };
                let from = CoreId(u16::try_from(from).expect("cores are numbered by u16"));
                self.take_letter(from, letter);
            }
        }
    }

    fn take_letter(&mut self, from: CoreId, letter: Letter) {
        match letter {
            Letter::Core(message) => self.step(Input::CoreMessage { from, message }),
            Letter::Client(handed, credentials) => {
                self.adopt_client(handed, credentials.as_deref());
            }
            Letter::RespClient(handed) => self.admit(handed, Port::Resp),
            Letter::Security(security) => self.adopt_security(security),
            Letter::EditUsers { ticket, request } => {
                self.edit_users(EditAsker::Gateway(from, ticket), *request);
            }
            Letter::UsersEdited { ticket, answer } => self.users_edited(ticket, answer),
            Letter::Link(handed, from) => self.adopt_link(handed, from),
            Letter::News(news) => {
                self.peering.told(self.now, news);
                self.pump_peering();
            }
            Letter::Resp(message) => {
                let listener = self
                    .resp
                    .as_mut()
                    .expect("only gateways with ports write, and all cores have one");
                listener.transport.gateway.heard(from.0, *message, self.now);
            }
            Letter::LeaderZone(nodes) => self.step(Input::LeaderZone { nodes: &nodes }),
            Letter::StatusRequest { ticket, detail } => {
                let report = Box::new(self.report(detail));
                self.mesh.send(from, Letter::Status { ticket, report });
            }
            Letter::Status { ticket, report } => self.take_report(ticket, *report),
            Letter::Administer { ticket, group, operation } => {
                self.step(Input::Administer { ticket, group, operation });
            }
            Letter::AdminAnswer(answer) => self.answer_administrator(*answer),
            Letter::AdminUnanswered(ticket) => self.give_up_question(ticket),
        }
    }

    fn complain_of_long_turn(&self, began: Time) {
        let limit = self.node.config.blocked_reactor_notify_ms;
        if limit == 0 {
            return;
        }
        let took = self.now.since(began);
        if took.0 > limit * 1_000 {
            tracing::warn!(core = %self.id, took_ms = took.0 / 1_000, "a turn was long");
        }
    }
}
