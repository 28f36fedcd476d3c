//! Checks that Redis clients which half-close on a settled cluster get all replies, and lose no popped element.

use sunstar_base::{ConnectionId, Micros};
use sunstar_client::Reply;

use super::Run;
use crate::redis::HalfCloseClients;
use crate::run_report::Failure;

/// The number of blocked consumers that disconnect, each on its own queue.
const CONSUMER_COUNT: u32 = 3;
const PUSHES_PER_PRODUCER: usize = 3;
/// A pause long enough to connect and complete a write.
const SETTLE_TIME: Micros = Micros::from_millis(50);
const REPLY_TIMEOUT: Micros = Micros::from_secs(60);

impl Run<'_, '_> {
    pub(super) fn check_half_close(&mut self) -> Result<(), Failure> {
        if self.plan.gateway_config.is_none() {
            return Ok(());
        }
        let node = self.random.choice(self.world.members()).expect("a cluster has members");
        self.half_close_clients = HalfCloseClients::new(self.next_client_id, node);
        self.next_client_id += 1;
        (0..CONSUMER_COUNT)
            .try_for_each(|worker| self.race_push_with_close(&format!("left{worker}{{one}}")))
    }

    /// Half-closes a blocked consumer just as jobs are pushed. Each job must reach the consumer or stay in the queue.
    fn race_push_with_close(&mut self, key: &str) -> Result<(), Failure> {
        let worker =
            self.half_close_clients.connect(&[format!("BLPOP {key} 0")], false, &mut self.world);
        let producer = self.half_close_clients.connect(&[], false, &mut self.world);
        self.run_while(self.world.now() + SETTLE_TIME, |_| true)?;
        let commands = vec![format!("RPUSH {key} job"); PUSHES_PER_PRODUCER];
        self.half_close_clients.half_close(producer, &commands, &mut self.world);
        self.half_close_clients.half_close(worker, &[], &mut self.world);
        let replies = self.read_replies_until_closed(producer)?;
        if replies.len() != PUSHES_PER_PRODUCER {
            let what = "a client that has closed its sending half lacks replies";
            return Err(self.failure(what, format!("{replies:?}")));
        }
        let pushed = replies.iter().filter(|it| matches!(it, Reply::Integer(_))).count();
        let is_unknown =
            |it: &&Reply| matches!(it, Reply::Error(error) if error.starts_with("UNCERTAIN"));
        let unknown = replies.iter().filter(is_unknown).count();
        let taken =
            usize::from(matches!(self.read_replies_until_closed(worker)?[..], [Reply::Array(_)]));
        let (until, mut held) = (self.world.now() + REPLY_TIMEOUT, 0);
        while taken + held < pushed && self.world.now() < until {
            let reader =
                self.half_close_clients.connect(&[format!("LLEN {key}")], true, &mut self.world);
            if let [Reply::Integer(length)] = self.read_replies_until_closed(reader)?[..] {
                held = usize::try_from(length).expect("a length");
            }
        }
        if (pushed..=pushed + unknown).contains(&(taken + held)) {
            return Ok(());
        }
        let detail = format!("{key}: {pushed} pushed, {taken} taken, {held} held");
        Err(self.failure("a job is lost or doubled when a worker leaves", detail))
    }

    /// Waits for the node to close a half-closed connection, and returns its replies.
    pub(super) fn read_replies_until_closed(
        &mut self,
        id: ConnectionId,
    ) -> Result<Vec<Reply>, Failure> {
        let until = self.world.now() + REPLY_TIMEOUT;
        self.run_while(until, |run| run.half_close_clients.replies(id).is_none())?;
        let replies = self.half_close_clients.replies(id).map(<[_]>::to_vec);
        let what = "a connection whose input has ended stays open";
        replies.ok_or_else(|| self.failure(what, id.to_string()))
    }
}
