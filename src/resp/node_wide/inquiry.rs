//! What concerns the whole node is asked of every core, and their answers are put together.
//!
//! ```text
//!  command ─▶ ask ─▶ Inquiry ──Question──▶ the other cores' gateways
//!                       │ own part               │
//!                       ▼                        ▼
//!                     parts ◀────────Part────────┘ ── all there ─▶ reply, in its turn
//! ```
//!
//! Cores of one process answer always: there is no deadline.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use sunstar_wire::pubsub::Answer;
use sunstar_wire::resp::Writer;

use crate::connection::Awaited;
use crate::context::{Content, Context, Output, Part, Question};

/// A core's inquiries, and the questions of the others.
#[derive(Debug, Default)]
pub(crate) struct Inquiries {
    /// The questions of other cores, each with the number of its core and its ticket.
    pub(crate) questions: VecDeque<(u16, u64, Question)>,
    /// The inquiries that are yet to be sent to the cores.
    pub(crate) asked: VecDeque<Inquiry>,
    /// The inquiries that were sent and wait for answers, by ticket.
    in_flight: BTreeMap<u64, Inquiry>,
    /// How many tickets were given out, which numbers the next.
    tickets: u64,
}

/// Writes the reply from the parts of all cores.
pub(crate) type Compose = Box<dyn FnOnce(&Context, Vec<Part>, &mut Writer<'_>)>;

/// A command that waits for all cores.
pub(crate) struct Inquiry {
    pub(crate) awaited: Awaited,
    pub(crate) question: Question,
    /// The question to ask next, if this inquiry is an edit of the users that succeeds.
    pub(crate) then: Option<Question>,
    pub(crate) parts: Vec<Part>,
    /// What all gateways of the cluster have answered, if they were asked first.
    pub(crate) merged: Option<Answer>,
    pub(crate) compose: Compose,
}

impl fmt::Debug for Inquiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.awaited.fmt(f)
    }
}

impl Inquiries {
    pub(crate) fn ask(&mut self, awaited: Awaited, question: Question, compose: Compose) {
        let (then, parts, merged) = (None, Vec::new(), None);
        self.asked.push_back(Inquiry { awaited, question, then, parts, merged, compose });
    }

    /// Whether a question is to be asked or answered.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        !self.questions.is_empty() || !self.asked.is_empty()
    }

    /// Whether answers are awaited.
    pub(crate) fn is_busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Sends the next question out. Returns it with its ticket, if this core has to answer it too.
    pub(crate) fn send_next(&mut self, cx: &mut Context) -> Option<(u64, Question)> {
        let inquiry = self.asked.pop_front()?;
        self.tickets += 1;
        let (ticket, question) = (self.tickets, inquiry.question.clone());
        self.in_flight.insert(ticket, inquiry);
        match question {
            Question::EditUsers(request) => cx.outbox.emit(Output::EditUsers { ticket, request }),
            Question::Export(connection) => cx.outbox.emit(Output::Export { ticket, connection }),
            _ => {
                for core in cx.other_cores() {
                    cx.send_to(core, Content::Question { ticket, question: question.clone() });
                }
                return Some((ticket, question));
            }
        }
        None
    }

    /// Takes one of `smp` answers, and returns the inquiry if that was the last.
    pub(crate) fn add_part(&mut self, ticket: u64, part: Part, smp: u16) -> Option<Inquiry> {
        let parts = &mut self.in_flight.get_mut(&ticket).expect("each core answers once").parts;
        let awaited = if matches!(part, Part::Edited(_) | Part::Exported(_)) { 1 } else { smp };
        parts.push(part);
        if parts.len() < usize::from(awaited) { None } else { self.in_flight.remove(&ticket) }
    }
}
