//! Redis clients leave a settled cluster: all they have sent is answered, and nothing is popped for them and lost.

use sunstar_base::{ConnectionId, Micros};
use sunstar_client::Reply;

use super::Run;
use crate::redis::Leavers;
use crate::verdict::Failure;

/// Workers that leave, each from a queue of its own.
const WORKERS: u32 = 3;
/// Commands of each producer.
const PUSHES: usize = 3;
/// Long enough for a connection and a write.
const PAUSE: Micros = Micros::from_millis(50);
const ANSWERED_WITHIN: Micros = Micros::from_secs(60);

impl Run<'_, '_> {
    pub(super) fn let_redis_clients_leave(&mut self) -> Result<(), Failure> {
        if self.plan.gateways.is_none() {
            return Ok(());
        }
        let node = self.random.choice(self.world.members()).expect("a cluster has members");
        self.leavers = Leavers::new(self.next_client, node);
        self.next_client += 1;
        (0..WORKERS).try_for_each(|worker| self.race(&format!("left{worker}{{one}}")))
    }

    /// A worker's input ends just as jobs are pushed. Each job reaches the worker or is in the queue in the end.
    fn race(&mut self, key: &str) -> Result<(), Failure> {
        let worker = self.leavers.say(&[format!("BLPOP {key} 0")], false, &mut self.world);
        let producer = self.leavers.say(&[], false, &mut self.world);
        self.go_on_while(self.world.now() + PAUSE, |_| true)?;
        self.leavers.end_with(producer, &vec![format!("RPUSH {key} job"); PUSHES], &mut self.world);
        self.leavers.end_with(worker, &[], &mut self.world);
        let replies = self.last_words(producer)?;
        if replies.len() != PUSHES {
            let what = "a client that has closed its sending half lacks replies";
            return Err(self.failure(what, format!("{replies:?}")));
        }
        let pushed = replies.iter().filter(|it| matches!(it, Reply::Integer(_))).count();
        let is_unknown =
            |it: &&Reply| matches!(it, Reply::Error(error) if error.starts_with("UNCERTAIN"));
        let unknown = replies.iter().filter(is_unknown).count();
        let taken = usize::from(matches!(self.last_words(worker)?[..], [Reply::Array(_)]));
        let (until, mut held) = (self.world.now() + ANSWERED_WITHIN, 0);
        while taken + held < pushed && self.world.now() < until {
            let reader = self.leavers.say(&[format!("LLEN {key}")], true, &mut self.world);
            if let [Reply::Integer(length)] = self.last_words(reader)?[..] {
                held = usize::try_from(length).expect("a length");
            }
        }
        if (pushed..=pushed + unknown).contains(&(taken + held)) {
            return Ok(());
        }
        let detail = format!("{key}: {pushed} pushed, {taken} taken, {held} held");
        Err(self.failure("a job is lost or doubled when a worker leaves", detail))
    }

    /// The replies on a connection whose sending half is closed.
    fn last_words(&mut self, id: ConnectionId) -> Result<Vec<Reply>, Failure> {
        let until = self.world.now() + ANSWERED_WITHIN;
        self.go_on_while(until, |run| run.leavers.replies(id).is_none())?;
        let replies = self.leavers.replies(id).map(<[_]>::to_vec);
        replies.ok_or_else(|| {
            self.failure("a connection whose input has ended stays open", id.to_string())
        })
    }
}
