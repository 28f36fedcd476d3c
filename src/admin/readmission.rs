//! Automatically accepts a node with an empty disk, either through `member replace` when the shard master requests it,
//! or if it joins with the ID of a removed node.
//!
//! The registry still holds the removed node's incarnation, so the new one is refused like any unknown disk. A node
//! that refuses it takes the last step of `member replace` by itself, if the earlier steps are done already:
//!
//! - the shard master's history shows that the ID was removed after the known incarnation was accepted, so an unmounted
//!   volume or a duplicate node is never accepted, nor is the removed disk after the new one;
//! - every group's leader says that no other incarnation is a member, and that this is committed.
//!
//! The other nodes learn the new incarnation from the failure detector, as with any replacement.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use flume::Sender;
use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_placement::ChangeReason;
use sunstar_reactor::{
    AdminOutcome, GroupMembers, GroupOperation, MapHistoryEntry, PlacementOperation,
};

use super::query::{MemberIdentity, Query, QuerySender, query_blocking};
use super::replacement::{advance_replacement, is_member};
use super::threads;

/// How often a pending step of replacing a node's data directory is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Starts the thread that readmits nodes with a new data directory. It receives lists of rejected nodes, each flagged
/// if the shard master wants it replaced, and exits when the sender is dropped.
///
/// # Errors
/// If the thread cannot be spawned.
pub fn spawn_thread(inbox: QuerySender) -> io::Result<Sender<Vec<(NodeId, bool)>>> {
    let (sender, refused) = flume::bounded::<Vec<(NodeId, bool)>>(1);
    let run = move || {
        for (node, is_overdue) in refused.iter().flatten() {
            if is_overdue {
                replace_node(node, &inbox);
            } else if let Some(incarnation) = readmit_reused_id(node, &inbox) {
                tracing::info!(%node, %incarnation, "a new node has the ID of a removed one");
            }
        }
    };
    threads::spawn("readmission", run)?;
    Ok(sender)
}

/// Advances the replacement of `node` by one step. The shard master repeats its request while the node is rejected.
#[expect(
    clippy::disallowed_methods,
    reason = "this thread is no core, and has no timer to wake it"
)]
fn replace_node(node: NodeId, inbox: &QuerySender) {
    let mut step = pin!(advance_replacement(node, None, inbox));
    loop {
        match step.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => std::thread::sleep(POLL_INTERVAL),
            Poll::Ready(Ok(it)) if it.accepted => {
                return tracing::info!(%node, %it.incarnation, "a node is let in with a new data directory");
            }
            Poll::Ready(Ok(_)) => return,
            Poll::Ready(Err(it)) => {
                return tracing::warn!(%node, it.message, "a node is not let in");
            }
        }
    }
}

/// Lets `node` join if it reuses a removed node's ID. Returns the ID (incarnation) of its disk, if accepted.
fn readmit_reused_id(node: NodeId, inbox: &QuerySender) -> Option<Incarnation> {
    let look_up = |new_incarnation| {
        query_blocking(inbox, |responder| Query::NodeIdentity {
            node,
            new_incarnation,
            responder,
        })??
        .ok()
    };
    let (identity, groups) = look_up(None)?;
    let &[incarnation] = &identity.refused[..] else { return None };
    let is_free = |&group: &GroupId| {
        let operation = GroupOperation::Members {};
        let query = |reply| Query::Membership { group, operation, author: None, responder: reply };
        let response = query_blocking(inbox, query);
        matches!(response, Some(AdminOutcome::Group(Ok(it))) if can_admit(&it, node, incarnation))
    };
    // Ask the groups before the shard master, because every query to the master goes into its log. The groups' answers
    // already rule out a node that was never removed and only lost its disk.
    groups.iter().all(is_free).then_some(())?;
    let operation = PlacementOperation::History { last: usize::MAX };
    let query = |responder| Query::ShardMaster { operation, author: String::new(), responder };
    let AdminOutcome::ShardMaster(Ok(view)) = query_blocking(inbox, query)? else { return None };
    // Look `node` up again, because another node may have accepted a new data directory for it meanwhile.
    (was_removed(&identity, &view.history) && look_up(None)?.0 == identity).then_some(())?;
    look_up(Some(incarnation)).map(|_| incarnation)
}

/// Whether the node is down, and its known data directory predates its last removal from the cluster.
fn was_removed(identity: &MemberIdentity, history: &[MapHistoryEntry]) -> bool {
    let removal = ChangeReason::RemoveNode(identity.node).to_string();
    let removed = history.iter().rfind(|epoch| epoch.what == removal);
    !identity.up && removed.is_some_and(|epoch| identity.generation <= epoch.at_ms / 1_000)
}

/// Whether the group's membership is committed, and does not list `node` with a different data directory.
fn can_admit(members: &GroupMembers, node: NodeId, incarnation: Incarnation) -> bool {
    let is_named = members.incarnations.get(&node) == Some(&incarnation);
    members.committed && (is_named || !is_member(members, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    const N4: NodeId = NodeId(4);

    #[test]
    fn only_an_incarnation_from_before_the_removal_is_replaced() {
        let epoch = |second: u64, reason: ChangeReason| MapHistoryEntry {
            at_ms: second * 1_000,
            what: reason.to_string(),
            ..MapHistoryEntry::default()
        };
        let history = [
            epoch(10, ChangeReason::RemoveNode(NodeId(44))),
            epoch(20, ChangeReason::RemoveNode(N4)),
            epoch(30, ChangeReason::AddNode(N4)),
        ];
        let known = |generation, up| MemberIdentity {
            node: N4,
            up,
            incarnation: Some(Incarnation(1)),
            generation,
            refused: vec![Incarnation(2)],
        };
        assert!(was_removed(&known(0, false), &history));
        assert!(was_removed(&known(15, false), &history));
        assert!(!was_removed(&known(31, false), &history), "its successor has lost its disk");
        assert!(!was_removed(&known(0, true), &history), "it runs");
        assert!(!was_removed(&known(0, false), &history[..1]), "it was never removed");
    }

    #[test]
    fn group_with_another_incarnation_blocks_readmission() {
        let (old, new) = (Incarnation(1), Incarnation(2));
        let no_incarnation = GroupMembers { committed: true, ..GroupMembers::default() };
        let with = |named: Option<Incarnation>| GroupMembers {
            voters: vec![N4],
            incarnations: named.map(|it| (N4, it)).into_iter().collect(),
            ..no_incarnation.clone()
        };
        assert!(can_admit(&no_incarnation, N4, new) && can_admit(&with(Some(new)), N4, new));
        assert!(!can_admit(&with(Some(old)), N4, new) && !can_admit(&with(None), N4, new));
        assert!(!can_admit(&GroupMembers::default(), N4, new), "its leaving is not committed");
    }
}
