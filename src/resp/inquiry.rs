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

use std::fmt;

use sunstar_acl::{Edit, EditAnswer, LogEntry, Reason};
use sunstar_base::{Change, ConnectionId, Time};
use sunstar_wire::resp::Writer;

use super::blocking::Ending;
use super::clients::Filter;
use super::connection::{Connection, ReplyMode, Way};
use super::copies::Counts;
use super::gateway::{Gateway, Output};
use super::latency::Latencies;
use super::parameters;
use super::pause::Pause;
use super::pubsub::Census;
use super::redirection::Stale;
use super::slow_log::SlowCommand;
use super::statistics::Statistics;
use super::table::{Called, Verdict};
use super::tracking::Wish;
use super::view::NodeFigures;

/// From one core's gateway to another's.
#[derive(Debug)]
pub struct Message(pub(super) Content);

#[derive(Debug)]
pub(super) enum Content {
    /// To be answered with a part under the same ticket.
    Question { ticket: u64, question: Question },
    /// The answer.
    Part { ticket: u64, part: Part },
    /// The core has listeners from now on, or none any more (`MONITOR`).
    Listens(bool),
    /// Lines for them.
    Heard(Vec<u8>),
    /// The core has clients that keep copies, or none any more.
    Tracks(bool),
    /// What changed, for them.
    Changed(Vec<Change>),
    /// Invalidations of the sender's connection `source`, for the client `target`.
    Redirected { source: ConnectionId, target: u64, owed: Vec<Stale> },
    /// That client no longer exists.
    TargetGone { source: ConnectionId, target: u64 },
}

/// What every core is asked.
#[derive(Clone, Debug)]
pub(super) enum Question {
    /// Which clients there are.
    Clients(Filter),
    /// To close these clients.
    Kill(Filter),
    /// To end the wait of the client with this ID.
    Unblock(u64, Ending),
    /// To hold commands back, or no longer.
    Pause(Option<Pause>),
    /// To take new settings.
    Change(Vec<parameters::Change>),
    /// What it has done and holds.
    Report,
    /// To count from zero.
    ForgetStatistics,
    /// Which commands were slow.
    SlowCommands,
    /// To forget them.
    ForgetSlowCommands,
    /// When which latencies were seen.
    Latencies,
    /// To forget those of these events, or all.
    ForgetLatencies(Vec<String>),
    /// To tell this core what changes, and to look for the target of a client that redirects.
    Track(u16, Option<Wish>),
    /// What it has refused.
    Refusals,
    /// To forget that.
    ForgetRefusals,
    /// To empty its cache of scripts.
    ForgetScripts,
    /// Asked of the node's editor of users instead of the cores, by this author.
    EditUsers(Box<(String, Edit)>),
}

/// One core's answer.
#[derive(Clone, Debug)]
pub(super) enum Part {
    /// It is done.
    Done,
    /// To so many.
    Count(usize),
    /// A line for each client, with its number.
    Clients(Vec<(u64, String)>),
    Report(Box<Report>),
    SlowCommands(Vec<SlowCommand>),
    Latencies(Latencies),
    Refusals(Vec<LogEntry>),
    /// The only part of its inquiry.
    Edited(EditAnswer),
}

/// What a core has done for clients, and has of them now.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) statistics: Statistics,
    /// What it holds.
    pub(super) figures: NodeFigures,
    /// The most bytes of state that it has seen the node hold.
    pub(super) peak_bytes: u64,
    pub(super) clients: usize,
    /// Clients whose commands are held back or wait for an element.
    pub(super) postponed: usize,
    /// Bytes that connections hold.
    pub(super) client_bytes: usize,
    /// Bytes of the longest command that has not wholly arrived, and of the most replies that wait for one client.
    pub(super) longest: (usize, usize),
    /// Clients that watch keys, and how many keys these are.
    pub(super) watched: (usize, usize),
    /// Of clients that keep copies.
    pub(super) copies: Counts,
    pub(super) pubsub: Census,
    /// Commands, keys and channels that users were denied.
    pub(super) denied: [u64; 3],
}

/// Writes the reply from the parts of all cores.
type Compose = Box<dyn FnOnce(&Gateway, Vec<Part>, &mut Writer<'_>)>;

/// A command that waits for all cores.
pub(super) struct Inquiry {
    connection: ConnectionId,
    /// Its reply's, in the connection.
    place: u64,
    /// Its reply is not sent.
    silent: bool,
    called: Called,
    began: Time,
    question: Question,
    parts: Vec<Part>,
    compose: Compose,
}

impl fmt::Debug for Inquiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {:?}", self.called, self.connection)
    }
}

impl Gateway {
    /// Asks every core; `compose` writes the reply once all have answered.
    pub(super) fn ask(
        &mut self,
        state: &mut Connection,
        question: Question,
        compose: impl FnOnce(&Self, Vec<Part>, &mut Writer<'_>) + 'static,
    ) -> Verdict {
        self.asked.push_back(Inquiry {
            connection: state.id,
            place: state.begin(Way::Node),
            silent: state.reply_mode != ReplyMode::On,
            called: state.last.expect("it is being carried out"),
            began: self.now,
            question,
            parts: Vec::new(),
            compose: Box::new(compose),
        });
        Verdict::Begun
    }

    /// Has the cluster's users edited, and answers once that is in force.
    pub(super) fn edit_users(&mut self, state: &mut Connection, edit: Edit) -> Verdict {
        if let Err(verdict) = self.await_users(state, state.last.expect("it is being carried out"))
        {
            return verdict;
        }
        let counts = matches!(edit, Edit::Delete(_));
        let question = Question::EditUsers(Box::new((state.author(), edit)));
        self.ask(state, question, move |_, parts, writer| match &parts[0] {
            Part::Edited(Err(error)) => writer.error(error),
            Part::Edited(Ok(deleted)) if counts => writer.amount(*deleted),
            _ => writer.ok(),
        })
    }

    /// The answer to [`Output::EditUsers`].
    pub fn users_edited(&mut self, ticket: u64, answer: EditAnswer, now: Time) {
        self.now = self.now.max(now);
        self.take_part(ticket, Part::Edited(answer));
    }

    /// Answers another core, or begins an inquiry; whether there was anything to do. The connection that asks is in
    /// its place again: it is among those that are asked about. `figures`: what this core holds.
    #[inline]
    pub(super) fn inquire(&mut self, figures: &dyn Fn() -> NodeFigures) -> bool {
        (!self.questions.is_empty() || !self.asked.is_empty()) && self.inquire_next(figures)
    }

    #[cold]
    fn inquire_next(&mut self, figures: &dyn Fn() -> NodeFigures) -> bool {
        if let Some((from, ticket, question)) = self.questions.pop_front() {
            let part = self.answer(&question, figures);
            self.tell(from, Content::Part { ticket, part });
            return true;
        }
        let Some(inquiry) = self.asked.pop_front() else { return false };
        self.tickets += 1;
        let ticket = self.tickets;
        if let Question::EditUsers(request) = &inquiry.question {
            self.outputs.push_back(Output::EditUsers { ticket, request: request.clone() });
            self.inquiries.insert(ticket, inquiry);
            return true;
        }
        for core in self.other_cores() {
            let question = inquiry.question.clone();
            self.tell(core, Content::Question { ticket, question });
        }
        let own = self.answer(&inquiry.question, figures);
        self.inquiries.insert(ticket, inquiry);
        self.take_part(ticket, own);
        true
    }

    /// Another core's gateway says something.
    pub fn heard(&mut self, from: u16, Message(content): Message, now: Time) {
        self.now = self.now.max(now);
        match content {
            Content::Question { ticket, question } => {
                self.questions.push_back((from, ticket, question));
            }
            Content::Part { ticket, part } => self.take_part(ticket, part),
            Content::Listens(listens) => self.monitors.core_listens(from, listens),
            Content::Heard(lines) => self.show(&lines),
            Content::Tracks(tracks) => self.core_tracks(from, tracks),
            Content::Changed(changes) => self.hear_changes(changes),
            Content::Redirected { source, target, owed } => {
                self.redirected((from, source), target, &owed);
            }
            Content::TargetGone { source, target } => self.target_gone(source, target),
        }
    }

    /// The other cores of this node.
    pub(super) fn other_cores(&self) -> impl Iterator<Item = u16> + use<> {
        let own = self.settings.core;
        (0..self.settings.smp).filter(move |&core| core != own)
    }

    pub(super) fn tell(&mut self, core: u16, content: Content) {
        self.outputs.push_back(Output::Tell { core, message: Message(content) });
    }

    /// One core's answer; the command is answered once all are there.
    fn take_part(&mut self, ticket: u64, part: Part) {
        let inquiry = self.inquiries.get_mut(&ticket).expect("each core answers once");
        let awaited = if matches!(part, Part::Edited(_)) { 1 } else { self.settings.smp };
        inquiry.parts.push(part);
        if inquiry.parts.len() < usize::from(awaited) {
            return;
        }
        let inquiry = self.inquiries.remove(&ticket).expect("looked up just now");
        let Some(mut state) = self.connections.take_out(inquiry.connection) else { return };
        let when = (self.wall_time(), self.now.since(inquiry.began));
        let Inquiry { connection, place, silent, called, parts, compose, question, .. } = inquiry;
        if let Question::Track(_, Some(wish)) = question {
            self.conclude_redirection(&mut state, wish, &parts);
        }
        state.settle(place, silent, |writer| compose(self, parts, writer));
        self.books.settled(&mut state, place, called, when);
        self.connections.put_back(state);
        self.go_on(connection);
    }

    /// This core's part.
    fn answer(&mut self, question: &Question, figures: &dyn Fn() -> NodeFigures) -> Part {
        match question {
            Question::Clients(filter) => Part::Clients(self.lines_of(filter)),
            Question::Kill(filter) => Part::Count(self.kill(filter)),
            Question::Unblock(client, ending) => {
                Part::Count(self.unblock_clients(Some(*client), *ending))
            }
            Question::Pause(pause) => {
                self.pause(*pause);
                Part::Done
            }
            Question::Change(changes) => {
                for &change in changes {
                    self.books.parameters.change(change);
                }
                Part::Done
            }
            Question::Report => Part::Report(Box::new(self.report(&figures()))),
            Question::ForgetStatistics => {
                self.books.statistics.forget(figures().expired_keys);
                Part::Done
            }
            Question::SlowCommands => Part::SlowCommands(self.books.slow_log.commands()),
            Question::ForgetSlowCommands => {
                self.books.slow_log.forget();
                Part::Done
            }
            Question::Latencies => Part::Latencies(self.books.latencies.clone()),
            Question::ForgetLatencies(events) => {
                Part::Latencies(self.books.latencies.forget(events))
            }
            Question::Refusals => Part::Refusals(self.refusals()),
            Question::ForgetRefusals => {
                self.access.guard.borrow_mut().log.clear();
                Part::Done
            }
            Question::ForgetScripts => {
                self.scripting.cache.clear();
                Part::Done
            }
            Question::EditUsers(_) => unreachable!("no core is asked"),
            Question::Track(core, wish) => {
                self.core_tracks(*core, true);
                let target = wish.as_ref().and_then(|wish| wish.target);
                Part::Count(target.is_some_and(|target| self.find_target(target)).into())
            }
        }
    }

    fn report(&self, figures: &NodeFigures) -> Report {
        let clients = || self.connections.iter();
        let watched = || clients().map(|client| client.watched.len()).filter(|&keys| keys > 0);
        let mut statistics = self.books.statistics.clone();
        statistics.expired = figures.expired_keys.saturating_sub(statistics.expired);
        Report {
            statistics,
            figures: *figures,
            peak_bytes: self.peak_bytes,
            clients: clients().filter(|client| !client.is_gone).count(),
            postponed: clients().filter(|client| client.is_blocked()).count(),
            client_bytes: clients().map(Connection::held).sum(),
            longest: (
                clients().map(|client| client.query.len()).max().unwrap_or(0),
                clients().map(|client| client.out.len() + client.unsent).max().unwrap_or(0),
            ),
            watched: (watched().count(), watched().sum()),
            copies: self.count_copies(),
            pubsub: self.pubsub.census(),
            denied: [Reason::Command, Reason::Key, Reason::Channel]
                .map(|reason| self.guard().log.total(reason)),
        }
    }
}

/// What all cores have done and hold.
pub(super) fn sum_of(parts: Vec<Part>) -> Report {
    let reports = parts.into_iter().filter_map(|part| match part {
        Part::Report(report) => Some(*report),
        _ => None,
    });
    let sum = reports.reduce(|mut sum, report| {
        sum.statistics.add(&report.statistics);
        sum.clients += report.clients;
        sum.postponed += report.postponed;
        sum.client_bytes += report.client_bytes;
        sum.figures.add(&report.figures);
        sum.peak_bytes = sum.peak_bytes.max(report.peak_bytes);
        let (query, replies) = report.longest;
        sum.longest = (sum.longest.0.max(query), sum.longest.1.max(replies));
        sum.watched = (sum.watched.0 + report.watched.0, sum.watched.1 + report.watched.1);
        sum.denied = std::array::from_fn(|at| sum.denied[at] + report.denied[at]);
        sum.pubsub.add(report.pubsub);
        sum.copies.add(report.copies);
        sum
    });
    sum.expect("every core reports")
}
