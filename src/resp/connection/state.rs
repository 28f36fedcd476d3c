//! The state of one connection, and the methods with which commands start and reply.

use sunstar_acl::{DEFAULT_USER, Login};
use sunstar_pool::{Part, Pool};

use sunstar_base::{ConnectionId, Micros, Slot, Time};
use sunstar_commands::{Command, Flags, Id};
use sunstar_wire::pubsub::{Batch, Recipients};
use sunstar_wire::resp::{Protocol, Writer};

use super::client::{Auth, Client, ClientModes};
use super::input::Input;
use super::logged_reads::PipelineRetry;
use super::long_reply::{LongReply, SHORT_REPLY_BYTES_MAX};
use super::pending::{DeferredPublish, DeferredReply, Pending, ReplyShape};
use super::pipeline_batch::PipelineBatch;
use super::pool_share::PoolShare;
use super::pop_reply::BlockingState;
use super::prefetch::Prefetch;
use super::replies::{Replies, ReplyMode};
use super::subscriber::Subscriber;
use super::tracking::Tracking;
use crate::node::RedisMode;
use crate::plan::{
    ABORTED_REPLY, AccessMode, BatchRouting, ExecCallState, ExecReply, MultiState, Plan,
    SlotAccess, Traits,
};
use crate::protocol::{
    Args, CallResult, EarlyExit, Failure, Rope, Verdict, split_exec_reply, write_encoded,
    write_failure,
};
use crate::scripts::LibrarySnapshot;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    pub(crate) client: Client,
    pub(crate) auth: Auth,
    pub(crate) client_modes: ClientModes,
    pub(crate) input: Input,
    pub(crate) batch: PipelineBatch,
    pub(crate) replies: Replies,
    pub(crate) multi: MultiState,
    pub(crate) blocking: BlockingState,
    /// Present while the client has `CLIENT TRACKING` on.
    pub(crate) tracking: Option<Box<Tracking>>,
    pub(crate) subscriber: Option<Box<Subscriber>>,
    /// The connection's snapshot of the function libraries, once it has used functions.
    pub(crate) libraries: Option<LibrarySnapshot>,
    /// The data fetched so far for the current command, if that command runs in several passes.
    pub(crate) prefetched_data: Option<Box<Prefetch>>,
    /// The command that the connection is executing, or has executed last.
    pub(crate) last_command: Option<&'static Command>,
    /// Whether the next command is postponed, by `CLIENT PAUSE` or until a prerequisite is available.
    pub(crate) is_next_command_postponed: bool,
    /// No further commands are executed, and the connection closes once all replies are sent.
    pub(crate) is_closing: bool,
    /// The client has disconnected while commands were in flight.
    pub(crate) is_disconnected: bool,
    /// How many bytes of buffered input and of large replies were copied for this connection in this event-loop turn.
    pub(crate) bytes_copied_this_turn: usize,
    pub(crate) pool_share: PoolShare,
}

impl Connection {
    pub(crate) fn new(id: ConnectionId, client: Client, login: Option<Login>, pool: &Pool) -> Self {
        Self {
            id,
            auth: Auth { login, login_wait_start: client.connected_at, awaiting_acl_since: None },
            client,
            client_modes: ClientModes::default(),
            input: Input::default(),
            batch: PipelineBatch::default(),
            replies: Replies::default(),
            multi: MultiState::default(),
            blocking: BlockingState::default(),
            tracking: None,
            subscriber: None,
            libraries: None,
            prefetched_data: None,
            last_command: None,
            is_next_command_postponed: false,
            is_closing: false,
            is_disconnected: false,
            bytes_copied_this_turn: 0,
            pool_share: PoolShare::new(pool),
        }
    }

    pub(crate) const fn command(&self) -> &'static Command {
        self.last_command.expect("a command is being executed")
    }

    /// The mode of the listener that accepted the connection.
    #[inline]
    pub(crate) const fn mode(&self) -> RedisMode {
        self.client.listener.redis_mode
    }

    pub(crate) fn user_name(&self) -> &[u8] {
        self.auth.login.as_ref().map_or(DEFAULT_USER, |login| login.user().name())
    }

    pub(crate) fn audit_identity(&self) -> String {
        let login = self.auth.login.as_ref().expect("administration needs a login");
        login.user_at_address(self.client.address)
    }

    /// Restores the connection's initial state, for `RESET`.
    pub(crate) fn reset(&mut self) {
        (self.replies.protocol, self.replies.client_reply_mode) = (Protocol::Resp2, ReplyMode::On);
        self.client.name.clear();
        self.client_modes = ClientModes::default();
        self.tracking = None;
        self.multi.queued = None;
    }

    /// Roughly how many bytes of memory the connection takes.
    pub(crate) fn memory_usage(&self) -> usize {
        let queued = self.multi.queued.as_ref().map_or(0, |transaction| transaction.size());
        let long = self.input.long_command.as_ref().map_or(0, |long| long.memory_usage());
        let replies = &self.replies;
        let output = replies.out.capacity() + replies.unsent_bytes + replies.chunked_output.len();
        let input = self.input.buffer.capacity().max(self.input.memory_bytes());
        let held_back = replies.held_back_bytes() + self.batch.reads_via_log.memory_usage();
        output + held_back + queued + input + long + self.subscription_bytes()
    }

    /// Marks the client as disconnected. Its commands in flight continue, and their replies are dropped.
    pub(crate) fn mark_disconnected(&mut self) {
        (self.is_disconnected, self.is_closing, self.tracking) = (true, true, None);
        self.multi.running_exec = None;
        self.input.clear();
        self.replies.discard();
    }

    /// Executes nothing more, and closes the connection once the client has its replies.
    pub(crate) fn warn_and_close(&mut self, reason: &str) {
        tracing::warn!(address = %self.client.address, "a client's connection is closed: {reason}");
        self.is_closing = true;
    }

    /// Handles input with no complete command left. If no more input can arrive, marks the connection as closing.
    pub(crate) const fn close_if_input_ended(&mut self) {
        self.is_closing |=
            self.input.has_ended && self.input.backlog.is_empty() && self.batch.in_flight == 0;
    }

    /// Whether the connection's next commands have to wait for anything.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.batch.in_flight > 0
            || self.blocking.cross_group.is_some()
            || self.blocking.feed_reader.is_some()
            || self.is_next_command_postponed
            || self.replies.is_full
            || matches!(self.pool_share.awaited_part, Some(Part::Short))
            || self.awaits_invalidations()
    }

    /// When the client last sent or read anything.
    pub(crate) fn last_progress_at(&self) -> Time {
        self.client.last_active.max(self.replies.client_last_read_output_at)
    }

    /// Whether a blocking command has begun, whether or not it has found nothing yet.
    pub(crate) const fn may_block(&self) -> bool {
        let BlockingState { single_group, cross_group, feed_reader, .. } = &self.blocking;
        single_group.is_some() || cross_group.is_some() || feed_reader.is_some()
    }

    /// Whether the client waits for an element, or its next command is postponed.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_next_command_postponed
            || self.blocking.single_group.is_some()
            || self.awaits_element()
    }

    /// Whether a command that must run alone is in flight.
    pub(crate) const fn runs_exclusive_command(&self) -> bool {
        self.batch.in_flight > 0 && self.batch.used_slots.has_exclusive_command()
    }

    /// Prevents further commands from starting until the one that was just started completes.
    pub(crate) fn make_batch_exclusive(&mut self) {
        self.batch.used_slots.add(AccessMode::Exclusive.into());
    }

    pub(crate) fn all_answered(&self) -> bool {
        self.replies.all_answered()
    }

    /// Whether a command with this slot access may start while the current commands are in flight.
    pub(crate) fn can_start_command_with(&self, access: impl Into<SlotAccess>) -> bool {
        self.batch.can_add(access.into())
    }

    /// Adds a routed command to those in flight; returns `None` if it must wait for them to complete.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(crate) fn try_admit_command(&mut self, plan: Plan, traits: Traits) -> Option<Plan> {
        self.batch.try_admit_command(plan, traits, self.client_modes.read_only)
    }

    /// Aborts the open transaction, if there is one, because one of its commands was rejected.
    pub(crate) fn abort_multi(&mut self) {
        if let Some(transaction) = &mut self.multi.queued {
            transaction.abort();
        }
    }

    /// Answers the current command.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> Verdict {
        self.replies.write(write);
        Verdict::Done
    }

    /// Answers the current command with a reply of any length, in the RESP3 form in which groups store it.
    pub(crate) fn reply_resp3(&mut self, reply: Rope) -> Verdict {
        if reply.len() <= SHORT_REPLY_BYTES_MAX {
            return self.reply(|writer| reply.with_bytes(|reply| write_encoded(reply, writer)));
        }
        self.replies.write_long_reply(LongReply::from_resp3(reply, self.replies.protocol));
        Verdict::Done
    }

    pub(crate) fn reply_ok(&mut self) -> Verdict {
        self.reply(|writer| writer.simple("OK"))
    }

    /// Answers the current command with an error. Unlike a rejection, this counts as executed, and aborts no transaction.
    pub(crate) fn fail(&mut self, error: &str) -> Verdict {
        self.replies.error(error);
        Verdict::Done
    }

    /// Lets the current command wait, or answers it with its failure.
    pub(crate) fn defer_or_fail_command(&mut self, exit: EarlyExit) -> Verdict {
        match exit {
            EarlyExit::Wait => Verdict::Wait,
            EarlyExit::Failed(failure) => self.fail(&failure.to_string()),
            EarlyExit::Answered(status) => status,
        }
    }

    /// Marks the current command as in flight to a group.
    #[inline]
    pub(crate) fn begin_call(
        &mut self,
        command: &'static Command,
        access: SlotAccess,
        reply_shape: ReplyShape,
        start: Time,
    ) -> Pending {
        self.batch.add(access);
        Pending {
            connection: self.id,
            reply_position: self.replies.reserve_reply_position(),
            no_reply: self.replies.client_reply_mode != ReplyMode::On,
            reply_shape,
            command,
            access,
            database: self.client_modes.database,
            command_input_offset: self.input.command_offset,
            is_speculative: self.batch.speculation.is_some(),
            start,
        }
    }

    /// Queues the current command until it can be sent in pipeline order. See [`CommandQueue::push`](super::CommandQueue::push).
    pub(crate) fn enqueue(
        &mut self,
        pending: Pending,
        may_log: bool,
        slot: Slot,
        key: Option<&[u8]>,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Verdict {
        self.batch.routing = BatchRouting::LockKeysFirst;
        self.batch.queue.get_or_insert_default().push(pending, may_log, slot, key, write);
        Verdict::InFlight
    }

    /// Marks the current command as in flight and exclusive, while it waits for other cores or the Pub/Sub broker.
    pub(crate) fn begin_exclusive_command(&mut self, start: Time) -> DeferredReply {
        self.batch.add(AccessMode::Exclusive.into());
        self.defer_reply(start)
    }

    /// Defers the current `PUBLISH` until the other commands in flight are answered.
    pub(crate) fn defer_publish(
        &mut self,
        recipients: Recipients,
        batch: Batch,
        start: Time,
    ) -> Verdict {
        let reply = self.defer_reply(start);
        self.batch.deferred_publishes.push(DeferredPublish { reply, recipients, batch });
        self.batch.in_flight += 1;
        Verdict::InFlight
    }

    fn defer_reply(&mut self, started_at: Time) -> DeferredReply {
        let reply_position = self.replies.reserve_reply_position();
        let no_reply = self.replies.client_reply_mode != ReplyMode::On;
        let command = self.command();
        DeferredReply { connection: self.id, reply_position, no_reply, command, started_at }
    }

    /// Keeps the arguments of the command that was just begun, for the slow log.
    pub(crate) fn save_slow_log_args(&mut self, args: Args<'_>) {
        self.batch.slow_log_args.add(self.replies.last_position(), args);
    }

    /// Whether `command` may be one that a library only tries when it connects, so that its error is no failure.
    pub(crate) fn is_probing(&self, command: &'static Command) -> bool {
        /// How long a library takes for its greeting, at most.
        const GREETING_TIME: Micros = Micros::from_secs(2);
        let only_asks = !command.has(Flags::ADMIN) || command.has(Flags::UNAUDITED);
        let is_greeting = matches!(
            command.container().id,
            Id::Connection(_)
                | Id::Cluster(_)
                | Id::COMMAND
                | Id::INFO
                | Id::MODULE
                | Id::ROLE
                | Id::SENTINEL
        );
        (is_greeting && only_asks && command.id != Id::AUTH || command.id == Id::CONFIG_GET)
            && self.client.last_active.since(self.client.connected_at) <= GREETING_TIME
    }

    /// Completes a command in flight; `write` produces its reply. `silent`: the reply is not sent.
    pub(crate) fn complete(
        &mut self,
        position: u64,
        silent: bool,
        write: impl FnOnce(&mut Writer<'_>),
    ) {
        let Self { batch, replies, .. } = self;
        batch.answer_command(replies, |replies| replies.fill_reserved(position, silent, write));
    }

    /// Whether a speculative read's reply can be used: the read is not abandoned, and its batch is not too large.
    pub(crate) fn wants_speculative_reply(&self, read: &Pending) -> bool {
        !self.replies.is_dropped(read.reply_position)
            && self.batch.has_room_for_speculative_reply(&self.replies)
    }

    /// Ends a read without a reply. It goes back into the input with all later ones, unless it is there already.
    pub(crate) fn abandon_reads_from(&mut self, read: &Pending) {
        if !self.replies.is_dropped(read.reply_position) {
            let count = self.replies.drop_from(read.reply_position);
            self.input.put_back(&self.batch.abandon_reads(read.command_input_offset, count));
        }
        self.complete(read.reply_position, true, |_| {});
    }

    pub(crate) fn complete_with_long_reply(
        &mut self,
        position: u64,
        silent: bool,
        reply: LongReply,
    ) {
        if silent || self.is_disconnected {
            return self.complete(position, true, |_| {});
        }
        self.batch.answer_command(&mut self.replies, |it| it.store_long_reply(position, reply));
    }

    /// Answers a command in flight with a reply of any length, or with no bytes.
    pub(crate) fn complete_with(&mut self, position: u64, silent: bool, reply: Option<ExecReply>) {
        let Some(reply) = reply else { return self.complete(position, silent, |_| {}) };
        match reply {
            ExecReply::Reply(reply) if reply.len() > SHORT_REPLY_BYTES_MAX => {
                let reply = LongReply::from_resp3(reply, self.replies.protocol);
                self.complete_with_long_reply(position, silent, reply);
            }
            reply => self.complete(position, silent, |writer| match reply {
                ExecReply::ArrayHeader(count) => writer.array(count),
                ExecReply::Reply(reply) => reply.with_bytes(|reply| write_encoded(reply, writer)),
                ExecReply::Aborted => writer.null_array(),
                ExecReply::Error(failure) => write_failure(&failure, writer),
            }),
        }
    }

    /// Saves a new batch's raw commands if it has only reads, so that they can be abandoned, or if its reads go through
    /// the Raft log, so that it can be retried without that.
    pub(crate) fn save_batch_for_retry(&mut self, raw_commands: &[u8]) {
        let PipelineBatch { in_flight, ref used_slots, .. } = self.batch;
        if in_flight > 0 && used_slots.command_count(AccessMode::Read) == in_flight {
            self.batch.raw_reads.extend_from_slice(raw_commands);
        } else if in_flight > 0 && used_slots.command_count(AccessMode::ReadViaLog) > 0 {
            let raw_commands = raw_commands.to_vec();
            let maybe_executed = Vec::with_capacity(in_flight);
            let retry = PipelineRetry { raw_commands, maybe_executed, ..PipelineRetry::default() };
            self.batch.reads_via_log.retry_state = Some(Box::new(retry));
        }
    }

    /// Whether the connection's blocking command has found no element, and waits for one.
    pub(crate) fn awaits_element(&self) -> bool {
        self.blocking.single_group.as_ref().is_some_and(|it| it.has_blocked)
            || self.blocking.cross_group.as_ref().is_some_and(|it| it.has_blocked)
            || self.blocking.feed_reader.as_ref().is_some_and(|it| it.has_blocked.get())
    }

    /// Converts the outcome of a command's or transaction's single call into a reply of this `shape`.
    pub(crate) fn outcome_to_reply(&mut self, shape: ReplyShape, outcome: CallResult) -> ExecReply {
        match (shape, outcome) {
            (ReplyShape::PartOfExecReplies, outcome) => {
                self.store_exec_replies(outcome.map(|it| split_exec_reply(&it)))
            }
            (ReplyShape::Transaction, Ok(reply)) if *reply == *ABORTED_REPLY => ExecReply::Aborted,
            (_, Ok(reply)) => ExecReply::Reply(reply.into()),
            (_, Err(failure)) => ExecReply::Error(failure),
        }
    }

    /// Stores the group's replies for an `EXEC` that is answered incrementally, and returns the next part of its reply.
    pub(crate) fn store_exec_replies(
        &mut self,
        outcome: Result<Option<Vec<Rope>>, Failure>,
    ) -> ExecReply {
        // There is no `EXEC` state if the client has disconnected, or if the call failed before it was sent.
        let Some(exec) = &mut self.multi.running_exec else {
            return outcome.map_or_else(ExecReply::Error, |_| ExecReply::Aborted);
        };
        let mut replies = match outcome {
            Ok(Some(replies)) => replies.into_iter(),
            Ok(None) => {
                self.multi.running_exec = None;
                return ExecReply::Aborted;
            }
            Err(error) if exec.may_abort => {
                self.multi.running_exec = None;
                return ExecReply::Error(error);
            }
            Err(error) => {
                exec.answered_count += 1;
                exec.key_commands_call = ExecCallState::Failed(error.clone());
                return ExecReply::Error(error);
            }
        };
        if std::mem::take(&mut exec.may_abort) {
            exec.key_commands_call = ExecCallState::Executed(replies);
            return ExecReply::ArrayHeader(exec.command_count);
        }
        exec.answered_count += 1;
        let first = replies.next().unwrap_or_default();
        exec.key_commands_call = ExecCallState::Executed(replies);
        ExecReply::Reply(first)
    }
}
