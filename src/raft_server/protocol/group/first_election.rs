//! Delays a lane's first election until every founding voter can vote.
//!
//! A founder starts as if it may have lost data, until all others confirm that they are blank too, which they do only
//! in term 0. A founder that is still unconfirmed later looks like one that lost its disk, and needs a leader to repair
//! it. So no founder campaigns in term 0 until all have announced that they can vote.

use sunstar_base::{Micros, Term, Time};
use sunstar_raft::{Doubt, Message, MessageBody};

use super::lane::Lane;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;

impl Lane {
    /// Stops waiting for a founding member if its `message` says that it can vote, which it says only once that is durable.
    pub(super) fn mark_founder_ready(&mut self, message: &Message) {
        if matches!(message.body, MessageBody::SurveyResponse { standing, .. } if standing.certain)
        {
            self.unready_founders.retain(|&node| node != message.from);
        }
    }

    /// Allows or forbids Raft to start an election.
    pub(super) fn update_may_campaign(&mut self) {
        let awaits_founders = self.raft.term() == Term::ZERO && !self.unready_founders.is_empty();
        self.raft.bar(self.is_stopping || awaits_founders);
    }

    /// Periodically tells the other initial members that this one can vote, in case they missed that or restarted.
    ///
    /// A member that lost its disk after another of the group's logs had started does so too, because it cannot be
    /// repaired until a leader is elected. The message is an unsolicited response, which Raft itself ignores.
    pub(super) fn announce_ready_to_vote(&mut self, context: &Context) {
        if self.ready_announcement_deadline() <= context.now {
            self.announce_ready_to_vote_at = context.now + Micros(2 * context.heartbeat_interval.0);
            self.raft.tell_certain(&mut self.output);
        }
    }

    pub(super) fn ready_announcement_deadline(&self) -> Time {
        let is_ready = self.raft.term() == Term::ZERO && self.raft.doubt() != Some(Doubt::Blank);
        if is_ready { self.announce_ready_to_vote_at } else { NEVER }
    }
}
