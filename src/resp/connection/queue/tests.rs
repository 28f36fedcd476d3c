use std::rc::Rc;

use sunstar_base::{ClusterId, ConnectionId, NodeId};
use sunstar_commands::Id;
use sunstar_placement::{NodeInfo, ShardMap};

use super::*;
use crate::connection::pending::ReplyShape;

/// Returns a view with three groups. The keys `a` and `d` share a group, and `b` is in another.
fn three_group_view() -> TopologyView {
    let (client_address, peer_address, leaders, nodes, stats) = Default::default();
    let node = NodeInfo { id: NodeId(1), client_address, peer_address };
    let map = Rc::new(ShardMap::initial(vec![node], 3).expect("a map"));
    TopologyView {
        cluster: ClusterId(7),
        node: NodeId(1),
        port_core: sunstar_base::CoreId(0),
        map,
        leaders,
        nodes,
        stats,
    }
}

fn new_write(key: &str, reply_position: u64) -> Pending {
    Pending {
        connection: ConnectionId(1),
        reply_position,
        no_reply: false,
        reply_shape: ReplyShape::Raw,
        command: Id::SET.command(),
        access: AccessMode::Write.on_slot(Slot::of_key(key.as_bytes())),
        database: 0,
        command_input_offset: 0,
        is_speculative: false,
        start: Time(0),
    }
}

fn queue_of_writes<'a>(keys: impl IntoIterator<Item = &'a str>) -> CommandQueue {
    let mut queue = CommandQueue::default();
    for (key, position) in keys.into_iter().zip(0..) {
        let (slot, plain_key) = (Slot::of_key(key.as_bytes()), Some(key.as_bytes()));
        queue.push(new_write(key, position), true, slot, plain_key, |calls| calls.push(0));
    }
    queue.check_invariants(true);
    queue
}

#[test]
fn the_window_is_twice_the_commands_that_ran() {
    let mut queue = queue_of_writes(["a"; 500]);
    assert_eq!(queue.sendable_commands().len(), 500);
    for (tried, stopped, window) in [(500, 480, 40), (40, 0, 80), (0, 0, 80), (80, 80, WINDOW_MIN)]
    {
        queue.record_attempt_counts(tried, stopped);
        assert!(queue.end_send_round(&three_group_view()).is_empty());
        assert_eq!(
            queue.sendable_commands().len(),
            window,
            "after {stopped} of {tried} were stopped"
        );
    }
}

#[test]
fn an_outage_fails_only_commands_for_its_group_or_slot() {
    let late = Time(OUTAGE_DURATION_MIN.0);
    for (outcome, now, ended) in [
        (Outcome::Rejected(Rejection::SlotMoving), late, &[0, 3][..]),
        (Outcome::Rejected(Rejection::NoLeader), late, &[0, 2, 3]),
        (Outcome::Unknown(Doubt::TimedOut), late, &[0, 2, 3]),
        (Outcome::Rejected(Rejection::NoLeader), Time(1), &[]),
        (Outcome::Rejected(Rejection::MemoryFull), late, &[]),
    ] {
        let mut queue = queue_of_writes(["a", "b", "d", "a"]);
        queue.record_failure(&new_write("a", 0), &outcome, now);
        let positions: Vec<_> = queue
            .end_send_round(&three_group_view())
            .iter()
            .map(|it| it.0.pending.reply_position)
            .collect();
        assert_eq!(positions, ended, "{outcome:?} at {now:?}");
        assert_eq!(queue.len(), 4 - ended.len());
    }
}

#[test]
fn requeued_commands_keep_the_client_order() {
    let mut queue = CommandQueue::default();
    for place in [5, 2, 9, 3] {
        let reason = QueueReason::Refused(Rejection::DiskFull);
        queue.requeue(new_write("a", place), Slot::default(), reason);
    }
    assert!(queue.iter().map(|it| it.pending.reply_position).eq([2, 3, 5, 9]));
}

#[test]
#[should_panic(expected = "wrong kind of batch")]
fn requeueing_into_a_locked_batch_breaks_an_invariant() {
    let mut queue = queue_of_writes(["a"]);
    queue.requeue(new_write("a", 1), Slot::default(), QueueReason::Refused(Rejection::DiskFull));
    queue.check_invariants(true);
}
