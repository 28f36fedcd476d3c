//! A lane's first election, which waits until every founding voter can vote.
//!
//! A founder begins in doubt, and becomes certain when all others have answered that they are blank too. They stop
//! saying so with the first term. A founder that is still in doubt then cannot be told from one that lost its disk, and
//! needs a leader to repair it. So nobody stands in term 0 before all have said that they are certain.

use sunstar_base::{Micros, Term, Time};
use sunstar_raft::{Doubt, Message, MessageBody};

use super::lane::Lane;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;

impl Lane {
    /// Notes a founder that need not be waited for. It says so only once that is durable.
    pub(super) fn note_founder(&mut self, message: &Message) {
        if matches!(message.body, MessageBody::SurveyResponse { standing, .. } if standing.certain)
        {
            self.unready.retain(|&node| node != message.from);
        }
    }

    /// Tells Raft whether it may stand.
    pub(super) fn update_bar(&mut self) {
        let awaits_founders = self.raft.term() == Term::ZERO && !self.unready.is_empty();
        self.raft.bar(self.is_leaving || awaits_founders);
    }

    /// Repeats that nobody need wait for this founder, since the others may have missed it, or have restarted.
    ///
    /// One that lost its disk after another lane had begun says so too: only a leader can end its doubt. Raft counts no
    /// such word that it has not asked for.
    pub(super) fn announce(&mut self, context: &Context) {
        if self.announcement_due() <= context.now {
            self.announce_at = context.now + Micros(2 * context.heartbeat_interval.0);
            self.raft.tell_certain(&mut self.output);
        }
    }

    pub(super) fn announcement_due(&self) -> Time {
        let is_ready = self.raft.term() == Term::ZERO && self.raft.doubt() != Some(Doubt::Blank);
        if is_ready { self.announce_at } else { NEVER }
    }
}
