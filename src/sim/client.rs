//! A client of a simulated cluster: the production client, driven by the simulator instead of sockets.
//!
//! ```text
//!  generator ─command──▶ client::core::Core ──actions──▶ World (connect, send, close, timer)
//!      ▲                       │     ▲                      │
//!      └──answer── Record ◀────┘     └──bytes, time─────────┘
//! ```
//!
//! Each client is a process of its own in the history: it has its number, its sessions, and values that nobody else
//! writes. It may crash at any time; the outcomes of its pending commands then stay unknown, and another client takes
//! its place.

mod outcomes;

use sunstar_base::call::call_of;
use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::core::{Action, Core};
use sunstar_client::{Command, Options};
use sunstar_history::{Begun, Operation, Record};

use super::limit_trials::LimitTestOutcome;
use super::probes::GuaranteeProbe;
use super::redis_calls::{self, ExactlyOnceRetry, RedisCall, RequestPurpose, WatchTransaction};
use super::run_report::Failure;
use super::workload::{CommandGenerator, Workload};
use super::world::{ClientEvent, World};

/// A simulated client of the native protocol.
#[derive(Debug)]
pub(super) struct Client {
    /// The client's ID, unique within the run.
    id: u64,
    native_core: Core,
    generator: CommandGenerator,
    /// The commands that have no outcome yet, by request ID.
    pending: VecMap<u64, Begun>,
    /// The pending operations that were sent as Redis commands, by the client library's request ID.
    redis_operations: VecMap<u64, RedisCall>,
    /// The pending requests that are left out of the checked history, by request ID.
    unrecorded_requests: VecMap<u64, RequestPurpose>,
    /// The exactly-once (`ONCE`) commands that are scheduled for a retry.
    retries: Vec<ExactlyOnceRetry>,
    /// The `WATCH` transactions that are waiting to send their next request.
    watch_transactions: Vec<WatchTransaction>,
    /// If set, generates this client's requests in order to check one guarantee, such as availability or TTL accuracy.
    pub(super) guarantee_probe: Option<GuaranteeProbe>,
    /// The outcomes of requests that test resource limits, kept until the simulation collects them.
    limit_test_outcomes: Vec<(usize, LimitTestOutcome)>,
    /// The client's session token for exactly-once (`ONCE`) commands.
    session_token: Option<Vec<u8>>,
    /// The sequence number of the next exactly-once (`ONCE`) command.
    next_sequence: u64,
    /// The RNG that picks each operation's encoding, and the extra commands that stay out of the checked history.
    random: fastrand::Rng,
    next_request_id: u64,
    /// Whether the client generates its own commands whenever it is polled with a workload.
    pub(super) generates_commands: bool,
    next_command_at: Time,
    /// When the client's process exits.
    exits_at: Time,
    /// Whether the client is shutting down gracefully, and so starts no more commands.
    pub(super) is_shutting_down: bool,
    /// The open connections, by the client's local IDs.
    connections: VecSet<ConnectionId>,
}

/// The recorded history of all clients' commands.
pub(super) type CommandHistory = Vec<Record>;

/// The low bits of a global connection ID that hold the client's local ID. The high bits hold the client's number.
pub(super) const PER_CLIENT_CONN_ID_BITS: u32 = 32;

pub(super) const fn client_of_connection(connection: ConnectionId) -> u64 {
    connection.0 >> PER_CLIENT_CONN_ID_BITS
}

impl Client {
    pub(super) fn new(
        id: u64,
        addresses: &[String],
        options: Options,
        mut random: fastrand::Rng,
        exits_at: Time,
    ) -> Self {
        let options = Options { seed: random.u64(..), ..options };
        Self {
            id,
            native_core: Core::new(addresses, options),
            redis_operations: VecMap::new(),
            unrecorded_requests: VecMap::new(),
            retries: Vec::new(),
            watch_transactions: Vec::new(),
            guarantee_probe: None,
            limit_test_outcomes: Vec::new(),
            session_token: None,
            next_sequence: 1,
            random: random.fork(),
            generator: CommandGenerator::new(id, random),
            pending: VecMap::new(),
            next_request_id: 1,
            generates_commands: false,
            next_command_at: Time(0),
            exits_at,
            is_shutting_down: false,
            connections: VecSet::new(),
        }
    }

    /// Shrinks the piece sizes, so that all but the shortest commands, and long replies, are transferred in pieces.
    pub(super) fn use_small_pieces(&mut self) {
        self.native_core.shrink_pieces(8 << self.random.u32(..5), 4 << self.random.u32(..5));
    }

    /// Restores the default piece sizes for large requests and replies, undoing `use_small_pieces`.
    pub(super) fn use_default_pieces(&mut self) {
        self.native_core.shrink_pieces(usize::MAX, usize::MAX);
    }

    /// Commands without an outcome, the oldest first.
    pub(super) fn pending_commands(&self) -> impl ExactSizeIterator<Item = &Begun> {
        self.pending.values()
    }

    /// Whether the client's lifetime is over or its shutdown is complete.
    pub(super) fn has_ended(&self, now: Time) -> bool {
        now >= self.exits_at || self.is_shutting_down && self.native_core.is_closed()
    }

    /// Starts a graceful shutdown that waits for replies until `until` at the latest.
    pub(super) fn shut_down(&mut self, now: Time, until: Time) {
        self.is_shutting_down = true;
        self.exits_at = self.exits_at.min(until);
        self.native_core.shut_down(now);
    }

    pub(super) fn handle_client_event(&mut self, event: &ClientEvent, now: Time) {
        match *event {
            ClientEvent::Timer { .. } => self.native_core.handle_timeout(now),
            ClientEvent::Connected { connection } => {
                self.native_core.handle_connected(local_connection_id(connection), now);
            }
            ClientEvent::Received { connection, ref bytes } => {
                self.native_core.handle_bytes(local_connection_id(connection), bytes, now);
            }
            ClientEvent::Closed { connection } => {
                self.connections.remove(&local_connection_id(connection));
                self.native_core.handle_closed(local_connection_id(connection), now);
            }
        }
    }

    /// Submits one operation, to be recorded in the history.
    pub(super) fn submit(&mut self, key: Vec<u8>, operation: Operation, now: Time) {
        let ticket = self.submit_command(to_native_command(&key, &operation), now);
        self.add_pending(ticket, key, operation, now);
    }

    /// Submits an operation as a Redis command, if it has a Redis equivalent.
    fn submit_as_redis(&mut self, key: Vec<u8>, operation: Operation, now: Time) {
        if let Operation::CompareAndSet { value, .. } = operation {
            return self.watch_transactions.push(WatchTransaction::new(key, value, now));
        }
        let in_transaction = self.random.u32(0..3) == 0;
        let once = self.random.bool();
        let token =
            self.session_token.as_deref().filter(|_| once).map(|token| (token, self.next_sequence));
        let encoded = RedisCall::encode(&key, &operation, in_transaction, token);
        let Some((redis_call, call, reads)) = encoded else {
            return self.submit(key, operation, now);
        };
        self.next_sequence += 1;
        let ticket = self.submit_redis_command(&key, &call, reads, now);
        self.redis_operations.insert(ticket, redis_call);
        self.add_pending(ticket, key, operation, now);
    }

    /// Submits a request that is not recorded in the history.
    fn submit_unrecorded(&mut self, key: &[u8], call: &[u8], purpose: RequestPurpose, now: Time) {
        let ticket = self.submit_redis_command(key, call, false, now);
        self.unrecorded_requests.insert(ticket, purpose);
    }

    /// Submits `call`, an encoded command that tests a resource limit. `number` is the test's ID; `reads`: read-only.
    pub(super) fn submit_limit_test(
        &mut self,
        number: usize,
        key: &str,
        call: &[u8],
        reads: bool,
        now: Time,
    ) {
        let ticket = self.submit_redis_command(key.as_bytes(), call, reads, now);
        self.unrecorded_requests.insert(ticket, RequestPurpose::LimitTest(number));
    }

    pub(super) fn has_pending_limit_tests(&self) -> bool {
        self.unrecorded_requests.values().any(|it| matches!(it, RequestPurpose::LimitTest(_)))
    }

    pub(super) fn take_limit_test_outcomes(&mut self) -> Vec<(usize, LimitTestOutcome)> {
        std::mem::take(&mut self.limit_test_outcomes)
    }

    /// Submits an encoded Redis command, and returns its request ID.
    fn submit_redis_command(&mut self, key: &[u8], call: &[u8], reads: bool, now: Time) -> u64 {
        self.submit_command(Command::Call { key, call, reads }, now)
    }

    fn submit_command(&mut self, command: Command<'_>, now: Time) -> u64 {
        let ticket = self.next_request_id;
        self.next_request_id += 1;
        self.native_core.submit(now, ticket, command).expect("within the limits of key and value");
        ticket
    }

    /// Sends the next request of each `WATCH` transaction that is due.
    fn advance_transactions(&mut self, now: Time) {
        let is_due =
            |watching: &mut WatchTransaction| watching.due_at <= now && !self.is_shutting_down;
        for watching in self.watch_transactions.extract_if(.., is_due).collect::<Vec<_>>() {
            let (call, redis_call) = watching.next_request();
            let ticket = self.submit_redis_command(&watching.key, &call, false, now);
            if let Some(redis_call) = redis_call {
                self.add_pending(ticket, watching.key, redis_call.operation.clone(), now);
                self.redis_operations.insert(ticket, redis_call);
            } else {
                self.unrecorded_requests.insert(ticket, RequestPurpose::WatchRequest(watching));
            }
        }
    }

    /// Sends the due retries of exactly-once commands, unless the server may have dropped their stored replies.
    fn send_retries(&mut self, now: Time) {
        if self.is_shutting_down {
            return;
        }
        for retry in self.retries.extract_if(.., |retry| retry.due_at <= now).collect::<Vec<_>>() {
            if retry.is_reply_retained(self.next_sequence) {
                let ExactlyOnceRetry { key, call, first_reply, .. } = retry;
                self.submit_unrecorded(&key, &call, RequestPurpose::Retry(first_reply), now);
            }
        }
    }

    fn add_pending(&mut self, ticket: u64, key: Vec<u8>, operation: Operation, now: Time) {
        let client = self.id;
        self.pending.insert(ticket, Begun { client, key, operation, invoked: now });
    }

    /// Submits `commands` as one atomic batch.
    fn submit_batch(&mut self, commands: Vec<(Vec<u8>, Operation)>, now: Time) {
        let ticket = self.next_request_id;
        let batch: Vec<_> = commands.iter().map(|(key, it)| to_native_command(key, it)).collect();
        self.native_core
            .submit_multi(now, ticket, &batch)
            .expect("within all limits, and of one slot");
        for (key, operation) in commands {
            self.add_pending(self.next_request_id, key, operation, now);
            self.next_request_id += 1;
        }
    }

    /// Performs all of the client's due work, and sets its timer.
    ///
    /// # Errors
    /// If the client receives an invalid outcome.
    pub(super) fn run_due_work(
        &mut self,
        workload: Option<&Workload>,
        world: &mut World,
        records: &mut CommandHistory,
    ) -> Result<(), Failure> {
        let workload = workload.filter(|_| self.generates_commands);
        self.drive_io(world, records)?;
        if let Some(workload) = workload {
            self.send_retries(world.now());
            self.advance_transactions(world.now());
            self.submit_generated(workload, world.now());
            self.drive_io(world, records)?;
        }
        let probe_request =
            self.guarantee_probe.as_mut().and_then(|it| it.poll_request(world.now()));
        if let Some((key, call, reads)) = probe_request {
            let ticket = self.submit_redis_command(&key, &call, reads, world.now());
            self.unrecorded_requests.insert(ticket, RequestPurpose::Probe);
            self.drive_io(world, records)?;
        }
        if let Some(at) = self.deadline(workload) {
            world.set_timer(self.id, at);
        }
        Ok(())
    }

    /// Generates and submits a command, if one is due and the in-flight limit allows it.
    fn submit_generated(&mut self, workload: &Workload, now: Time) {
        let is_full = self.pending.len() >= workload.in_flight_max;
        if self.is_shutting_down || now < self.next_command_at || is_full {
            return;
        }
        let mut commands = self.generator.generate(workload);
        if commands.len() == 1 {
            let (key, operation) = commands.remove(0);
            self.submit_one_operation(workload, key, operation, now);
        } else {
            self.submit_batch(commands, now);
        }
        self.next_command_at = now + Micros(self.generator.pause_us(workload));
    }

    /// Submits one generated operation, sometimes as a Redis command along with an unrecorded random write.
    fn submit_one_operation(
        &mut self,
        workload: &Workload,
        key: Vec<u8>,
        operation: Operation,
        now: Time,
    ) {
        let is_call = self.random.u32(0..100) < workload.redis_command_percent;
        if is_call && self.unrecorded_requests.len() < workload.in_flight_max {
            if self.session_token.is_none() {
                let open = call_of(["SESSION", "OPEN"]);
                self.submit_unrecorded(&key, &open, RequestPurpose::OpenSession, now);
            }
            let call = redis_calls::random_write(&key, &mut self.random);
            self.submit_unrecorded(&key, &call, RequestPurpose::RandomCommand, now);
        }
        if is_call {
            self.submit_as_redis(key, operation, now);
        } else {
            self.submit(key, operation, now);
        }
    }

    /// Performs the client library's I/O actions and records its outcomes, until neither is left.
    fn drive_io(&mut self, world: &mut World, records: &mut CommandHistory) -> Result<(), Failure> {
        loop {
            while let Some(action) = self.native_core.poll_action() {
                self.perform_action(action, world);
            }
            if !self.record_outcomes(world, records)? {
                return Ok(());
            }
        }
    }

    /// Returns when the client must next be polled.
    fn deadline(&self, workload: Option<&Workload>) -> Option<Time> {
        let has_capacity = |workload: &Workload| self.pending.len() < workload.in_flight_max;
        let may_begin = !self.is_shutting_down && workload.is_some_and(has_capacity);
        let begins = may_begin.then_some(self.next_command_at);
        let calls = self.guarantee_probe.as_ref().and_then(GuaranteeProbe::deadline);
        [self.native_core.deadline(), begins, calls, Some(self.exits_at)]
            .into_iter()
            .flatten()
            .min()
    }

    /// Ends the client's process, and records its pending commands as unanswered.
    pub(super) fn terminate(self, world: &mut World, records: &mut CommandHistory) {
        for &connection in &self.connections {
            world.close(self.global_connection_id(connection));
        }
        let now = world.now();
        records.extend(self.pending.into_values().map(|begun| begun.unanswered(now)));
    }

    fn perform_action(&mut self, action: Action, world: &mut World) {
        match action {
            Action::Connect { connection, address } => {
                self.connections.insert(connection);
                world.connect(self.global_connection_id(connection), &address);
            }
            Action::Send { connection } => {
                let bytes = self.native_core.unsent(connection);
                world.send(self.global_connection_id(connection), bytes);
                let count = bytes.len();
                self.native_core.handle_sent(connection, count);
            }
            Action::Close { connection } => {
                self.connections.remove(&connection);
                world.close(self.global_connection_id(connection));
            }
        }
    }

    fn global_connection_id(&self, own: ConnectionId) -> ConnectionId {
        let fits = own.0 >> PER_CLIENT_CONN_ID_BITS == 0;
        assert!(fits, "{own:?}: more connections than can be numbered");
        ConnectionId((self.id << PER_CLIENT_CONN_ID_BITS) | own.0)
    }
}

fn local_connection_id(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 & ((1 << PER_CLIENT_CONN_ID_BITS) - 1))
}

fn to_native_command<'a>(key: &'a [u8], operation: &'a Operation) -> Command<'a> {
    match operation {
        Operation::Get => Command::Get { key },
        Operation::Put { value } => Command::Put { key, value },
        Operation::Append { value } => Command::Append { key, value },
        Operation::Delete => Command::Delete { key },
        Operation::CompareAndSet { expected, value } => {
            Command::CompareAndSet { key, expected: expected.as_deref(), value }
        }
        Operation::Increment { delta } => Command::Increment { key, delta: *delta },
        Operation::Compare { expected } => Command::Compare { key, expected: expected.as_deref() },
    }
}
