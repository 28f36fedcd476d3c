//! Checks operators' requests before they enter the log of the shard master (group 0).
//!
//! A request that may move data must be checked against the exact shard map that it will change, and with fresh data
//! sizes. So it is queued until the whole log is applied and the nodes have reported their sizes again.
//!
//! A node deletes a replica a few seconds after it has left the group. A request that fits only without such replicas waits
//! up to seven seconds for their deletion, and is then refused with the advice to try again.

use std::collections::BTreeSet;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{Command, META, Master, OperatorRequestVerdict, Refusal, SafetyViolation};
use sunstar_wire::movement::Order;

use self::AdmissionDecision::{Admitted, Deferred};
use super::ShardMasterService;
use super::checks::{PlacementChecks, master_busy_refusal};
use super::failed_join::withdraw_if_voteless;
use super::leader::{ProposedRequest, QueuedRequest, build_supervisor_view};
use super::stranded::{down_nodes, groups_without_majority};
use crate::admin::{AdminCaller, AdminRequests};
use crate::convert::map::encode_command_with_author;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal};
use crate::messages::master::{PlacementOperation, convert_master_refusal};
use crate::state::ReplicaIndex;

const QUEUE_CHECK_INTERVAL: Micros = Micros::from_millis(20);

/// The longest that a request waits in the queue. Its sender gives up after ten seconds.
const QUEUE_WAIT_MAX: Micros = Micros::from_secs(8);

const QUEUE_LENGTH_MAX: usize = 64;

/// The decision on the first request in the queue.
enum AdmissionDecision {
    /// The request is admitted, with the command to propose; `None` for a query.
    Admitted(Option<Command>),
    Deferred,
}

impl ShardMasterService {
    /// Proposes or queues an operator's request, unless the current state rules it out.
    pub(super) fn submit_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        ProposedRequest { caller, operation }: ProposedRequest,
        author: Option<String>,
    ) -> Result<(), GroupRefusal> {
        let (operation, is_preview) = match operation {
            PlacementOperation::Preview { change } if can_preview(&change) => (*change, true),
            operation => (operation, false),
        };
        let (operation, is_forced) = match operation {
            PlacementOperation::Force { change } if change.moves_data() && !change.is_query() => {
                (*change, true)
            }
            operation => (operation, false),
        };
        let is_supervised = self.sends_reports || self.leader.supervisor.has_any_node_reported();
        if !(is_preview || operation.moves_data() && is_supervised) {
            let command = self.validated_command(host, i, &operation)?;
            let request = ProposedRequest { caller, operation };
            return self.propose_admin_request(host, now, i, request, command, author.as_deref());
        }
        // Reject duplicates, so that a request retried after a timeout is not executed twice.
        let queue = &mut self.admission_queue;
        let is_duplicate = queue.iter().any(|it| it.request.operation == operation);
        if is_duplicate || queue.len() == QUEUE_LENGTH_MAX {
            return Err(master_busy_refusal());
        }
        let request = ProposedRequest { caller, operation };
        let arrived_at = now;
        // A preview states sizes, which must include what was written just before it.
        let needs_node_reports = is_preview;
        let queued = QueuedRequest {
            request,
            author,
            is_forced,
            is_preview,
            arrived_at,
            needs_node_reports,
        };
        queue.push_back(queued);
        self.admission_check_at.get_or_insert(now);
        Ok(())
    }

    /// Proposes or rejects the first queued admin request, if its admission check is due.
    pub(crate) fn admit_waiting(&mut self, host: &mut Host, admin: &mut AdminRequests, now: Time) {
        if self.admission_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let Some(mut first) = self.admission_queue.pop_front() else { return };
        let caller = first.request.caller;
        let leader = host.index_of(META).filter(|&i| host.replicas[i].is_trusted_leader());
        let deposed =
            || new_refusal(GroupError::NoLeader, "another node took over; nothing was done here");
        let result = leader.ok_or_else(deposed).and_then(|i| {
            if let PlacementOperation::Drain { node } = first.request.operation {
                withdraw_if_voteless(host, now, i, node);
            }
            match self.decide_admission(host, now, i, &mut first)? {
                Admitted(Some(command)) if first.is_preview => {
                    let master = host.replicas[i].shard_master.master.as_deref();
                    let master = master.expect("it has passed the checks");
                    let answer = self.leader.preview(now, master, &command);
                    admin.answer_placement_request(&mut host.core, caller, answer);
                    Ok(())
                }
                Admitted(command) => {
                    let author = first.author.as_deref();
                    self.propose_admin_request(host, now, i, first.request, command, author)
                }
                Deferred if now < first.arrived_at + QUEUE_WAIT_MAX => {
                    self.admission_queue.push_front(first);
                    Ok(())
                }
                Deferred => Err(master_busy_refusal()),
            }
        });
        if let Err(refusal) = result {
            admin.answer_placement_request(&mut host.core, caller, Err(refusal));
        }
        self.admission_check_at =
            (!self.admission_queue.is_empty()).then_some(now + QUEUE_CHECK_INTERVAL);
    }

    fn decide_admission(
        &mut self,
        host: &Host,
        now: Time,
        i: ReplicaIndex,
        waiting: &mut QueuedRequest,
    ) -> Result<AdmissionDecision, GroupRefusal> {
        let (replica, operation) = (&host.replicas[i], &waiting.request.operation);
        if replica.applied_index() != replica.raft.last_index() {
            return Ok(Deferred);
        }
        let command = self.validated_command(host, i, operation)?;
        let master = replica.shard_master.master.as_deref().expect("it has passed the checks");
        let map = master.map();
        // A node that was removed while it corrected its addresses must not add itself again.
        if let AdminCaller::OtherNode(sender, _) = waiting.request.caller
            && map.node(sender).is_none()
        {
            return Err(convert_master_refusal(&Refusal::UnknownNode(sender)));
        }
        let down: BTreeSet<NodeId> = down_nodes(&host.core, map).collect();
        if waiting.needs_node_reports
            && !self.leader.supervisor.all_nodes_reported_since(now, waiting.arrived_at, map, &down)
        {
            return Ok(Deferred);
        }
        let is_query = command.is_none();
        let Some(command) = command.or_else(|| hypothetical_member_command(master, operation))
        else {
            return Ok(Admitted(None));
        };
        let new_node_memory =
            if let PlacementOperation::AddNode { memory, .. } = *operation { memory } else { None };
        let (arrived_at, is_forced) = (waiting.arrived_at, waiting.is_forced);
        let request = sunstar_placement::OperatorRequest {
            command,
            arrived_at,
            is_forced,
            new_node_memory,
            quorumless_groups: groups_without_majority(&host.core, map),
        };
        let settled = &self.leader.groups_matching_map(map);
        let view = build_supervisor_view(host, master, settled);
        match self.leader.supervisor.admit_request(now, view, &down, &request) {
            OperatorRequestVerdict::Admitted(_) if is_query => Ok(Admitted(None)),
            OperatorRequestVerdict::Admitted(command) => Ok(Admitted(Some(command))),
            OperatorRequestVerdict::Refused(violation) => {
                Err(refusal_for_unsafe_change(&violation))
            }
            OperatorRequestVerdict::Deferred => {
                waiting.needs_node_reports = true;
                Ok(Deferred)
            }
        }
    }

    /// Validates an operation and returns its shard master command; `None` for a query.
    fn validated_command(
        &self,
        host: &Host,
        i: ReplicaIndex,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        let (meta_leader, group_progress) = (&host.replicas[i], &self.leader.group_progress);
        let master = meta_leader.shard_master.master.as_deref();
        let lost_empty_groups = master.map_or_default(|it| self.leader.lost_empty_groups(it.map()));
        let core = &host.core;
        let checks = PlacementChecks { meta_leader, core, group_progress, lost_empty_groups };
        let command = checks.validate_and_build_command(operation)?;
        if command.is_some() {
            meta_leader.check_upgraded()?;
        }
        if command.is_some() && meta_leader.awaits_slots_after_recovery(core) {
            return Err(convert_master_refusal(&Refusal::Recovering));
        }
        Ok(command)
    }

    fn propose_admin_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        request: ProposedRequest,
        command: Option<Command>,
        author: Option<&str>,
    ) -> Result<(), GroupRefusal> {
        let bytes = command.map_or_default(|it| encode_command_with_author(&it, author));
        let (term, index) = host.propose_control(now, i, &Order::Govern { command: &bytes })?;
        self.leader.proposed_requests.push(term, index, request);
        Ok(())
    }
}

/// Whether `change` may be previewed. Merely admitting some of the others has effects, as for a drain.
fn can_preview(change: &PlacementOperation) -> bool {
    use PlacementOperation as O;
    let plain = if let O::Force { change } = change { change } else { change };
    matches!(plain, O::Join { .. } | O::JoinGroup { .. } | O::Leave { .. } | O::Move { .. })
}

/// If `operation` asks whether some nodes could host a group, returns the command that would make them members.
fn hypothetical_member_command(master: &Master, operation: &PlacementOperation) -> Option<Command> {
    let PlacementOperation::Fits { group, nodes } = operation else { return None };
    let (map, info) = (master.map(), master.map().group(*group)?);
    // Skip unknown and draining nodes, because the group's leader rejects those anyway.
    let hosts =
        nodes.iter().filter(|&&node| map.node(node).is_some() && !map.draining.contains(&node));
    let members: BTreeSet<_> = info.members.iter().chain(hosts).copied().collect();
    let members = members.into_iter().collect();
    Some(Command::SetMembers { group: *group, members, epoch: info.members_epoch })
}

fn refusal_for_unsafe_change(violation: &SafetyViolation) -> GroupRefusal {
    let remedy = format!("{}; --force overrules this check", violation.remedy());
    new_refusal(GroupError::Refused, violation.to_string()).with_remedy(remedy)
}
