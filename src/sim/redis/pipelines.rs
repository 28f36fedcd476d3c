//! Simulated Redis clients that check that pipelined commands keep their order across slots.
//!
//! Each client numbers its writes, and stores the number under its own name in one of several sorted sets. Once a read
//! has seen a client's write N, later reads must see all of that client's acknowledged writes before N. Later reads are
//! those further on in the same pipeline, and those in any pipeline sent after it was answered.

use std::collections::BTreeSet;

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, Slot, Time, decimal};
use sunstar_client::Reply;
use sunstar_placement::Layout;

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use crate::client::PER_CLIENT_CONN_ID_BITS;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const CLIENT_COUNT: usize = 3;
const KEY_COUNT: usize = 12;

const PIPELINE_LENGTH_MAX: usize = 16;

const START_JITTER_US: u64 = 2_000;

const WRITE_SCRIPT: &str = "return\tredis.call('zadd',KEYS[1],'GT',ARGV[1],ARGV[2])";

/// A write sequence number for each client.
type ClientWriteSeqs = [i64; CLIENT_COUNT];

#[derive(Debug, Default)]
pub(crate) struct PipelineChecker {
    clients: Vec<PipelineClient>,
    /// The highest write number of each client seen by any completed pipeline.
    last_seen_write_by_client: ClientWriteSeqs,
    /// Every acknowledged write, as (client, key index, the client's write sequence number).
    acked_writes: BTreeSet<(usize, usize, i64)>,
}

#[derive(Debug)]
struct PipelineClient {
    id: u64,
    random: Rng,
    connection: Option<Connection>,
    last_connection_id: ConnectionId,
    write_count: i64,
    pipeline: Option<Pipeline>,
    idle_until: Time,
}

/// A pipeline in flight.
#[derive(Debug)]
struct Pipeline {
    sent_at: Time,
    description: String,
    /// For each client, the number of its latest write that had been observed when this pipeline was sent.
    writes_seen_before_send: ClientWriteSeqs,
    /// For each command, the index of its key and, for a write, the client's write sequence number.
    commands: Vec<(usize, Option<i64>)>,
    replies: Vec<Reply>,
    /// The pipeline's writes that a reader failed to see, each with a description.
    writes_missed_by_readers: Vec<(i64, String)>,
}

impl PipelineChecker {
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        let slots = (0..KEY_COUNT).step_by(4).map(|it| Slot::of_key(key_name(it).as_bytes()));
        world.register_slots_with_keys(slots);
        let numbers = *next_client..*next_client + CLIENT_COUNT as u64;
        *next_client = numbers.end;
        let client = |id| PipelineClient {
            id,
            random: random.fork(),
            connection: None,
            last_connection_id: ConnectionId(id << PER_CLIENT_CONN_ID_BITS),
            write_count: 0,
            pipeline: None,
            idle_until: Time(0),
        };
        Self { clients: numbers.map(client).collect(), ..Self::default() }
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.clients.iter().any(|client| client.id == number)
    }

    pub(crate) fn pending_pipeline(&self) -> Option<&String> {
        self.clients.iter().find_map(|client| client.pipeline.as_ref()).map(|it| &it.description)
    }

    /// Sends pending output. Starts new pipelines only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        for (at, client) in self.clients.iter_mut().enumerate() {
            if client.connection.as_ref().is_some_and(|it| it.is_node_retired(world)) {
                client.disconnect(world);
            }
            // All clients wake at the same time, so that their pipelines overlap. If `pause_us` was shortened while a
            // client slept, wake it early, or it could sleep through the slot migration under test.
            let is_due = |period: &u64| {
                client.idle_until <= now || client.idle_until.0 > now.0 + period + START_JITTER_US
            };
            let period = pause_us.map(|it| 8 * it.max(1));
            if let Some(period) = period.filter(|it| client.pipeline.is_none() && is_due(it)) {
                client.idle_until = Time((now.0 / period + 1) * period)
                    + Micros(client.random.u64(..START_JITTER_US));
                world.set_timer(client.id, client.idle_until);
                client.send_pipeline(at, self.last_seen_write_by_client, world);
            }
            if let Some(connection) = &mut client.connection {
                connection.flush(world);
            }
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let at = self.clients.iter().position(|it| it.id == event.client()).expect("it has it");
        let pipeline = self.clients[at].handle_client_event(event, world, observed);
        let pipeline = pipeline.filter(|it| world.env.pipeline_order_last_off_at < it.sent_at);
        let Some(pipeline) = pipeline else { return Ok(()) };
        observed.record_duration(&pipeline.description, world.now().since(pipeline.sent_at));
        observed.count("pipeline across slots");
        if let Some(counter) = migration_coverage_label(world) {
            observed.count(counter);
            // Ignore errors in a new cluster: it may still run cluster version 1, which lacks the pipelines' commands.
            let is_ready = world.env.newest_map.layout != Layout::New;
            if is_ready && pipeline.replies.iter().any(|reply| matches!(reply, Reply::Error(_))) {
                observed.count("error while spreading");
            }
        }
        self.check_pipeline(at, &pipeline)
            .map_err(|detail| ("a pipeline takes effect out of order", detail))
    }

    fn check_pipeline(&mut self, at: usize, pipeline: &Pipeline) -> Result<(), String> {
        let Pipeline { description, replies, writes_seen_before_send: seen, .. } = pipeline;
        let mut known = *seen;
        let answered = pipeline.commands.iter().zip(replies);
        for (place, (&(key_index, write), reply)) in answered.enumerate() {
            match (write, reply) {
                (_, Reply::Error(_)) => {}
                (Some(number), _) => {
                    let missed = pipeline.writes_missed_by_readers.iter().find(|it| it.0 == number);
                    if let Some((_, how)) = missed {
                        return Err(how.clone());
                    }
                    self.acked_writes.insert((at, key_index, number));
                    known[at] = number;
                }
                (None, Reply::Array(scores)) => {
                    for (client, score) in scores.iter().map(parse_score).enumerate() {
                        let how = || {
                            format!(
                                "command {place} of `{description}` misses a write of {client}: {replies:?}, after {seen:?}"
                            )
                        };
                        self.check_read(client, key_index, score, known[client], how)?;
                        known[client] = known[client].max(score);
                    }
                }
                (None, other) => {
                    return Err(format!("{other:?} in the replies to `{description}`"));
                }
            }
        }
        for (all, own) in self.last_seen_write_by_client.iter_mut().zip(known) {
            *all = own.max(*all);
        }
        Ok(())
    }

    /// Checks for a stale read: one that saw `client`'s write number `found` although write `known` had taken effect.
    fn check_read(
        &mut self,
        client: usize,
        leg: usize,
        found: i64,
        known: i64,
        how: impl Fn() -> String,
    ) -> Result<(), String> {
        if found >= known {
            return Ok(());
        }
        if self.acked_writes.range((client, leg, found + 1)..=(client, leg, known)).next().is_some()
        {
            return Err(how());
        }
        if let Some(pipeline) = &mut self.clients[client].pipeline {
            let numbers =
                pipeline.commands.iter().filter_map(|&(own, write)| write.filter(|_| own == leg));
            let missed = numbers.filter(|&it| found < it && it <= known);
            pipeline.writes_missed_by_readers.extend(missed.map(|it| (it, how())));
        }
        Ok(())
    }
}

impl PipelineClient {
    fn send_pipeline(&mut self, at: usize, seen_writes: ClientWriteSeqs, world: &mut World) {
        let connection = self.connection.get_or_insert_with(|| {
            let node = self.random.choice(world.members()).expect("a cluster has members");
            self.last_connection_id.0 += 1;
            Connection::open(self.last_connection_id, node, world)
        });
        // Pick how many of every four commands in the pipeline are writes, on average.
        let writes_in_four = self.random.choice([0, 0, 2, 4]).expect("there are some");
        let (mut commands, mut lines) = (Vec::new(), Vec::new());
        for _ in 0..self.random.usize(2..=PIPELINE_LENGTH_MAX) {
            let (key_index, writes) =
                (self.random.usize(..KEY_COUNT), self.random.u8(..4) < writes_in_four);
            self.write_count += i64::from(writes);
            let (key, number) = (key_name(key_index), self.write_count);
            lines.push(match self.random.u8(..8) {
                _ if !writes => format!("ZMSCORE {key} 0 1 2"),
                0 => format!("EVAL {WRITE_SCRIPT} 1 {key} {number} {at}"),
                _ => format!("ZADD {key} GT {number} {at}"),
            });
            commands.push((key_index, writes.then_some(number)));
        }
        for line in &lines {
            connection.queue_command(line, PendingReply::Ignored);
        }
        self.pipeline = Some(Pipeline {
            sent_at: world.now(),
            description: lines.join("; "),
            writes_seen_before_send: seen_writes,
            commands,
            replies: Vec::new(),
            writes_missed_by_readers: Vec::new(),
        });
    }

    /// Handles a connection event, and returns the pipeline once it has all its replies.
    fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Option<Pipeline> {
        let connection = self.connection.as_mut().filter(|it| Some(it.id) == event.connection())?;
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                while let Some((_, replies)) = connection.poll(observed) {
                    self.pipeline.as_mut()?.replies.extend(replies);
                }
            }
            ClientEvent::Closed { .. } => self.disconnect(world),
            ClientEvent::Timer { .. } => {}
        }
        self.pipeline.take_if(|pipeline| pipeline.replies.len() == pipeline.commands.len())
    }

    /// Closes the connection, and discards the pipeline in flight, whose outcome is unknown.
    fn disconnect(&mut self, world: &mut World) {
        if let Some(connection) = self.connection.take() {
            world.close(connection.id);
        }
        self.pipeline = None;
    }
}

/// Returns the coverage counter to increment if a pipeline ran during an automatic slot migration.
fn migration_coverage_label(world: &World) -> Option<&'static str> {
    let event = match world.env.newest_map.layout {
        Layout::New => "pipeline while gathering",
        Layout::Outgrown { .. } => "pipeline while spreading",
        _ => return None,
    };
    (!world.invariants.migrating_groups().is_empty()).then_some(event)
}

fn key_name(key_index: usize) -> String {
    format!("leg{key_index}")
}

fn parse_score(score: &Reply) -> i64 {
    match score {
        Reply::Bulk(text) => decimal::read(text).expect("scores are whole"),
        _ => 0,
    }
}
