//! The phase between event-loop turns: submits queued I/O and waits for the next event.

use sunstar_base::Micros;

use super::core::CoreLoop;
use crate::system::WaitParams;

impl CoreLoop {
    /// Submits queued I/O, and waits for an event or timer. `did_work` is whether the last iteration ran the reactor.
    pub(super) async fn submit_io_and_wait(&mut self, did_work: bool) {
        // The kernel processes submissions in order. Peers come first, so that their disk writes overlap with the local
        // one.
        let may_stream = self.backpressure.withheld_buffers.is_empty();
        self.sockets.submit_peer_io(&mut self.ring, may_stream);
        self.disk.submit(&mut self.ring);
        self.mesh.flush(&mut self.ring);
        self.sockets.submit_client_io(&mut self.ring, may_stream);

        let until_tick =
            WaitParams { min_events: 1, timeout: self.next_chore_at().since(self.now) };
        let mut wait = self.batcher.wait_params(self.now).unwrap_or(until_tick);
        let pipelines_due =
            self.gateway.as_ref().and_then(|it| it.transport.gateway.batching_deadline());
        let precise = [
            pipelines_due,
            self.reactor.log_write_deadline(),
            self.reactor.read_fan_out_deadline(),
            self.reactor.batch_deadline(),
        ];
        for due in precise.into_iter().flatten() {
            wait.timeout = wait.timeout.min(due.since(self.now));
        }
        let has_work = self.reactor_has_input
            || self.sockets.has_input_ready()
            || self.next_reactor_timer_at <= self.now
            || self
                .gateway
                .as_ref()
                .is_some_and(|it| it.transport.gateway.is_copying_large_payload());
        if has_work {
            self.ring.wait(WaitParams::NON_BLOCKING).await;
            return;
        }
        // Busy-poll only if more work is likely, which a timer tick or a ping alone does not indicate.
        let expects_more = did_work || wait != until_tick;
        if expects_more && self.busy_poll(wait.timeout).await {
            return;
        }
        let may_sleep = self.mesh.prepare_to_sleep();
        self.ring.wait(if may_sleep { wait } else { WaitParams::NON_BLOCKING }).await;
        self.mesh.mark_awake();
    }

    /// Busy-polls on a dedicated CPU, to avoid the latency of waking up. Returns whether an event arrived or `at_most`
    /// elapsed.
    async fn busy_poll(&mut self, at_most: Micros) -> bool {
        let config = &self.node.config;
        let span = Micros(config.idle_poll_time_us);
        if config.overprovisioned || span == Micros(0) {
            return false;
        }
        if self.ring.wait(WaitParams::NON_BLOCKING).await {
            return true;
        }
        let mut now = self.node.clock.now();
        let until = now + span.min(at_most);
        while now < until {
            if self.mesh.has_messages() || self.ring.poll().await {
                return true;
            }
            std::hint::spin_loop();
            let before = std::mem::replace(&mut now, self.node.clock.now());
            // Count polling time only up to `until`: any excess means that the thread was descheduled and used no CPU.
            self.metrics.busy_poll_time.0 += now.min(until).since(before).0;
        }
        at_most <= span
    }
}
