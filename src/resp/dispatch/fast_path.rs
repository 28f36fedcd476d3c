//! The *fast path*, for a batch of nothing but plain reads of one group.
//!
//! ```text
//!  input ─▶ first read: admission, planner ─▶ all reads ─▶ a frame ─▶ read round, store ─▶ the reply's buffer
//!    ▲                                                                       │
//!    └──────────────── from the first answer that is no plain reply ◀────────┘
//! ```
//!
//! Only the later reads' arguments and permissions are checked. For the rest they share the first one's admission, its plan and
//! its place among the replies. No read has a ticket or an outcome in the client core, which only carries the frame
//! if another node leads. So nothing here is retried: a read that gets no plain reply goes back into the input with all later ones, and takes the general path. A
//! read has no effect, so the client cannot tell.

use sunstar_base::call::push_argument;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::scope::Scope;
use sunstar_base::{GroupId, Micros, Slot, Time};
use sunstar_commands::{Command, Flags, Id};
use sunstar_pool::Part;
use sunstar_wire::client::{Answer, Outcome, ReplyView, Status};
use sunstar_wire::resp::{ParseStep, RequestParser, Writer};

use super::abandoning::is_repeatable;
use crate::commands::{ExecutionMode, execution_mode};
use crate::connection::{Connection, LoggedArgs, Pending};
use crate::context::{FastBatch, FastRead, Offer, Target, push_scope_and_name};
use crate::gateway::Gateway;
use crate::plan::{AccessMode, reads_all_slots};
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, KeyError, keys};
use crate::stats::Timing;

/// A frame is given up after this fraction of a command's timeout, which only begins on the general path.
const TIMEOUT_DIVISOR: u64 = 8;

/// The most input that a batch on the fast path may have. Copying more would cost more than the general path does.
const INPUT_BYTES_MAX: usize = 256 << 10;

/// The reads that have routes of their own, or whose reply depends on whether it can be fetched in pieces.
const SPECIAL_READS: Flags = Flags::BLOCKING.union(Flags::KEY_PATTERNS);

impl Gateway {
    /// Lets the commands in `input` take the fast path if they qualify and the planner agrees. The first is parsed already: it
    /// has the arguments `first`, and ends at `first_end`.
    #[inline]
    pub(super) fn offer_fast_path(
        &mut self,
        state: &mut Connection,
        first: Args<'_>,
        first_end: usize,
        input: &[u8],
    ) {
        let Some(command) = plain_read(state.last_command, first) else { return };
        // Only the general path keeps the room that a repeated read has reserved for its reply.
        let is_open = !std::mem::take(&mut state.batch.has_left_fast_path)
            && self.cx.fast_path.is_enabled
            && state.pool_share.awaited_reply_bytes == 0
            && !state.client_modes.no_touch
            && input.len() <= INPUT_BYTES_MAX
            && self.cx.group_outages.is_empty()
            && self.cx.postponed_clients.active_client_pause.is_none()
            && state.input.moved_error_by_slot.is_empty()
            && is_repeatable(state, &self.monitors);
        if is_open {
            let mut offer = std::mem::take(&mut self.cx.fast_path.offer);
            offer.clear();
            self.cx.fast_path.offered_target =
                self.gather_reads(state, &mut offer, (command, first, first_end), input);
            self.cx.fast_path.offer = offer;
        }
    }

    /// Puts the reads of `input` into `offer`, and returns their target if the fast path can take them all.
    fn gather_reads(
        &self,
        state: &Connection,
        offer: &mut Offer,
        (mut command, first, mut end): (&'static Command, Args<'_>, usize),
        input: &[u8],
    ) -> Option<Target> {
        let (view, needs_check) = (&self.cx.topology, !self.acl.needs_no_check(state));
        let database = state.client_modes.database;
        let Offer { reads, calls, parser } = offer;
        let mut add = |command: &'static Command, args: Args<'_>, input_end| {
            let is_glance = reads_all_slots(command);
            let ((key, slot), is_across) = match keys::command_key_and_slot(command, args) {
                _ if is_glance => {
                    let is_allowed = self.router.plan_context(&self.cx, state).allows_glances();
                    (is_allowed.then(Default::default)?, true)
                }
                Ok(found) => (found?, false),
                Err(KeyError::CrossSlot) => (self.key_of_one_group(state, command, args)?, true),
                Err(KeyError::TooLong(_)) => return None,
            };
            let is_get =
                command.id == Id::GET && database == 0 && (1..=KEY_MAX).contains(&key.len());
            if is_get {
                calls.extend_from_slice(key);
            } else {
                let name = if is_glance { Id::CALL_GLANCE.command() } else { command };
                push_scope_and_name(Scope { database, is_across }, name, calls);
                args.iter_from(usize::from(!is_glance)).for_each(|it| push_argument(calls, it));
            }
            reads.push(FastRead { command, slot, is_get, input_end, call_end: calls.len() });
            state.batch.fits_fast_path(reads.len()).then_some(slot)
        };
        let group = view.group_of(add(command, first, end)?);
        let is_local = view.leader(group)? == view.node;
        let target = if is_local { Target::Local(group) } else { Target::Remote(group) };
        while end < input.len() {
            let step = parser.step(&input[end..], &IN_PLACE_PARSER_LIMITS);
            let Ok(ParseStep::Command(length)) = step else {
                *parser = RequestParser::default();
                break;
            };
            let args = Args::new(parser, &input[end..]);
            end += length;
            let Some(next) = args.get(0).and_then(|_| plain_read(Some(command), args)) else {
                // What follows waits for the reads. That costs no further round only if it ends the input, and needs no group.
                let last = Command::for_client(args.get(0)?).filter(|_| end == input.len())?;
                matches!(last.id, Id::Connection(_)).then_some(())?;
                break;
            };
            command = next;
            let slot: Slot = add(command, args, end)?;
            if !self.cx.is_single_group && view.group_of(slot) != group
                || needs_check && !self.acl.permits(state, command, args)
            {
                return None;
            }
        }
        // A reply that exceeds a frame costs a second round here. A lone read that may have one gains too little for that.
        let gains = offer.reads.len() > 1 || command.has(Flags::FAST) || reads_all_slots(command);
        (gains && self.cx.fast_path.has_room(target, offer, &self.cx.calls.client))
            .then_some(target)
    }

    /// Returns the first key and slot of a read of several slots, if the client may combine them and one group has them all.
    /// A group that no longer has them answers with an error, which sends the read on the general path.
    #[inline(never)]
    fn key_of_one_group<'a>(
        &self,
        state: &Connection,
        command: &Command,
        args: Args<'a>,
    ) -> Option<(&'a [u8], Slot)> {
        let mut keys = keys::command_keys(command, args).map(|key| (key, Slot::of_key(key)));
        let (first, view) = (keys.next()?, &self.cx.topology);
        let group = view.group_of(first.1);
        let is_in_group = self.cx.is_single_group || keys.all(|it| view.group_of(it.1) == group);
        (is_in_group && state.mode().proxies()).then_some(first)
    }

    /// Stages the offered reads, of which the `first` is admitted. Returns the bytes of their input.
    pub(super) fn take_fast_path(&mut self, state: &mut Connection, first: Pending) -> usize {
        let reads = &self.cx.fast_path.offer.reads;
        for read in &reads[1..] {
            state.batch.add(AccessMode::Read.on_slot(read.slot));
        }
        let &FastRead { command, input_end, .. } = reads.last().expect("the first is there");
        state.last_command = Some(command);
        self.cx.fast_path.stage_offer(first, &mut self.cx.calls.client, self.cx.now);
        input_end
    }

    /// Answers the batches of a frame that took the fast path.
    pub(crate) fn on_fast_frame_reply(&mut self, request_id: u64, reply: &ReplyView<'_>) {
        let is_answered = reply.head.outcome == Outcome::Ok;
        self.end_fast_frame(request_id, reply.answers().filter(|_| is_answered));
    }

    /// Returns when the oldest frame on the fast path is given up.
    pub(super) fn fast_path_deadline(&self) -> Option<Time> {
        let (_, sent_at) = self.cx.fast_path.oldest()?;
        Some(sent_at + Micros(self.cx.settings.command_timeout.0 / TIMEOUT_DIVISOR))
    }

    /// Sends the reads of the frames that are overdue on the general path.
    pub(super) fn give_up_fast_frames(&mut self) {
        while self.fast_path_deadline().is_some_and(|at| at <= self.cx.now)
            && let Some((request_id, _)) = self.cx.fast_path.oldest()
        {
            self.end_fast_frame(request_id, std::iter::empty());
        }
    }

    fn end_fast_frame<'a>(
        &mut self,
        request_id: u64,
        mut answers: impl Iterator<Item = (Answer, &'a [u8])>,
    ) {
        let Some(frame) = self.cx.fast_path.take_answered(request_id) else { return };
        let mut later = &frame.reads[..];
        for &FastBatch { first, count } in &frame.batches {
            let reads = later.split_off(..count).expect("each batch has its reads");
            let mut own = answers.by_ref().take(count);
            self.end_fast_batch(&first, reads, &mut own);
            own.for_each(drop);
        }
        self.cx.fast_path.recycle(frame);
    }

    /// Writes a batch's replies as far as `answers` are plain and fit the pool, and puts the other reads back.
    fn end_fast_batch<'a>(
        &mut self,
        first: &Pending,
        reads: &[FastRead],
        answers: impl Iterator<Item = (Answer, &'a [u8])>,
    ) {
        let cx = &mut self.cx;
        let timing = Timing { end: cx.wall_time(), elapsed: cx.now.since(first.start) };
        let Some(state) = cx.connections.get_mut(first.connection) else { return };
        let bytes_max =
            if cx.pool.is_tight(Part::Short) { cx.pool.own_bytes() } else { usize::MAX };
        let commands = state.batch.end_all_reads_but_first();
        if state.replies.out.capacity() == 0 {
            state.replies.out = cx.outbox.spare_buffers.pop().unwrap_or_default();
        }
        let (mut answered_count, statistics) = (0, &mut cx.stats.statistics);
        let client = &mut cx.calls.client;
        let mut write =
            |writer: &mut Writer<'_>, read: &FastRead, (answer, value): (Answer, &[u8])| {
                match answer.status {
                    _ if value.len() > bytes_max => return false,
                    Status::Ok if read.is_get => writer.bulk(value),
                    Status::NotFound if read.is_get => writer.null(),
                    // An error may come from a limit that the general path does not have.
                    Status::Ok if value.first() != Some(&b'-') && writer.resp3(value).is_ok() => {}
                    Status::WrongSlot => {
                        if let Ok(target) = answer.number.try_into() {
                            client.follow_redirect(read.slot, GroupId(target));
                        }
                        return false;
                    }
                    _ => return false,
                }
                if read.is_get {
                    statistics.record_lookup(answer.status == Status::Ok);
                } else {
                    statistics.add_lookups(answer.number);
                }
                true
            };
        state.complete(first.reply_position, false, |writer| {
            answered_count =
                reads.iter().zip(answers).take_while(|&(read, it)| write(writer, read, it)).count();
        });
        let (input, mut start) = (&commands[first.command_input_offset..], 0);
        for read in &reads[..answered_count] {
            let args = |_: &Connection| Some(logged_args(&input[start..]));
            cx.stats.record_with_args(state, read.command, timing, args);
            start = read.input_end;
        }
        if answered_count < reads.len() {
            state.input.put_back(&input[start..]);
            state.batch.has_left_fast_path = true;
        }
        state.batch.recycle_raw_reads(commands);
        cx.resume_connection(first.connection);
    }
}

/// Returns the command that `args` call, if it is a read that one group can answer. It is most often the one `before`.
#[inline]
fn plain_read(before: Option<&'static Command>, args: Args<'_>) -> Option<&'static Command> {
    let same = before.map(Command::container).filter(|it| it.is_named(args.at(0)));
    let mut command = same.or_else(|| Command::for_client(args.at(0)))?;
    if command.is_container() {
        command = command.subcommand(args.get(1)?)?;
    }
    let is_plain = command.is_read()
        && !command.has(SPECIAL_READS)
        && command.arity_ok(args.len())
        && (matches!(execution_mode(command.id), ExecutionMode::RoutedByKeys)
            || reads_all_slots(command));
    is_plain.then_some(command)
}

/// Returns the arguments of the read with which `bytes` begin, for the slow log.
#[cold]
fn logged_args(bytes: &[u8]) -> LoggedArgs {
    let mut parser = RequestParser::default();
    parser.step(bytes, &IN_PLACE_PARSER_LIMITS).expect("it was parsed before");
    LoggedArgs::new(Args::new(&parser, bytes))
}
