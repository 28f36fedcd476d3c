//! Acts on the node's outages (`availability.rs`), by how long they have lasted.
//!
//! Sentinel clients make no such checks, and switch nodes only when their connection ends. So a partitioned node closes
//! its non-cluster connections. The other nodes might be dead rather than cut off, though, so it rejects the commands
//! of new connections only if it can serve no slot.

use sunstar_base::{ConnectionId, Freshness, Micros, NodeId, Time};
use sunstar_commands::{Command, Flags, Id};

use super::availability::{Facts, Outage, Reach, STARTING_ERROR};
use super::state::Context;
use crate::connection::{Connection, OUTAGE_WAIT_MAX};
use crate::node::RedisMode;
use crate::protocol::{NO_MAJORITY, Verdict};

/// A shorter outage than this fails no health check, so that elections and quick restarts pass unnoticed.
const OUTAGE_GRACE: Micros = Micros::from_secs(1);

/// How long a group may lack a leader before this node takes itself to be cut off from one. Elections end sooner.
const ELECTION_GRACE: Micros = Micros::from_secs(3);

/// How long a node must be partitioned before it closes its non-cluster connections. Closing loses subscribers'
/// messages, so brief network faults must not trigger it.
const PARTITION_CLOSE_DELAY: Micros = Micros::from_secs(3);

impl Context {
    pub(crate) fn update_availability(&mut self, freshness: Freshness) {
        let since = |known: Option<Time>, holds: bool| known.or(Some(self.now)).filter(|_| holds);
        let has_plain = self.listeners.has_plain_listener();
        self.availability.leaderless_since =
            since(self.availability.leaderless_since, has_plain && self.group_outages.lacks_leader);
        let is_unconfirmed = freshness == Freshness::Unconfirmed;
        let reach = self.reach(!is_unconfirmed);
        let health = &mut self.availability;
        let is_starting = health.awaits_version && !health.was_available_since_cut_off;
        let facts = Facts { is_starting, is_unconfirmed, reach, ..health.facts };
        for mode in [RedisMode::Cluster, RedisMode::Plain] {
            let began = &mut health.outage_since[mode as usize];
            *began = since(*began, facts.outage(mode).is_some());
        }
        let blocks_commands = facts.loading.is_some_and(|it| it.blocks_commands);
        health.waiting_for_replay_since = since(health.waiting_for_replay_since, blocks_commands);
        health.partitioned_since = since(health.partitioned_since, has_plain && reach.is_cut_off());
        health.was_available_since_cut_off |= freshness == Freshness::Current
            && facts.outage(RedisMode::Cluster).is_none()
            && health.partitioned_since.is_none();
        health.facts = facts;
        self.availability.refuses_data_commands =
            reach.serves_no_slot() && self.is_lastingly_cut_off();
    }

    fn reach(&self, trusts_leaders: bool) -> Reach {
        let (view, leaderless_since) = (&self.topology, self.availability.leaderless_since);
        if view.map.node(view.node).is_none() {
            Reach::Removed
        } else if view.reaches_no_quorum(trusts_leaders) {
            Reach::NoQuorum
        } else if leaderless_since.is_some_and(|it| self.now.since(it) >= ELECTION_GRACE) {
            Reach::NoLeader
        } else if !view.is_in_minority() {
            Reach::Enough
        } else if view.is_majority_unreachable() {
            Reach::MinorityOfNodes
        } else {
            Reach::HalfOfNodes
        }
    }

    /// Returns when the node next decides whether to close its non-cluster connections, unless its outage ends first.
    pub(crate) fn disconnect_deadline(&self) -> Option<Time> {
        let health = &self.availability;
        let closes_at = health.partitioned_since.map(|since| since + PARTITION_CLOSE_DELAY);
        let is_cut_off_at = health.leaderless_since.map(|since| since + ELECTION_GRACE);
        closes_at.or(is_cut_off_at).filter(|_| health.was_available_since_cut_off)
    }

    /// Returns the non-cluster clients to disconnect, once per network partition, so that they try another node.
    pub(crate) fn take_connections_to_close(&mut self) -> Vec<ConnectionId> {
        if !(self.availability.was_available_since_cut_off && self.is_lastingly_cut_off()) {
            return Vec::new();
        }
        self.availability.was_available_since_cut_off = false;
        let plain = self.connections.iter().filter(|it| it.mode().proxies() && !it.is_disconnected);
        let plain: Vec<_> = plain.map(|it| it.id).collect();
        if !plain.is_empty() {
            tracing::warn!(
                core = self.settings.core,
                clients = plain.len(),
                "this node reaches no majority or no leader, and closes its plain connections so that their clients look for another"
            );
        }
        plain
    }

    /// Whether data commands on a listener in this `mode` are rejected, as of the last `update_availability`.
    pub(crate) const fn rejects_data_commands(&self, mode: RedisMode) -> bool {
        self.availability.refuses_data_commands && mode.proxies()
    }

    /// Rejects a command for lack of a quorum, and closes the connection once all received commands are answered. On a
    /// new connection, the command first waits up to the usual timeout for the quorum to return.
    pub(crate) fn reject_and_close(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
    ) -> Result<(), Verdict> {
        // `MULTI` must succeed. Otherwise the pipelined rest of the transaction could run as individual commands.
        if command.id == Id::MULTI {
            return Ok(());
        }
        let waited = self.now.since(*state.auth.awaiting_acl_since.get_or_insert(self.now));
        let may_wait = !state.input.has_ended && waited < self.settings.command_timeout;
        if may_wait && !self.is_node_removed() {
            return Err(self.postpone_command_briefly(state));
        }
        state.input.has_ended = true;
        Err(self.reject_or_abort(state, command, self.no_majority_error()))
    }

    /// Delays a command that cannot run yet, and rejects it with `error` after a timeout.
    pub(crate) fn delay_or_reject(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        error: &str,
    ) -> Result<(), Verdict> {
        // Job queue workers exit on `CLUSTERDOWN`, so their blocking commands wait longer and fail with a different error.
        let blocks = command.has(Flags::BLOCKING) && state.multi.queued.is_none();
        let timeout = if blocks { OUTAGE_WAIT_MAX } else { self.settings.command_timeout };
        if self.now.since(*state.auth.awaiting_acl_since.get_or_insert(self.now)) < timeout {
            return Err(self.postpone_command_briefly(state));
        }
        // A transaction is rejected only at `EXEC`. If `MULTI` failed, the pipelined commands could run individually.
        match command.id {
            Id::EXEC if state.multi.queued.take().is_some() => state.multi.watched.clear(),
            Id::MULTI | Id::DISCARD | Id::UNWATCH | Id::RESET | Id::QUIT => return Ok(()),
            _ if state.multi.queued.is_some() => return Ok(()),
            _ => {}
        }
        Err(self.reject(state, command, if blocks { NO_MAJORITY } else { error }))
    }

    /// Returns the error for commands that need a majority or a leader, which this node does not reach.
    pub(crate) const fn no_majority_error(&self) -> &'static str {
        self.availability.facts.reach.error()
    }

    /// Whether the node reaches a majority, and so knows the cluster's state, as of the last `update_availability`.
    pub(crate) fn has_majority(&self) -> bool {
        let facts = self.availability.facts;
        facts.reach == Reach::Enough
            && matches!(facts.outage(RedisMode::Plain), None | Some(Outage::Loading(_)))
    }

    /// Whether Sentinel may send clients to `node`, as far as this node knows.
    pub(crate) fn takes_clients(&self, node: NodeId) -> bool {
        let is_busy = self.availability.facts.loading.is_some() || self.is_stopping;
        self.topology.is_up(node) && !(node == self.topology.node && is_busy)
    }

    /// Returns the error of health checks on a listener in this `mode`, if they do not succeed. Only a node that has served
    /// gets a grace period: a start script acts on the first `PONG`.
    pub(crate) fn health_check_error(&self, mode: RedisMode) -> Option<String> {
        let outage = self.availability.facts.outage(mode)?;
        let has_served =
            self.availability.was_available_since_cut_off && !matches!(outage, Outage::Loading(_));
        (!has_served || self.has_lasting_outage(mode)).then(|| outage.error())
    }

    /// Rejects or delays a command that the node cannot serve now: a health check during an outage, or a command that
    /// needs data which is still loading or whose group has lost its majority.
    pub(crate) fn check_availability(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
    ) -> Result<(), Verdict> {
        if self.rejects_data_commands(state.mode()) && touches_data(command) {
            return self.reject_and_close(state, command);
        }
        // A subscriber's `PING` is a keepalive, not a health check: its connection should survive a short outage.
        let is_check = matches!(command.id, Id::PING | Id::ROLE)
            && state.multi.queued.is_none()
            && !state.is_resp2_subscriber();
        let would_wait = (command.id == Id::EXEC || !command.has(Flags::LOADING))
            && !command.is_container()
            && self.availability.waiting_for_replay_since.is_some();
        let is_held = would_wait
            && self.is_past_outage_grace_period(self.availability.waiting_for_replay_since);
        let error = (is_check || is_held).then(|| self.health_check_error(state.mode())).flatten();
        if let Some(error) = error.as_ref().filter(|_| self.has_lasting_outage(state.mode())) {
            Err(self.reject_or_abort(state, command, error))
        } else if would_wait || error.is_some() {
            // The node may serve in a moment. A command for a group that is still loading could time out if sent now.
            Err(self.postpone_command_briefly(state))
        } else if self.availability.awaits_version && depends_on_version(command) {
            self.delay_or_reject(state, command, STARTING_ERROR)
        } else {
            Ok(())
        }
    }

    /// Whether an outage has exceeded the grace period, or is permanent.
    fn has_lasting_outage(&self, mode: RedisMode) -> bool {
        self.availability.facts.outage(mode) == Some(Outage::OutOfReach(Reach::Removed))
            || self.is_past_outage_grace_period(self.availability.outage_since[mode as usize])
    }

    fn is_past_outage_grace_period(&self, since: Option<Time>) -> bool {
        since.is_some_and(|since| self.now.since(since) >= OUTAGE_GRACE)
    }

    pub(crate) fn is_lastingly_cut_off(&self) -> bool {
        let has_lasted =
            |since| self.is_node_removed() || self.now.since(since) >= PARTITION_CLOSE_DELAY;
        self.availability.partitioned_since.is_some_and(has_lasted)
    }

    /// Whether the node was removed from the cluster, so that waiting cannot help.
    fn is_node_removed(&self) -> bool {
        self.availability.facts.reach == Reach::Removed
    }
}

/// Whether the cluster's version decides if a command works, or what it does.
fn depends_on_version(command: &Command) -> bool {
    touches_data(command)
        || matches!(command.id, Id::ACL_SETUSER | Id::ACL_DELUSER | Id::CONFIG_SET)
}

/// Whether a command concerns keys or messages, for which a node needs a majority.
pub(crate) fn touches_data(command: &Command) -> bool {
    command.has(Flags::READONLY | Flags::WRITE)
        || matches!(command.id, Id::Scripting(_) | Id::Transaction(_))
        || command.has(Flags::PUBSUB) && !command.unsubscribes()
}
