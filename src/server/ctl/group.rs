//! `sunstar ctl group`: shows and changes a group's members.
//!
//! Any node accepts the request, and responds once the change has started. The command then polls the members until the
//! change is complete.

use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_admin::{GroupError, GroupMembers, GroupOperation, PlacementOperation};
use sunstar_base::{GroupId, NodeId};
use sunstar_cli::failure::Failure;
use sunstar_cli::wants_json;
use sunstar_remote::admin_request::{AdminError, PollTimer};
use sunstar_remote::master::MasterClient;

use super::force::is_forced;
use super::outcome::{ChangeError, print_outcome};

/// The advice printed when a change is still in progress at the timeout.
const PROGRESS_HINT: &str = "`sunstar ctl group members` shows its progress";

/// The number of polls after which an unfinished leadership transfer is requested again.
const POLLS_PER_TRANSFER_RETRY: u128 = 30;

#[derive(Debug)]
pub(crate) struct GroupCommand {
    client: MasterClient,
    group: GroupId,
    operation: GroupOperation,
    /// How long to wait for the change to finish. `None` means not to wait.
    wait_timeout: Option<Duration>,
    is_forced: bool,
    as_json: bool,
}

impl GroupCommand {
    /// Parses the `ctl group` subcommand `name`.
    ///
    /// # Errors
    /// If a node or group ID is malformed.
    pub(crate) fn parse(name: &str, matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |id: &str| matches.get_one::<String>(id).cloned().unwrap_or_default();
        let node = || text("node").parse::<NodeId>().map_err(Failure::usage);
        let group = text("group").parse::<GroupId>().map_err(Failure::usage)?;
        let operation = match name {
            "members" => GroupOperation::Members {},
            "add" => GroupOperation::Add { node: node()?, learner: matches.get_flag("learner") },
            "remove" => GroupOperation::Remove { node: node()? },
            "promote" => GroupOperation::Promote { node: node()? },
            "transfer" => GroupOperation::Transfer { node: node()? },
            "set" => {
                let nodes = text("nodes");
                let voters = nodes.split(',').map(str::parse).collect::<Result<_, _>>();
                GroupOperation::Set { voters: voters.map_err(Failure::usage)? }
            }
            _ => unreachable!("every command is matched above"),
        };
        let changes = name != "members";
        let seconds = matches.try_get_one::<u64>("timeout").ok().flatten().copied();
        let waits = changes && !matches.get_flag("no-wait");
        Ok(Self {
            client: MasterClient::from_args(matches),
            group,
            operation,
            wait_timeout: seconds.filter(|_| waits).map(Duration::from_secs),
            is_forced: is_forced(matches),
            as_json: wants_json(matches),
        })
    }

    /// Submits the operation, waits for it, and prints the members. Exit code 0: done, or nothing to do.
    pub(crate) fn run(&self) -> ExitCode {
        print_outcome(self.execute(), self.as_json, members_table)
    }

    fn execute(&self) -> Result<GroupMembers, ChangeError> {
        let mut timer = PollTimer::with_timeout(self.wait_timeout.unwrap_or_default());
        self.check_capacity()?;
        let mut members = self.submit(&mut timer)?;
        while self.wait_timeout.is_some() && !is_operation_done(&self.operation, &members) {
            if !timer.wait() {
                return Err(timeout_error(&members));
            }
            match self.send_operation(self.next_request(&timer)) {
                Ok(now) => members = now,
                Err(error) if error.can_retry() || error.is_no_response() => {}
                Err(error) if error.has_reason(GroupError::UnderWay) => {}
                Err(error) => return Err(error.into()),
            }
            if is_reverted(&self.operation, &members) {
                return Err(change_reverted_error(&members));
            }
        }
        Ok(members)
    }

    /// Fails if the shard master says that the new members lack capacity. Other errors are ignored, as it may be down.
    fn check_capacity(&self) -> Result<(), AdminError> {
        let nodes = match &self.operation {
            _ if self.is_forced => return Ok(()),
            GroupOperation::Add { node, .. } => vec![*node],
            GroupOperation::Set { voters } => voters.clone(),
            _ => return Ok(()),
        };
        match self.client.request(&PlacementOperation::Fits { group: self.group, nodes }) {
            Err(error) if error.has_reason(GroupError::Refused) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the next request, usually a membership query. A leadership transfer is repeated, since the leader aborts
    /// it if the target does not campaign in time, but only rarely, since it blocks writes.
    fn next_request(&self, timer: &PollTimer) -> &GroupOperation {
        let is_retry_due = timer.polls_left().is_multiple_of(POLLS_PER_TRANSFER_RETRY);
        match self.operation {
            GroupOperation::Transfer { .. } if is_retry_due => &self.operation,
            _ => &GroupOperation::Members {},
        }
    }

    /// Submits the operation, retrying transient errors until the timeout.
    fn submit(&self, timer: &mut PollTimer) -> Result<GroupMembers, AdminError> {
        loop {
            match self.send_operation(&self.operation) {
                Err(error) if error.has_reason(GroupError::NoChange) => {
                    return self.send_operation(&GroupOperation::Members {});
                }
                Err(error) if (error.can_retry() || error.is_no_response()) && timer.wait() => {}
                answer => return answer,
            }
        }
    }

    fn send_operation(&self, operation: &GroupOperation) -> Result<GroupMembers, AdminError> {
        self.client.send_to_group(self.group, operation)
    }
}

/// Builds the error for a change that has started but not finished in time.
fn timeout_error(members: &GroupMembers) -> ChangeError {
    let message = "the change has begun but is not finished";
    let error = ChangeError::new(Failure::no_response, "late", message, PROGRESS_HINT);
    add_members_to_error(error, members)
}

/// Builds the error for a membership change that another change has reverted.
fn change_reverted_error(members: &GroupMembers) -> ChangeError {
    let (message, remedy) =
        ("another change has undone this one", "repeat the command if you still want it");
    let error = ChangeError::new(Failure::general, "undone", message, remedy);
    add_members_to_error(ChangeError { failure: Failure::general(message), ..error }, members)
}

fn add_members_to_error(mut error: ChangeError, members: &GroupMembers) -> ChangeError {
    error.failure.text =
        format!("{}; the members are now:\n{}", error.failure.text, members_table(members));
    error.json["members"] = serde_json::json!(members);
    error
}

fn is_operation_done(operation: &GroupOperation, members: &GroupMembers) -> bool {
    let settled = is_membership_stable(members);
    let votes = |node| members.voters.contains(node);
    let is_learner = |node| members.learners.contains(node);
    match operation {
        GroupOperation::Members {} => true,
        GroupOperation::Add { node, learner: true } => settled && is_learner(node),
        GroupOperation::Add { node, .. } | GroupOperation::Promote { node } => {
            settled && votes(node)
        }
        GroupOperation::Remove { node } => settled && !votes(node) && !is_learner(node),
        GroupOperation::Set { voters } => settled && same_nodes(voters, &members.voters),
        GroupOperation::Replace { node, incarnation } => {
            settled && members.incarnations.get(node) == Some(incarnation)
        }
        GroupOperation::Transfer { node } => members.leader == *node,
    }
}

/// Returns whether `operation` has not taken effect although no membership change is in progress.
fn is_reverted(operation: &GroupOperation, members: &GroupMembers) -> bool {
    let transfer = matches!(operation, GroupOperation::Transfer { .. });
    is_membership_stable(members) && !transfer && !is_operation_done(operation, members)
}

fn is_membership_stable(members: &GroupMembers) -> bool {
    members.committed && members.outgoing.is_empty() && members.voters_next.is_empty()
}

fn same_nodes(a: &[NodeId], b: &[NodeId]) -> bool {
    a.iter().all(|node| b.contains(node)) && b.iter().all(|node| a.contains(node))
}

fn members_table(members: &GroupMembers) -> String {
    let GroupMembers { group, leader, term, commit_index, .. } = members;
    let mut text = format!("{group}: term {term}, leader {leader}, commit {commit_index}\n\n");
    text.push_str("NODE  MEMBER            UP   MATCH       LAG\n");
    for replica in &members.replicas {
        let (node, role) = (replica.node.to_string(), role_label(replica.node, members));
        let (index, lag) = (replica.match_index.0, replica.lag);
        let up = if replica.up { "yes" } else { "no" };
        let line = format!("{node:<4}  {role:<16}  {up:<3}  {index:<10}  {lag}");
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Describes a node's role in the group, including any pending change.
fn role_label(node: NodeId, members: &GroupMembers) -> &'static str {
    let next = members.voters_next.contains(&node);
    let is_leaving = !members.voters_next.is_empty() && !next;
    if members.voters.contains(&node) {
        if is_leaving { "voter, to go" } else { "voter" }
    } else if members.outgoing.contains(&node) {
        "voter, going"
    } else if next {
        "learner, to vote"
    } else {
        "learner"
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use sunstar_admin::MemberProgress;
    use sunstar_base::{Index, Term};

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn sample_members(voters: &[u64], learners: &[u64], voters_next: &[u64]) -> GroupMembers {
        let progress = |&node: &NodeId| {
            let match_index = Index(90 + node.0);
            MemberProgress { node, up: true, match_index, lag: 10 - node.0 }
        };
        GroupMembers {
            group: GroupId(1),
            leader: NodeId(1),
            term: Term(3),
            last_index: Index(100),
            commit_index: Index(99),
            committed: true,
            voters: node_ids(voters),
            learners: node_ids(learners),
            voters_next: node_ids(voters_next),
            replicas: node_ids(voters).iter().chain(&node_ids(learners)).map(progress).collect(),
            ..GroupMembers::default()
        }
    }

    #[test]
    fn table_shows_current_and_pending_roles() {
        expect![[r#"
            g1: term 3, leader n1, commit 99

            NODE  MEMBER            UP   MATCH       LAG
            n1    voter             yes  91          9
            n2    voter, to go      yes  92          8
            n4    learner, to vote  yes  94          6
            n5    learner           yes  95          5
        "#]]
        .assert_eq(&members_table(&sample_members(&[1, 2], &[4, 5], &[1, 4])));
    }

    #[test]
    fn change_is_done_once_members_match_and_are_stable() {
        let add = GroupOperation::Add { node: NodeId(4), learner: false };
        let set = GroupOperation::Set { voters: node_ids(&[4, 1]) };
        let staged = sample_members(&[1, 2], &[4], &[1, 4]);
        for operation in [&add, &set] {
            assert!(!is_operation_done(operation, &staged) && !is_reverted(operation, &staged));
            assert!(is_operation_done(operation, &sample_members(&[1, 4], &[], &[])));
            assert!(is_reverted(operation, &sample_members(&[1, 2], &[], &[])));
        }
        let transfer = GroupOperation::Transfer { node: NodeId(2) };
        assert!(!is_operation_done(&transfer, &staged) && !is_reverted(&transfer, &staged));
    }
}
