//! A simulated Redis client with pipelining, redirects and retries.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Micros, NodeId, Sequence, SessionId, Slot, Time};
use sunstar_client::Reply;
use sunstar_history::Outcome::{Rejected, Unknown};
use sunstar_history::{Begun, Operation, Outcome, Record};

use super::cache::ClientSideCache;
use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use super::request::{Request, RequestForm, encode_command, is_refusal};
use crate::client::{CommandHistory, PER_CLIENT_CONN_ID_BITS};
use crate::environment::flip_bit;
use crate::packet::Port;
use crate::probes::Violation;
use crate::workload::{CommandGenerator, Workload};
use crate::world::{ClientEvent, World};

const ATTEMPTS_MAX: u32 = 7;

/// The odds (one in N) of each client fault: disconnecting right after sending a pipeline, and sending garbage on a
/// separate connection.
const CLIENT_FAULT_ONE_IN: u32 = 25;

#[derive(Debug)]
pub(crate) struct RedisClient {
    id: u64,
    generator: CommandGenerator,
    random: fastrand::Rng,
    connections: VecMap<NodeId, Connection>,
    last_connection_id: ConnectionId,
    /// The node for each slot, learned from `MOVED`. Other slots go to `default_node`.
    routes: VecMap<Slot, NodeId>,
    default_node: Option<NodeId>,
    /// Requests that wait to be sent.
    backlog: Vec<Request>,
    /// The session token for exactly-once (`ONCE`) commands, with the last sequence number used.
    session: Option<(Vec<u8>, u64)>,
    /// The earliest time at which the client may send its next pipeline of commands.
    idle_until: Time,
    /// The history records of completed commands that the simulation has not collected yet.
    pub(crate) history: CommandHistory,
}

impl RedisClient {
    pub(crate) fn new(id: u64, mut random: fastrand::Rng) -> Self {
        Self {
            id,
            generator: CommandGenerator::new(id, random.fork()),
            random,
            connections: VecMap::new(),
            last_connection_id: ConnectionId(id << PER_CLIENT_CONN_ID_BITS),
            routes: VecMap::new(),
            default_node: None,
            backlog: Vec::new(),
            session: None,
            idle_until: Time(0),
            history: CommandHistory::new(),
        }
    }

    /// Returns the number of requests that are waiting to be sent or answered.
    pub(crate) fn pending_count(&self) -> usize {
        let sent =
            |it: &Connection| it.pending_replies.len() + usize::from(it.pending_cas.is_some());
        self.backlog.len() + self.connections.values().map(sent).sum::<usize>()
    }

    /// Queues one operation, or several as a transaction.
    pub(crate) fn submit(&mut self, mut operations: Vec<(Vec<u8>, Operation)>, now: Time) {
        let form = match (&operations[..], &mut self.session) {
            ([(_, Operation::CompareAndSet { .. })], _) => RequestForm::Watch,
            ([(_, operation)], Some((session, sequence)))
                if !operation.is_read() && self.random.u32(..3) == 0 =>
            {
                *sequence += 1;
                RequestForm::ExactlyOnce(session.clone(), *sequence)
            }
            ([_], _) => RequestForm::Plain,
            _ => {
                operations.retain(|(_, it)| {
                    !matches!(it, Operation::Compare { .. } | Operation::CompareAndSet { .. })
                });
                RequestForm::Transaction
            }
        };
        let begun = |(key, operation)| Begun { client: self.id, key, operation, invoked: now };
        let commands: Vec<Begun> = operations.into_iter().map(begun).collect();
        if !commands.is_empty() {
            let request = Request { commands, form, due_at: now, attempts: 0, may_have_run: false };
            self.backlog.push(request);
        }
    }

    /// Sends the requests that are due, and sets the timer. Starts new pipelines only if a workload is given.
    pub(crate) fn poll(
        &mut self,
        workload: Option<&Workload>,
        world: &mut World,
        observed: &Observations,
    ) {
        let now = world.now();
        let workload =
            workload.filter(|it| now >= self.idle_until && self.pending_count() < it.in_flight_max);
        if let Some(workload) = workload {
            self.begin_pipeline(workload, world);
        }
        for request in self.backlog.extract_if(.., |it| it.due_at <= now).collect::<Vec<_>>() {
            self.dispatch(request, world);
        }
        let mut lost = Vec::new();
        for (&node, connection) in &mut self.connections {
            if let Some(mut request) = connection.pending_cas.take_if(|it| it.due_at <= now) {
                (request.form, request.commands[0].invoked) = (RequestForm::ExecAfterWatch, now);
                connection.queue_request(request);
            }
            if connection.cache.as_mut().is_some_and(|cache| cache.audit(node, world, observed)) {
                connection.queue_command("PING", PendingReply::Pong);
            }
            let sends = connection.flush(world);
            let is_gone = connection.is_node_retired(world);
            if is_gone || sends && workload.is_some() && self.random.u32(..CLIENT_FAULT_ONE_IN) == 0
            {
                lost.push(node);
            }
        }
        for node in lost {
            self.disconnect(node, world);
        }
        let watched = self.connections.values().filter_map(|it| it.pending_cas.as_ref());
        let times = watched.chain(&self.backlog).map(|it| it.due_at).chain([self.idle_until]);
        if let Some(at) = times.filter(|&at| at > now).min() {
            world.set_timer(self.id, at);
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let found = self.connections.iter_mut().find(|(_, it)| Some(it.id) == event.connection());
        let Some((&node, connection)) = found else { return Ok(()) };
        let now = world.now();
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                while let Some((awaited, replies)) = self.connection(node).poll(observed) {
                    match (awaited, &replies[..]) {
                        (PendingReply::Request(request), _) => {
                            self.complete_request(node, now, request, &replies, observed)?;
                        }
                        (PendingReply::SessionToken, [Reply::Bulk(session)]) => {
                            _ = self.session.get_or_insert((session.clone(), 0));
                        }
                        (PendingReply::ClientTrackingAck, [Reply::Simple(_)]) => {
                            self.connection(node).cache = Some(ClientSideCache::default());
                        }
                        (PendingReply::Pong, _) => {
                            let cache = self.connection(node).cache.as_mut();
                            cache.map_or(Ok(()), ClientSideCache::handle_pong)?;
                        }
                        _ => {}
                    }
                }
            }
            ClientEvent::Closed { .. } => self.disconnect(node, world),
            ClientEvent::Timer { .. } => {}
        }
        Ok(())
    }

    fn begin_pipeline(&mut self, workload: &Workload, world: &mut World) {
        let home = self.default_node(world);
        if self.session.is_none() {
            self.get_or_connect(home, world)
                .queue_command("SESSION OPEN", PendingReply::SessionToken);
        }
        for _ in 0..self.random.usize(1..=workload.in_flight_max) {
            let operations = self.generator.generate(workload);
            // Do not read keys in the client-side cache. A read re-enables tracking, which would hide lost tracking.
            let mut caches = self.connections.values().filter_map(|it| it.cache.as_ref());
            if !matches!(&operations[..], [(key, Operation::Get)] if caches.any(|it| it.contains(key)))
            {
                self.submit(operations, world.now());
            }
        }
        if self.random.u32(..CLIENT_FAULT_ONE_IN) == 0 {
            self.send_garbage(home, world);
        }
        // Sometimes pause only briefly, so that a pipeline arrives while the previous one is executing.
        let is_short = self.random.u32(..3) == 0;
        let pause =
            if is_short { self.random.u64(..2_000) } else { self.generator.pause_us(workload) };
        self.idle_until = world.now() + Micros(pause + 1);
    }

    /// Sends a corrupted command. RESP has no checksum, so it may run, but must not affect other keys or connections.
    fn send_garbage(&mut self, node: NodeId, world: &mut World) {
        let mut bytes = Vec::new();
        for _ in 0..3 {
            encode_command(&[b"INCRBY", b"garbage", b"1"], &mut bytes);
        }
        flip_bit(&mut bytes, &mut self.random);
        self.last_connection_id.0 += 1;
        world.connect(self.last_connection_id, &Port::Redis.address(node));
        world.send_uncorrupted(self.last_connection_id, &bytes);
        world.close(self.last_connection_id);
    }

    fn dispatch(&mut self, mut request: Request, world: &mut World) {
        let node =
            self.routes.get(&request.slot()).copied().unwrap_or_else(|| self.default_node(world));
        let connection = self.get_or_connect(node, world);
        if matches!(request.form, RequestForm::Watch | RequestForm::Transaction)
            && connection.is_watching()
        {
            return self.backlog.push(request);
        }
        if !request.may_have_run {
            for command in &mut request.commands {
                command.invoked = world.now();
            }
        }
        connection.queue_request(request);
    }

    fn complete_request(
        &mut self,
        node: NodeId,
        now: Time,
        mut request: Request,
        replies: &[Reply],
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let unfit = |request: &Request| {
            let detail = format!("{request:?}: {replies:?}");
            ("a Redis command has a reply that does not fit it", detail)
        };
        match (&request.form, replies) {
            (RequestForm::Watch, [Reply::Error(error), _]) | (_, [.., Reply::Error(error)]) => {
                let is_uncertain = error.starts_with("UNCERTAIN") && !request.is_read();
                if !is_uncertain && !is_refusal(error) {
                    return Err(unfit(&request));
                }
                if request.form == RequestForm::Watch {
                    self.connection(node).queue_command("UNWATCH", PendingReply::Ignored);
                }
                if let Some(moved) = error.strip_prefix(&format!("MOVED {} ", request.slot())) {
                    let Some((to, Port::Redis)) = Port::parse_address(moved) else {
                        return Err(unfit(&request));
                    };
                    observed.count("moved");
                    self.routes.insert(request.slot(), to);
                }
                self.retry(request, is_uncertain, error, now);
            }
            (RequestForm::Watch, [Reply::Simple(_), held @ (Reply::Bulk(_) | Reply::Null)]) => {
                let operation = &mut request.commands[0].operation;
                if let Operation::CompareAndSet { expected, .. } = operation {
                    *expected =
                        if let Reply::Bulk(value) = held { Some(value.clone()) } else { None };
                }
                request.due_at = now + Micros(1 << self.random.u32(8..21));
                self.connection(node).pending_cas = Some(request);
            }
            (RequestForm::ExecAfterWatch, [.., Reply::Null]) => {
                observed.count("aborted");
                self.record_failure(request, "a watched key changed", now);
            }
            _ => {
                let answers = replies.last().and_then(|reply| request.decode_answers(reply));
                let answers = answers.ok_or_else(|| unfit(&request))?;
                observed.count(match request.form {
                    RequestForm::ExecAfterWatch => "committed",
                    RequestForm::ExactlyOnce(..) if request.may_have_run => "repeated",
                    _ => "applied",
                });
                for (command, answer) in request.commands.into_iter().zip(answers) {
                    self.generator.record_answer(&command.key, &command.operation, &answer);
                    let connection = self.connection(node);
                    if let (Operation::Get, Some(cache)) =
                        (&command.operation, &mut connection.cache)
                    {
                        cache.insert(&command.key, answer.value.as_ref().map_or(0, Vec::len), now);
                    }
                    let record = history_record(command, Outcome::Applied(answer), now);
                    observed.record(&record, (!request.may_have_run).then_some(connection.id));
                    self.history.push(record);
                }
            }
        }
        Ok(())
    }

    /// Sends a request again later, if that is safe.
    fn retry(&mut self, mut request: Request, may_have_run: bool, reason: &str, now: Time) {
        request.may_have_run |=
            may_have_run && !request.is_read() && request.form != RequestForm::Watch;
        request.attempts += 1;
        let is_safe = match request.form {
            RequestForm::ExactlyOnce(..) => true,
            RequestForm::ExecAfterWatch => false,
            _ => !request.may_have_run,
        };
        if !is_safe || request.attempts == ATTEMPTS_MAX {
            return self.record_failure(request, reason, now);
        }
        request.due_at = now + Micros(200 << (2 * request.attempts));
        self.backlog.push(request);
    }

    fn record_failure(&mut self, request: Request, reason: &str, now: Time) {
        let reason = reason.to_owned();
        let outcome = if request.may_have_run { Unknown { reason } } else { Rejected { reason } };
        let record = |it| history_record(it, outcome.clone(), now);
        self.history.extend(request.commands.into_iter().map(record));
    }

    fn default_node(&mut self, world: &World) -> NodeId {
        *self.default_node.get_or_insert_with(|| {
            self.random.choice(world.members()).expect("a cluster has members")
        })
    }

    fn get_or_connect(&mut self, node: NodeId, world: &mut World) -> &mut Connection {
        self.connections.entry(node).or_insert_with(|| {
            self.last_connection_id.0 += 1;
            let mut connection = Connection::open(self.last_connection_id, node, world);
            if self.random.u32(..4) == 0 {
                connection.queue_command("READONLY", PendingReply::Ignored);
            }
            if self.random.bool() {
                let mode = if self.random.u32(..4) == 0 { " BCAST" } else { "" };
                connection.queue_command("HELLO 3", PendingReply::Ignored);
                let command = format!("CLIENT TRACKING ON{mode}");
                connection.queue_command(&command, PendingReply::ClientTrackingAck);
            }
            connection
        })
    }

    fn disconnect(&mut self, node: NodeId, world: &mut World) {
        let connection = self.connections.remove(&node).expect("it is connected");
        world.close(connection.id);
        self.routes.retain(|_, to| *to != node);
        self.default_node.take_if(|home| *home == node);
        let sent =
            connection.pending_replies.into_iter().filter_map(|(awaited, _)| match awaited {
                PendingReply::Request(request) => Some(request),
                _ => None,
            });
        for request in sent.chain(connection.pending_cas) {
            self.retry(request, connection.is_established, "the connection broke", world.now());
        }
    }

    fn connection(&mut self, node: NodeId) -> &mut Connection {
        self.connections.get_mut(&node).expect("it is connected")
    }
}

fn history_record(command: Begun, outcome: Outcome, now: Time) -> Record {
    command.ended(SessionId::default(), Sequence::default(), now, outcome)
}
