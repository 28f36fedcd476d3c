//! The clients of a lifecycle run. They increment counters, which have the same names in all clusters.
//!
//! Redis clients go to any node that was ever configured for their cluster, including former members. Each cluster
//! counts in bits of its own, so a reply shows which cluster gave it. Each cluster also has one native client for its
//! whole life, which keeps the first nodes' addresses although other clusters come to use them.
//!
//! A Redis client connects as soon as a node has started. Before its counters it sends one of `OTHER_CALLS`, which may
//! fail only for the moment.

use fastrand::Rng;
use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::Options;
use sunstar_history::{self as history, Operation};

use super::{Host, NodeInstance, lifecycle_failure};
use crate::client::{Client, CommandHistory};
use crate::packet::Port;
use crate::run_report::{CommandCounts, Failure};
use crate::world::{ClientEvent, World};

/// The most clusters in a run. Each increments its own bit range of the 64-bit test counters, and only four fit.
pub(super) const CLUSTERS_MAX: usize = 4;
const COUNTER_BITS_PER_CLUSTER: usize = 15;

/// The Redis clients' counters, one in each third of the slots.
const COUNTER_KEYS: [&str; 3] = ["b", "c", "a"];

/// A call of each kind that some cluster version has added.
const OTHER_CALLS: [&str; 10] = [
    "HSET hash field 1",
    "HLEN hash",
    "HEXPIRE hash 100 FIELDS 1 field",
    "SET text 1 IFEQ 1",
    "SET \"\" 1",
    "SELECT 2\r\nSET text 1\r\nSELECT 0",
    "EVAL \"return redis.call('zadd', KEYS[1], 1, 1)\" 1 scores",
    "PUBLISH channel 1",
    "MULTI\r\nINCR {a}count\r\nSADD {a}set 1\r\nEXEC",
    "MULTI\r\nINCR {b}count\r\nXADD {c}stream MAXLEN 1 * field 1\r\nEXEC",
];

/// The line that a pipeline has echoed between its other call and its counters.
const SEPARATOR: &str = "counters\r\n";

pub(super) const REPLY_TIMEOUT: Micros = Micros::from_secs(3);

#[derive(Default)]
pub(super) struct Clients {
    /// The client state for each cluster, by cluster index.
    workloads: Vec<CounterWorkload>,
    pipeline_by_connection: VecMap<ConnectionId, Pipeline>,
    last_connection_id: u64,
    /// The last answered pipeline of each host: when it was sent, and its error, if any.
    last_pipeline_by_host: VecMap<Host, (Time, Option<String>)>,
    /// The node whose pipelines begin with `PING`, and whether the last one has failed.
    pub(super) health_check: Option<(NodeInstance, bool)>,
    pub(super) are_paused: bool,
    pub(super) command_counts: CommandCounts,
}

struct CounterWorkload {
    random: Rng,
    sent_count: u64,
    /// The counter values that were acknowledged, for each key.
    acked_values: [VecSet<u64>; COUNTER_KEYS.len()],
    native_client: Client,
    history: CommandHistory,
}

/// A pipeline that increments each key once, on its own connection.
struct Pipeline {
    node: NodeInstance,
    sent_at: Time,
    other_call: &'static str,
    /// For each counter key, the highest value acknowledged before this pipeline was sent.
    acked_before_send: [u64; COUNTER_KEYS.len()],
    received_replies: String,
}

impl Clients {
    pub(super) fn add_cluster(&mut self, first_nodes: &[NodeInstance], mut random: Rng) {
        let addresses: Vec<String> =
            first_nodes.iter().map(|it| it.node_info().client_address).collect();
        let (number, never) = (self.workloads.len() as u64 + 1, Time(u64::MAX / 2));
        let options = Options { operation_timeout: Micros::from_secs(60), ..Options::default() };
        let native_client = Client::new(number, &addresses, options, random.fork(), never);
        let (sent_count, acked_values, history) = Default::default();
        self.workloads.push(CounterWorkload {
            random,
            sent_count,
            acked_values,
            native_client,
            history,
        });
    }

    /// Increments counters by a Redis pipeline to `node`, and by the cluster's native client unless that is busy.
    pub(super) fn increment(
        &mut self,
        node: NodeInstance,
        world: &mut World,
    ) -> Result<(), Failure> {
        if self.are_paused {
            return Ok(());
        }
        self.send_pipeline_to(node, world);
        let CounterWorkload { native_client, history, .. } = &mut self.workloads[node.cluster];
        if native_client.pending_commands().len() == 0 {
            let increment = Operation::Increment { delta: 1 };
            native_client.submit(b"native".to_vec(), increment, world.now());
        }
        native_client.run_due_work(None, world, history)
    }

    /// Sends a pipeline to `node`, unless one is in flight there.
    pub(super) fn send_pipeline_to(&mut self, node: NodeInstance, world: &mut World) {
        let open = self.pipeline_by_connection.iter().find(|(_, it)| it.node.host == node.host);
        if let Some((&connection, pipeline)) = open {
            if world.now().since(pipeline.sent_at) < REPLY_TIMEOUT {
                return;
            }
            self.abandon_pipeline(connection, world);
        }
        self.last_connection_id += 1;
        let (connection, counters) =
            (ConnectionId(self.last_connection_id), &mut self.workloads[node.cluster]);
        counters.sent_count += 1;
        let acked_before_send =
            counters.acked_values.each_ref().map(|it| it.iter().copied().max().unwrap_or(0));
        let (sent_at, received_replies) = (world.now(), String::new());
        let drawn = counters.random.choice(OTHER_CALLS).expect("there are some");
        let other_call =
            if self.health_check.is_some_and(|it| it.0 == node) { "PING" } else { drawn };
        let pipeline = Pipeline { node, sent_at, other_call, acked_before_send, received_replies };
        self.pipeline_by_connection.insert(connection, pipeline);
        world.connect(connection, &Port::Redis.address(node.host));
        let lines =
            COUNTER_KEYS.map(|key| format!("INCRBY {key} {}\r\n", increment_amount(node.cluster)));
        let text = format!("{other_call}\r\nECHO {SEPARATOR}{}", lines.concat());
        world.send_uncorrupted(connection, text.as_bytes());
    }

    /// Checks that `node` has acknowledged a whole pipeline that was sent at `since` or later.
    pub(super) fn check_acked_since(&self, node: NodeInstance, since: Time) -> Result<(), String> {
        match self.last_pipeline_by_host.get(&node.host) {
            Some((sent_at, None)) if *sent_at >= since => Ok(()),
            last => Err(format!("{node:?} has last answered {last:?}")),
        }
    }

    pub(super) fn handle_client_event(
        &mut self,
        event: ClientEvent,
        world: &mut World,
    ) -> Result<(), Failure> {
        // Native clients are numbered from 1.
        let number = usize::try_from(event.client()).expect("a few clients");
        if let Some(cluster) = number.checked_sub(1) {
            let CounterWorkload { native_client, history, .. } = &mut self.workloads[cluster];
            native_client.handle_client_event(&event, world.now());
            return native_client.run_due_work(None, world, history);
        }
        match event {
            ClientEvent::Received { connection, bytes } => {
                let pipeline =
                    self.pipeline_by_connection.get_mut(&connection).expect("it is open");
                pipeline.received_replies += &String::from_utf8_lossy(&bytes);
                let Pipeline { node, other_call, received_replies, .. } = &*pipeline;
                if received_replies.contains("-ERR") {
                    let detail = format!("{node:?}, {other_call:?}: {received_replies:?}");
                    return Err(lifecycle_failure(world, "a valid call fails for good", detail));
                }
                if let ("PING", Some((_, has_failed))) = (*other_call, &mut self.health_check) {
                    *has_failed = received_replies.starts_with('-');
                }
                if pipeline.counter_replies().matches('\n').count() == COUNTER_KEYS.len() {
                    world.close(connection);
                    let pipeline =
                        self.pipeline_by_connection.remove(&connection).expect("it is open");
                    return self.check_replies(&pipeline, world);
                }
            }
            ClientEvent::Closed { connection } => self.abandon_pipeline(connection, world),
            ClientEvent::Connected { .. } | ClientEvent::Timer { .. } => {}
        }
        Ok(())
    }

    /// Stops the native-protocol clients, and checks that each one's history of counter operations is linearizable.
    pub(super) fn check_histories(&mut self, world: &mut World) -> Result<(), Failure> {
        for CounterWorkload { native_client, mut history, .. } in self.workloads.drain(..) {
            native_client.terminate(world, &mut history);
            if let Some(finding) = history::check(&history).iter().find(|it| !it.is_clean()) {
                let what = "a native client's history cannot be";
                return Err(lifecycle_failure(world, what, finding.to_string()));
            }
        }
        Ok(())
    }

    fn abandon_pipeline(&mut self, connection: ConnectionId, world: &mut World) {
        world.close(connection);
        self.pipeline_by_connection.remove(&connection);
        self.command_counts.unknown += COUNTER_KEYS.len() as u64;
    }

    fn check_replies(&mut self, pipeline: &Pipeline, world: &World) -> Result<(), Failure> {
        let &Pipeline { node, sent_at, acked_before_send, .. } = pipeline;
        let (counters, unit, mut error) =
            (&mut self.workloads[node.cluster], increment_amount(node.cluster), None);
        for (key, reply) in pipeline.counter_replies().lines().enumerate() {
            let Some(value) = reply.strip_prefix(':').and_then(|it| it.parse::<u64>().ok()) else {
                self.command_counts.unknown += 1;
                error = Some(reply.to_owned());
                continue;
            };
            let count = value / unit;
            let broken = if value % unit != 0 || count > counters.sent_count {
                "a counter has writes that its cluster's clients never sent"
            } else if count <= acked_before_send[key] || !counters.acked_values[key].insert(count) {
                "an acknowledged write is lost"
            } else {
                self.command_counts.applied += 1;
                continue;
            };
            let (name, bound) = (COUNTER_KEYS[key], acked_before_send[key]);
            let detail = format!("{node:?} counts {count} ({value:#x}) for {name}, after {bound}");
            return Err(lifecycle_failure(world, broken, detail));
        }
        self.last_pipeline_by_host.insert(node.host, (sent_at, error));
        Ok(())
    }
}

impl Pipeline {
    fn counter_replies(&self) -> &str {
        self.received_replies.split_once(SEPARATOR).map_or("", |it| it.1)
    }
}

const fn increment_amount(cluster: usize) -> u64 {
    1 << (COUNTER_BITS_PER_CLUSTER * cluster)
}
