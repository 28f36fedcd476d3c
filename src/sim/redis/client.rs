//! One Redis client: what it sends, where to, and when it tries again.

use sunstar_base::collections::VecMap;
use sunstar_base::{ClusterVersion, ConnectionId, Micros, NodeId, Sequence, SessionId, Slot, Time};
use sunstar_client::Reply;
use sunstar_history::{Begun, Operation, Outcome, Record};

use super::cache::Cache;
use super::connection::{Awaited, Connection};
use super::ledger::Ledger;
use super::request::{Form, Request, encode, is_refusal};
use crate::client::{OWN_BITS, Records};
use crate::node::Standing;
use crate::packet::Port;
use crate::process::Process;
use crate::surroundings::flip_bit;
use crate::witness::Broken;
use crate::workload::{Chooser, Habits};
use crate::world::{Happened, World};

/// A request is sent at most so often.
const ATTEMPTS_MAX: u32 = 7;

/// One of so many pipelines loses its connection as soon as it is sent, and as many are followed by garbage.
const MISHAP_IN: u32 = 25;

/// One Redis client.
#[derive(Debug)]
pub(crate) struct RedisClient {
    number: u64,
    chooser: Chooser,
    random: fastrand::Rng,
    connections: VecMap<NodeId, Connection>,
    /// The newest connection's name in the world.
    last_connection: ConnectionId,
    /// Where `MOVED` sent it. Other slots go to `home`.
    routes: VecMap<Slot, NodeId>,
    home: Option<NodeId>,
    /// Requests that wait to be sent.
    backlog: Vec<Request>,
    /// For `ONCE`, with the last sequence number used.
    session: Option<(Vec<u8>, u64)>,
    /// The next pipeline does not begin before this.
    rests_until: Time,
    /// Finished commands, which the run takes.
    pub(crate) records: Records,
}

impl RedisClient {
    pub(crate) fn new(number: u64, mut random: fastrand::Rng) -> Self {
        Self {
            number,
            chooser: Chooser::new(number, random.fork()),
            random,
            connections: VecMap::new(),
            last_connection: ConnectionId(number << OWN_BITS),
            routes: VecMap::new(),
            home: None,
            backlog: Vec::new(),
            session: None,
            rests_until: Time(0),
            records: Records::new(),
        }
    }

    /// How many things wait to be sent or answered.
    pub(crate) fn outstanding(&self) -> usize {
        let sent = self
            .connections
            .values()
            .map(|it| it.awaited.len() + usize::from(it.watched.is_some()));
        self.backlog.len() + sent.sum::<usize>()
    }

    /// Queues one operation, or several as a transaction.
    pub(crate) fn begin(&mut self, mut operations: Vec<(Vec<u8>, Operation)>, now: Time) {
        let form = match (&operations[..], &mut self.session) {
            ([(_, Operation::CompareAndSet { .. })], _) => Form::Watch,
            ([(_, operation)], Some((session, sequence)))
                if !operation.is_read() && self.random.u32(..3) == 0 =>
            {
                *sequence += 1;
                Form::Once(session.clone(), *sequence)
            }
            ([_], _) => Form::Plain,
            _ => {
                operations.retain(|(_, it)| {
                    !matches!(it, Operation::Compare { .. } | Operation::CompareAndSet { .. })
                });
                Form::Transaction
            }
        };
        let begun = |(key, operation)| Begun { client: self.number, key, operation, invoked: now };
        let commands: Vec<Begun> = operations.into_iter().map(begun).collect();
        if !commands.is_empty() {
            self.backlog.push(Request {
                commands,
                form,
                due: now,
                attempts: 0,
                is_in_doubt: false,
            });
        }
    }

    /// Sends what is due and sets its timer. With `habits` it also begins new pipelines.
    pub(crate) fn serve(&mut self, habits: Option<&Habits>, world: &mut World, ledger: &Ledger) {
        let now = world.now();
        let habits =
            habits.filter(|it| now >= self.rests_until && self.outstanding() < it.outstanding_max);
        if let Some(habits) = habits {
            self.begin_pipeline(habits, world);
        }
        for request in self.backlog.extract_if(.., |it| it.due <= now).collect::<Vec<_>>() {
            self.dispatch(request, world);
        }
        let mut lost = Vec::new();
        for (&node, connection) in &mut self.connections {
            if let Some(mut request) = connection.watched.take_if(|it| it.due <= now) {
                (request.form, request.commands[0].invoked) = (Form::Watched, now);
                connection.send(request);
            }
            if connection.cache.as_mut().is_some_and(|cache| cache.audit(node, world, ledger)) {
                connection.ask("PING", Awaited::Pong);
            }
            let sends = connection.flush(node, world);
            // A machine that is switched off for good never resets its connections.
            let is_gone = world.nodes[&node].standing == Standing::Retired;
            if is_gone || sends && habits.is_some() && self.random.u32(..MISHAP_IN) == 0 {
                lost.push(node);
            }
        }
        for node in lost {
            self.disconnect(node, world);
        }
        let watched = self.connections.values().filter_map(|it| it.watched.as_ref());
        let times = watched.chain(&self.backlog).map(|it| it.due).chain([self.rests_until]);
        if let Some(at) = times.filter(|&at| at > now).min() {
            world.set_timer(self.number, at);
        }
    }

    /// Takes an event of one of its connections.
    pub(crate) fn handle(
        &mut self,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let found =
            self.connections.iter_mut().find(|(_, it)| Some(it.id) == happened.connection());
        let Some((&node, connection)) = found else { return Ok(()) };
        let now = world.now();
        match happened {
            Happened::Connected { .. } => connection.is_established = true,
            Happened::Received { bytes, .. } => {
                connection.receive(node, bytes, world);
                while let Some((awaited, replies)) = self.connection(node).poll(ledger) {
                    self.replied(node, now, awaited, &replies, ledger)?;
                }
            }
            Happened::Closed { .. } => self.disconnect(node, world),
            Happened::Timer { .. } => {}
        }
        Ok(())
    }

    fn begin_pipeline(&mut self, habits: &Habits, world: &mut World) {
        let home = self.home(world);
        if self.session.is_none() {
            self.connect(home, world).ask("SESSION OPEN", Awaited::Session);
        }
        for _ in 0..self.random.usize(1..=habits.outstanding_max) {
            let operations = self.chooser.choose(habits);
            // Reading a cached key again would hide that the node has stopped tracking it.
            let mut caches = self.connections.values().filter_map(|it| it.cache.as_ref());
            if !matches!(&operations[..], [(key, Operation::Get)] if caches.any(|it| it.has(key))) {
                self.begin(operations, world.now());
            }
        }
        if self.random.u32(..MISHAP_IN) == 0 {
            self.send_garbage(home, world);
        }
        // Some pipelines arrive while the one before is being executed.
        let pause = if self.random.u32(..3) == 0 {
            self.random.u64(..2_000)
        } else {
            self.chooser.pause_us(habits)
        };
        self.rests_until = world.now() + Micros(pause + 1);
    }

    /// RESP has no checksum, so a damaged command may run. It must not disturb other keys or connections.
    fn send_garbage(&mut self, node: NodeId, world: &mut World) {
        let mut bytes = Vec::new();
        for _ in 0..3 {
            encode(&[b"INCRBY", b"garbage", b"1"], &mut bytes);
        }
        flip_bit(&mut bytes, &mut self.random);
        self.last_connection.0 += 1;
        world.connect(self.last_connection, &Port::Redis.of(node));
        world.send_intact(self.last_connection, &bytes);
        world.close(self.last_connection);
    }

    fn dispatch(&mut self, mut request: Request, world: &mut World) {
        let node = self.routes.get(&request.slot()).copied().unwrap_or_else(|| self.home(world));
        let connection = self.connect(node, world);
        if matches!(request.form, Form::Watch | Form::Transaction) && connection.is_watching() {
            return self.backlog.push(request);
        }
        // Under the first cluster version `WATCH` misses a key that comes and goes, so only the write is judged.
        if let Operation::CompareAndSet { value, .. } = &request.commands[0].operation
            && !is_upgraded(request.slot(), world)
        {
            request.commands[0].operation = Operation::Put { value: value.clone() };
        }
        if !request.is_in_doubt {
            for command in &mut request.commands {
                command.invoked = world.now();
            }
        }
        connection.send(request);
    }

    fn replied(
        &mut self,
        node: NodeId,
        now: Time,
        awaited: Awaited,
        replies: &[Reply],
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        match (awaited, replies) {
            (Awaited::Request(request), _) => {
                return self.answered(node, now, request, replies, ledger);
            }
            (Awaited::Session, [Reply::Bulk(session)]) => {
                _ = self.session.get_or_insert((session.clone(), 0));
            }
            (Awaited::Tracking, [Reply::Simple(_)]) => {
                self.connection(node).cache = Some(Cache::default());
            }
            (Awaited::Pong, _) => {
                return self.connection(node).cache.as_mut().map_or(Ok(()), Cache::pong);
            }
            _ => {}
        }
        Ok(())
    }

    fn answered(
        &mut self,
        node: NodeId,
        now: Time,
        mut request: Request,
        replies: &[Reply],
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let unfit = |request: &Request| {
            (
                "a Redis command has a reply that does not fit it",
                format!("{request:?}: {replies:?}"),
            )
        };
        match (&request.form, replies) {
            (Form::Watch, [Reply::Error(error), _]) | (_, [.., Reply::Error(error)]) => {
                let is_uncertain = error.starts_with("UNCERTAIN") && !request.is_read();
                if !is_uncertain && !is_refusal(error) {
                    return Err(unfit(&request));
                }
                if request.form == Form::Watch {
                    self.connection(node).ask("UNWATCH", Awaited::Ignored);
                }
                if let Some(moved) = error.strip_prefix(&format!("MOVED {} ", request.slot())) {
                    let Some((to, Port::Redis)) = Port::resolve(moved) else {
                        return Err(unfit(&request));
                    };
                    ledger.count("moved");
                    self.routes.insert(request.slot(), to);
                }
                self.retry(request, is_uncertain, error, now);
            }
            (Form::Watch, [Reply::Simple(_), held @ (Reply::Bulk(_) | Reply::Null)]) => {
                if let Operation::CompareAndSet { expected, .. } =
                    &mut request.commands[0].operation
                {
                    *expected =
                        if let Reply::Bulk(value) = held { Some(value.clone()) } else { None };
                }
                request.due = now + Micros(1 << self.random.u32(8..21));
                self.connection(node).watched = Some(request);
            }
            (Form::Watched, [.., Reply::Null]) => {
                ledger.count("aborted");
                self.give_up(request, "a watched key changed", now);
            }
            _ => {
                let answers = replies.last().and_then(|reply| request.answers(reply));
                let answers = answers.ok_or_else(|| unfit(&request))?;
                ledger.count(match request.form {
                    Form::Watched => "committed",
                    Form::Once(..) if request.is_in_doubt => "repeated",
                    _ => "applied",
                });
                for (command, answer) in request.commands.into_iter().zip(answers) {
                    self.chooser.learn(&command.key, &command.operation, &answer);
                    let connection = self.connection(node);
                    if let (Operation::Get, Some(cache)) =
                        (&command.operation, &mut connection.cache)
                    {
                        cache.keep(&command.key, answer.value.as_ref().map_or(0, Vec::len), now);
                    }
                    let record = record(command, Outcome::Applied(answer), now);
                    ledger.note(&record, (!request.is_in_doubt).then_some(connection.id));
                    self.records.push(record);
                }
            }
        }
        Ok(())
    }

    /// Sends a request again later, if that is safe.
    fn retry(&mut self, mut request: Request, may_have_run: bool, reason: &str, now: Time) {
        request.is_in_doubt |= may_have_run && !request.is_read() && request.form != Form::Watch;
        request.attempts += 1;
        let is_safe = match request.form {
            Form::Once(..) => true,
            Form::Watched => false,
            _ => !request.is_in_doubt,
        };
        if !is_safe || request.attempts == ATTEMPTS_MAX {
            return self.give_up(request, reason, now);
        }
        request.due = now + Micros(200 << (2 * request.attempts));
        self.backlog.push(request);
    }

    fn give_up(&mut self, request: Request, reason: &str, now: Time) {
        let reason = reason.to_owned();
        let outcome = if request.is_in_doubt {
            Outcome::Unknown { reason }
        } else {
            Outcome::Rejected { reason }
        };
        self.records
            .extend(request.commands.into_iter().map(|it| record(it, outcome.clone(), now)));
    }

    fn home(&mut self, world: &World) -> NodeId {
        *self.home.get_or_insert_with(|| {
            self.random.choice(world.members()).expect("a cluster has members")
        })
    }

    fn connect(&mut self, node: NodeId, world: &mut World) -> &mut Connection {
        self.connections.entry(node).or_insert_with(|| {
            self.last_connection.0 += 1;
            world.connect(self.last_connection, &Port::Redis.of(node));
            let mut connection = Connection::new(self.last_connection);
            if self.random.u32(..4) == 0 {
                connection.ask("READONLY", Awaited::Ignored);
            }
            if self.random.bool() {
                let mode = if self.random.u32(..4) == 0 { " BCAST" } else { "" };
                connection.ask("HELLO 3", Awaited::Ignored);
                connection.ask(&format!("CLIENT TRACKING ON{mode}"), Awaited::Tracking);
            }
            connection
        })
    }

    fn disconnect(&mut self, node: NodeId, world: &mut World) {
        let connection = self.connections.remove(&node).expect("it is connected");
        world.close(connection.id);
        self.routes.retain(|_, to| *to != node);
        self.home.take_if(|home| *home == node);
        let sent = connection.awaited.into_iter().filter_map(|(awaited, _)| match awaited {
            Awaited::Request(request) => Some(request),
            _ => None,
        });
        for request in sent.chain(connection.watched) {
            self.retry(request, connection.is_established, "the connection broke", world.now());
        }
    }

    fn connection(&mut self, node: NodeId) -> &mut Connection {
        self.connections.get_mut(&node).expect("it is connected")
    }
}

/// Whether the group that owns `slot` marks watched keys that are absent.
fn is_upgraded(slot: Slot, world: &World) -> bool {
    let owner = world.map().group_of(slot);
    let processes = world.nodes.values().filter_map(|node| node.process.as_ref());
    let mut groups =
        processes.flat_map(Process::cores).flat_map(|core| core.reactor.status(false).groups);
    groups.any(|it| it.group == owner && ClusterVersion(it.version).rules().marks_absent_keys())
}

fn record(command: Begun, outcome: Outcome, now: Time) -> Record {
    command.ended(SessionId::default(), Sequence::default(), now, outcome)
}
