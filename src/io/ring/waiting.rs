//! Between two turns: submit what the last one asked for, and wait for a reason to take the next.

use sunstar_base::Micros;

use super::core::Core;
use crate::system::Wait;

impl Core {
    /// Submits the queued operations, and waits for the next turn. `has_worked`: the last turn ran
    /// the reactor.
    pub(super) fn wait(&mut self, has_worked: bool) {
        // The kernel works in this order. Other nodes come first, so that their disks start along with ours.
        self.sockets.submit_to_nodes(&mut self.ring);
        self.disk.submit(&mut self.ring);
        self.mesh.publish(&mut self.ring);
        self.sockets.submit_to_clients(&mut self.ring);

        let until_tick = Wait { events: 1, at_most: self.ticks.next().since(self.now) };
        let mut wait = self.gather.wait(self.now).unwrap_or(until_tick);
        let pipelines_due = self.resp.as_ref().and_then(|it| it.transport.gateway.turn_due());
        let precise = [
            pipelines_due,
            self.reactor.write_due(),
            self.reactor.reads_due(),
            self.reactor.beat_due(),
        ];
        for due in precise.into_iter().flatten() {
            wait.at_most = wait.at_most.min(due.since(self.now));
        }
        let has_work = self.stepped
            || self.sockets.has_unread()
            || self.reactor_due <= self.now
            || self.resp.as_ref().is_some_and(|it| it.transport.gateway.wants_turn());
        if has_work {
            self.ring.wait(Wait::NOT);
            return;
        }
        // A tick or a ping is no sign that more will come, so an idle core does not poll.
        let expects_more = has_worked || wait != until_tick;
        if expects_more && self.poll(wait.at_most) {
            return;
        }
        let may_sleep = self.mesh.fall_asleep();
        self.ring.wait(if may_sleep { wait } else { Wait::NOT });
        self.mesh.wake_up();
    }

    /// Spins, if the core has a CPU of its own: waking takes longer than a short turn. Returns whether the wait is over.
    fn poll(&mut self, at_most: Micros) -> bool {
        let config = &self.node.config;
        let span = Micros(config.idle_poll_time_us);
        if config.overprovisioned || span == Micros(0) {
            return false;
        }
        if self.ring.wait(Wait::NOT) {
            return true;
        }
        let mut now = self.node.clock.now();
        let until = now + span.min(at_most);
        while now < until {
            if self.mesh.has_letters() || self.ring.poll() {
                return true;
            }
            std::hint::spin_loop();
            let before = std::mem::replace(&mut now, self.node.clock.now());
            // A longer gap means that the thread was descheduled, and used no CPU time.
            self.meters.polled.0 += now.min(until).since(before).0;
        }
        at_most <= span
    }
}
