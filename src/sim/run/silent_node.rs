//! Checks that no job is popped for the workers of a node that has lost its power before the push.

use sunstar_base::{Micros, NodeId};
use sunstar_client::Reply;

use super::Run;
use crate::faults::Fault;
use crate::run_report::Failure;

/// The commands in which the workers wait, the push, and the command that counts what is left.
const QUEUES: [[&str; 3]; 4] = [
    ["BLPOP silent0{one} 0", "RPUSH silent0{one} @", "LLEN silent0{one}"],
    ["BLMOVE silent1{one} running{one} LEFT LEFT 0", "LPUSH silent1{one} @", "LLEN silent1{one}"],
    ["BZPOPMIN silent2{one} 0", "ZADD silent2{one} 1 @", "ZCARD silent2{one}"],
    ["BRPOP none{two} silent3{one} 0", "LPUSH silent3{one} @", "LLEN silent3{one}"],
];
const WORKERS: usize = 3;

/// A pause long enough for a wait to begin, and for the last packets of a dead node to arrive.
const SETTLE_TIME: Micros = Micros::from_millis(200);
const DOWNTIME: Micros = Micros::from_secs(4);
const RECOVERY_TIMEOUT: Micros = Micros::from_secs(60);

impl Run<'_, '_> {
    pub(super) fn check_silent_node(&mut self) -> Result<(), Failure> {
        let silent = self.half_close_clients.node;
        let others = self.world.members().into_iter().filter(|&node| node != silent);
        let other = self.random.choice(others.collect::<Vec<_>>());
        let may_fail = self.plan.gateway_config.is_some()
            && self.options.siege.is_none()
            && self.world.fault_mix.is_enabled(Fault::PowerLoss)
            && self.all_groups_have(|it| it.rules().reserves_for_waiters());
        let Some(other) = other.filter(|_| may_fail) else { return Ok(()) };
        let [wait, push, count] = QUEUES[self.random.usize(..QUEUES.len())];
        for _ in 0..WORKERS {
            self.half_close_clients.connect(&[wait.to_owned()], false, &mut self.world);
        }
        self.run_until(self.world.now() + SETTLE_TIME)?;
        self.world.lose_power(silent);
        self.world.restart_in(DOWNTIME, silent);
        self.run_until(self.world.now() + SETTLE_TIME)?;
        let mut pushed = 0;
        for job in 0..WORKERS {
            let reply = self.ask_for_integer(other, &push.replace('@', &job.to_string()))?;
            pushed += i64::from(reply.is_some());
        }
        self.run_until(self.world.now() + DOWNTIME)?;
        self.await_convergence()?;
        let (until, mut held) = (self.world.now() + RECOVERY_TIMEOUT, None);
        while held.is_none() && self.world.now() < until {
            held = self.ask_for_integer(self.half_close_clients.node, count)?;
        }
        self.observations.count("silent node");
        if held >= Some(pushed) {
            return Ok(());
        }
        let detail = format!("{wait} at {silent}: {pushed} pushed, {held:?} held");
        Err(self.failure("a job is popped for a worker whose node is dead", detail))
    }

    fn ask_for_integer(&mut self, node: NodeId, command: &str) -> Result<Option<i64>, Failure> {
        self.half_close_clients.node = node;
        let id = self.half_close_clients.connect(&[command.to_owned()], true, &mut self.world);
        Ok(match self.read_replies_until_closed(id)?[..] {
            [Reply::Integer(number)] => Some(number),
            _ => None,
        })
    }
}
