//! `/member/<node>` of the administration port: how a node that lost its data directory comes back.
//!
//! ```text
//!   n2, formatted anew ──calls──▶ everyone          refused: it is not the n2 that voted
//!   POST /member/n2 ─────────────▶ any other node
//!      each group of n2:  the old n2 is out, the new one a learner that is to vote   (committed)
//!      here:              the new n2 is let in                                        (durable)
//!      every other node:  is told with the failure detector's next question          (durable)
//!      each group of n2:  it has caught up and votes
//! ```
//!
//! | method | body | answer |
//! |---|---|---|
//! | GET | | which incarnation counts here, and which are refused |
//! | POST | `{}`, or `{"incarnation":"…"}` where several are refused | the replacement's progress, after one more step |
//!
//! Each request does what can be done now, and says what is left: asked again, of whichever node, it
//! goes on from what the groups' logs and the nodes' registries say. Nothing is kept in between, so
//! that it does not matter who gives up where.
//!
//! If the old directory returns before the new one is let in, it still counts here, and the groups that had put it out take
//! it back: by themselves (`reactor::members::replacement`), or when this is asked. If it returns later, it is refused
//! like any other, and comes in by the steps above.
//!
//! **The order is the safety.** A node is let in only when each group it was in has committed that
//! its old incarnation is out: `raft::replacement` says why nothing of the two is then counted
//! together. One that was down meanwhile refuses the new incarnation until it is told by any node
//! that let it in, which proves the same. What a node answers in a group whose members do not
//! name its incarnation is not given to the replica, in whatever order things arrive (`reactor`). Nor
//! does a node with an empty disk vote before its groups name it, even for one that has lost `<data>/peers`
//! and takes it for the node it always was (`raft::Doubt::Blank`). With `--join` it waits only until a leader has
//! repaired it (`reactor::recovery`).

use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_reactor::{AdminOutcome, GroupMembers, GroupOperation, GroupReason, GroupRefusal};

use super::call::Call;
use super::http::{Answer, respond, text};
use super::query::{Inbox, MemberIdentity, Query, query};

/// The most groups with a question in flight.
const ASKED_AT_ONCE: usize = 64;

/// How far a replacement is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The node that is replaced.
    pub node: NodeId,
    /// The node's new incarnation.
    pub incarnation: Incarnation,
    /// Whether the new incarnation is let in, at least by the node that was asked.
    pub accepted: bool,
    /// Whether the node is up as the new incarnation. A node that was let in and is down may have lost its disk again,
    /// so its replacement does not count as done.
    pub up: bool,
    /// The progress in each group that the node belongs to.
    pub groups: Vec<GroupReplacement>,
}

/// How far a replacement is in one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReplacement {
    /// The group.
    pub group: GroupId,
    /// The last step that the group has taken.
    pub step: ReplacementStep,
    /// Why the group does not go on, if it is stuck.
    pub trouble: Option<GroupRefusal>,
}

/// The steps of a replacement in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplacementStep {
    /// The group has committed no step yet.
    Begun,
    /// The old incarnation is out; the new one is to catch up.
    OldOut,
    /// The new incarnation has the old one's role.
    Done,
}

impl Replacement {
    /// Whether nothing is left to do.
    pub fn is_done(&self) -> bool {
        self.accepted
            && self.up
            && self.groups.iter().all(|group| group.step == ReplacementStep::Done)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    #[serde(default)]
    incarnation: Option<Incarnation>,
}

/// Answers a request to `/member/<name>`.
pub(super) async fn member(call: &Call<'_>) -> Answer {
    let &Call { parameter: name, inbox, .. } = call;
    let Ok(node) = name.parse::<NodeId>() else {
        return text(StatusCode::NOT_FOUND, format!("`{name}` is no node: try /member/n2\n"));
    };
    if call.request.method() != Method::POST {
        return respond(&identity_of(node, None, inbox).await.map(|known| known.0));
    }
    match call.body::<Wanted>("request") {
        Ok(wanted) => respond(&advance(node, wanted.incarnation, inbox).await),
        Err(cause) => text(StatusCode::BAD_REQUEST, cause),
    }
}

async fn identity_of(
    node: NodeId,
    accept: Option<Incarnation>,
    inbox: &Inbox,
) -> Result<(MemberIdentity, Vec<GroupId>), GroupRefusal> {
    let answered = query(inbox, move |asker| Query::Member { node, accept, asker });
    let known = answered.await.flatten();
    let known = known.ok_or_else(|| GroupRefusal {
        reason: GroupReason::UnknownNode,
        message: format!("{node} is no other node of the cluster"),
        remedy: "ask another node than the one that is to be replaced".to_owned(),
    })?;
    known.map_err(|error| GroupRefusal {
        reason: GroupReason::NoRoom,
        message: error.to_string(),
        remedy: "make room, or ask another node: the others learn of it from there".to_owned(),
    })
}

/// Takes every step of a node's replacement that is possible now.
pub(super) async fn advance(
    node: NodeId,
    wanted: Option<Incarnation>,
    inbox: &Inbox,
) -> Result<Replacement, GroupRefusal> {
    let (identity, all) = identity_of(node, None, inbox).await?;
    let incarnation = chosen(&identity, wanted)?;
    // The disk that the node always had needs no admission, and counts wherever no other is named.
    let is_first = identity.generation == 0 && identity.incarnation == Some(incarnation);
    let (mut groups, mut is_named) = (Vec::new(), false);
    for some in all.chunks(ASKED_AT_ONCE) {
        let asked: Vec<_> =
            some.iter().map(|&group| ask(group, GroupOperation::Members {}, inbox)).collect();
        for (&group, answered) in some.iter().zip(asked) {
            let mut members = answered.await;
            if let Ok(members) = &mut members {
                is_named |= members.incarnations.contains_key(&node);
                if is_first {
                    members.incarnations.entry(node).or_insert(incarnation);
                }
            }
            groups.extend(advance_in(group, node, incarnation, members, inbox).await?);
        }
    }
    if is_first && !is_named {
        return Err(nobody_is_refused(node));
    }
    let out = groups.iter().all(|group| group.step >= ReplacementStep::OldOut);
    let mut accepted = identity.incarnation == Some(incarnation);
    let up = accepted && identity.up;
    if out && !accepted {
        // The groups may have taken long, and the old disk may be back.
        chosen(&identity_of(node, None, inbox).await?.0, Some(incarnation))?;
        identity_of(node, Some(incarnation), inbox).await?;
        accepted = true;
    }
    Ok(Replacement { node, incarnation, accepted, up, groups })
}

/// Which incarnation is to be let in.
fn chosen(
    identity: &MemberIdentity,
    wanted: Option<Incarnation>,
) -> Result<Incarnation, GroupRefusal> {
    let MemberIdentity { node, incarnation: known, generation, .. } = *identity;
    // Groups may have steps left for an incarnation that was let in, or for one that they had put out.
    let present = known.filter(|_| generation > 0 || identity.up);
    let refusal = |reason, message, remedy: &str| {
        Err(GroupRefusal { reason, message, remedy: remedy.to_owned() })
    };
    let incarnation = match (wanted, &identity.refused[..]) {
        (Some(wanted), refused) if refused.contains(&wanted) || present == Some(wanted) => wanted,
        (Some(wanted), _) => {
            let message = format!("{node} does not try to connect as incarnation {wanted}");
            let remedy = "start it on its new data directory; /status names who is refused";
            return refusal(GroupReason::Invalid, message, remedy);
        }
        (None, &[one]) => one,
        (None, &[]) => present.ok_or_else(|| nobody_is_refused(node))?,
        (None, several) => {
            let names: Vec<String> = several.iter().map(Incarnation::to_string).collect();
            let message = format!("{node} tries to connect as {}", names.join(" and as "));
            return refusal(GroupReason::Invalid, message, "name one with --incarnation");
        }
    };
    match known {
        Some(old) if identity.up && old != incarnation => {
            let message = format!("{node} is up as incarnation {old}");
            refusal(GroupReason::NodeUp, message, "stop it first: its data is not lost")
        }
        _ => Ok(incarnation),
    }
}

fn nobody_is_refused(node: NodeId) -> GroupRefusal {
    GroupRefusal {
        reason: GroupReason::NoChange,
        message: format!("no other incarnation of {node} is refused here"),
        remedy: "start it on its new data directory, and ask a node that refuses it".to_owned(),
    }
}

/// Advances the replacement in one group. Returns nothing if the node does not belong to that group.
async fn advance_in(
    group: GroupId,
    node: NodeId,
    incarnation: Incarnation,
    members: Result<GroupMembers, GroupRefusal>,
    inbox: &Inbox,
) -> Result<Option<GroupReplacement>, GroupRefusal> {
    let begun = ReplacementStep::Begun;
    let members = match members {
        Ok(members) if !belongs(&members, node) => return Ok(None),
        Ok(members) if members.incarnations.get(&node) == Some(&incarnation) => Ok(members),
        Ok(_) => ask(group, GroupOperation::Replace { node, incarnation }, inbox).await,
        Err(refusal) => Err(refusal),
    };
    match members {
        Ok(members) => {
            let step = step_of(&members, node, incarnation);
            Ok(Some(GroupReplacement { group, step, trouble: None }))
        }
        Err(refusal) if refusal.reason == GroupReason::NodeUp => Err(refusal),
        Err(refusal) => Ok(Some(GroupReplacement { group, step: begun, trouble: Some(refusal) })),
    }
}

pub(super) fn belongs(members: &GroupMembers, node: NodeId) -> bool {
    [&members.voters, &members.outgoing, &members.learners].iter().any(|list| list.contains(&node))
}

fn step_of(members: &GroupMembers, node: NodeId, incarnation: Incarnation) -> ReplacementStep {
    let settled = members.committed && members.outgoing.is_empty();
    let named = members.incarnations.get(&node) == Some(&incarnation);
    if !named {
        ReplacementStep::Begun
    } else if settled && !members.voters_next.contains(&node) {
        ReplacementStep::Done
    } else if settled || members.voters.contains(&node) {
        // The new incarnation votes only after the old one's removal was committed.
        ReplacementStep::OldOut
    } else {
        ReplacementStep::Begun
    }
}

/// Asks a group now; the answer can be awaited later.
fn ask(
    group: GroupId,
    operation: GroupOperation,
    inbox: &Inbox,
) -> impl Future<Output = Result<GroupMembers, GroupRefusal>> + use<> {
    let answered =
        query(inbox, move |asker| Query::Group { group, operation, author: None, asker });
    async move {
        match answered.await {
            Some(AdminOutcome::Group(answer)) => answer,
            _ => Err(GroupRefusal {
                reason: GroupReason::NoLeader,
                message: format!("the leader of {group} does not answer"),
                remedy: "ask again shortly".to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
