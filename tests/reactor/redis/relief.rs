//! Tests the replies of a full node, with and without automatic slot moves to other nodes.

use sunstar::base::{ConnectionId, NodeId};
use sunstar::reactor::PlacementOperation;

use super::across_pipelines::lines;
use super::eviction::{MAXMEMORY, limited};
use super::rivals::{cluster, warmed};
use crate::gateways::Gateways;

/// The latency below which a rejected write has not waited for a slot move.
const AT_ONCE_MS: u64 = 100;

/// A cluster with as many groups as nodes. `auto`: it may spread its slots by itself.
fn gathered(nodes: u32, auto: bool, memory: u64) -> Gateways {
    let mut cluster = cluster(nodes.into(), nodes);
    cluster.memory_max = memory;
    cluster.restart_blank();
    let mut gateways = Gateways::on_every_node(cluster, 0);
    gateways.cluster.governed(NodeId(1), &PlacementOperation::Gather { auto });
    gateways.update_view_after(1_000);
    warmed(gateways)
}

fn at_maxmemory(nodes: u32, auto: bool) -> (Gateways, ConnectionId) {
    let mut gateways = gathered(nodes, auto, 64 << 20);
    let client = limited(&mut gateways, "noeviction");
    gateways.pass(100);
    (gateways, client)
}

fn write(number: usize) -> String {
    format!("SETRANGE {{a}}{number} 19999 x")
}

/// Sends `commands` for one number after another until some fail. Returns the milliseconds that
/// the last ones took, and their replies.
fn first_failure(
    gateways: &mut Gateways,
    client: ConnectionId,
    commands: impl Fn(usize) -> String,
) -> (u64, String) {
    let timed = |number| {
        let before = gateways.cluster.now;
        let replies = gateways.call(client, &commands(number));
        (gateways.cluster.now.since(before).0 / 1_000, replies)
    };
    (0..1_000).map(timed).find(|it| it.1.contains('-')).expect("the nodes fill up")
}

#[test]
fn a_write_beyond_maxmemory_waits_once_for_slots_to_move() {
    let (mut gateways, client) = at_maxmemory(4, true);
    let (millis, reply) = first_failure(&mut gateways, client, write);
    assert!(reply.starts_with("-OOM") && millis > 3_000, "{reply} after {millis} ms");
    for pause in [0, 1_000] {
        gateways.pass(pause);
        let (millis, reply) = first_failure(&mut gateways, client, |_| write(999));
        assert!(reply.starts_with("-OOM") && millis < AT_ONCE_MS, "{reply} after {millis} ms");
    }
}

#[test]
fn a_write_that_waits_runs_once_there_is_room_and_holds_up_no_delete() {
    let (mut gateways, client) = at_maxmemory(4, true);
    let waits = |&number: &usize| {
        gateways.ask_and_pass(client, &write(number), 200);
        gateways.take_replies(client, 1).inspect(|reply| assert_eq!(reply, ":20000")).is_none()
    };
    let number = (0..100).find(waits).expect("the nodes fill up");
    let other = gateways.connect_to(2);
    assert_eq!(gateways.call(other, &format!("DEL {{a}}0 {{a}}1 {{a}}{number}")), ":2");
    assert_eq!(gateways.await_replies(client, 1), ":20000");
}

#[test]
fn a_cache_waits_once_for_its_spares_before_it_evicts() {
    for (nodes, waits) in [(4, 1), (3, 0)] {
        let mut gateways = gathered(nodes, true, 64 << 20);
        let client = limited(&mut gateways, "allkeys-lru");
        gateways.pass(100);

        let has_waited = |&number: &usize| {
            gateways.ask_and_pass(client, &write(number), 50);
            let waits = gateways.take_replies(client, 1).is_none();
            if waits {
                gateways.pass(3_000);
                assert_eq!(gateways.evicted_keys(), 0);
                assert_eq!(gateways.await_replies(client, 1), ":20000");
            }
            waits
        };
        assert_eq!((0..100).filter(has_waited).count(), waits, "{nodes} nodes");
        assert!(gateways.evicted_keys() > 0);
    }
}

#[test]
fn maxmemory_refuses_at_once_where_no_slot_would_move() {
    for (nodes, auto) in [(3, true), (4, false)] {
        let (mut gateways, client) = at_maxmemory(nodes, auto);
        let (millis, reply) = first_failure(&mut gateways, client, write);
        assert!(reply.starts_with("-OOM") && millis < AT_ONCE_MS, "{reply} after {millis} ms");
    }
    let (mut gateways, client) = at_maxmemory(4, true);
    let (millis, reply) =
        first_failure(&mut gateways, client, |_| format!("SETRANGE a {MAXMEMORY} x"));
    assert!(reply.starts_with("-OOM") && millis < AT_ONCE_MS, "{reply} after {millis} ms");
}

#[test]
fn a_pipeline_keeps_its_locks_while_it_waits_for_memory_and_is_told_of_memory() {
    let (small, [client]) = gathered(4, true, 4 << 20).with_clients_at([1]);
    for (mut gateways, client) in std::iter::once((small, client)).chain([at_maxmemory(4, true)]) {
        assert!(gateways.cluster.map_of(NodeId(1)).owning_groups().len() > 1);
        let pipeline = |number| lines(0..10, |at| format!("SETRANGE {number}-{at} 19999 x"));
        let (millis, replies) = first_failure(&mut gateways, client, pipeline);
        let answered = replies.matches(":20000").count() + replies.matches("-OOM").count();
        assert_eq!(answered, 10, "{replies}");
        assert!(millis > 3_000, "{replies} after {millis} ms");
        gateways.cluster.assert_converges(1_000);
    }
}
