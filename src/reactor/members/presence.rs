//! Replicas come and go with their group's configuration.
//!
//! ```text
//!             leader's message          no member, and that is committed
//!   Absent ──────────────────▶ Here ◀──────────────────────────────────▶ Leaving
//!     ▲                                                                     │ a pause
//!     └──────── snapshots removed ──────── Going ◀──────── log told ────────┘
//! ```
//!
//! - A node that receives a group's log from a leader begins an empty replica. Without a
//!   configuration it can neither vote nor stand; the log or a snapshot makes it a member.
//! - A replica learns that it is out from its log or from another node (`directory`). It gives up
//!   its state after a pause, in which members that are behind may still ask it.
//! - Term and vote are never given up: a node that leaves and comes back must not vote twice in a
//!   term. They stay in the log, and in memory.
//! - A replica may have acknowledged the entries that it gives up. Should it come back, it is in
//!   doubt (`raft::Doubt`) until its log is as long as its leader's. The first entries that it is
//!   sent may be older than the change that removed it, and under their configuration it might win
//!   an election without what it had.
//! - A replica's earlier life must not be mixed up with the next. It comes back only when the log
//!   durably records that it left, and its snapshot files are gone. Until then it ignores messages,
//!   as if it were down.

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::ShardMap;
use sunstar_raft::{self as raft, HardState, RoleKind};
use sunstar_wal::SnapshotMark;
use sunstar_wire::peer::{PeerBody, PeerMessage};

use super::Reviews;
use crate::core::Core;
use crate::host::Host;
use crate::merging::outlet::lane_gone;
use crate::recovery::{self, losses};
use crate::replica::Replica;
use crate::state::membership::{Presence, PresenceInputs};

/// Election timeouts that a replica stays after it has learnt that it is out.
const PAUSE_TIMEOUTS: u64 = 4;

/// How soon to try again to retire a replica of which a snapshot was being written.
const BUSY_FOR: Micros = Micros::from_secs(1);

impl Replica {
    /// The inputs that decide the replica's presence; `None` while its configuration is
    /// uncommitted.
    fn presence_inputs(&self, core: &Core) -> Option<PresenceInputs> {
        let (leads, directory) = (self.is_leader(), core.directory.revision());
        let configuration = self.raft.configuration_index();
        let is_certain = self.raft.is_configuration_committed();
        is_certain.then_some(PresenceInputs { configuration, leads, directory })
    }

    /// Whether the replica's group goes on without `node`, or was forgotten.
    fn is_out(&self, node: NodeId, reactor: &Core) -> bool {
        let raft = &self.raft;
        let forgotten = reactor.map.group(self.group).is_none();
        let (_, committed) = raft.committed_configuration();
        let member = raft.configuration().is_member(node) || committed.is_member(node);
        let place = raft.configuration_place();
        let excluded = !member || reactor.directory.excludes(self.group, node, place);
        forgotten || raft.role() != RoleKind::Leader && excluded
    }
}

impl Reviews {
    /// Begins an empty replica of a group that has none here, if `message` comes from its leader.
    /// Returns its position.
    pub(crate) fn take_in(
        &mut self,
        host: &mut Host,
        now: Time,
        message: &PeerMessage<'_>,
    ) -> Option<usize> {
        let (group, term) = (message.group, message.term);
        let config = &host.core.config;
        let here = ShardMap::home_core(group, config.smp) == config.core;
        let known = host.core.directory.find(group)?;
        let stale = term < known.term && !known.configuration.is_member(config.node);
        if !says_who_leads(message) || !here || stale {
            return None;
        }
        let i = match host.positions.get(&group) {
            Some(&i) if host.replicas[i].membership.presence == Presence::Going => return None,
            Some(&i) => i,
            None => add_vacant(host, now, group),
        };
        tracing::info!(%group, core = %host.core.config.core, "a replica begins, empty");
        host.core.persistence.log_mut().stage_reset(group, SnapshotMark::default());
        host.replicas[i].membership.presence = Presence::Leaving { since: now };
        host.replicas[i].membership.judged_on = None;
        host.replicas[i].tell_state(&host.core, now);
        for node in host.core.peers.nodes() {
            let input = host.core.peers.liveness(node);
            host.step_raft(now, i, input);
        }
        self.look_for_departures_at(now + leaving_pause(&host.core));
        Some(i)
    }

    /// Decides again whether a replica belongs here, if this turn has changed what that depends on.
    pub(crate) fn update_presence(&mut self, host: &mut Host, now: Time, i: usize) {
        let replica = &mut host.replicas[i];
        let presence_inputs = replica.presence_inputs(&host.core);
        if presence_inputs.is_some() && replica.membership.judged_on == presence_inputs {
            return;
        }
        replica.membership.judged_on = presence_inputs;
        let out = replica.is_here() && replica.is_out(host.core.config.node, &host.core);
        match replica.membership.presence {
            Presence::Here if out => {
                replica.membership.presence = Presence::Leaving { since: now };
                self.look_for_departures_at(now + leaving_pause(&host.core));
            }
            Presence::Leaving { .. } if !out => replica.membership.presence = Presence::Here,
            Presence::Here | Presence::Leaving { .. } | Presence::Going | Presence::Absent => {}
        }
    }

    /// Retires the leaving replicas whose pause is over.
    pub(crate) fn retire_departed(&mut self, host: &mut Host, now: Time) {
        if self.departures_at.is_none_or(|at| at > now) {
            return;
        }
        self.departures_at = None;
        for i in 0..host.replicas.len() {
            let Presence::Leaving { since } = host.replicas[i].membership.presence else {
                continue;
            };
            let due = since + leaving_pause(&host.core);
            if due > now {
                self.look_for_departures_at(due);
            } else if host.core.snapshots.is_writing(host.replicas[i].group) {
                self.look_for_departures_at(now + BUSY_FOR);
            } else {
                retire(host, now, i);
            }
        }
    }

    fn look_for_departures_at(&mut self, at: Time) {
        self.departures_at = Some(self.departures_at.map_or(at, |known| known.min(at)));
    }
}

/// Restarts a leaving replica's pause: a leader that writes to it counts on it, whatever it has
/// heard.
pub(crate) fn leader_wrote(host: &mut Host, now: Time, i: usize, leader: NodeId) {
    let replica = &mut host.replicas[i];
    if replica.raft.leader() == Some(leader)
        && let Presence::Leaving { since } = &mut replica.membership.presence
    {
        *since = now;
    }
}

/// Notes that the snapshot files of a retired replica are removed, so that it may come back.
pub(crate) fn snapshots_removed(host: &mut Host, group: GroupId) {
    if let Some(&i) = host.positions.get(&group) {
        let presence = &mut host.replicas[i].membership.presence;
        assert_eq!(*presence, Presence::Going, "{group}");
        *presence = Presence::Absent;
    }
}

/// Adds an entry to the tables for a group never seen here.
fn add_vacant(host: &mut Host, now: Time, group: GroupId) -> usize {
    let salt = host.core.next_number();
    let hard_state = HardState::default();
    let mut replica = recovery::vacant(now, &host.core.config, group, hard_state, None, salt);
    replica.follow(&host.core.map);
    host.add(replica)
}

/// Retires the replica at `i`. All its effects of this turn must have been performed.
fn retire(host: &mut Host, now: Time, i: usize) {
    let salt = host.core.next_number();
    let replica = &mut host.replicas[i];
    let (group, hard_state) = (replica.group, replica.raft.hard_state());
    let doubt = losses::after_leaving(replica.raft.doubt());
    assert!(replica.output.hard_state.is_none(), "{group}: term and vote are in the log");
    replica.abandon_suspended(&mut host.core);
    replica.refuse_all_requests(&mut host.core);
    replica.give_up_receiving(&mut host.core);
    host.core.persistence.stage_retirement(group);
    let mut vacant = recovery::vacant(now, &host.core.config, group, hard_state, doubt, salt);
    vacant.follow(&host.core.map);
    let replaced = std::mem::replace(replica, vacant);
    // The replica keeps its places on the turn's list and in the timer table.
    (replica.touched, replica.timer) = (replaced.touched, replaced.timer);
    replica.counted = replaced.counted;
    replica.membership.presence = Presence::Going;
    host.core.remains.add_machine(replaced.machine);
    host.merges.look_at(group);
    lane_gone(host, now, group);
    host.core.peers.review_strangers_soon();
    host.count(i);
    tracing::info!(%group, core = %host.core.config.core, "the replica is out of its group: it goes");
}

fn leaving_pause(core: &Core) -> Micros {
    Micros(PAUSE_TIMEOUTS * core.config.election_timeout.0)
}

/// Begins the replicas of new groups that this node is a founder of.
pub(crate) fn found_groups(host: &mut Host, now: Time) {
    let map = host.core.map.clone();
    let config = &host.core.config;
    let (node, core, smp) = (config.node, config.core, config.smp);
    let ours = map
        .all_groups()
        .filter(|info| info.founders.contains(&node) && ShardMap::home_core(info.id, smp) == core);
    for info in ours.filter(|info| !host.positions.contains_key(&info.id)).collect::<Vec<_>>() {
        let (mut replica, doubt) = recovery::founded(now, &host.core.config, info);
        assert_eq!(replica.membership.presence, Presence::Here, "{}", info.id);
        let is_certain = doubt.is_none();
        if let Some(record) = doubt {
            host.core.persistence.log_mut().stage_doubt(info.id, record);
        }
        replica.follow(&map);
        let i = host.add(replica);
        for node in host.core.peers.nodes() {
            let input: raft::Input = host.core.peers.liveness(node);
            host.step_raft(now, i, input);
        }
        if is_certain {
            host.touch(i).tell_certain();
        }
        tracing::info!(group = %info.id, %core, "a replica begins, of a new group");
    }
}

/// Whether `message` is of a kind that only a leader sends.
pub(crate) fn says_who_leads(message: &PeerMessage<'_>) -> bool {
    matches!(message.body, PeerBody::Append { .. } | PeerBody::Heartbeat { .. })
}
