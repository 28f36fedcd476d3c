//! Cluster-wide commands, which reach every gateway over the Pub/Sub transport (`schema/pubsub.md`, request 7).
//!
//! Such a request is a `CLIENT` subcommand, or has a name that `CLIENT` rejects.

use sunstar_wire::pubsub::{Batch, PubSubReply, Request, ToBroker};
use sunstar_wire::resp::RequestParser;

use super::client_list::serve_client_query;
use super::script_kill::serve_script_kill;
use crate::context::{Context, Output};
use crate::gateway::Gateway;
use crate::node::NodeStats;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, encode_request};
use crate::pubsub::ServedBatch;

/// Serves the broker's batch, or as much of it as fits this turn. `stats` returns this core's current statistics.
pub(crate) fn serve_broker_batch(gateway: &mut Gateway, stats: &dyn Fn() -> NodeStats) {
    let mut served = gateway.pubsub.served_batch.take().expect("the caller has looked");
    let ServedBatch { batch, answers, left, .. } = &mut served;
    let mut requests = batch.requests().skip(answers.len()).peekable();
    while left.remaining_deliveries > 0
        && let Some(request) = requests.next()
    {
        let Gateway { pubsub, cx, .. } = gateway;
        match request {
            Request::Command(caller, command) => {
                answers.push(execute_forwarded(gateway, caller, command, stats));
            }
            Request::Publish(kind, channel, message) => {
                let count = pubsub.publish(cx, (kind, channel, message), &mut requests, left);
                answers.extend(count);
            }
            _ => answers.push(pubsub.serve_broker_request(cx, request, left)),
        }
    }
    let is_done = requests.peek().is_none();
    drop(requests);
    if is_done {
        gateway.cx.outbox.emit(Output::PubSub(ToBroker::BatchReplies(served.id, served.answers)));
    } else {
        gateway.pubsub.served_batch = Some(served);
    }
}

/// Executes a forwarded command on this core. The node of the client `caller` has authorized it.
fn execute_forwarded(
    gateway: &mut Gateway,
    caller: u64,
    command: &[u8],
    stats: &dyn Fn() -> NodeStats,
) -> PubSubReply {
    let mut parser = RequestParser::default();
    let is_whole = parser.step(command, &IN_PLACE_PARSER_LIMITS).is_ok();
    let args = Args::new(&parser, command);
    if !is_whole || args.len() < 2 {
        PubSubReply::default()
    } else if args.is_word(0, "client") {
        serve_client_query(gateway, caller, args)
    } else if args.is_word(0, "script") {
        serve_script_kill(gateway, caller, args)
    } else if args.is_word(0, "info") {
        let names = [encode_key_counts(&gateway.cx, &stats())].into();
        PubSubReply { names, ..PubSubReply::default() }
    } else {
        if args.is_word(0, "sentinel") && args.len() == 4 {
            gateway.sentinel.remember_master_name(&args.text(3));
        }
        PubSubReply::default()
    }
}

/// Sends names of masters to all gateways, because a client asks one Sentinel for its master, and may listen to any other.
pub(super) fn broadcast_master_names(gateway: &mut Gateway, names: &[String]) {
    if names.is_empty() {
        return;
    }
    let mut batch = Batch::default();
    for name in names {
        batch.push(Request::Command(0, &encode_request(["SENTINEL", "ASKED", "FOR", name])));
    }
    gateway.pubsub.broadcast(&mut gateway.cx, batch);
}

/// Makes the `INFO` request that was just queued count other nodes' keys too, unless this node leads all slots.
///
/// A node that is loading or partitioned counts only its own keys, so that `INFO` reports that state at once.
pub(super) fn request_cluster_key_counts(gateway: &mut Gateway, caller: u64) {
    let (cx, view) = (&gateway.cx, &gateway.cx.topology);
    // In a group with several leaders, only the first leader counts the keys.
    let is_here = |group| {
        view.leader(group) == Some(view.node) && view.map.lanes_of(group).all(|it| it == group)
    };
    if view.map.nodes.len() > 1
        && cx.has_majority()
        && cx.availability.facts.loading.is_none()
        && !view.map.ranges().into_iter().all(|(_, _, group)| is_here(group))
    {
        let batch = Request::Command(caller, &encode_request(["INFO", "KEYSPACE"])).into();
        gateway.pubsub.query_cluster_before_cores(&mut gateway.cx, &mut gateway.broadcasts, batch);
    }
}

/// Encodes this core's key counts. The node and core IDs come first, because responses are merged as sets.
fn encode_key_counts(cx: &Context, stats: &NodeStats) -> Vec<u8> {
    let origin = [cx.topology.node.0, cx.settings.core.into()];
    let totals = [stats.key_count, stats.expiring_keys, stats.ttl_sum_ms];
    let databases = stats.keys_by_database.into_iter().flat_map(<[u64; 2]>::from);
    origin.into_iter().chain(totals).chain(databases).flat_map(u64::to_le_bytes).collect()
}

/// Sums the key counts in the response to `request_cluster_key_counts`.
pub(super) fn sum_key_counts(answer: &PubSubReply) -> NodeStats {
    let mut sum = NodeStats::default();
    for name in &answer.names {
        let mut numbers = name.as_chunks().0.iter().skip(2).map(|it| u64::from_le_bytes(*it));
        let mut next = || numbers.next().unwrap_or(0);
        let (key_count, expiring_keys, ttl_sum_ms) = (next(), next(), next());
        let keys_by_database = std::array::from_fn(|_| (next(), next()));
        let rest = NodeStats::default();
        sum.add(&NodeStats { key_count, expiring_keys, keys_by_database, ttl_sum_ms, ..rest });
    }
    sum
}
