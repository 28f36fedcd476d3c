//! The agenda: what a gateway does by the clock, rather than for a command.
//!
//! One table says when each chore is due, and also tells the driver when to tick. So a chore with a timer cannot be forgotten.

use sunstar_base::{Micros, Time};

use crate::commands::announce_node_changes;
use crate::gateway::Gateway;

/// How soon a gateway looks for room again while clients wait for it, if nothing else happens.
const POOL_CHECK_INTERVAL: Micros = Micros::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Chore {
    CutOff,
    Rates,
    Calls,
    FastPath,
    HeldReplies,
    Routes,
    FeedReaders,
    Barriers,
    Sentinel,
    ClientPause,
    PostponedCommands,
    Copies,
    PausedSockets,
    Pool,
    Pops,
    Libraries,
    Clients,
}

/// In the order in which they run. `Pool` follows those that free memory, so that it closes no more clients than it must.
const CHORES: [Chore; 17] = [
    Chore::CutOff,
    Chore::Rates,
    Chore::Calls,
    Chore::FastPath,
    Chore::HeldReplies,
    Chore::Routes,
    Chore::FeedReaders,
    Chore::Barriers,
    Chore::Sentinel,
    Chore::ClientPause,
    Chore::PostponedCommands,
    Chore::Copies,
    Chore::PausedSockets,
    Chore::Pool,
    Chore::Pops,
    Chore::Libraries,
    Chore::Clients,
];

impl Gateway {
    /// Advances the gateway's time, and handles the timeouts that are due.
    pub fn tick(&mut self, now: Time) {
        self.cx.advance_time(now);
        // No event announces a change of the users' freshness or of the pool's room, and chores depend on both.
        self.cx.update_availability(self.acl.users_freshness());
        self.cx.update_long_reply_budget();
        self.cx.admission.may_wake = true;
        for chore in CHORES {
            if self.is_due(chore) {
                self.do_chore(chore);
            }
        }
    }

    /// When `tick` is due if nothing else happens; `None`: never. Valid once `poll` has returned `None`.
    ///
    /// It may be in the past, and may be earlier than necessary.
    pub fn deadline(&self) -> Option<Time> {
        CHORES.iter().filter_map(|&chore| self.timer_of(chore)).min()
    }

    /// For the simulator, after a tick: runs the chores that are not due.
    ///
    /// # Panics
    /// If one does anything, which means that the agenda lacks a timer or a mark.
    #[doc(hidden)]
    pub fn check_agenda(&mut self) {
        let progress = |it: &Self| {
            let outbox = &it.cx.outbox;
            let queued =
                [outbox.outputs.len(), outbox.runnable.len(), outbox.connections_to_flush.len()];
            (it.deadline(), it.is_busy(), it.cx.calls.client.has_completions(), queued)
        };
        let before = progress(self);
        for chore in CHORES {
            if !self.is_due(chore) {
                self.do_chore(chore);
                assert_eq!(progress(self), before, "{chore:?} had work");
            }
        }
    }

    /// Whether a chore's timer has expired, or it is *marked*: due in any tick, although it wakes no core.
    fn is_due(&self, chore: Chore) -> bool {
        let is_marked = match chore {
            Chore::CutOff => self.cx.is_lastingly_cut_off(),
            Chore::Pool => self.cx.pool.has_excess(),
            Chore::Clients => self.cx.next_client_check_at() <= self.cx.now,
            _ => false,
        };
        is_marked || self.timer_of(chore).is_some_and(|at| at <= self.cx.now)
    }

    fn timer_of(&self, chore: Chore) -> Option<Time> {
        let cx = &self.cx;
        match chore {
            Chore::CutOff => cx.disconnect_deadline(),
            Chore::Rates => cx.stats.statistics.next_sample_at(),
            Chore::Calls => cx.calls.client.deadline(),
            Chore::FastPath => self.fast_path_deadline(),
            Chore::HeldReplies => self.pubsub.held_replies.deadline(),
            Chore::Routes => self.router.deadline(),
            Chore::FeedReaders => self.feed_readers.deadline(),
            Chore::Barriers => self.invalidation_barriers.deadline(),
            Chore::Sentinel => self.sentinel.deadline(),
            Chore::ClientPause => cx.postponed_clients.active_client_pause.map(|it| it.until),
            Chore::PostponedCommands => cx.postponed_clients.retry_at,
            Chore::Copies => self.is_copying_large_payload().then_some(cx.now),
            Chore::PausedSockets => cx.flow_control.recheck_paused_clients_at,
            Chore::Pool => (cx.admission.waiter_count() > 0).then(|| cx.now + POOL_CHECK_INTERVAL),
            Chore::Pops => self.pop_delivery.deadline(),
            Chore::Libraries => self.scripts.loader.is_busy().then_some(cx.now),
            // These ticks also keep the gateway's time fresh for when a connection closes.
            Chore::Clients => {
                (cx.connections.client_count() > 0).then(|| cx.next_client_check_at())
            }
        }
    }

    fn do_chore(&mut self, chore: Chore) {
        let (now, cx) = (self.cx.now, &mut self.cx);
        match chore {
            Chore::CutOff => {
                for connection in cx.take_connections_to_close() {
                    self.input_ended(connection, now);
                }
            }
            Chore::Rates => cx.stats.statistics.tick(now),
            Chore::Calls => cx.calls.client.handle_timeout(now),
            Chore::FastPath => self.give_up_fast_frames(),
            Chore::HeldReplies => self.pubsub.held_replies.tick(now, &mut cx.calls.client),
            Chore::Routes => self.router.tick(cx),
            Chore::FeedReaders => self.feed_readers.tick(cx),
            Chore::Barriers => self.invalidation_barriers.tick(now),
            Chore::Sentinel => announce_node_changes(self),
            Chore::ClientPause | Chore::PostponedCommands => cx.resume_postponed_if_due(),
            Chore::Copies => self.continue_copies(),
            Chore::PausedSockets => cx.check_paused_clients(),
            Chore::Pool => cx.close_clients_in_excess(),
            Chore::Pops => {
                self.pop_delivery.finish_half_close_probes(cx);
                self.pop_delivery.retry_push_backs(cx);
            }
            Chore::Libraries => {
                if self.scripts.loader.resume() {
                    cx.retry_postponed_commands();
                }
            }
            Chore::Clients => {
                if cx.close_idle_or_slow_clients() {
                    self.pop_delivery.abandon_overdue_waits(cx);
                    self.pubsub.expire_partial_messages(cx);
                }
            }
        }
    }
}
