//! Whether the node is of use to clients, as load balancers and start scripts ask with `PING` and `INFO`.

use sunstar_base::{Freshness, Micros, Time};
use sunstar_commands::{Command, Flags, Id};

use super::loading::Loading;
use super::state::Context;
use crate::connection::Connection;
use crate::node::Mode;
use crate::protocol::{NO_MAJORITY, Verdict};

/// An outage that is shorter fails no health check: elections and quick restarts pass unnoticed.
const GRACE: Micros = Micros::from_secs(1);

impl Context {
    /// Notes when an outage began, or that it is over.
    pub(crate) fn review_service(&mut self, freshness: Freshness) {
        let loading = self.service.loading;
        let is_out = freshness == Freshness::Unconfirmed || loading.is_some();
        // Plain clients come for every slot, so a majority in a few groups is not enough.
        let lacks_slots = self.listeners.has_plain() && self.view.is_in_minority();
        let since = |known: Option<Time>, holds: bool| known.or(Some(self.now)).filter(|_| holds);
        self.service.out_since = since(self.service.out_since, is_out);
        self.service.plain_out_since = since(self.service.plain_out_since, is_out || lacks_slots);
        self.service.held_since =
            since(self.service.held_since, loading.is_some_and(|it| it.holds_commands));
    }

    /// Whether the node knows how the cluster is, as of the last review.
    pub(crate) fn has_majority(&self) -> bool {
        let is_cut_off = self.service.out_since.is_some() && self.service.loading.is_none();
        !is_cut_off && !self.view.is_in_minority()
    }

    /// The error for a health check, once the outage has lasted.
    pub(crate) fn outage(&self, mode: Mode) -> Option<String> {
        let since = match mode {
            Mode::Plain => self.service.plain_out_since,
            Mode::Cluster => self.service.out_since,
        };
        self.has_lasted(since)
            .then(|| self.service.loading.map_or_else(|| NO_MAJORITY.to_owned(), Loading::error))
    }

    /// Lets a command pass, unless it is a health check during an outage or would wait for the loading.
    pub(crate) fn check_service(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
    ) -> Result<(), Verdict> {
        // A subscriber pings to keep its connection, which outlasts the outage.
        let is_check = matches!(called.id, Id::PING | Id::ROLE)
            && state.multi.queued.is_none()
            && !state.only_listens();
        let would_wait = (called.id == Id::EXEC || !called.has(Flags::LOADING))
            && !called.is_container()
            && self.service.holds_commands();
        let is_held = would_wait && self.has_lasted(self.service.held_since);
        match self.outage(state.mode()) {
            Some(error) if is_check || is_held => Err(self.reject_or_abort(state, called, &error)),
            // Whoever waits for the first `PONG` must not get it too early.
            None if is_check && self.service.loading.is_some() => Err(self.try_later(state)),
            // Sent to its group now, it could outlast its deadline there.
            _ if would_wait => Err(self.try_later(state)),
            _ => Ok(()),
        }
    }

    fn has_lasted(&self, since: Option<Time>) -> bool {
        since.is_some_and(|since| self.now.since(since) >= GRACE)
    }
}
