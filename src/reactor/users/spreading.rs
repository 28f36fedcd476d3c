//! Propagates the user table: each node detects a newer version, fetches it, stores it and announces its progress.

use std::cell::LazyCell;

use sunstar_base::backoff::Backoff;
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{CoreId, NodeId, Term, Time, UserTable};
use sunstar_placement::{GroupInfo, META};
use sunstar_raft::Configuration;
use sunstar_wire::peer::{PeerBody, UsersMessage};
use sunstar_wire::pubsub::Notifications;

use super::state::{TableVersions, Users};
use crate::admin::Administration;
use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend, Effects};
use crate::host::Host;
use crate::messages::users::UsersUpdate;
use crate::planted::{PlantedBug, is_planted};

/// The pauses before a node that has not answered is asked again.
const QUERY_BACKOFF: Backoff = Backoff::from_millis(200, 800);

impl Users {
    /// Adopts the user table that was on the disk at the start.
    pub(crate) fn load_stored(&mut self, core: &mut Core, table: &UserTable) {
        (self.stored, self.writing_version) = (table.version, table.version);
        self.adopt(core, table);
    }

    /// Records the `version` of the table that another node's batch names, and has that table fetched if it is newer.
    pub(crate) fn handle_peer_version(&mut self, core: &mut Core, from: NodeId, version: u64) {
        let is_first_core = core.config.core == CoreId(0);
        if is_first_core && self.node_versions.get(&from).is_none_or(|node| node.received < version)
        {
            self.node_versions.entry(from).or_default().received = version;
            self.needs_review = true;
        }
        if version <= self.highest_seen_version.max(self.table.version) {
            return;
        }
        (self.highest_seen_version, self.needs_review) = (version, true);
        if is_first_core {
            self.send(core, from, true, false);
        } else {
            send_to_first_core(core, UsersUpdate::PeerVersion(from, version));
        }
    }

    /// Forgets an unreachable node's user table versions, which may become stale. Before cluster version 3 they are
    /// kept, because users cannot change and an older program would not answer a new query.
    pub(crate) fn handle_node_down(&mut self, core: &Core, node: NodeId) {
        if core.cluster_version().rules().has_users() {
            self.node_versions.remove(&node);
        }
        self.review_soon();
    }

    pub(crate) fn receive(&mut self, core: &mut Core, from: NodeId, message: &UsersMessage<'_>) {
        let &UsersMessage { held, applied, stored, asks, table } = message;
        let node = self.node_versions.entry(from).or_default();
        (node.applied, node.stored) = (node.applied.max(applied), node.stored.max(stored));
        self.review_soon();
        if !table.is_empty() {
            self.adopt(core, &UserTable { version: held, bytes: table.to_vec() });
        }
        if asks {
            self.send(core, from, false, held < self.table.version);
        }
    }

    pub(crate) fn update(&mut self, core: &mut Core, from: CoreId, update: UsersUpdate) {
        self.review_soon();
        match update {
            UsersUpdate::Table(table) => self.adopt(core, &table),
            UsersUpdate::QuorumStatus(has_quorum, heard) => {
                (self.has_quorum, self.highest_seen_version) =
                    (has_quorum, self.highest_seen_version.max(heard));
            }
            UsersUpdate::Applied(version) => _ = self.cores.insert(from, version),
            UsersUpdate::PeerVersion(node, version) => {
                self.handle_peer_version(core, node, version)
            }
        }
    }

    pub(super) fn adopt(&mut self, core: &mut Core, table: &UserTable) {
        if table.version <= self.table.version {
            return;
        }
        self.table.clone_from(table);
        self.review_soon();
        core.peers.users_version = table.version;
        let settings = ClusterSettings::in_table(&table.bytes);
        core.apply_memory_settings(&settings);
        core.broker.configure(Notifications::from_settings(table.version, &settings));
        if core.config.core == CoreId(0) {
            broadcast_to_cores(core, &UsersUpdate::Table(table.clone()));
        } else {
            send_to_first_core(core, UsersUpdate::Applied(table.version));
        }
    }

    /// At the end of a turn: stores, announces and asks for tables, and tells the driver of a new
    /// table or freshness.
    #[inline]
    pub(crate) fn review(
        &mut self,
        host: &mut Host,
        administration: &mut Administration,
        now: Time,
        effects: &mut Effects,
    ) {
        let revision = host.core.directory.revision();
        let is_due = self.next_query_at.take_if(|at| *at <= now).is_some();
        if !self.needs_review && !is_due && self.directory_revision == revision {
            return;
        }
        if self.needs_review {
            // Reset the backoff on any change, because a node serves no keys while its user table is unconfirmed.
            (self.query_retries, self.next_query_at) =
                (0, self.next_query_at.map(|at| at.min(now + QUERY_BACKOFF.first)));
        } else if is_due {
            self.query_retries = self.query_retries.saturating_add(1);
        }
        (self.needs_review, self.directory_revision) = (false, revision);
        if host.core.config.core == CoreId(0) {
            self.update_quorum(host);
            self.store_and_announce(&mut host.core, effects);
            self.answer_propagated(&mut host.core, administration, now);
            self.ask_nodes(&mut host.core, now, is_due);
        }
        let state = (self.table.version, self.freshness());
        if self.published_version.replace(state) != Some(state) {
            effects.user_table = Some((self.table.clone(), state.1));
        }
    }

    fn update_quorum(&mut self, host: &mut Host) {
        let is_heard = |node| self.progress(&host.core, node).is_some();
        let has_quorum = witness_groups(&host.core).any(|it| is_majority(it, is_heard))
            && !self.awaits_replay(host)
            || is_planted(PlantedBug::UsersTrustedAlone);
        if std::mem::replace(&mut self.has_quorum, has_quorum) != has_quorum
            || self.highest_seen_version > self.table.version
        {
            let update = UsersUpdate::QuorumStatus(has_quorum, self.highest_seen_version);
            broadcast_to_cores(&mut host.core, &update);
        }
    }

    /// Whether the table is not known until group 0 has replayed its log. A node that alone holds
    /// group 0 has only that log to tell a lost file from users that were never changed.
    fn awaits_replay(&self, host: &Host) -> bool {
        let replica =
            host.position(META).map(|i| &host.replicas[i]).filter(|_| self.table.version == 0);
        replica.is_some_and(|it| {
            let has_replayed = it.is_leader() && it.has_applied_own_term();
            it.raft.configuration().voters == [host.core.config.node] && !has_replayed
        })
    }

    /// Stores a new table, and announces this node's progress. The table is enforced before it is
    /// stored: a full disk must not keep a revoked password alive.
    fn store_and_announce(&mut self, core: &mut Core, effects: &mut Effects) {
        let own = self.own_progress(core.config.smp);
        if std::mem::replace(&mut self.writing_version, own.received) < own.received {
            effects.users_write = Some(self.table.clone());
        }
        if std::mem::replace(&mut self.announced, own) != own {
            for node in core.peers.broadcast_targets() {
                self.send(core, node, false, false);
            }
        }
    }

    /// Asks the nodes whose progress is missing, again and again, since messages may be lost.
    fn ask_nodes(&mut self, core: &mut Core, now: Time, is_due: bool) {
        let awaited = self.unsynced.last().map_or(0, |change| change.version);
        let mut nodes = core.peers.broadcast_targets();
        nodes.retain(|node| match self.node_versions.get(node) {
            _ if self.highest_seen_version > self.table.version => true,
            Some(progress) => progress.applied.min(progress.stored) < awaited,
            None => !self.has_quorum || awaited > 0,
        });
        let waits = !nodes.is_empty() || awaited > 0;
        self.next_query_at = waits
            .then(|| self.next_query_at.unwrap_or(now + QUERY_BACKOFF.after(self.query_retries)));
        for node in nodes.into_iter().filter(|_| is_due) {
            self.send(core, node, true, false);
        }
    }

    /// Returns the user table versions of `node`, if it is this node, or is up and has reported them.
    pub(super) fn progress(&self, core: &Core, node: NodeId) -> Option<TableVersions> {
        if node == core.config.node {
            return Some(self.own_progress(core.config.smp));
        }
        self.node_versions.get(&node).copied().filter(|_| core.peers.is_up(node))
    }

    fn send(&self, core: &mut Core, to: NodeId, asks: bool, with_table: bool) {
        let TableVersions { received: held, applied, stored } = self.own_progress(core.config.smp);
        let table = if with_table { &self.table.bytes[..] } else { &[] };
        let body = PeerBody::Users(UsersMessage { held, applied, stored, asks, table });
        core.peers.send_body(to, META, Term(0), &body);
    }
}

/// The members of those groups whose majority has heard of every answered change: group 0, and
/// those that own slots.
///
/// Until a group is announced, only its founders are known. They prove nothing if the members have
/// changed since, or if this node is one of them and has another disk by now: alone, it would take
/// its empty table for the cluster's.
fn witness_groups(core: &Core) -> impl Iterator<Item = &Configuration> {
    let owners = LazyCell::new(|| core.map.owning_groups());
    let is_witness =
        move |it: &&GroupInfo| it.id == META || owners.binary_search(&it.id.base()).is_ok();
    core.map.all_groups().filter(is_witness).filter_map(|info| {
        let known = core.directory.find(info.id)?;
        let has_forgotten = core.has_joined && info.founders.contains(&core.config.node);
        let is_guess = known.term == Term(0) && (has_forgotten || info.members != info.founders);
        (!is_guess).then_some(&known.configuration)
    })
}

fn send_to_first_core(core: &mut Core, update: UsersUpdate) {
    let message = CoreMessage::UserSync(Box::new(update));
    core.core_sends.push(CoreSend { to: CoreId(0), message });
}

fn broadcast_to_cores(core: &mut Core, update: &UsersUpdate) {
    core.broadcast_to_cores(|| CoreMessage::UserSync(Box::new(update.clone())));
}

/// Whether the nodes that `count` are a majority, of both halves in a joint configuration.
pub(super) fn is_majority(configuration: &Configuration, counts: impl Fn(NodeId) -> bool) -> bool {
    let carries = |voters: &[NodeId]| {
        voters.iter().filter(|&&voter| counts(voter)).count() * 2 > voters.len()
    };
    carries(&configuration.voters)
        && (configuration.outgoing.is_empty() || carries(&configuration.outgoing))
}
