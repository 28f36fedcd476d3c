//! A core's counters for metrics: plain integers that are copied into its report on request.

use std::cell::Cell;

use rustix::time::{ClockId, clock_gettime};
use sunstar_acl::DenialReason;
use sunstar_base::{ConnectionId, Micros};
use sunstar_metrics::{CoreMetrics, CoreReport, DialTracker, RequestTracker, SecurityReport};
use sunstar_peering::PeerCloseReason::{MalformedMessage, Refused, UnexpectedFrame};
use sunstar_resp::Gateway;
use sunstar_wire::retries::RetryCounts;

use super::core::CoreLoop;
use super::role::{CloseReason, Role};
use super::sockets::Token;
use crate::system::cpus;

#[derive(Default)]
pub(super) struct MetricCounters {
    pub(super) request_tracker: RequestTracker,
    pub(super) dial_tracker: DialTracker,
    pub(super) busy_poll_time: Micros,
    /// The last reported busy time (CPU time minus polling time), kept to make the metric monotonic.
    busy_time: Cell<Micros>,
    /// The last reading of the thread's run-queue wait, used if a read fails for lack of descriptors.
    run_queue_time: Cell<Micros>,
    dropped_clients: u64,
    protocol_errors: u64,
}

impl MetricCounters {
    pub(super) fn record_close(&mut self, token: Token, role: Role, reason: &CloseReason) {
        if role == Role::Client {
            self.request_tracker.record_close(ConnectionId(token.0));
        }
        match reason {
            CloseReason::TooSlow(_)
            | CloseReason::BufferLimit(_)
            | CloseReason::UnfinishedFrame => self.dropped_clients += 1,
            CloseReason::ByGateway(cause) if cause.is_buffer_limit() => self.dropped_clients += 1,
            CloseReason::InvalidFrame(_)
            | CloseReason::ProtocolError(MalformedMessage(_) | UnexpectedFrame | Refused(_)) => {
                self.protocol_errors += 1;
            }
            _ => {}
        }
    }

    /// Returns the thread's CPU time excluding busy polling. The kernel tracks CPU time anyway, so this adds no cost to
    /// the event loop.
    pub(super) fn busy_time(&self) -> Micros {
        let cpu = clock_gettime(ClockId::ThreadCPUTime);
        let cpu = (cpu.tv_sec * 1_000_000 + cpu.tv_nsec / 1_000).cast_unsigned();
        self.busy_time
            .update(|before| before.max(Micros(cpu.saturating_sub(self.busy_poll_time.0))));
        self.busy_time.get()
    }

    fn run_queue_time(&self) -> Micros {
        self.run_queue_time.update(|before| cpus::run_queue_time().unwrap_or(before));
        self.run_queue_time.get()
    }
}

impl CoreLoop {
    /// Records the gateway's attempt to connect to `address`, if that belongs to a node that is up.
    pub(super) fn record_dial_attempt(&mut self, connection: ConnectionId, address: &str) {
        let node = self.peering.map().nodes.iter().find(|node| node.client_address == address);
        let reachable = node.and_then(|it| Some((it.id, self.reactor.up_since(it.id)?)));
        if let Some((node, since)) = reachable {
            self.metrics.dial_tracker.record_attempt(self.now, connection, node, since);
        }
    }

    pub(super) fn collect_metrics(&self) -> CoreMetrics {
        let gateway = self.gateway.as_ref().map(|listener| &listener.transport.gateway);
        let up_since = |node| self.reactor.up_since(node);
        CoreMetrics {
            busy_time: self.metrics.busy_time(),
            busy_poll_time: self.metrics.busy_poll_time,
            run_queue_time: self.metrics.run_queue_time(),
            slot_locality: self.reactor.slot_locality(),
            ram_usage: self.node.ram_watcher.usage(),
            ram_level: self.reactor.ram_level(),
            cross_core_messages: self.mesh.messages_sent,
            log_write_times: self.disk.write_timer.durations,
            oldest_write_age: self.disk.write_timer.oldest_write_age(),
            overflowed_clients: self.metrics.dropped_clients,
            protocol_errors: self.metrics.protocol_errors,
            retries: RetryCounts::of_thread(),
            denials: self.denial_counts(),
            native_commands: self.metrics.request_tracker.command_stats().clone(),
            redis_commands: gateway.map_or_default(Gateway::totals),
            txn_stats: gateway.map_or_default(Gateway::cross_group_totals),
            gateway_outage: gateway.and_then(Gateway::outage),
            redis_clients: gateway.map_or(0, Gateway::client_count),
            unresponsive_nodes: self.metrics.dial_tracker.failing(self.now, up_since),
            led_groups: self.reactor.groups_led().collect(),
            migrating_slots: self.reactor.slots_in_transit().collect(),
            ..CoreMetrics::default()
        }
    }

    pub(super) fn security_report(&self, cores: &[CoreReport]) -> SecurityReport {
        let denials = || cores.iter().map(|core| core.meters.denials);
        SecurityReport {
            open: self.is_exposed_without_password(),
            peers_prove: self.peering.requires_proofs(),
            certificate_expires_at: self.auth.security.tls.as_ref().map(|tls| tls.expires_at),
            failed_logins: denials().map(|it| it.failed_logins).sum(),
            denied_commands: denials().map(|it| it.denied_commands).sum(),
            failed_handshakes: denials().map(|it| it.failed_handshakes).sum(),
        }
    }

    fn denial_counts(&self) -> SecurityReport {
        let log = &self.auth.acl.borrow().denial_log;
        SecurityReport {
            failed_logins: log.denial_count(DenialReason::Auth),
            denied_commands: log.denial_count(DenialReason::Command)
                + log.denial_count(DenialReason::Key)
                + log.denial_count(DenialReason::Channel)
                - log.probe_count,
            failed_handshakes: self.auth.handshakes.failure_count,
            ..SecurityReport::default()
        }
    }
}
