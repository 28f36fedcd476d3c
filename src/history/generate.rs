//! Generates random histories that are linearizable by construction, to test and benchmark the checkers.
//!
//! Each client has one command in flight. The command starts, is later executed by the specification at some log
//! position, and later completes. Some commands are never answered, and these run early, late or never.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Sequence, SessionId, Time};

use super::record::{Answer, Begun, Operation, Outcome, Place, Record};
use super::specification::ReferenceStore;

/// The parameters of a generated history.
#[derive(Clone, Copy, Debug)]
pub struct HistoryParams {
    /// The number of completed commands.
    pub operation_count: usize,
    /// The number of keys. Each is a list, a counter, or a register that gets all kinds of commands.
    pub key_count: u64,
    /// The number of clients, each with one command in flight.
    pub client_count: u64,
    /// The number of groups that the keys are spread over.
    pub group_count: u32,
    /// How many different values the generated puts choose from. With 0, every put writes a new one, as appends do.
    pub distinct_values: u32,
    /// The share of commands that are never answered, per thousand.
    pub unknown_per_mille: u32,
    /// The share of commands that are rejected, per thousand.
    pub rejected_per_mille: u32,
    /// The random seed, which determines the history.
    pub seed: u64,
}

/// Generates a history, ordered by completion time. Commands still pending at the end come last.
pub fn generate(params: &HistoryParams) -> Vec<Record> {
    let mut generator = Generator::new(params);
    while generator.records.len() < params.operation_count {
        generator.step();
    }
    generator.finish()
}

enum ClientState {
    Idle,
    Invoked(InFlightCommand),
    Executed(InFlightCommand, Answer),
}

#[derive(Clone)]
struct InFlightCommand {
    invocation: Begun,
    session: SessionId,
    sequence: Sequence,
}

struct Generator<'a> {
    params: &'a HistoryParams,
    random: fastrand::Rng,
    now: u64,
    store: ReferenceStore,
    clients: Vec<ClientState>,
    /// The last sequence number of each client.
    last_sequence_by_client: Vec<u64>,
    /// For each group, the log position given to its latest command, and whether that command was a read.
    last_log_position_by_group: BTreeMap<GroupId, (Place, bool)>,
    /// Unanswered commands that are still to be executed.
    delayed_commands: Vec<InFlightCommand>,
    records: Vec<Record>,
}

impl<'a> Generator<'a> {
    fn new(params: &'a HistoryParams) -> Self {
        Self {
            params,
            random: fastrand::Rng::with_seed(params.seed),
            now: 0,
            store: ReferenceStore::default(),
            clients: (0..params.client_count).map(|_| ClientState::Idle).collect(),
            last_sequence_by_client: (0..params.client_count).map(|_| 0).collect(),
            last_log_position_by_group: BTreeMap::new(),
            delayed_commands: Vec::new(),
            records: Vec::new(),
        }
    }

    fn step(&mut self) {
        self.now += self.random.u64(..4);
        if !self.delayed_commands.is_empty() && self.random.u32(..50) == 0 {
            let at = self.random.usize(..self.delayed_commands.len());
            let straggler = self.delayed_commands.swap_remove(at);
            self.execute(&straggler);
        }
        let at = self.random.usize(..self.clients.len());
        self.clients[at] = match std::mem::replace(&mut self.clients[at], ClientState::Idle) {
            ClientState::Idle => ClientState::Invoked(self.start_command(at)),
            ClientState::Invoked(command) => self.decide_command_outcome(command),
            ClientState::Executed(command, answer) => {
                self.complete_command(command, Outcome::Applied(answer));
                ClientState::Idle
            }
        };
    }

    fn finish(mut self) -> Vec<Record> {
        for client in std::mem::take(&mut self.clients) {
            match client {
                ClientState::Idle => {}
                ClientState::Invoked(command) | ClientState::Executed(command, _) => {
                    self.records.push(command.invocation.unanswered(Time(self.now)));
                }
            }
        }
        self.records
    }

    fn start_command(&mut self, client: usize) -> InFlightCommand {
        self.last_sequence_by_client[client] += 1;
        let sequence = self.last_sequence_by_client[client];
        let key = self.random.u64(..self.params.key_count);
        let operation = self.random_operation(key, client, sequence);
        let is_read = operation.is_read();
        let client = client as u64;
        let invocation =
            Begun { client, key: format!("key-{key}").into(), operation, invoked: Time(self.now) };
        let session = SessionId(if is_read { 0 } else { client + 1 });
        let sequence = Sequence(if is_read { 0 } else { sequence });
        InFlightCommand { invocation, session, sequence }
    }

    fn random_operation(&mut self, key: u64, client: usize, sequence: u64) -> Operation {
        let token = format!("{client}-{sequence};").into_bytes();
        match (key % 4, self.random.u32(..10)) {
            (_, 0..4) => Operation::Get,
            (0, _) => Operation::Append { value: token },
            (1, _) => Operation::Increment { delta: self.random.i64(1..4) },
            (_, 4 | 5) => Operation::Put { value: self.value_to_write(token) },
            (_, 6) => Operation::Append { value: token },
            (_, 7) => Operation::Delete,
            (_, 8) => Operation::Increment { delta: self.random.i64(-3..4) },
            _ => {
                let held = self.store.values_by_key.get(format!("key-{key}").as_bytes()).cloned();
                let expected = if self.random.u32(..4) == 0 { None } else { held };
                if self.random.bool() {
                    return Operation::Compare { expected };
                }
                Operation::CompareAndSet { expected, value: self.value_to_write(token) }
            }
        }
    }

    fn value_to_write(&mut self, token: Vec<u8>) -> Vec<u8> {
        match self.params.distinct_values {
            0 => token,
            count => self.random.u32(..count).to_string().into_bytes(),
        }
    }

    /// Decides the fate of a started command: usually executed, sometimes rejected or left unanswered.
    fn decide_command_outcome(&mut self, command: InFlightCommand) -> ClientState {
        let chance = self.random.u32(..1_000);
        let HistoryParams { unknown_per_mille, rejected_per_mille, .. } = *self.params;
        if chance < unknown_per_mille {
            match self.random.u32(..3) {
                0 => {}
                1 => {
                    self.execute(&command);
                }
                _ => self.delayed_commands.push(command.clone()),
            }
            self.complete_command(command, Outcome::Unknown { reason: "no answer".to_owned() });
        } else if chance < unknown_per_mille + rejected_per_mille {
            self.complete_command(command, Outcome::Rejected { reason: "refused".to_owned() });
        } else {
            let answer = self.execute(&command);
            return ClientState::Executed(command, answer);
        }
        ClientState::Idle
    }

    fn execute(&mut self, command: &InFlightCommand) -> Answer {
        let Begun { key, operation, .. } = &command.invocation;
        let group = GroupId(1 + crc32c::crc32c(key) % self.params.group_count);
        let place = self.next_log_position(group, operation.is_read());
        let (status, number, value) = self.store.execute(key, operation);
        Answer { status, number, value, place }
    }

    /// Assigns a command the next position in its group's log. A read sees all writes of the current log entry, so the
    /// next write starts a new entry.
    fn next_log_position(&mut self, group: GroupId, is_read: bool) -> Place {
        let (last, was_read) = self.last_log_position_by_group.entry(group).or_default();
        *last = match is_read {
            true => Place { group, position: 0, ..*last },
            false if last.index.0 > 0 && !*was_read && self.random.bool() => {
                Place { position: last.position + 1 + self.random.u32(..2), ..*last }
            }
            false => Place { group, index: last.index.plus(self.random.u64(1..3)), position: 0 },
        };
        *was_read = is_read;
        *last
    }

    fn complete_command(&mut self, command: InFlightCommand, outcome: Outcome) {
        let InFlightCommand { invocation, session, sequence } = command;
        let record = invocation.ended(session, sequence, Time(self.now), outcome);
        self.records.push(record);
    }
}
