//! The part of a run in which the cluster looks after itself, while the faults go on.
//!
//! Nodes report whom they reach and what they lead. Their zones and the bytes of slots are made up, and they are impatient,
//! so that a storm is long enough for many steps. All that follows from the reports is the real thing.
//!
//! Unless members are changed by hand, disks are lost or unmounted too, and nobody but the cluster sees to it (`volumes`).

use std::collections::BTreeSet;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{Choices, NodeState, ShardMap};
use sunstar_reactor::MasterRequest;

use super::{LIVE_WITHIN, Run};
use crate::process::Process;
use crate::reports;
use crate::verdict::Failure;
use crate::volumes::refused_disk;

const REPORT_EVERY: Micros = Micros::from_secs(1);

const ZONES: u64 = 3;

#[derive(Default)]
pub(super) struct Supervision {
    report_at: Time,
}

impl Run<'_, '_> {
    pub(super) fn look_after_supervision(&mut self) {
        let (now, map) = (self.world.now(), self.world.out.map.clone());
        let is_needed = self.busy || !self.world.ward.nobody_is_lost();
        if !self.limits.supervised || !is_needed || now < self.supervision.report_at {
            return;
        }
        self.supervision.report_at = now + REPORT_EVERY;
        let answers = self.world.report(|process, now| MasterRequest::State {
            node: process.node,
            state: Box::new(state_of(process, &map, now)),
        });
        for (by, view) in answers {
            for node in view.outlook.into_iter().flat_map(|it| it.chores.readmit) {
                if self.world.readmit(by, node) {
                    self.ledger.count("node let in");
                }
            }
        }
        if let Some(event) = self.world.maybe_remount() {
            self.ledger.count(event);
        }
        let zones = |members: &[NodeId]| {
            members.iter().copied().map(zone_of).collect::<BTreeSet<_>>().len()
        };
        if map.all_groups().all(|group| zones(&group.members) == group.members.len()) {
            self.ledger.count("report while spread over zones");
        }
        let holds = |node| map.all_groups().any(|group| group.members.contains(&node));
        if map.nodes.iter().any(|node| !holds(node.id) && !map.draining.contains(&node.id)) {
            self.ledger.count("report while a node holds nothing");
        }
    }

    /// Every group comes to have the voters that the map names, each with the disk that it has.
    pub(super) fn check_voters(&mut self) -> Result<(), Failure> {
        if !self.limits.supervised {
            return Ok(());
        }
        let until = self.world.now() + self.times_election_timeout(LIVE_WITHIN);
        self.go_on_while(until, |run| run.world.group_with_other_voters().is_some())?;
        let Some(group) = self.world.group_with_other_voters() else { return Ok(()) };
        let detail = format!("{group}\n{}", self.world.describe());
        Err(self.failure("a group has other voters than the map names", detail))
    }
}

/// Neighbours share one, as they share the groups of a first map.
fn zone_of(node: NodeId) -> String {
    format!("z{}", (node.0 - 1) / 2 % ZONES)
}

fn state_of(process: &Process, map: &ShardMap, now: Time) -> NodeState {
    let peers = process.peering().nodes().keys().copied();
    NodeState {
        zone: zone_of(process.node),
        flags: Choices { replace_after_s: Some(1), balances: Some(true), ..Choices::default() },
        refused: peers.filter(|&node| refused_disk(process, now, node).is_some()).collect(),
        ..reports::state_of(process, map, now)
    }
}
