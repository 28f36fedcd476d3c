//! What a core counts only for metrics: plain integers, which it copies into its report when asked.

use std::cell::Cell;

use rustix::time::{ClockId, clock_gettime};
use sunstar_acl::Reason;
use sunstar_base::{ConnectionId, Micros};
use sunstar_metrics::{CoreMeters, CoreReport, Dials, Requests, SecurityReport};
use sunstar_peering::Ending;
use sunstar_resp::Gateway;

use super::core::Core;
use super::role::{CloseReason, Role};
use super::sockets::Token;
use crate::system::cpus;

#[derive(Default)]
pub(super) struct Meters {
    pub(super) requests: Requests,
    pub(super) dials: Dials,
    /// Time spent spinning for work.
    pub(super) polled: Micros,
    /// The busy time reported last. It is the difference of two clocks, and a counter must not fall.
    busy: Cell<Micros>,
    /// The last reading of the thread's time without a CPU. Reading fails while descriptors are
    /// short.
    queued: Cell<Micros>,
    dropped_clients: u64,
    protocol_errors: u64,
}

impl Meters {
    pub(super) fn closed(&mut self, token: Token, role: Role, reason: &CloseReason) {
        if role == Role::Client {
            self.requests.closed(ConnectionId(token.0));
        }
        match reason {
            CloseReason::TooSlow(_) | CloseReason::Crowded(_) => self.dropped_clients += 1,
            CloseReason::Gateway(why) if why.is_for_buffers() => self.dropped_clients += 1,
            CloseReason::Frame(_)
            | CloseReason::Protocol(Ending::Wire(_) | Ending::Unexpected | Ending::Refused(_)) => {
                self.protocol_errors += 1;
            }
            _ => {}
        }
    }

    /// The thread's CPU time without polling. The kernel keeps that time anyway, so no turn reads a
    /// clock for it.
    pub(super) fn busy(&self) -> Micros {
        let cpu = clock_gettime(ClockId::ThreadCPUTime);
        let cpu = (cpu.tv_sec * 1_000_000 + cpu.tv_nsec / 1_000).cast_unsigned();
        self.busy.update(|before| before.max(Micros(cpu.saturating_sub(self.polled.0))));
        self.busy.get()
    }

    fn queued(&self) -> Micros {
        self.queued.update(|before| cpus::queued_time().unwrap_or(before));
        self.queued.get()
    }
}

impl Core {
    /// Notes that the gateway calls a client `address`, if that belongs to a node that is up.
    pub(super) fn count_dial(&mut self, connection: ConnectionId, address: &str) {
        let node = self.peering.map().nodes.iter().find(|node| node.client_address == address);
        if let Some((node, since)) =
            node.and_then(|it| Some((it.id, self.reactor.up_since(it.id)?)))
        {
            self.meters.dials.dialled(self.now, connection, node, since);
        }
    }

    pub(super) fn read_meters(&self) -> CoreMeters {
        let gateway = self.resp.as_ref().map(|listener| &listener.transport.gateway);
        CoreMeters {
            busy: self.meters.busy(),
            polled: self.meters.polled,
            queued: self.meters.queued(),
            locality: self.reactor.locality(),
            letters: self.mesh.sent,
            log_writes: self.disk.timer.durations,
            oldest_log_write: self.disk.timer.oldest(),
            dropped_clients: self.meters.dropped_clients,
            protocol_errors: self.meters.protocol_errors,
            refusals: self.refusals(),
            native: self.meters.requests.counts().clone(),
            redis: gateway.map(Gateway::totals).unwrap_or_default(),
            cross: gateway.map(Gateway::cross_totals).unwrap_or_default(),
            redis_clients: gateway.map_or(0, Gateway::clients),
            unanswering: self.meters.dials.failing(self.now, |node| self.reactor.up_since(node)),
            led: self.reactor.groups_led().collect(),
            in_transit: self.reactor.slots_in_transit().collect(),
            ..CoreMeters::default()
        }
    }

    pub(super) fn security_report(&self, cores: &[CoreReport]) -> SecurityReport {
        let refusals = || cores.iter().map(|core| core.meters.refusals);
        SecurityReport {
            open: self.is_exposed(),
            certificate_expires_at: self.auth.security.tls.as_ref().map(|tls| tls.expires_at),
            failed_logins: refusals().map(|it| it.failed_logins).sum(),
            denied_commands: refusals().map(|it| it.denied_commands).sum(),
            failed_handshakes: refusals().map(|it| it.failed_handshakes).sum(),
        }
    }

    fn refusals(&self) -> SecurityReport {
        let log = &self.auth.guard.borrow().log;
        SecurityReport {
            failed_logins: log.total(Reason::Auth),
            denied_commands: log.total(Reason::Command)
                + log.total(Reason::Key)
                + log.total(Reason::Channel),
            failed_handshakes: self.auth.handshakes.failed,
            ..SecurityReport::default()
        }
    }
}
