//! Lets in a node with an empty disk: by the steps of `member replace` when the shard master says so, or if it joins under
//! the ID of one that was removed.
//!
//! The registry still holds the removed node's incarnation, so the new one is refused like any unknown disk. A node
//! that refuses it takes the last step of `member replace` by itself, if the earlier steps are done already:
//!
//! - the shard master's history shows that the ID was removed after the known incarnation was accepted, so an
//!   unmounted volume or a twin is never let in, and neither is the removed disk once the new one is;
//! - every group's leader says that no other incarnation is a member, and that this is committed.
//!
//! The other nodes learn of it from the failure detector, as of any replacement.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use flume::Sender;
use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_placement::Reason;
use sunstar_reactor::{AdminOutcome, EpochView, GroupMembers, GroupOperation, PlacementOperation};

use super::query::{Asker, Inbox, MemberIdentity, Query, post};
use super::replacement::{advance, belongs};
use super::threads;

/// The name by which log filters know this file's events.
const LOG_TARGET: &str = "sunstar_io::admin::readmission";

/// How long one answer of core 0 may take. A failed readmission is tried again while the node is refused.
const ANSWER_TIME: Duration = Duration::from_secs(4);

/// How often answers are looked for during a step of a replacement.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Starts the thread. It takes lists of refused nodes, each node with whether the shard master wants it replaced, and ends
/// when the sender is dropped.
///
/// # Errors
/// If the system refuses a thread.
pub fn start(inbox: Inbox) -> io::Result<Sender<Vec<(NodeId, bool)>>> {
    let (sender, refused) = flume::bounded::<Vec<(NodeId, bool)>>(1);
    let run = move || {
        for (node, is_overdue) in refused.iter().flatten() {
            if is_overdue {
                replace(node, &inbox);
            } else if let Some(incarnation) = readmit(node, &inbox) {
                tracing::info!(target: LOG_TARGET, %node, %incarnation, "a new node has the ID of a removed one");
            }
        }
    };
    threads::spawn("readmission", run)?;
    Ok(sender)
}

/// Takes a replacement one step further. The shard master asks again while the node is refused.
#[expect(
    clippy::disallowed_methods,
    reason = "this thread is no core, and has no timer to wake it"
)]
fn replace(node: NodeId, inbox: &Inbox) {
    let mut step = pin!(advance(node, None, inbox));
    loop {
        match step.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => std::thread::sleep(POLL_INTERVAL),
            Poll::Ready(Ok(it)) if it.accepted => {
                return tracing::info!(target: LOG_TARGET, %node, %it.incarnation, "a node is let in with a new data directory");
            }
            Poll::Ready(Ok(_)) => return,
            Poll::Ready(Err(it)) => {
                return tracing::warn!(target: LOG_TARGET, %node, it.message, "a node is not let in");
            }
        }
    }
}

/// Lets `node` in if it has the ID of a removed node. Returns the incarnation that was let in, if any.
fn readmit(node: NodeId, inbox: &Inbox) -> Option<Incarnation> {
    let look_up = |accept| ask(inbox, |asker| Query::Member { node, accept, asker })??.ok();
    let (identity, groups) = look_up(None)?;
    let &[incarnation] = &identity.refused[..] else { return None };
    let is_free = |&group: &GroupId| {
        let operation = GroupOperation::Members {};
        let asked = ask(inbox, |asker| Query::Group { group, operation, author: None, asker });
        matches!(asked, Some(AdminOutcome::Group(Ok(it))) if has_room(&it, node, incarnation))
    };
    // First the groups: a lost disk ends the matter there, and the shard master logs every question.
    groups.iter().all(is_free).then_some(())?;
    let operation = PlacementOperation::History { last: usize::MAX };
    let asked = ask(inbox, |asker| Query::Master { operation, author: String::new(), asker })?;
    let AdminOutcome::Placement(Ok(view)) = asked else { return None };
    // Another node may have let somebody in meanwhile.
    (was_removed(&identity, &view.history) && look_up(None)?.0 == identity).then_some(())?;
    look_up(Some(incarnation)).map(|_| incarnation)
}

/// Whether the incarnation that counts has been removed from the cluster, and its ID added again.
fn was_removed(identity: &MemberIdentity, history: &[EpochView]) -> bool {
    let removal = Reason::RemoveNode(identity.node).to_string();
    let removed = history.iter().rfind(|epoch| epoch.what == removal);
    !identity.up && removed.is_some_and(|epoch| identity.generation <= epoch.at_ms / 1_000)
}

/// Whether the group counts on no other incarnation of `node`.
fn has_room(members: &GroupMembers, node: NodeId, incarnation: Incarnation) -> bool {
    let is_named = members.incarnations.get(&node) == Some(&incarnation);
    members.committed && (is_named || !belongs(members, node))
}

fn ask<T: 'static>(inbox: &Inbox, question: impl FnOnce(Asker<T>) -> Query) -> Option<T> {
    post(inbox, question).recv_timeout(ANSWER_TIME).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const N4: NodeId = NodeId(4);

    #[test]
    fn only_an_incarnation_from_before_the_removal_gives_way() {
        let epoch = |second: u64, reason: Reason| EpochView {
            at_ms: second * 1_000,
            what: reason.to_string(),
            ..EpochView::default()
        };
        let history = [
            epoch(10, Reason::RemoveNode(NodeId(44))),
            epoch(20, Reason::RemoveNode(N4)),
            epoch(30, Reason::AddNode(N4)),
        ];
        let known = |generation, up| MemberIdentity {
            node: N4,
            up,
            incarnation: Some(Incarnation(1)),
            generation,
            refused: vec![Incarnation(2)],
        };
        assert!(
            was_removed(&known(0, false), &history) && was_removed(&known(15, false), &history)
        );
        assert!(!was_removed(&known(31, false), &history), "its successor has lost its disk");
        assert!(!was_removed(&known(0, true), &history), "it runs");
        assert!(!was_removed(&known(0, false), &history[..1]), "it was never removed");
    }

    #[test]
    fn a_group_that_counts_on_another_incarnation_has_no_room() {
        let (old, new) = (Incarnation(1), Incarnation(2));
        let without = GroupMembers { committed: true, ..GroupMembers::default() };
        let with = |named: Option<Incarnation>| GroupMembers {
            voters: vec![N4],
            incarnations: named.map(|it| (N4, it)).into_iter().collect(),
            ..without.clone()
        };
        assert!(has_room(&without, N4, new) && has_room(&with(Some(new)), N4, new));
        assert!(!has_room(&with(Some(old)), N4, new) && !has_room(&with(None), N4, new));
        assert!(!has_room(&GroupMembers::default(), N4, new), "its leaving is not committed");
    }
}
