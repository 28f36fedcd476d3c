//! An operator's request on its way into the log of group 0.
//!
//! The supervisor decides a request that may move data, on the map that its entry is going to meet
//! and by sizes that were reported after it came. So such requests wait in a queue, until the log
//! is applied and the nodes have reported.

use std::collections::BTreeSet;

use sunstar_base::{ClusterVersion, Micros, NodeId, Time};
use sunstar_placement::{Command, META, Master, Objection, Refusal, Verdict};
use sunstar_wire::movement::Order;

use super::Placement;
use super::checks::Checks;
use super::leader::{Request, Waiting, seat_of};
use crate::admin::Administration;
use crate::convert::map::encode_command_by;
use crate::core::Core;
use crate::host::Host;
use crate::messages::admin::{GroupReason, GroupRefusal, refusal};
use crate::messages::master::{PlacementOperation, refused_by_master};

/// How often the first request in the queue is reviewed.
const LOOK_EVERY: Micros = Micros::from_millis(20);

/// The longest that a request waits in the queue. Its sender gives up after ten seconds.
const WAIT_MAX: Micros = Micros::from_secs(8);

/// The most requests in the queue.
const WAITING_MAX: usize = 64;

/// The decision on the first request in the queue.
enum Turn {
    /// The request is admitted, with the command to propose; `None` for a query.
    Admitted(Option<Command>),
    Waits,
}

impl Placement {
    /// Proposes an operator's request or queues it, unless it is refused as things stand.
    pub(super) fn take_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        Request { asker, operation }: Request,
        author: Option<String>,
    ) -> Result<(), GroupRefusal> {
        let (operation, is_forced) = match operation {
            PlacementOperation::Force { change }
                if change.is_checked() && !change.is_question() =>
            {
                (*change, true)
            }
            operation => (operation, false),
        };
        let is_supervised = self.reports || self.leader.supervisor.has_reports();
        if !operation.is_checked() || !is_supervised {
            let command = self.command_for(host, i, &operation)?;
            return self.propose_request(
                host,
                now,
                i,
                Request { asker, operation },
                command,
                author.as_deref(),
            );
        }
        // A client that repeats its request for want of an answer must not get it done twice.
        if self.waiting.len() == WAITING_MAX
            || self.waiting.iter().any(|it| it.request.operation == operation)
        {
            return Err(busy());
        }
        let request = Request { asker, operation };
        self.waiting.push_back(Waiting {
            request,
            author,
            is_forced,
            at: now,
            awaits_reports: false,
        });
        self.admit_at.get_or_insert(now);
        Ok(())
    }

    /// Proposes or refuses the first request that waits, if its time has come.
    pub(crate) fn admit_waiting(
        &mut self,
        host: &mut Host,
        administration: &mut Administration,
        now: Time,
    ) {
        if self.admit_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let Some(mut first) = self.waiting.pop_front() else { return };
        let (asker, leader) =
            (first.request.asker, host.position(META).filter(|&i| host.replicas[i].governs()));
        let deposed = || {
            refusal(
                GroupReason::NoLeader,
                "another node took over; nothing was done here".to_owned(),
            )
        };
        let begun = leader.ok_or_else(deposed).and_then(|i| {
            match self.decide(host, now, i, &mut first)? {
                Turn::Admitted(command) => self.propose_request(
                    host,
                    now,
                    i,
                    first.request,
                    command,
                    first.author.as_deref(),
                ),
                Turn::Waits if now < first.at + WAIT_MAX => {
                    self.waiting.push_front(first);
                    Ok(())
                }
                Turn::Waits => Err(busy()),
            }
        });
        if let Err(refusal) = begun {
            administration.answer_placement(&mut host.core, asker, Err(refusal));
        }
        self.admit_at = (!self.waiting.is_empty()).then_some(now + LOOK_EVERY);
    }

    fn decide(
        &mut self,
        host: &Host,
        now: Time,
        i: usize,
        waiting: &mut Waiting,
    ) -> Result<Turn, GroupRefusal> {
        let (replica, operation) = (&host.replicas[i], &waiting.request.operation);
        if replica.applied_index() != replica.raft.last_index() {
            return Ok(Turn::Waits);
        }
        let command = self.command_for(host, i, operation)?;
        let master = replica.shard_master.master.as_deref().expect("it has passed the checks");
        let (map, down) = (master.latest(), unreached(&host.core, master));
        if waiting.awaits_reports
            && !self.leader.supervisor.has_heard_since(now, waiting.at, map, &down)
        {
            return Ok(Turn::Waits);
        }
        let is_question = command.is_none();
        let Some(command) = command.or_else(|| as_if_added(master, operation)) else {
            return Ok(Turn::Admitted(None));
        };
        let memory =
            if let PlacementOperation::AddNode { memory, .. } = *operation { memory } else { None };
        let request = sunstar_placement::Request {
            command,
            at: waiting.at,
            is_forced: waiting.is_forced,
            memory,
        };
        let settled = &self.leader.settled(map);
        let seat = seat_of(host, i, master, settled);
        match self.leader.supervisor.admit(now, seat, &down, &request) {
            Verdict::Admitted(command) => {
                Ok(Turn::Admitted(Some(command).filter(|_| !is_question)))
            }
            Verdict::Refused(objection) => Err(objected(&objection, seat.version)),
            Verdict::Waits => {
                waiting.awaits_reports = true;
                Ok(Turn::Waits)
            }
        }
    }

    /// The command for an operation, unless it is refused as things stand; `None` for a query.
    fn command_for(
        &self,
        host: &Host,
        i: usize,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        let Core { config, peers, directory, .. } = &host.core;
        let (replica, progress) = (&host.replicas[i], &self.leader.progress);
        let master = replica.shard_master.master.as_deref();
        let written_off = master.map(|it| self.leader.written_off(it.latest())).unwrap_or_default();
        let checks = Checks { replica, config, peers, directory, progress, written_off };
        let command = checks.command(operation)?;
        if command.is_some() && replica.is_fenced(&host.core) {
            return Err(refused_by_master(&Refusal::Recovering));
        }
        Ok(command)
    }

    fn propose_request(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        request: Request,
        command: Option<Command>,
        author: Option<&str>,
    ) -> Result<(), GroupRefusal> {
        let bytes = command.map(|it| encode_command_by(&it, author)).unwrap_or_default();
        let (term, index) = host.propose_order(now, i, &Order::Govern { command: &bytes })?;
        self.leader.proposed.push(term, index, request);
        Ok(())
    }
}

fn unreached(core: &Core, master: &Master) -> BTreeSet<NodeId> {
    let nodes = master.latest().nodes.iter().map(|node| node.id);
    nodes.filter(|&node| node != core.config.node && !core.peers.is_up(node)).collect()
}

/// For a `Fits` query: the command that the map would get if the named nodes had joined the group.
fn as_if_added(master: &Master, operation: &PlacementOperation) -> Option<Command> {
    let PlacementOperation::Fits { group, nodes } = operation else { return None };
    let (map, info) = (master.latest(), master.latest().group(*group)?);
    // The group itself refuses unknown and draining nodes.
    let hosts =
        nodes.iter().filter(|&&node| map.node(node).is_some() && !map.draining.contains(&node));
    let members: BTreeSet<_> = info.members.iter().chain(hosts).copied().collect();
    Some(Command::SetMembers {
        group: *group,
        members: members.into_iter().collect(),
        since: info.members_epoch,
    })
}

fn busy() -> GroupRefusal {
    refusal(
        GroupReason::NotReady,
        "what was asked of the shard master before is not done yet".to_owned(),
    )
}

fn objected(objection: &Objection, version: ClusterVersion) -> GroupRefusal {
    let upgrade = "finish the upgrade, after which the cluster can choose other nodes; or ";
    let first = if version.rules().amends_placements() { "" } else { upgrade };
    let remedy = format!("{first}{}; --force overrules this check", objection.remedy());
    GroupRefusal { remedy, ..refusal(GroupReason::Refused, objection.to_string()) }
}
