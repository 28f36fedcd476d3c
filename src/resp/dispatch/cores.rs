//! Asks the node's other cores, and answers them.

use sunstar_acl::{EditAnswer, Reason};
use sunstar_base::Time;

use crate::commands::answer_about_clients;
use crate::connection::Connection;
use crate::context::{Content, Message, Output, Part, Question};
use crate::gateway::Gateway;
use crate::node::NodeFigures;
use crate::node_wide::Inquiry;
use crate::stats::{BlockingCounts, Report};
use crate::tracking::target_gone;

impl Gateway {
    /// Takes the answer to [`Output::EditUsers`](crate::Output::EditUsers).
    pub fn users_edited(&mut self, ticket: u64, answer: EditAnswer, now: Time) {
        self.cx.advance(now);
        self.take_part(ticket, Part::Edited(answer));
    }

    /// Takes the result of an [`Output::Export`](crate::Output::Export). An error says why nothing of the file was sent.
    pub fn exported(&mut self, ticket: u64, result: Result<(), String>, now: Time) {
        self.cx.advance(now);
        self.take_part(ticket, Part::Exported(result));
    }

    /// Answers another core's question, or begins an inquiry. It runs between commands, so that the connection that asks
    /// is back among those that are asked about. `figures` returns this core's figures.
    #[cold]
    pub(super) fn inquire(&mut self, figures: &dyn Fn() -> NodeFigures) {
        if let Some((from, ticket, question)) = self.inquiries.questions.pop_front() {
            let part = self.answer(&question, figures);
            self.cx.send_to(from, Content::Part { ticket, part });
        } else if let Some((ticket, question)) = self.inquiries.send_next(&mut self.cx) {
            let own = self.answer(&question, figures);
            self.take_part(ticket, own);
        }
    }

    /// Takes a message from the gateway of the core `from`.
    pub fn heard(&mut self, from: u16, Message(content): Message, now: Time) {
        self.cx.advance(now);
        match content {
            Content::Question { ticket, question } => {
                self.inquiries.questions.push_back((from, ticket, question));
            }
            Content::Part { ticket, part } => self.take_part(ticket, part),
            Content::Listens(listens) => self.monitors.core_listens(from, listens),
            Content::Heard(lines) => self.monitors.show(&mut self.cx, &lines),
            Content::Tracks(tracks) => self.tracker.core_tracks(&mut self.cx, from, tracks),
            Content::Changed(changes) => self.tracker.hear_changes(changes),
            Content::Barrier(number) => self.cx.send_to(from, Content::BarrierPassed(number)),
            Content::BarrierPassed(number) => self.barriers.caught_up(number),
            Content::Redirected { source, target, owed } => {
                self.tracker.redirected(&mut self.cx, from, source, target, &owed);
            }
            Content::TargetGone { source, target } => target_gone(&mut self.cx, source, target),
        }
    }

    /// Takes one core's answer to an inquiry, and answers the command once all are there.
    fn take_part(&mut self, ticket: u64, part: Part) {
        let Some(inquiry) = self.inquiries.add_part(ticket, part, self.cx.settings.smp) else {
            return;
        };
        let Inquiry { awaited, question, then, mut parts, merged, compose } = inquiry;
        if let (Some(next), [Part::Edited(Ok(_))]) = (then, &parts[..]) {
            return self.inquiries.ask(awaited, next, compose);
        }
        if let Question::Track(_, Some(options)) = question {
            self.tracker.conclude_redirection(&mut self.cx, awaited.connection, options, &parts);
        }
        parts.extend(merged.map(Part::Cluster));
        self.cx.conclude(&awaited, |cx, writer| compose(cx, parts, writer));
    }

    /// Answers a question, or carries out an order, for this core.
    fn answer(&mut self, question: &Question, figures: &dyn Fn() -> NodeFigures) -> Part {
        let cx = &mut self.cx;
        match question {
            Question::Clients(_) | Question::Kill(_) | Question::Unblock(..) => {
                return Part::Clients(answer_about_clients(self, question));
            }
            Question::Report => return Part::Report(Box::new(self.report(&figures()))),
            Question::SlowCommands => {
                return Part::SlowCommands(cx.stats.slow_log.commands.clone());
            }
            Question::Latencies => return Part::Latencies(cx.stats.latencies.clone()),
            Question::ForgetLatencies(events) => {
                return Part::Latencies(cx.stats.latencies.forget(events));
            }
            Question::Refusals => return Part::Refusals(self.access.refusals(cx)),
            Question::Track(core, options) => {
                self.tracker.core_tracks(cx, *core, true);
                let target = options.as_ref().and_then(|options| options.target);
                return Part::Found(target.is_some_and(|id| self.tracker.find_target(cx, id)));
            }
            Question::Pause(pause) => cx.set_pause(*pause),
            Question::Change(changes) => {
                for &change in changes {
                    cx.change_parameter(change);
                }
                self.access.limit_refusals(cx);
            }
            Question::ForgetStatistics => cx.stats.statistics.forget(&figures()),
            Question::ForgetSlowCommands => cx.stats.slow_log.commands.clear(),
            Question::ForgetRefusals => self.access.guard.borrow_mut().log.clear(),
            Question::ForgetScripts => self.scripts.cache.clear(),
            Question::Purge => cx.outbox.emit(Output::Purge),
            Question::EditUsers(_) | Question::Export(_) => unreachable!("no core is asked"),
        }
        Part::Done
    }

    fn report(&self, figures: &NodeFigures) -> Report {
        let clients = || self.cx.connections.iter();
        let watched =
            || clients().map(|client| client.multi.watched.len()).filter(|&keys| keys > 0);
        let mut statistics = self.cx.stats.statistics.clone();
        statistics.expired = figures.expired_keys.saturating_sub(statistics.expired);
        statistics.evicted = figures.evicted_keys.saturating_sub(statistics.evicted);
        let mut blocking = BlockingCounts::default();
        for client in clients().filter(|client| !client.is_gone) {
            let watchers = client.waiting.across.iter().flat_map(|it| &it.watchers);
            let calls = watchers.filter(|it| !it.positions.is_empty()).map(|it| &it.command);
            for call in calls.chain(client.waiting.blocked.iter().map(|it| &it.wait.command)) {
                blocking.count(client.modes.database, call);
            }
        }
        Report {
            blocking,
            statistics,
            figures: *figures,
            peak_bytes: self.cx.stats.peak_bytes,
            clients: clients().filter(|client| !client.is_gone).count(),
            postponed: clients().filter(|client| client.is_blocked()).count(),
            client_bytes: clients().map(Connection::held).sum(),
            longest: (
                clients().map(|client| client.input.ahead()).max().unwrap_or(0),
                clients().map(|client| client.replies.untaken()).max().unwrap_or(0),
            ),
            watched: (watched().count(), watched().sum()),
            copies: self.tracker.counts(&self.cx),
            pubsub: self.pubsub.counts(),
            scripts: [0; 3],
            denied: [Reason::Command, Reason::Key, Reason::Channel]
                .map(|reason| self.access.guard().log.total(reason)),
        }
    }
}
