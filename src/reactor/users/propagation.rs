//! Propagates the user table: each node detects a newer version, fetches it, stores it and announces its progress.

use std::cell::LazyCell;

use sunstar_base::backoff::Backoff;
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{CoreId, NodeId, Term, Time, UserTable};
use sunstar_placement::{GroupInfo, META};
use sunstar_raft::Configuration;
use sunstar_wire::peer::{PeerBody, UsersMessage};
use sunstar_wire::pubsub::KeyspaceEventsConfig;
use sunstar_wire::retries::Repeat;

use super::state::{AclUserReplicator, TableVersions};
use crate::admin::AdminRequests;
use crate::core::CoreState;
use crate::effects::{CoreMessage, Effects};
use crate::host::Host;
use crate::messages::users::UsersUpdate;

/// The backoff between queries to a node that has not reported its user table version.
const QUERY_BACKOFF: Backoff = Backoff::from_millis(200, 800);

impl AclUserReplicator {
    /// Adopts the user table that was on the disk at the start.
    pub(crate) fn load_stored(&mut self, core: &mut CoreState, table: &UserTable) {
        (self.version_on_disk, self.version_being_written) = (table.version, table.version);
        self.install_user_table_if_newer(core, table);
    }

    /// Records which `version` of the ACL user table a peer has announced, and has the table fetched if it is newer.
    pub(crate) fn handle_peer_version(&mut self, core: &mut CoreState, from: NodeId, version: u64) {
        let is_first_core = core.config.core == CoreId(0);
        let versions = &mut self.versions_by_node;
        if is_first_core && versions.get(&from).is_none_or(|it| it.received < version) {
            versions.entry(from).or_default().received = version;
            self.table_needs_sync = true;
        }
        if version <= self.highest_seen_version.max(self.user_table.version) {
            return;
        }
        (self.highest_seen_version, self.table_needs_sync) = (version, true);
        if is_first_core {
            self.send_table_versions(core, from, true, false);
        } else {
            send_to_first_core(core, UsersUpdate::PeerTableVersion(from, version));
        }
    }

    /// Forgets which versions of the ACL user table a down node has, as that may become stale.
    pub(crate) fn handle_node_down(&mut self, node: NodeId) {
        self.versions_by_node.remove(&node);
        self.schedule_sync();
    }

    pub(crate) fn receive(
        &mut self,
        core: &mut CoreState,
        from: NodeId,
        message: &UsersMessage<'_>,
    ) {
        let &UsersMessage { held, applied, stored, asks, table } = message;
        let node = self.versions_by_node.entry(from).or_default();
        (node.enforced, node.on_disk) = (node.enforced.max(applied), node.on_disk.max(stored));
        self.schedule_sync();
        if !table.is_empty() {
            let table = UserTable { version: held, bytes: table.to_vec() };
            self.install_user_table_if_newer(core, &table);
        }
        if asks {
            self.send_table_versions(core, from, false, held < self.user_table.version);
        }
    }

    pub(crate) fn handle_update(
        &mut self,
        core: &mut CoreState,
        from: CoreId,
        update: UsersUpdate,
    ) {
        self.schedule_sync();
        match update {
            UsersUpdate::NewestUserTable(table) => self.install_user_table_if_newer(core, &table),
            UsersUpdate::QuorumStatus(has_quorum, seen_version) => {
                (self.has_report_quorum, self.highest_seen_version) =
                    (has_quorum, self.highest_seen_version.max(seen_version));
            }
            UsersUpdate::VersionAppliedByCore(version) => {
                _ = self.version_by_core.insert(from, version);
            }
            UsersUpdate::PeerTableVersion(node, version) => {
                self.handle_peer_version(core, node, version);
            }
        }
    }

    pub(super) fn install_user_table_if_newer(&mut self, core: &mut CoreState, table: &UserTable) {
        if table.version <= self.user_table.version {
            return;
        }
        self.user_table.clone_from(table);
        self.schedule_sync();
        core.peers.users_version = table.version;
        let settings = ClusterSettings::in_table(&table.bytes);
        core.apply_memory_settings(&settings);
        core.broker.configure_keyspace_events(KeyspaceEventsConfig::from_settings(
            table.version,
            &settings,
        ));
        if core.config.core == CoreId(0) {
            broadcast_to_cores(core, &UsersUpdate::NewestUserTable(table.clone()));
        } else {
            send_to_first_core(core, UsersUpdate::VersionAppliedByCore(table.version));
        }
    }

    /// After each event-loop turn: saves, announces or fetches a newer ACL user table, and reports it to the I/O layer.
    #[inline]
    pub(crate) fn sync_table(
        &mut self,
        host: &mut Host,
        admin: &mut AdminRequests,
        now: Time,
        effects: &mut Effects,
    ) {
        let revision = host.core.group_directory.revision();
        let is_due = self.next_query_at.take_if(|at| *at <= now).is_some();
        if !self.table_needs_sync && !is_due && self.group_directory_revision == revision {
            return;
        }
        if self.table_needs_sync {
            // Reset the backoff on any change, because a node serves no keys while its user table is unconfirmed.
            (self.query_retries, self.next_query_at) =
                (0, self.next_query_at.map(|at| at.min(now + QUERY_BACKOFF.first)));
        } else if is_due {
            self.query_retries = self.query_retries.saturating_add(1);
        }
        (self.table_needs_sync, self.group_directory_revision) = (false, revision);
        if host.core.config.core == CoreId(0) {
            self.update_has_quorum(host);
            self.store_and_announce(&mut host.core, effects);
            self.answer_synced_changes(&mut host.core, admin, now);
            self.query_node_versions(&mut host.core, now, is_due);
        }
        let state = (self.user_table.version, self.table_freshness());
        if self.published_version.replace(state) != Some(state) {
            effects.user_table = Some((self.user_table.clone(), state.1));
        }
    }

    fn update_has_quorum(&mut self, host: &mut Host) {
        let has_reported = |node| self.table_versions_of(&host.core, node).is_some();
        let has_quorum = user_table_quorums(&host.core).any(|it| it.is_quorum(has_reported))
            && !self.awaits_replay(host);
        let has_changed = std::mem::replace(&mut self.has_report_quorum, has_quorum) != has_quorum;
        if has_changed || self.highest_seen_version > self.user_table.version {
            let update = UsersUpdate::QuorumStatus(has_quorum, self.highest_seen_version);
            broadcast_to_cores(&mut host.core, &update);
        }
    }

    /// Whether the ACL users are unknown until the metadata group has replayed its log. If this node is that group's
    /// only voter, only the log shows whether a missing users file was lost or the users were never changed.
    fn awaits_replay(&self, host: &Host) -> bool {
        let replica =
            host.index_of(META).map(|i| &host.replicas[i]).filter(|_| self.user_table.version == 0);
        replica.is_some_and(|it| {
            let has_replayed = it.is_leader() && it.has_applied_own_term();
            it.raft.configuration().voters == [host.core.config.node] && !has_replayed
        })
    }

    /// Stores a new table, and announces this node's progress. The table is enforced before it is
    /// stored: a full disk must not keep a revoked password alive.
    fn store_and_announce(&mut self, core: &mut CoreState, effects: &mut Effects) {
        let own = self.local_table_versions(core.config.core_count);
        if std::mem::replace(&mut self.version_being_written, own.received) < own.received {
            effects.user_table_write = Some(self.user_table.clone());
        }
        if std::mem::replace(&mut self.announced_versions, own) != own {
            for node in core.peers.broadcast_targets() {
                self.send_table_versions(core, node, false, false);
            }
        }
    }

    /// Queries the nodes whose user table versions are missing or outdated. Retries, since messages may be lost.
    fn query_node_versions(&mut self, core: &mut CoreState, now: Time, is_due: bool) {
        let awaited = self.unsynced_changes.last().map_or(0, |change| change.table_version);
        let mut nodes = core.peers.broadcast_targets();
        nodes.retain(|node| match self.versions_by_node.get(node) {
            _ if self.highest_seen_version > self.user_table.version => true,
            Some(progress) => progress.enforced.min(progress.on_disk) < awaited,
            None => !self.has_report_quorum || awaited > 0,
        });
        let waits = !nodes.is_empty() || awaited > 0;
        self.next_query_at = waits
            .then(|| self.next_query_at.unwrap_or(now + QUERY_BACKOFF.after(self.query_retries)));
        for node in nodes.into_iter().filter(|_| is_due) {
            Repeat::Users.count();
            self.send_table_versions(core, node, true, false);
        }
    }

    /// Returns the user table versions of `node`, if it is this node, or is up and has reported them.
    pub(super) fn table_versions_of(
        &self,
        core: &CoreState,
        node: NodeId,
    ) -> Option<TableVersions> {
        if node == core.config.node {
            return Some(self.local_table_versions(core.config.core_count));
        }
        self.versions_by_node.get(&node).copied().filter(|_| core.peers.is_up(node))
    }

    fn send_table_versions(&self, core: &mut CoreState, to: NodeId, asks: bool, with_table: bool) {
        let TableVersions { received: held, enforced: applied, on_disk: stored } =
            self.local_table_versions(core.config.core_count);
        let table = if with_table { &self.user_table.bytes[..] } else { &[] };
        let body = PeerBody::Users(UsersMessage { held, applied, stored, asks, table });
        core.peers.send_body(to, META, Term(0), &body);
    }
}

/// Returns the members of group 0 and of each group that owns slots. In each of these groups, a majority has every
/// acknowledged change to the ACL user table.
///
/// Until a group announces its members, only its initial ones are known. It is then left out if they have changed, or
/// if this node is one of them and has a replaced disk: it could mistake its empty table for the cluster's.
fn user_table_quorums(core: &CoreState) -> impl Iterator<Item = &Configuration> {
    let owners = LazyCell::new(|| core.map.owning_groups());
    let is_witness =
        move |it: &&GroupInfo| it.id == META || owners.binary_search(&it.id.base()).is_ok();
    core.map.all_groups().filter(is_witness).filter_map(|info| {
        let known = core.group_directory.find(info.id)?;
        let has_forgotten =
            core.joined_existing_cluster && info.founders.contains(&core.config.node);
        let is_guess = known.term == Term(0) && (has_forgotten || info.members != info.founders);
        (!is_guess).then_some(&known.configuration)
    })
}

fn send_to_first_core(core: &mut CoreState, update: UsersUpdate) {
    core.send_to_core(CoreId(0), CoreMessage::UsersUpdate(Box::new(update)));
}

fn broadcast_to_cores(core: &mut CoreState, update: &UsersUpdate) {
    core.broadcast_to_cores(|| CoreMessage::UsersUpdate(Box::new(update.clone())));
}
