//! Whether the node is of use to clients, as load balancers and start scripts ask with `PING` and `INFO`.
//!
//! Clients of Sentinel ask no such thing: they stay until their connection ends. So a node that is cut off closes its plain
//! connections. It cannot tell a partition from dead nodes, so it refuses new connections their commands only if it has no
//! slot left to serve.

use sunstar_base::{ConnectionId, Freshness, Micros, Time};
use sunstar_commands::{Command, Flags, Id};

use super::loading::Loading;
use super::state::Context;
use crate::connection::Connection;
use crate::node::Mode;
use crate::protocol::{NO_MAJORITY, Verdict};

/// A shorter outage than this fails no health check, so that elections and quick restarts pass unnoticed.
const GRACE: Micros = Micros::from_secs(1);

/// How long a node is cut off before it closes its plain connections. Subscribers lose messages by that, so a network's
/// hiccup must pass first.
const DISMISS_AFTER: Micros = Micros::from_secs(3);

const REMOVED: &str = "LOADING this node was removed from the cluster: connect to another node";

impl Context {
    /// Notes when an outage began, or that it is over.
    pub(crate) fn review_service(&mut self, freshness: Freshness) {
        let loading = self.service.loading;
        let is_out = freshness == Freshness::Unconfirmed || loading.is_some();
        // Plain clients come for every slot, so a majority in a few groups is not enough.
        let has_plain = self.listeners.has_plain();
        let trusts_leaders = freshness != Freshness::Unconfirmed;
        let lacks_all =
            has_plain && (self.is_removed() || self.view.lacks_all_slots(trusts_leaders));
        let lacks_slots = lacks_all || has_plain && self.view.is_in_minority();
        let is_cut_off = lacks_all || lacks_slots && self.view.is_outnumbered();
        let since = |known: Option<Time>, holds: bool| known.or(Some(self.now)).filter(|_| holds);
        self.service.out_since = since(self.service.out_since, is_out);
        self.service.plain_out_since = since(self.service.plain_out_since, is_out || lacks_slots);
        self.service.held_since =
            since(self.service.held_since, loading.is_some_and(|it| it.holds_commands));
        self.service.cut_off_since = since(self.service.cut_off_since, is_cut_off);
        self.service.has_served |= freshness == Freshness::Current && !is_out && !is_cut_off;
        self.service.refuses_data = lacks_all && self.has_been_cut_off();
    }

    /// When the plain connections are to be closed, unless the outage ends first.
    pub(crate) fn dismissal_due(&self) -> Option<Time> {
        let since = self.service.cut_off_since.filter(|_| self.service.has_served)?;
        Some(since + DISMISS_AFTER)
    }

    /// The connections that are to be closed now: all plain ones, once in each outage.
    pub(crate) fn take_dismissed(&mut self) -> Vec<ConnectionId> {
        if !(self.service.has_served && self.has_been_cut_off()) {
            return Vec::new();
        }
        self.service.has_served = false;
        let plain = self.connections.iter().filter(|it| it.mode().forwards() && !it.is_gone);
        let plain: Vec<_> = plain.map(|it| it.id).collect();
        if !plain.is_empty() {
            tracing::warn!(
                core = self.settings.core,
                clients = plain.len(),
                "this node reaches no majority, and closes its plain connections so that their clients look for another"
            );
        }
        plain
    }

    /// Whether commands on data go to `send_away` on a listener in this `mode`, as of the last `review_service`.
    pub(crate) const fn sends_away(&self, mode: Mode) -> bool {
        self.service.refuses_data && mode.forwards()
    }

    /// Refuses a command, and closes its connection behind the replies to all that has arrived. On a new connection the
    /// command first waits for the majority as long as any other would.
    pub(crate) fn send_away(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
    ) -> Result<(), Verdict> {
        // Without its `MULTI`, the pipelined rest of a transaction could run command by command.
        if called.id == Id::MULTI {
            return Ok(());
        }
        let waited = self.now.since(*state.auth.blocked_since.get_or_insert(self.now));
        if !state.input.has_ended && waited < self.settings.timeout && !self.is_removed() {
            return Err(self.try_later(state));
        }
        state.input.has_ended = true;
        Err(self.reject_or_abort(state, called, self.why_cut_off()))
    }

    /// The error for whoever needs a majority that this node does not have.
    pub(crate) fn why_cut_off(&self) -> &'static str {
        if self.is_removed() { REMOVED } else { NO_MAJORITY }
    }

    /// Whether the node reaches a majority, and so knows the cluster's state, as of the last `review_service`.
    pub(crate) fn has_majority(&self) -> bool {
        let is_cut_off = self.service.out_since.is_some() && self.service.loading.is_none();
        !is_cut_off && self.service.cut_off_since.is_none() && !self.view.is_in_minority()
    }

    /// The error for a health check, once the outage has lasted or is for good.
    pub(crate) fn outage(&self, mode: Mode) -> Option<String> {
        let since = match mode {
            Mode::Plain => self.service.plain_out_since,
            Mode::Cluster => self.service.out_since,
        };
        let loading = self.service.loading;
        let is_for_good = since.is_some() && loading.is_none() && self.is_removed();
        (is_for_good || self.has_lasted(since))
            .then(|| loading.map_or_else(|| self.why_cut_off().to_owned(), Loading::error))
    }

    /// Lets a command pass, unless it is a health check during an outage, would wait for the loading, or needs a majority that
    /// is gone.
    pub(crate) fn check_service(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
    ) -> Result<(), Verdict> {
        if self.sends_away(state.mode()) && touches_data(called) {
            return self.send_away(state, called);
        }
        // A subscriber pings to keep its connection, which outlasts a short outage.
        let is_check = matches!(called.id, Id::PING | Id::ROLE)
            && state.multi.queued.is_none()
            && !state.only_listens();
        let would_wait = (called.id == Id::EXEC || !called.has(Flags::LOADING))
            && !called.is_container()
            && self.service.holds_commands();
        let is_held = would_wait && self.has_lasted(self.service.held_since);
        match self.outage(state.mode()) {
            Some(error) if is_check || is_held => Err(self.reject_or_abort(state, called, &error)),
            // A start script that waits for the first `PONG` must not get it while the node loads.
            None if is_check && self.service.loading.is_some() => Err(self.try_later(state)),
            // If the command were sent to its loading group now, it could time out there.
            _ if would_wait => Err(self.try_later(state)),
            _ => Ok(()),
        }
    }

    fn has_lasted(&self, since: Option<Time>) -> bool {
        since.is_some_and(|since| self.now.since(since) >= GRACE)
    }

    fn has_been_cut_off(&self) -> bool {
        let has_lasted = |since| self.is_removed() || self.now.since(since) >= DISMISS_AFTER;
        self.service.cut_off_since.is_some_and(has_lasted)
    }

    /// Whether the node belongs to the cluster no longer, so that no waiting would help.
    fn is_removed(&self) -> bool {
        self.view.map.node(self.view.node).is_none()
    }
}

/// Whether a command concerns keys or messages, for which a node needs a majority.
pub(crate) fn touches_data(called: &Command) -> bool {
    called.has(Flags::READONLY | Flags::WRITE)
        || matches!(called.id, Id::Scripting(_) | Id::Transaction(_))
        || called.has(Flags::PUBSUB) && !called.unsubscribes()
}
