//! The clients of a simulation that measures scaling costs: a native-protocol client whose history is checked, and
//! Redis clients whose commands the gateways must forward.

use std::fmt::Write;
use std::ops::Range;

use fastrand::Rng;
use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::Options;
use sunstar_history::{self as history, Operation, Outcome};

use crate::client::{Client, CommandHistory};
use crate::packet::Port;
use crate::world::{ClientEvent, World};

/// The native client's number. The Redis clients' connections belong to number 0.
const NATIVE_CLIENT_ID: u64 = 1;

/// The bytes kept in flight while all keys are being written.
const FILL_BYTES_IN_FLIGHT: usize = 512 << 10;

/// The number of counter keys that the native-protocol client uses, and its commands per simulation round.
const COUNTER_COUNT: u64 = 1_024;
const COMMANDS_PER_ROUND: usize = 4;

const PIPELINE_LENGTH: usize = 4;

pub(super) struct LoadGenerator {
    client: Client,
    history: CommandHistory,
    /// The number of `history` already included in a phase's statistics.
    reported_record_count: usize,
    random: Rng,
    key_count: u64,
    value_bytes: usize,
    /// The keys that `start_writing_all_keys` has yet to write.
    unwritten_keys: Range<u64>,
    /// Whether the clients send new commands in each round.
    is_active: bool,
    /// The bytes of values that the clients overwrite per `ROUND_INTERVAL`.
    pub(super) bytes_per_round: u64,
    /// The replies so far to each pipeline in flight.
    pipeline_replies: VecMap<ConnectionId, String>,
    last_connection_id: u64,
    /// The errors that Redis clients have got since they were last counted.
    errors: u64,
}

impl LoadGenerator {
    pub(super) fn new(world: &World, seed: u64, key_count: u64, value_bytes: usize) -> Self {
        let mut random = Rng::with_seed(seed);
        let (options, never) = (Options::default(), Time(u64::MAX / 2));
        Self {
            client: Client::new(
                NATIVE_CLIENT_ID,
                &world.client_addresses(),
                options,
                random.fork(),
                never,
            ),
            history: CommandHistory::new(),
            reported_record_count: 0,
            random,
            key_count,
            value_bytes,
            unwritten_keys: 0..0,
            is_active: false,
            bytes_per_round: 0,
            pipeline_replies: VecMap::new(),
            last_connection_id: 0,
            errors: 0,
        }
    }

    /// Schedules one write of every key, spread over the next rounds.
    pub(super) fn start_writing_all_keys(&mut self) {
        (self.unwritten_keys, self.is_active) = (0..self.key_count, true);
    }

    pub(super) fn has_sent_all_keys(&self) -> bool {
        self.unwritten_keys.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.client.pending_commands().len() == 0
    }

    pub(super) fn begin_round(&mut self, world: &mut World) {
        if !self.is_active {
            return;
        }
        while self.client.pending_commands().len() * self.value_bytes < FILL_BYTES_IN_FLIGHT
            && let Some(number) = self.unwritten_keys.next()
        {
            self.put(number, world.now());
        }
        for _ in 0..self.bytes_per_round / self.value_bytes as u64 {
            let number = self.random.u64(..self.key_count);
            self.put(number, world.now());
        }
        for _ in 0..COMMANDS_PER_ROUND {
            let operation =
                if self.random.bool() { Operation::Get } else { Operation::Increment { delta: 1 } };
            let key = key_name(self.key_count + self.random.u64(..COUNTER_COUNT));
            self.client.submit(key, operation, world.now());
        }
        self.poll_native_client(world);
        self.send_pipeline(world);
    }

    /// Ends the load with a read of every key.
    pub(super) fn read_all(&mut self, world: &mut World) {
        self.is_active = false;
        for number in 0..self.key_count + COUNTER_COUNT {
            self.client.submit(key_name(number), Operation::Get, world.now());
        }
        self.poll_native_client(world);
    }

    pub(super) fn handle_client_event(&mut self, event: ClientEvent, world: &mut World) {
        match event {
            _ if event.client() == NATIVE_CLIENT_ID => {
                self.client.handle_client_event(&event, world.now());
                self.poll_native_client(world);
            }
            ClientEvent::Received { connection, bytes } => {
                let replies = self.pipeline_replies.get_mut(&connection).expect("it is open");
                *replies += &String::from_utf8_lossy(&bytes);
                if replies.matches('\n').count() == PIPELINE_LENGTH {
                    self.errors += replies.lines().filter(|it| it.starts_with('-')).count() as u64;
                    self.pipeline_replies.remove(&connection);
                    world.close(connection);
                }
            }
            ClientEvent::Closed { connection } => _ = self.pipeline_replies.remove(&connection),
            ClientEvent::Connected { .. } | ClientEvent::Timer { .. } => {}
        }
    }

    /// Returns the number of failed commands since the last call, and the highest latency of a native command.
    pub(super) fn take_failures_and_latency(&mut self) -> (u64, Micros) {
        let new =
            &self.history[std::mem::replace(&mut self.reported_record_count, self.history.len())..];
        let failed = new.iter().filter(|it| !matches!(it.outcome, Outcome::Applied(_))).count();
        let slowest = new.iter().map(|it| it.completed.since(it.invoked)).max();
        (failed as u64 + std::mem::take(&mut self.errors), slowest.unwrap_or_default())
    }

    pub(super) fn check_history(&self) {
        for finding in history::check(&self.history) {
            assert!(finding.is_clean(), "{finding}");
        }
    }

    fn put(&mut self, number: u64, now: Time) {
        let mut value = self.random.u64(..).to_le_bytes().to_vec();
        value.resize(self.value_bytes, b'x');
        self.client.submit(key_name(number), Operation::Put { value }, now);
    }

    fn poll_native_client(&mut self, world: &mut World) {
        let result = self.client.run_due_work(None, world, &mut self.history);
        result.unwrap_or_else(|it| panic!("{it}"));
    }

    /// Sends a Redis pipeline. All go to the first node, so that its cores end up forwarding to the whole cluster.
    fn send_pipeline(&mut self, world: &mut World) {
        self.last_connection_id += 1;
        let (connection, mut commands) = (ConnectionId(self.last_connection_id), String::new());
        for _ in 0..PIPELINE_LENGTH {
            _ = write!(commands, "INCR r{}\r\n", self.random.u16(..));
        }
        self.pipeline_replies.insert(connection, String::new());
        world.connect(connection, &Port::Redis.address(world.shard_map().nodes[0].id));
        world.send_uncorrupted(connection, commands.as_bytes());
    }
}

fn key_name(number: u64) -> Vec<u8> {
    format!("k{number}").into_bytes()
}
