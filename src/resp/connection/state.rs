//! One connection, and what a command may do with it.

use sunstar_acl::{DEFAULT_USER, Login};

use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_commands::Command;
use sunstar_wire::pubsub::{Audience, Batch};
use sunstar_wire::resp::{Protocol, Writer};

use super::burst::Burst;
use super::client::{Auth, Client, Modes};
use super::input::{Input, SHORT_MAX};
use super::logged_reads::Fallback;
use super::long_reply::{AT_ONCE_MAX, LongReply};
use super::pending::{Awaited, HeldMessage, Pending, Shape};
use super::popped::Waiting;
use super::prefetch::Prefetch;
use super::replies::{Replies, ReplyMode};
use super::subscriber::Subscriber;
use super::tracking::Tracking;
use crate::node::Mode;
use crate::plan::{ABORTED, Company, ExecCall, ExecReply, Multi, Plan, Reach, Traits, Way};
use crate::protocol::{
    Answered, Args, Failure, Rope, Unresolved, Verdict, elements_in, write_encoded, write_failure,
};
use crate::scripts::KnownLibraries;

/// The smallest change, in bytes, of a connection's memory that is reported to the driver.
const HELD_STEP: usize = 16 << 10;

/// One client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    pub(crate) client: Client,
    pub(crate) auth: Auth,
    pub(crate) modes: Modes,
    pub(crate) input: Input,
    pub(crate) burst: Burst,
    pub(crate) replies: Replies,
    pub(crate) multi: Multi,
    pub(crate) waiting: Waiting,
    /// Present while the client has `CLIENT TRACKING` on.
    pub(crate) tracking: Option<Box<Tracking>>,
    pub(crate) subscriber: Option<Box<Subscriber>>,
    /// The function libraries as the connection knows them, once it has used functions.
    pub(crate) libraries: Option<KnownLibraries>,
    /// What was fetched for the current command so far, if it is executed more than once.
    pub(crate) prefetch: Option<Box<Prefetch>>,
    /// The command that the connection is executing, or has executed last.
    pub(crate) last: Option<&'static Command>,
    /// The connection's next command is postponed, by `CLIENT PAUSE` or until something that it needs has come.
    pub(crate) is_postponed: bool,
    /// Nothing is executed any more, and the connection is closed once all is answered.
    pub(crate) is_closing: bool,
    /// The client has left while commands were in flight.
    pub(crate) is_gone: bool,
    /// How many bytes of the connection's backlog and withheld output were copied in this turn.
    pub(crate) moved_bytes: usize,
    /// The connection's memory in bytes, as it was last reported to the driver.
    reported_held: usize,
}

impl Connection {
    pub(crate) fn new(id: ConnectionId, client: Client, login: Option<Login>) -> Self {
        Self {
            id,
            auth: Auth { login, reset_at: client.since, blocked_since: None },
            client,
            modes: Modes::default(),
            input: Input::default(),
            burst: Burst::default(),
            replies: Replies::default(),
            multi: Multi::default(),
            waiting: Waiting::default(),
            tracking: None,
            subscriber: None,
            libraries: None,
            prefetch: None,
            last: None,
            is_postponed: false,
            is_closing: false,
            is_gone: false,
            moved_bytes: 0,
            reported_held: 0,
        }
    }

    /// The command that is being executed.
    pub(crate) const fn called(&self) -> &'static Command {
        self.last.expect("a command is being executed")
    }

    /// The mode of the listener that accepted the connection.
    #[inline]
    pub(crate) const fn mode(&self) -> Mode {
        self.client.listener.mode
    }

    pub(crate) fn user_name(&self) -> &[u8] {
        self.auth.login.as_ref().map_or(DEFAULT_USER, |login| login.user().name())
    }

    /// The connection's user and address, for the audit log.
    pub(crate) fn author(&self) -> String {
        self.auth.login.as_ref().expect("administration needs a login").author(self.client.address)
    }

    /// Restores what every connection begins with, for `RESET`.
    pub(crate) fn reset(&mut self) {
        (self.replies.protocol, self.replies.mode) = (Protocol::Resp2, ReplyMode::On);
        self.client.name.clear();
        self.modes = Modes::default();
        self.tracking = None;
        self.multi.queued = None;
    }

    /// Roughly how many bytes of memory the connection takes.
    pub(crate) fn held(&self) -> usize {
        let queued = self.multi.queued.as_ref().map_or(0, |transaction| transaction.held());
        let long = self.input.long.as_ref().map_or(0, |long| long.held());
        let output =
            self.replies.out.capacity() + self.replies.unsent + self.replies.withheld.len();
        output + self.held_beside() + (queued + self.input.ahead()).saturating_sub(SHORT_MAX) + long
    }

    /// Bytes of commands, and of replies that wait for their turn, as far as the budget does not count them.
    fn held_beside(&self) -> usize {
        let queued = self.multi.queued.as_ref().map_or(0, |it| it.held().min(SHORT_MAX));
        let subscriptions = self.subscriber.as_ref().map_or(0, |own| own.bytes);
        let commands = self.input.query.capacity() + queued + self.burst.logged_reads.held();
        commands + self.replies.held() + subscriptions
    }

    /// The connection's memory in bytes beside the socket's, if it has changed by [`HELD_STEP`] since the last report.
    pub(crate) fn take_held(&mut self) -> Option<usize> {
        let held = self.held_beside();
        if held.abs_diff(self.reported_held) < HELD_STEP {
            return None;
        }
        self.reported_held = held;
        Some(held)
    }

    /// Notes that the client is gone. Its commands in flight go on, and their replies are dropped.
    pub(crate) fn leave(&mut self) {
        (self.is_gone, self.is_closing, self.tracking) = (true, true, None);
        self.multi.exec = None;
        self.input.clear();
        self.replies.discard();
    }

    /// Executes nothing more, and closes the connection once the client has its replies.
    pub(crate) fn hang_up(&mut self, why: &str) {
        tracing::warn!(address = %self.client.address, "a client's connection is closed: {why}");
        self.is_closing = true;
    }

    /// Notes that no whole command is left. If none can come either, the connection is to be closed.
    pub(crate) const fn run_dry(&mut self) {
        self.is_closing |=
            self.input.has_ended && self.input.backlog.is_empty() && self.burst.in_flight == 0;
    }

    /// Whether the connection's next commands have to wait for anything.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.burst.in_flight > 0
            || self.waiting.across.is_some()
            || self.is_postponed
            || self.replies.is_full
            || self.is_at_barrier()
    }

    /// Whether the client waits for an element, or its next command is postponed.
    pub(crate) const fn is_blocked(&self) -> bool {
        self.is_postponed
            || self.waiting.blocked.is_some()
            || matches!(&self.waiting.across, Some(it) if it.has_waited)
    }

    /// Whether an exclusive command is in flight.
    pub(crate) const fn is_exclusive(&self) -> bool {
        self.burst.in_flight > 0 && self.burst.reached.is_exclusive()
    }

    /// Lets no command join the one that was just begun.
    pub(crate) fn make_exclusive(&mut self) {
        self.burst.reached.add(Way::Exclusive.into());
    }

    /// Whether every command has its reply.
    pub(crate) fn is_settled(&self) -> bool {
        self.replies.is_settled()
    }

    /// Whether a command with this reach may join those in flight.
    pub(crate) fn takes(&self, reach: impl Into<Reach>) -> bool {
        self.burst.takes(reach.into())
    }

    /// Lets planned work join the commands in flight; `None` if it has to wait for their outcomes.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(crate) fn admit(&mut self, plan: Plan, traits: Traits) -> Option<Plan> {
        self.burst.admit(plan, traits, self.modes.read_only)
    }

    /// Aborts the open transaction, if there is one, because one of its commands was rejected.
    pub(crate) fn spoil(&mut self) {
        if let Some(transaction) = &mut self.multi.queued {
            transaction.spoil();
        }
    }

    /// Answers the current command.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> Verdict {
        self.replies.write(write);
        Verdict::Done
    }

    /// Answers the current command with a reply of any length, in the RESP3 form in which groups store it.
    pub(crate) fn reply_stored(&mut self, reply: Rope) -> Verdict {
        if reply.len() <= AT_ONCE_MAX {
            return self.reply(|writer| reply.with_flat(|reply| write_encoded(reply, writer)));
        }
        self.replies.write_long(LongReply::stored(reply, self.replies.protocol));
        Verdict::Done
    }

    /// Answers the current command with `+OK`.
    pub(crate) fn ok(&mut self) -> Verdict {
        self.reply(|writer| writer.simple("OK"))
    }

    /// Answers the current command with an error. Unlike a rejection, this counts as executed, and aborts no transaction.
    pub(crate) fn fail(&mut self, error: &str) -> Verdict {
        self.replies.error(error);
        Verdict::Done
    }

    /// Lets the current command wait, or answers it with its failure.
    pub(crate) fn give_up(&mut self, unresolved: Unresolved) -> Verdict {
        match unresolved {
            Unresolved::Wait => Verdict::Wait,
            Unresolved::Failed(failure) => self.fail(&failure.to_string()),
            Unresolved::Answered(verdict) => verdict,
        }
    }

    /// Adds the current command to the burst, and returns the place of its reply.
    #[inline]
    fn begin(&mut self, reach: impl Into<Reach>) -> u64 {
        self.burst.add(reach.into());
        self.replies.reserve()
    }

    /// Adds the current command to the burst, as one that a group executes.
    #[inline]
    pub(crate) fn begin_call(
        &mut self,
        command: &'static Command,
        reach: Reach,
        shape: Shape,
        began: Time,
    ) -> Pending {
        let (place, silent) = (self.begin(reach), self.replies.mode != ReplyMode::On);
        let (connection, offset) = (self.id, self.input.command_offset);
        let database = self.modes.database;
        Pending { connection, place, silent, shape, command, reach, database, offset, began }
    }

    /// Adds the command that was just begun to a locked batch. See [`Queue::push`](super::Queue::push).
    pub(crate) fn enqueue(
        &mut self,
        pending: Pending,
        may_log: bool,
        slot: Slot,
        key: Option<&[u8]>,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Verdict {
        self.burst.company = Company::Locked;
        self.burst.queue.get_or_insert_default().push(pending, may_log, slot, key, write);
        Verdict::Begun
    }

    /// Adds the current command to the burst as an exclusive one, which waits for other cores or the broker.
    pub(crate) fn begin_alone(&mut self, began: Time) -> Awaited {
        self.burst.add(Way::Exclusive.into());
        self.await_reply(began)
    }

    /// Adds the current command to the burst, as a message that is published when the rest of the burst has its replies.
    pub(crate) fn hold_message(
        &mut self,
        audience: Audience,
        batch: Batch,
        began: Time,
    ) -> Verdict {
        let awaited = self.await_reply(began);
        self.burst.messages.push(HeldMessage { awaited, audience, batch });
        self.burst.in_flight += 1;
        Verdict::Begun
    }

    fn await_reply(&mut self, began: Time) -> Awaited {
        let (place, silent) = (self.replies.reserve(), self.replies.mode != ReplyMode::On);
        Awaited { connection: self.id, place, silent, called: self.called(), began }
    }

    /// Keeps the arguments of the command that was just begun, for the slow log.
    pub(crate) fn note(&mut self, called: &'static Command, args: Args<'_>) {
        self.burst.notes.add(self.replies.last_place(), called.id, args);
    }

    /// Answers a command in flight with what `write` writes. `silent`: the reply is not sent.
    pub(crate) fn settle(&mut self, place: u64, silent: bool, write: impl FnOnce(&mut Writer<'_>)) {
        self.burst.settle(&mut self.replies, |replies| replies.fill(place, silent, write));
    }

    /// Answers a command in flight with a long reply.
    pub(crate) fn settle_long(&mut self, place: u64, silent: bool, reply: LongReply) {
        if silent || self.is_gone {
            return self.settle(place, true, |_| {});
        }
        self.burst.settle(&mut self.replies, |replies| replies.fill_long(place, reply));
    }

    /// Answers a command in flight with a reply of any length, or with no bytes.
    pub(crate) fn settle_with(&mut self, place: u64, silent: bool, reply: Option<ExecReply>) {
        let Some(reply) = reply else { return self.settle(place, silent, |_| {}) };
        match reply {
            ExecReply::Reply(reply) if reply.len() > AT_ONCE_MAX => {
                self.settle_long(place, silent, LongReply::stored(reply, self.replies.protocol));
            }
            reply => self.settle(place, silent, |writer| match reply {
                ExecReply::Count(count) => writer.array(count),
                ExecReply::Reply(reply) => reply.with_flat(|reply| write_encoded(reply, writer)),
                ExecReply::Nothing => writer.null_array(),
                ExecReply::Error(failure) => write_failure(&failure, writer),
            }),
        }
    }

    /// Keeps the bytes of the burst that has just begun, if it has logged reads.
    pub(crate) fn keep_for_fallback(&mut self, bytes: &[u8]) {
        if self.burst.in_flight > 0 && self.burst.reached.count(Way::LoggedRead) > 0 {
            let (bytes, executed) = (bytes.to_vec(), Vec::with_capacity(self.burst.in_flight));
            self.burst.logged_reads.fallback =
                Some(Box::new(Fallback { bytes, executed, ..Fallback::default() }));
        }
    }

    /// Whether the connection's blocking command has found no element, and waits for one.
    pub(crate) fn awaits_element(&self) -> bool {
        self.waiting.blocked.as_ref().is_some_and(|it| it.has_waited)
            || self.waiting.across.as_ref().is_some_and(|it| it.has_waited)
    }

    /// Makes the reply of this `shape` from the outcome of a command's or a transaction's one call.
    pub(crate) fn reply_to(&mut self, shape: Shape, outcome: Answered) -> ExecReply {
        match (shape, outcome) {
            (Shape::Queued, outcome) => self.learn_replies(outcome.map(|it| elements_in(&it))),
            (Shape::Transaction, Ok(reply)) if *reply == *ABORTED => ExecReply::Nothing,
            (_, Ok(reply)) => ExecReply::Reply(reply.into()),
            (_, Err(failure)) => ExecReply::Error(failure),
        }
    }

    /// Takes the outcome of the call of an `EXEC` that is answered piece by piece, and returns the next piece.
    pub(crate) fn learn_replies(
        &mut self,
        outcome: Result<Option<Vec<Rope>>, Failure>,
    ) -> ExecReply {
        // Nothing is left of the transaction if its client has gone, or if its call has failed before it was sent.
        let Some(exec) = &mut self.multi.exec else {
            return outcome.map_or_else(ExecReply::Error, |_| ExecReply::Nothing);
        };
        let mut replies = match outcome {
            Ok(Some(replies)) => replies.into_iter(),
            Ok(None) => {
                self.multi.exec = None;
                return ExecReply::Nothing;
            }
            Err(error) if exec.is_in_doubt => {
                self.multi.exec = None;
                return ExecReply::Error(error);
            }
            Err(error) => {
                exec.place += 1;
                exec.calls = ExecCall::Failed(error.clone());
                return ExecReply::Error(error);
            }
        };
        if std::mem::take(&mut exec.is_in_doubt) {
            exec.calls = ExecCall::Answered(replies);
            return ExecReply::Count(exec.count);
        }
        exec.place += 1;
        let first = replies.next().unwrap_or_default();
        exec.calls = ExecCall::Answered(replies);
        ExecReply::Reply(first)
    }
}
