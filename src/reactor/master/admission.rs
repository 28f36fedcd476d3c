//! Admission control for operators' requests before they enter the log of group 0.
//!
//! The supervisor checks a request that may move data against the map that its entry will be applied to, using sizes
//! reported after the request arrived. So the request is queued until the log is applied and the nodes have reported.

use std::collections::BTreeSet;

use sunstar_base::{ClusterVersion, Micros, NodeId, Time};
use sunstar_placement::{AdmissionVerdict, Command, META, Master, Refusal, SafetyViolation};
use sunstar_wire::movement::Order;

use super::MasterService;
use super::checks::{PlacementChecks, busy_refusal};
use super::leader::{ProposedRequest, QueuedRequest, build_supervisor_view};
use super::stranded::down_nodes;
use crate::admin::AdminRequests;
use crate::convert::map::encode_command_by;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, refusal};
use crate::messages::master::{PlacementOperation, refused_by_master};

const QUEUE_CHECK_INTERVAL: Micros = Micros::from_millis(20);

/// The longest that a request waits in the queue. Its sender gives up after ten seconds.
const QUEUE_WAIT_MAX: Micros = Micros::from_secs(8);

const QUEUE_LENGTH_MAX: usize = 64;

/// The decision on the first request in the queue.
enum Admission {
    /// The request is admitted, with the command to propose; `None` for a query.
    Admitted(Option<Command>),
    Deferred,
}

impl MasterService {
    /// Proposes or queues an operator's request, unless the current state rules it out.
    pub(super) fn submit_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        ProposedRequest { caller, operation }: ProposedRequest,
        author: Option<String>,
    ) -> Result<(), GroupRefusal> {
        let (operation, is_forced) = match operation {
            PlacementOperation::Force { change } if change.moves_data() && !change.is_query() => {
                (*change, true)
            }
            operation => (operation, false),
        };
        let is_supervised = self.sends_reports || self.leader.supervisor.has_reports();
        if !operation.moves_data() || !is_supervised {
            let command = self.validated_command(host, i, &operation)?;
            let request = ProposedRequest { caller, operation };
            return self.propose_request(host, now, i, request, command, author.as_deref());
        }
        // Reject duplicates, so that a request retried after a timeout is not executed twice.
        if self.admission_queue.len() == QUEUE_LENGTH_MAX
            || self.admission_queue.iter().any(|it| it.request.operation == operation)
        {
            return Err(busy_refusal());
        }
        let request = ProposedRequest { caller, operation };
        let queued =
            QueuedRequest { request, author, is_forced, arrived_at: now, awaits_reports: false };
        self.admission_queue.push_back(queued);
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
            || refusal(GroupError::NoLeader, "another node took over; nothing was done here");
        let result = leader.ok_or_else(deposed).and_then(|i| {
            match self.decide_admission(host, now, i, &mut first)? {
                Admission::Admitted(command) => {
                    let author = first.author.as_deref();
                    self.propose_request(host, now, i, first.request, command, author)
                }
                Admission::Deferred if now < first.arrived_at + QUEUE_WAIT_MAX => {
                    self.admission_queue.push_front(first);
                    Ok(())
                }
                Admission::Deferred => Err(busy_refusal()),
            }
        });
        if let Err(refusal) = result {
            admin.answer_placement(&mut host.core, caller, Err(refusal));
        }
        self.admission_check_at =
            (!self.admission_queue.is_empty()).then_some(now + QUEUE_CHECK_INTERVAL);
    }

    fn decide_admission(
        &mut self,
        host: &Host,
        now: Time,
        i: usize,
        waiting: &mut QueuedRequest,
    ) -> Result<Admission, GroupRefusal> {
        let (replica, operation) = (&host.replicas[i], &waiting.request.operation);
        if replica.applied_index() != replica.raft.last_index() {
            return Ok(Admission::Deferred);
        }
        let command = self.validated_command(host, i, operation)?;
        let master = replica.shard_master.master.as_deref().expect("it has passed the checks");
        let map = master.latest();
        let down: BTreeSet<NodeId> = down_nodes(&host.core, map).collect();
        if waiting.awaits_reports
            && !self.leader.supervisor.has_reports_since(now, waiting.arrived_at, map, &down)
        {
            return Ok(Admission::Deferred);
        }
        let is_query = command.is_none();
        let Some(command) = command.or_else(|| fits_query_command(master, operation)) else {
            return Ok(Admission::Admitted(None));
        };
        let new_node_memory =
            if let PlacementOperation::AddNode { memory, .. } = *operation { memory } else { None };
        let (time, is_forced) = (waiting.arrived_at, waiting.is_forced);
        let request =
            sunstar_placement::OperatorRequest { command, time, is_forced, new_node_memory };
        let settled = &self.leader.converged_groups(map);
        let view = build_supervisor_view(host, i, master, settled);
        match self.leader.supervisor.admit_request(now, view, &down, &request) {
            AdmissionVerdict::Admitted(command) => {
                Ok(Admission::Admitted(Some(command).filter(|_| !is_query)))
            }
            AdmissionVerdict::Refused(violation) => {
                Err(violation_to_refusal(&violation, view.version))
            }
            AdmissionVerdict::Deferred => {
                waiting.awaits_reports = true;
                Ok(Admission::Deferred)
            }
        }
    }

    /// Validates an operation and returns its shard master command; `None` for a query.
    fn validated_command(
        &self,
        host: &Host,
        i: usize,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        let (replica, group_progress) = (&host.replicas[i], &self.leader.progress);
        let master = replica.shard_master.master.as_deref();
        let lost_empty_groups =
            master.map(|it| self.leader.lost_empty_groups(it.latest())).unwrap_or_default();
        let checks =
            PlacementChecks { replica, core: &host.core, group_progress, lost_empty_groups };
        let command = checks.checked_command(operation)?;
        if command.is_some() && replica.is_fenced_by_recovery(&host.core) {
            return Err(refused_by_master(&Refusal::Recovering));
        }
        Ok(command)
    }

    fn propose_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        request: ProposedRequest,
        command: Option<Command>,
        author: Option<&str>,
    ) -> Result<(), GroupRefusal> {
        let bytes = command.map(|it| encode_command_by(&it, author)).unwrap_or_default();
        let (term, index) = host.propose_control(now, i, &Order::Govern { command: &bytes })?;
        self.leader.proposed_requests.push(term, index, request);
        Ok(())
    }
}

/// For a `Fits` query (may these nodes host this group?): returns the command that would add them as members.
fn fits_query_command(master: &Master, operation: &PlacementOperation) -> Option<Command> {
    let PlacementOperation::Fits { group, nodes } = operation else { return None };
    let (map, info) = (master.latest(), master.latest().group(*group)?);
    // Skip unknown and draining nodes, because the group's leader rejects those anyway.
    let hosts =
        nodes.iter().filter(|&&node| map.node(node).is_some() && !map.draining.contains(&node));
    let members: BTreeSet<_> = info.members.iter().chain(hosts).copied().collect();
    let members = members.into_iter().collect();
    Some(Command::SetMembers { group: *group, members, epoch: info.members_epoch })
}

fn violation_to_refusal(violation: &SafetyViolation, version: ClusterVersion) -> GroupRefusal {
    let upgrade = "finish the upgrade, after which the cluster can choose other nodes; or ";
    let first = if version.rules().amends_placements() { "" } else { upgrade };
    let remedy = format!("{first}{}; --force overrules this check", violation.remedy());
    refusal(GroupError::Refused, violation.to_string()).with_remedy(remedy)
}
