//! The *fast path*, for a batch of nothing but `GET`s to one group that this node leads.
//!
//! ```text
//!  input ─▶ first GET: admission, planner ─▶ all keys ─▶ a frame ─▶ read round, store ─▶ the reply's buffer
//!    ▲                                                                     │
//!    └───────────── from the first answer that is no plain hit or miss ◀───┘
//! ```
//!
//! The later commands differ from the first only in their keys, so they share its admission, its plan and its place among the
//! replies. The client core is left out, and with it a ticket and an outcome for each command. So nothing here is retried: a
//! read that gets no plain answer goes back into the input with all later ones, and takes the general path. A read has no effect,
//! so the client cannot tell.

use sunstar_base::limits::KEY_MAX;
use sunstar_base::{GroupId, Micros, Slot, Time, decimal};
use sunstar_pool::Part;
use sunstar_wire::client::{Answer, Outcome, ReplyView, Status};
use sunstar_wire::resp::RequestParser;

use super::abandoning::is_repeatable;
use crate::connection::{Connection, LoggedArgs, Pending};
use crate::context::LocalBatch;
use crate::gateway::Gateway;
use crate::plan::AccessMode;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS};
use crate::stats::Timing;

/// A frame is given up after this fraction of a command's timeout, which only begins on the general path.
const TIMEOUT_DIVISOR: u64 = 8;

impl Gateway {
    /// Lets the commands in `bytes` take the fast path if they qualify and the planner agrees.
    #[inline]
    pub(super) fn offer_fast_path(&mut self, state: &mut Connection, bytes: &[u8], is_tight: bool) {
        // Only the general path keeps the room that a repeated read has reserved for its reply.
        let is_crowded = is_tight || state.pool_share.awaited_reply_bytes > 0;
        let may_be_fast = !std::mem::take(&mut state.batch.has_left_fast_path) && !is_crowded;
        self.cx.local_reads.offered_group =
            self.fast_path_for(state, bytes).filter(|_| may_be_fast);
    }

    /// Returns the group to which the commands in `bytes` may take the fast path.
    #[inline]
    fn fast_path_for(&self, state: &Connection, bytes: &[u8]) -> Option<GroupId> {
        let (first_key, _) = split_get(bytes).filter(|_| self.cx.local_reads.is_enabled)?;
        let (view, is_single_group) = (&self.cx.topology, self.cx.is_single_group);
        let group = view.group_of(Slot::of_key(first_key));
        let is_plain = view.leader(group) == Some(view.node)
            && self.cx.group_outages.is_empty()
            && state.client_modes.database == 0
            && state.input.long_command.is_none()
            && state.input.moved_error_by_slot.is_empty()
            && self.acl.needs_no_check(state)
            && is_repeatable(state, &self.monitors);
        let (mut rest, mut count) = (bytes, 0);
        while is_plain
            && state.batch.fits_fast_path(count + 1)
            && let Some((key, later)) = split_get(rest)
            && (is_single_group || view.group_of(Slot::of_key(key)) == group)
        {
            (rest, count) = (later, count + 1);
        }
        (rest.is_empty() && self.cx.local_reads.has_room(group, count, bytes.len()))
            .then_some(group)
    }

    /// Stages all commands of `bytes`, of which the `first` is admitted.
    pub(super) fn take_fast_path(&mut self, state: &mut Connection, first: Pending, bytes: &[u8]) {
        let group = self.cx.local_reads.offered_group.take().expect("it was offered");
        let keys = std::iter::successors(split_get(bytes), |(_, rest)| split_get(rest))
            .map(|(key, _)| key);
        for key in keys.clone().skip(1) {
            state.batch.add(AccessMode::Read.on_slot(Slot::of_key(key)));
        }
        self.cx.local_reads.stage(group, first, keys);
    }

    /// Answers the batches of a frame that took the fast path.
    pub(crate) fn on_local_reads_reply(&mut self, reply: &ReplyView<'_>) {
        let is_answered = reply.head.outcome == Outcome::Ok;
        let mut answers = reply.answers().filter(|_| is_answered);
        for batch in self.cx.local_reads.take_answered(reply.head.request) {
            self.end_local_batch(&batch, answers.clone());
            answers.nth(batch.count - 1);
        }
    }

    /// Returns when the oldest frame on the fast path is given up.
    pub(super) fn local_reads_deadline(&self) -> Option<Time> {
        let (_, sent_at) = self.cx.local_reads.oldest()?;
        Some(sent_at + Micros(self.cx.settings.command_timeout.0 / TIMEOUT_DIVISOR))
    }

    /// Sends the reads of the frames that are overdue on the general path.
    pub(super) fn give_up_local_reads(&mut self) {
        while self.local_reads_deadline().is_some_and(|at| at <= self.cx.now)
            && let Some((request_id, _)) = self.cx.local_reads.oldest()
        {
            for batch in self.cx.local_reads.take_answered(request_id) {
                self.end_local_batch(&batch, std::iter::empty());
            }
        }
    }

    /// Writes a batch's replies as far as `answers` are plain and fit the pool, and puts the other reads back.
    fn end_local_batch<'a>(
        &mut self,
        &LocalBatch { first, count }: &LocalBatch,
        answers: impl Iterator<Item = (Answer, &'a [u8])> + Clone,
    ) {
        let cx = &mut self.cx;
        let timing = Timing { end: cx.wall_time(), elapsed: cx.now.since(first.start) };
        let Some(state) = cx.connections.get_mut(first.connection) else { return };
        let bytes_max =
            if cx.pool.is_tight(Part::Short) { cx.pool.own_bytes() } else { usize::MAX };
        let values = answers.take(count).map_while(|(answer, value)| match answer.status {
            Status::Ok if value.len() <= bytes_max => Some(Some(value)),
            Status::NotFound => Some(None),
            _ => None,
        });
        let commands = state.batch.end_all_reads_but_first();
        let mut unanswered = &commands[first.command_input_offset..];
        for value in values.clone() {
            let command = unanswered;
            (_, unanswered) = split_get(command).expect("it was split before");
            cx.stats.statistics.record_lookup(value.is_some());
            cx.stats.record_with_args(state, first.command, timing, |_| Some(logged_args(command)));
        }
        if !unanswered.is_empty() {
            state.input.put_back(unanswered);
            state.batch.has_left_fast_path = true;
        }
        state.batch.recycle_raw_reads(commands);
        if state.replies.out.capacity() == 0 {
            state.replies.out = cx.outbox.spare_buffers.pop().unwrap_or_default();
        }
        state.complete(first.reply_position, false, |writer| {
            values.for_each(|value| match value {
                Some(value) => writer.bulk(value),
                None => writer.null(),
            });
        });
        cx.resume_connection(first.connection);
    }
}

/// Splits a whole `GET` with an ordinary key off `bytes`, in the form that client libraries send. Returns its key and the rest.
#[inline]
fn split_get(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    const LENGTH_DIGITS_MAX: usize = KEY_MAX.ilog10() as usize + 1;
    let rest = bytes.strip_prefix(b"*2\r\n$3\r\n")?;
    let rest = rest.strip_prefix(b"GET\r\n$").or_else(|| rest.strip_prefix(b"get\r\n$"))?;
    let digits = rest.iter().take(LENGTH_DIGITS_MAX + 1).position(|&byte| byte == b'\r')?;
    let length = usize::try_from(decimal::read(&rest[..digits])?).ok()?;
    let (key, rest) = rest[digits..].strip_prefix(b"\r\n")?.split_at_checked(length)?;
    (1..=KEY_MAX).contains(&length).then_some((key, rest.strip_prefix(b"\r\n")?))
}

/// Returns the arguments of the `GET` with which `bytes` begin, for the slow log.
#[cold]
fn logged_args(bytes: &[u8]) -> LoggedArgs {
    let mut parser = RequestParser::default();
    parser.step(bytes, &IN_PLACE_PARSER_LIMITS).expect("it was split before");
    LoggedArgs::new(Args::new(&parser, bytes))
}

#[cfg(test)]
mod tests {
    use sunstar_wire::resp::ParseStep;

    use super::*;

    #[test]
    fn whatever_is_split_as_a_get_is_one_for_the_parser() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut split_count = 0;
        for _ in 0..20_000 {
            let key = "k".repeat(random.choice([0, 1, 9, 10, 300, KEY_MAX, KEY_MAX + 1]).unwrap());
            let mut bytes = format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n*", key.len()).into_bytes();
            let at = random.usize(..bytes.len().min(24));
            match random.u8(..4) {
                0 => bytes[at] = random.choice(*b"*$\r\n0123-+gk").unwrap(),
                1 => bytes.insert(at, random.choice(*b"\r\n01-").unwrap()),
                2 => bytes.truncate(bytes.len() - at),
                _ => {}
            }
            let Some((key, rest)) = split_get(&bytes) else { continue };
            let mut parser = RequestParser::default();
            let step = parser.step(&bytes, &IN_PLACE_PARSER_LIMITS);
            assert_eq!(step, Ok(ParseStep::Command(bytes.len() - rest.len())));
            assert!(parser.arguments(&bytes).eq([b"GET", key]));
            assert!((1..=KEY_MAX).contains(&key.len()));
            split_count += 1;
        }
        assert!(split_count > 3_000, "{split_count}");
    }
}
