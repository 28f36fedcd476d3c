//! Every node's part: it notices a newer table, fetches it, stores it and says so.

use sunstar_base::{ClusterVersion, CoreId, Micros, Mistake, NodeId, Term, Time, UserTable, makes};
use sunstar_placement::META;
use sunstar_raft::Configuration;
use sunstar_wire::peer::{PeerBody, UsersMessage};

use super::state::{Progress, UsersWord};
use crate::Reactor;
use crate::effects::{CoreMessage, CoreSend, Effects};

const ASK_EVERY: Micros = Micros::from_millis(200);

impl Reactor {
    /// The table that was on the disk at the start.
    pub(crate) fn users_found(&mut self, table: &UserTable) {
        (self.users.stored, self.users.writing) = (table.version, table.version);
        self.adopt_users(table);
    }

    /// A batch of another node names the version that its sender has.
    pub(crate) fn users_heard(&mut self, from: NodeId, version: u64) {
        let is_first_core = self.core.config.core == CoreId(0);
        let users = &mut self.users;
        if is_first_core && users.nodes.get(&from).is_none_or(|node| node.held < version) {
            users.nodes.entry(from).or_default().held = version;
            users.is_stale = true;
        }
        if version <= users.heard.max(users.table.version) {
            return;
        }
        (users.heard, users.is_stale) = (version, true);
        if is_first_core {
            self.send_users(from, true, false);
        } else {
            self.tell_of_users(0..1, &UsersWord::Heard(from, version));
        }
    }

    /// What a lost node has said may be outdated by the time it is back. Before version 3 there are no changes to
    /// miss, and an older program would not answer the question.
    pub(crate) fn users_contact_lost(&mut self, node: NodeId) {
        if self.cluster_version() >= ClusterVersion::THIRD {
            self.users.nodes.remove(&node);
        }
        self.users.review_soon();
    }

    pub(crate) fn users_message(&mut self, from: NodeId, message: &UsersMessage<'_>) {
        let &UsersMessage { held, applied, stored, asks, table } = message;
        let node = self.users.nodes.entry(from).or_default();
        (node.applied, node.stored) = (node.applied.max(applied), node.stored.max(stored));
        self.users.review_soon();
        if !table.is_empty() {
            self.adopt_users(&UserTable { version: held, bytes: table.to_vec() });
        }
        if asks {
            self.send_users(from, false, held < self.users.table.version);
        }
    }

    pub(crate) fn users_word(&mut self, from: CoreId, word: UsersWord) {
        let users = &mut self.users;
        users.review_soon();
        match word {
            UsersWord::Table(table) => self.adopt_users(&table),
            UsersWord::Contact(has_quorum, heard) => {
                (users.has_quorum, users.heard) = (has_quorum, users.heard.max(heard));
            }
            UsersWord::Applied(version) => _ = users.cores.insert(from, version),
            UsersWord::Heard(node, version) => self.users_heard(node, version),
        }
    }

    pub(super) fn adopt_users(&mut self, table: &UserTable) {
        if table.version <= self.users.table.version {
            return;
        }
        self.users.table.clone_from(table);
        self.users.review_soon();
        self.core.peers.users_version = table.version;
        if self.core.config.core == CoreId(0) {
            self.tell_of_users(1..self.core.config.smp, &UsersWord::Table(table.clone()));
        } else {
            self.tell_of_users(0..1, &UsersWord::Applied(table.version));
        }
    }

    /// At the end of a turn.
    #[inline]
    pub(crate) fn review_users(&mut self, now: Time, effects: &mut Effects) {
        let (users, revision) = (&mut self.users, self.core.directory.revision());
        let is_due = users.ask_at.take_if(|at| *at <= now).is_some();
        if !users.is_stale && !is_due && users.revision == revision {
            return;
        }
        (users.is_stale, users.revision) = (false, revision);
        if self.core.config.core == CoreId(0) {
            self.review_contact();
            self.store_and_announce(effects);
            self.answer_spread_changes(now);
            self.ask_nodes(now, is_due);
        }
        let state = (self.users.table.version, self.users.freshness());
        if self.users.published.replace(state) != Some(state) {
            effects.users = Some((self.users.table.clone(), state.1));
        }
    }

    fn review_contact(&mut self) {
        let is_heard = |node| self.users_progress(node).is_some();
        let has_quorum = self.configurations().any(|it| is_majority(it, is_heard))
            && !self.replays_users()
            || makes(Mistake::UsersTrustedAlone);
        let users = &mut self.users;
        if std::mem::replace(&mut users.has_quorum, has_quorum) != has_quorum
            || users.heard > users.table.version
        {
            let word = UsersWord::Contact(has_quorum, users.heard);
            self.tell_of_users(1..self.core.config.smp, &word);
        }
    }

    /// A node that alone holds group 0 has only its log to tell a lost file from users that were never changed.
    fn replays_users(&self) -> bool {
        let replica = self
            .position(META)
            .map(|i| &self.replicas[i])
            .filter(|_| self.users.table.version == 0);
        replica.is_some_and(|it| {
            let has_replayed = it.is_leader() && it.log_applied().1 == it.raft.term();
            it.raft.configuration().voters == [self.core.config.node] && !has_replayed
        })
    }

    /// The table is enforced before it is stored: a full disk must not keep a revoked password alive.
    fn store_and_announce(&mut self, effects: &mut Effects) {
        let own = self.users.own(self.core.config.smp);
        if std::mem::replace(&mut self.users.writing, own.held) < own.held {
            effects.users_write = Some(self.users.table.clone());
        }
        if std::mem::replace(&mut self.users.announced, own) != own {
            for node in self.core.peers.audience() {
                self.send_users(node, false, false);
            }
        }
    }

    /// Messages may be lost, so whoever lacks an answer asks again.
    fn ask_nodes(&mut self, now: Time, is_due: bool) {
        let users = &self.users;
        let awaited = users.spreading.last().map_or(0, |change| change.version);
        let mut nodes = self.core.peers.audience();
        nodes.retain(|node| match users.nodes.get(node) {
            _ if users.heard > users.table.version => true,
            Some(progress) => progress.applied.min(progress.stored) < awaited,
            None => !users.has_quorum || awaited > 0,
        });
        let waits = !nodes.is_empty() || awaited > 0;
        self.users.ask_at = waits.then(|| users.ask_at.unwrap_or(now + ASK_EVERY));
        for node in nodes.into_iter().filter(|_| is_due) {
            self.send_users(node, true, false);
        }
    }

    /// How far a node is, if it is this one, or up and was heard.
    pub(super) fn users_progress(&self, node: NodeId) -> Option<Progress> {
        if node == self.core.config.node {
            return Some(self.users.own(self.core.config.smp));
        }
        self.users.nodes.get(&node).copied().filter(|_| self.core.peers.is_up(node))
    }

    /// The members of every group, as far as they are known here.
    pub(super) fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        let known = self.core.map.all_groups().filter_map(|info| self.core.directory.find(info.id));
        known.map(|known| &known.configuration)
    }

    fn send_users(&mut self, to: NodeId, asks: bool, with_table: bool) {
        let Progress { held, applied, stored } = self.users.own(self.core.config.smp);
        let table = if with_table { &self.users.table.bytes[..] } else { &[] };
        let body = PeerBody::Users(UsersMessage { held, applied, stored, asks, table });
        self.core.peers.send_body(to, META, Term(0), &body);
    }

    fn tell_of_users(&mut self, cores: std::ops::Range<u16>, word: &UsersWord) {
        for to in cores.map(CoreId) {
            self.forwards
                .push(CoreSend { to, message: CoreMessage::Users(Box::new(word.clone())) });
        }
    }
}

/// Whether the nodes that `count` are a majority, of both halves in a joint configuration.
pub(super) fn is_majority(configuration: &Configuration, counts: impl Fn(NodeId) -> bool) -> bool {
    let carries = |voters: &[NodeId]| {
        voters.iter().filter(|&&voter| counts(voter)).count() * 2 > voters.len()
    };
    carries(&configuration.voters)
        && (configuration.outgoing.is_empty() || carries(&configuration.outgoing))
}
