//! `/member/<node>` of the administration port: replaces a node that lost its data directory.
//!
//! ```text
//!   n2, formatted anew ──calls──▶ everyone          refused: it is not the n2 that voted
//!   POST /member/n2 ─────────────▶ any other node
//!      each group of n2:  the old n2 is out, the new one a learner that is to vote    (committed)
//!      here:              the new n2 is let in                                        (durable)
//!      every other node:  learns of it from the failure detector's next ping          (durable)
//!      each group of n2:  it has caught up and votes
//! ```
//!
//! | method | body | answer |
//! |---|---|---|
//! | GET | | the accepted incarnation, and which are refused |
//! | POST | `{}`, or `{"incarnation":"…"}` where several are refused | the replacement's progress, after one more step |
//!
//! Each request performs the steps that are possible now, and reports the remaining ones. A repeated request to any
//! node resumes from the groups' logs and the nodes' registries. No other state is kept, so the process may be
//! interrupted at any point.
//!
//! If the old directory returns before the new one is accepted, it is still valid here, and the groups that had removed
//! it add it back: automatically (`reactor::members::replacement`), or on the next request. If it returns later, it is
//! refused like any other, and must go through the steps above.
//!
//! **Safety depends on this order.** A node is accepted only when each group it was in has committed that its old
//! incarnation is out: `raft::membership::replacement` explains why no quorum can then count both incarnations. A node
//! that was down meanwhile rejects the new incarnation until it learns of it from a node that accepted it, which
//! implies the same commits. A replica never sees responses from an incarnation that its membership does not name,
//! regardless of message order (`reactor`). Nor does a node with an empty disk vote before its groups name it, even for
//! a candidate that has lost `<data>/peers` and mistakes it for the original node (`raft::Doubt::Blank`). With `--join`
//! it waits only until a leader has repaired it (`reactor::recovery`).

use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_reactor::{AdminOutcome, GroupError, GroupMembers, GroupOperation, GroupRefusal};

use super::context::Context;
use super::http::{HttpResponse, refusal, result_response, text};
use super::query::{MemberIdentity, Query, QuerySender, query};

const CONCURRENT_GROUP_QUERIES: usize = 64;

/// The progress of replacing a node's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacementProgress {
    /// The node that is replaced.
    pub node: NodeId,
    /// The ID of the node's new data directory.
    pub incarnation: Incarnation,
    /// Whether the node may connect with its new data directory, at least to the queried node.
    pub accepted: bool,
    /// Whether the node is up with its new data directory. An accepted node that is down may have lost its disk again,
    /// so its replacement does not count as done.
    pub up: bool,
    /// The progress in each group that the node belongs to.
    pub groups: Vec<GroupReplacementProgress>,
}

/// The progress of a node's replacement in one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReplacementProgress {
    /// The group's ID.
    pub group: GroupId,
    /// How far this group has progressed in replacing the member.
    pub step: ReplacementStep,
    /// The error that blocks the group's next step, if any.
    pub trouble: Option<GroupRefusal>,
}

/// The stages in which one group replaces a member that has a new data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplacementStep {
    /// The group has not yet committed the removal of the old member.
    Begun,
    /// The member with the old data directory has been removed, and its replacement still has to catch up.
    OldOut,
    /// With its new data directory, the node has its old role in the group again.
    Done,
}

impl ReplacementProgress {
    /// Whether the node is accepted and up with its new data directory, and has its old role in every group.
    pub fn is_done(&self) -> bool {
        self.accepted
            && self.up
            && self.groups.iter().all(|group| group.step == ReplacementStep::Done)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplaceRequest {
    #[serde(default)]
    incarnation: Option<Incarnation>,
}

pub(super) async fn handle_member_route(context: &Context<'_>) -> HttpResponse {
    let &Context { path_param: name, inbox, .. } = context;
    let Ok(node) = name.parse::<NodeId>() else {
        return text(StatusCode::NOT_FOUND, format!("`{name}` is no node: try /member/n2\n"));
    };
    if context.request.method() != Method::POST {
        return result_response(&identity_of(node, None, inbox).await.map(|known| known.0));
    }
    match context.parse_json_body::<ReplaceRequest>("request") {
        Ok(wanted) => result_response(&advance_replacement(node, wanted.incarnation, inbox).await),
        Err(cause) => text(StatusCode::BAD_REQUEST, cause),
    }
}

async fn identity_of(
    node: NodeId,
    new_incarnation: Option<Incarnation>,
    inbox: &QuerySender,
) -> Result<(MemberIdentity, Vec<GroupId>), GroupRefusal> {
    let answered =
        query(inbox, move |responder| Query::NodeIdentity { node, new_incarnation, responder });
    let known = answered.await.flatten().ok_or_else(|| {
        let remedy = "ask another node than the one that is to be replaced";
        refusal(GroupError::UnknownNode, format!("{node} is no other node of the cluster"), remedy)
    })?;
    known.map_err(|error| {
        let remedy = "make room, or ask another node: the others learn of it from there";
        refusal(GroupError::NoRoom, error.to_string(), remedy)
    })
}

/// Takes every step of a node's replacement that is possible now.
pub(super) async fn advance_replacement(
    node: NodeId,
    wanted: Option<Incarnation>,
    inbox: &QuerySender,
) -> Result<ReplacementProgress, GroupRefusal> {
    let (identity, all) = identity_of(node, None, inbox).await?;
    let incarnation = choose_incarnation(&identity, wanted)?;
    // Groups accept a node's original data directory (its first incarnation) without having to record its ID.
    let is_first = identity.generation == 0 && identity.incarnation == Some(incarnation);
    let (mut groups, mut is_named) = (Vec::new(), false);
    for some in all.chunks(CONCURRENT_GROUP_QUERIES) {
        let send_query = |&group| query_group(group, GroupOperation::Members {}, inbox);
        let responses: Vec<_> = some.iter().map(send_query).collect();
        for (&group, answered) in some.iter().zip(responses) {
            let mut members = answered.await;
            if let Ok(members) = &mut members {
                is_named |= members.incarnations.contains_key(&node);
                if is_first {
                    members.incarnations.entry(node).or_insert(incarnation);
                }
            }
            groups.extend(replace_in_group(group, node, incarnation, members, inbox).await?);
        }
    }
    if is_first && !is_named {
        return Err(no_replacement_error(node));
    }
    let out = groups.iter().all(|group| group.step >= ReplacementStep::OldOut);
    let mut accepted = identity.incarnation == Some(incarnation);
    let up = accepted && identity.up;
    if out && !accepted {
        // Check again, because the node may have returned with its old data directory while the groups were updated.
        choose_incarnation(&identity_of(node, None, inbox).await?.0, Some(incarnation))?;
        identity_of(node, Some(incarnation), inbox).await?;
        accepted = true;
    }
    Ok(ReplacementProgress { node, incarnation, accepted, up, groups })
}

fn choose_incarnation(
    identity: &MemberIdentity,
    wanted: Option<Incarnation>,
) -> Result<Incarnation, GroupRefusal> {
    let MemberIdentity { node, incarnation: known, generation, .. } = *identity;
    // A replacement may be half done: the node's new data directory is accepted, but some groups have not added it yet.
    // So the operator may choose that directory again.
    let present = known.filter(|_| generation > 0 || identity.up);
    let incarnation = match (wanted, &identity.refused[..]) {
        (Some(wanted), refused) if refused.contains(&wanted) || present == Some(wanted) => wanted,
        (Some(wanted), _) => {
            let message = format!("{node} does not try to connect as incarnation {wanted}");
            let remedy = "start it on its new data directory; /status names who is refused";
            return Err(refusal(GroupError::Invalid, message, remedy));
        }
        (None, &[one]) => one,
        (None, &[]) => present.ok_or_else(|| no_replacement_error(node))?,
        (None, several) => {
            let names: Vec<String> = several.iter().map(Incarnation::to_string).collect();
            let message = format!("{node} tries to connect as {}", names.join(" and as "));
            return Err(refusal(GroupError::Invalid, message, "name one with --incarnation"));
        }
    };
    match known {
        Some(old) if identity.up && old != incarnation => {
            let message = format!("{node} is up as incarnation {old}");
            Err(refusal(GroupError::NodeUp, message, "stop it first: its data is not lost"))
        }
        _ => Ok(incarnation),
    }
}

fn no_replacement_error(node: NodeId) -> GroupRefusal {
    let remedy = "start it on its new data directory with the current password, and ask a node that refuses it";
    refusal(GroupError::NoChange, format!("no other incarnation of {node} is refused here"), remedy)
}

/// Advances the replacement of `node`'s data directory in one group. Returns `None` if `node` is not a member.
async fn replace_in_group(
    group: GroupId,
    node: NodeId,
    incarnation: Incarnation,
    members: Result<GroupMembers, GroupRefusal>,
    inbox: &QuerySender,
) -> Result<Option<GroupReplacementProgress>, GroupRefusal> {
    let members = match members {
        Ok(members) if !is_member(&members, node) => return Ok(None),
        Ok(members) if members.incarnations.get(&node) == Some(&incarnation) => Ok(members),
        Ok(_) => query_group(group, GroupOperation::Replace { node, incarnation }, inbox).await,
        Err(refusal) => Err(refusal),
    };
    let (step, trouble) = match members {
        Ok(members) => (current_step(&members, node, incarnation), None),
        Err(refusal) if refusal.reason == GroupError::NodeUp => return Err(refusal),
        Err(refusal) => (ReplacementStep::Begun, Some(refusal)),
    };
    Ok(Some(GroupReplacementProgress { group, step, trouble }))
}

pub(super) fn is_member(members: &GroupMembers, node: NodeId) -> bool {
    [&members.voters, &members.outgoing, &members.learners].iter().any(|list| list.contains(&node))
}

fn current_step(members: &GroupMembers, node: NodeId, incarnation: Incarnation) -> ReplacementStep {
    let is_stable = members.committed && members.outgoing.is_empty();
    let named = members.incarnations.get(&node) == Some(&incarnation);
    if !named {
        ReplacementStep::Begun
    } else if is_stable && !members.voters_next.contains(&node) {
        ReplacementStep::Done
    } else if is_stable || members.voters.contains(&node) {
        // The replacement becomes a voter only after the old member's removal was committed.
        ReplacementStep::OldOut
    } else {
        ReplacementStep::Begun
    }
}

/// Sends a query to a group immediately, and returns a future for the response.
fn query_group(
    group: GroupId,
    operation: GroupOperation,
    inbox: &QuerySender,
) -> impl Future<Output = Result<GroupMembers, GroupRefusal>> + use<> {
    let answered = query(inbox, move |responder| Query::Membership {
        group,
        operation,
        author: None,
        responder,
    });
    async move {
        if let Some(AdminOutcome::Group(answer)) = answered.await {
            return answer;
        }
        let message = format!("the leader of {group} does not answer");
        Err(refusal(GroupError::NoLeader, message, "ask again shortly"))
    }
}

#[cfg(test)]
mod tests;
