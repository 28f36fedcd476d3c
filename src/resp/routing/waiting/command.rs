//! Parses a blocking command's arguments, and builds the calls that run it on a subset of its keys.

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Slot};
use sunstar_commands::{Command, Flags, Id};
use sunstar_wire::resp::elements_of;

use crate::connection::{Connection, TIMEOUT_REPLY};
use crate::plan::{OwnedCommand, Traits, block_timeout};
use crate::protocol::{Args, ONCE_COMMAND_ARG_INDEX, keys};

/// The shortest timeout of a blocking command, in seconds.
const TIMEOUT_MIN: &[u8] = b"0.001";

/// The smallest timeout in seconds whose deadline would overflow a millisecond timestamp.
const TIMEOUT_OVERFLOW: f64 = 9.223_37e15;

type StreamIds = Vec<Vec<u8>>;

/// A blocking command, such as `BLPOP` or `XREAD BLOCK`, with its parsed arguments.
pub(crate) struct BlockingCommand<'a> {
    pub(super) command: &'static Command,
    pub(super) args: Args<'a>,
    pub(super) keys: Vec<&'a [u8]>,
    /// The key, session token and sequence number of the exactly-once wrapper (`ONCE`), if the command has one.
    pub(super) exactly_once_args: Option<[&'a [u8]; 3]>,
    /// The command's timeout, where zero means for ever, or the error for a malformed one.
    pub(super) timeout: Result<Micros, &'static str>,
    scope: Scope,
}

impl<'a> BlockingCommand<'a> {
    /// Parses a blocking command. Panics if it is an `XREAD` or `XREADGROUP` that does not [block](Traits::BLOCKS).
    pub(crate) fn parse(state: &Connection, command: &'static Command, args: Args<'a>) -> Self {
        let timeout = match command.id {
            Id::Stream(_) => Ok(block_timeout(args).expect("it blocks")),
            Id::BLMPOP | Id::BZMPOP => parse_timeout(&args.text(1)),
            _ => parse_timeout(&args.text(args.len() - 1)),
        };
        let (keys, scope) =
            (keys::command_keys(command, args).collect(), Scope::of(state.client_modes.database));
        Self { command, args, keys, exactly_once_args: None, timeout, scope }
    }

    /// The blocking command `inner` in the arguments of `ONCE`.
    pub(crate) fn parse_inside_once_command(
        state: &Connection,
        inner: &'static Command,
        args: Args<'a>,
    ) -> Self {
        let exactly_once_args = Some([1, 2, 3].map(|at| args.at(at)));
        let command = Self::parse(state, inner, args.skip(ONCE_COMMAND_ARG_INDEX));
        Self { exactly_once_args, ..command }
    }

    /// Whether the command has nothing but keys and a timeout, which the gateway can check by itself.
    pub(super) const fn has_only_keys_and_timeout(&self) -> bool {
        self.exactly_once_args.is_none() && self.command.has(Flags::PLAIN_POP)
    }

    pub(super) const fn is_move(&self) -> bool {
        matches!(self.command.id, Id::BLMOVE | Id::BRPOPLPUSH)
    }

    pub(super) const fn reads_streams(&self) -> bool {
        matches!(self.command.id, Id::Stream(_))
    }

    /// Whether the command pops from the first key that has an element, and needs none of the later keys.
    pub(super) const fn is_pop(&self) -> bool {
        !self.is_move() && !self.reads_streams()
    }

    /// The keys that the command waits for: all but the destination of a move.
    pub(super) fn source_keys(&self) -> &[&'a [u8]] {
        if self.is_move() { &self.keys[..1] } else { &self.keys }
    }

    /// The command's call as the client has sent it, with each `$` resolved.
    pub(super) fn encode_with_all_keys(&self, last_ids: &[Vec<u8>]) -> Vec<u8> {
        if self.reads_streams() && !last_ids.is_empty() {
            return self.stream_read_call(&(0..self.keys.len()).collect::<Vec<_>>(), last_ids);
        }
        self.encode_call(self.args.iter_from(1))
    }

    /// Returns the call that pops from these of the command's keys, with the minimum timeout.
    pub(super) fn encode_pop(&self, keys: &[&[u8]]) -> Vec<u8> {
        if !matches!(self.command.id, Id::BLMPOP | Id::BZMPOP) {
            return self.encode_call([keys, &[TIMEOUT_MIN]].concat());
        }
        let options: Vec<_> = self.args.iter_from(3 + self.keys.len()).collect();
        let key_count = keys.len().to_string();
        self.encode_call([&[TIMEOUT_MIN, key_count.as_bytes()], keys, &options].concat())
    }

    /// Encodes the blocking command to send to one group, for only the keys at `positions`. For an exactly-once
    /// (`ONCE`) command, empty `positions` means waiting until a duplicate of the command has been answered.
    pub(super) fn watcher_call(&self, positions: &[usize], last_ids: &[Vec<u8>]) -> Vec<u8> {
        match self.exactly_once_args {
            Some([_, token, sequence]) if positions.is_empty() => {
                call_of([b"ONCE", token, sequence])
            }
            _ if self.reads_streams() => self.stream_read_call(positions, last_ids),
            _ if self.is_move() => self.scope.call_of([b"BLPOP", self.keys[0], TIMEOUT_MIN]),
            _ => self.encode_pop(&positions.iter().map(|&at| self.keys[at]).collect::<Vec<_>>()),
        }
    }

    /// Builds a transaction that resolves each `$` of an `XREAD` by reading that stream's last entry. Separate reads
    /// could see half of another transaction. If some streams have explicit IDs, the `XREAD` itself is appended, so
    /// that it returns at once if they already have entries.
    pub(super) fn last_stream_entries_txn(&self) -> Option<OwnedCommand> {
        let (mut calls, mut work) =
            (Vec::new(), OwnedCommand { traits: Traits::TRANSACTION, ..OwnedCommand::default() });
        let streams = self.keys.iter().zip(self.stream_ids());
        for (key, _) in streams.filter(|it| self.command.id == Id::XREAD && it.1 == b"$") {
            let read_last = call_of([b"XREVRANGE", *key, b"+", b"-", b"COUNT", b"1"]);
            push_argument(&mut calls, &self.scope.around(&read_last));
            work.slots.push(Slot::of_key(key));
            work.key_count_per_call.push(1);
        }
        if !calls.is_empty() && self.has_explicit_stream_ids() {
            push_argument(&mut calls, &self.encode_with_all_keys(&[]));
            work.slots.extend(self.keys.iter().map(|key| Slot::of_key(key)));
            work.key_count_per_call.push(self.keys.len());
        }
        (!calls.is_empty()).then(|| OwnedCommand { calls: calls.into(), ..work })
    }

    /// Parses the reply to [`Self::last_stream_entries_txn`]: each stream's last ID, and the stream read's reply if it found
    /// entries. `WRONGTYPE` is ignored until a later attempt, which may have to report another error first.
    pub(super) fn parse_last_stream_ids<'r>(
        &self,
        reply: &'r [u8],
    ) -> Option<(StreamIds, Option<&'r [u8]>)> {
        let id_in = |entries: &[u8]| {
            let line = entries.split(|&byte| byte == b'\n').nth(3);
            line.map_or(&b"0-0"[..], <[u8]>::trim_ascii_end).to_vec()
        };
        let mut replies = elements_of(reply)?;
        let own = replies.pop_if(|_| self.has_explicit_stream_ids());
        let own = own.filter(|it| *it != TIMEOUT_REPLY && it[0] != b'-');
        Some((replies.into_iter().map(id_in).collect(), own))
    }

    /// Builds one read that checks whether any source key of a blocking pop or move may have an element.
    pub(super) fn source_keys_exist_command(&self) -> Option<OwnedCommand> {
        // A move fails on a source of the wrong type, so check it with `TYPE`. A pop skips such keys, so `EXISTS` will do.
        let name: &[u8] = if self.is_move() { b"TYPE" } else { b"EXISTS" };
        (!self.reads_streams()).then(|| {
            let call = self.scope.call_of([name].iter().chain(self.source_keys()));
            let slots = self.source_keys().iter().map(|key| Slot::of_key(key)).collect();
            OwnedCommand::from_call(call.into(), slots, Traits::READS)
        })
    }

    /// Whether the reply to [`Self::source_keys_exist_command`] shows that a key to pop from exists, so a last try may succeed.
    pub(super) fn parse_source_exists(&self, reply: &[u8]) -> bool {
        if self.is_move() { reply == b"+list\r\n" } else { reply != b":0\r\n" }
    }

    fn has_explicit_stream_ids(&self) -> bool {
        self.stream_ids().any(|id| id != b"$")
    }

    /// Returns one read for each awaited key, which shows whether that key has an element.
    pub(super) fn element_check_reads(&self, last_ids: &[Vec<u8>]) -> Vec<Vec<u8>> {
        if !self.reads_streams() {
            let keys = self.source_keys().iter();
            return keys.map(|&key| self.scope.call_of([b"EXISTS", key])).collect();
        }
        let probe = |(&key, id): (&&[u8], &[u8])| {
            self.encode_call([&self.options()[..], &[b"COUNT", b"1", b"STREAMS", key, id]].concat())
        };
        self.keys.iter().zip(self.resolved_stream_ids(last_ids)).map(probe).collect()
    }

    fn stream_read_call(&self, positions: &[usize], last_ids: &[Vec<u8>]) -> Vec<u8> {
        let (ids, mut words) = (self.resolved_stream_ids(last_ids), self.options());
        words.push(b"STREAMS");
        words.extend(positions.iter().map(|&at| self.keys[at]));
        words.extend(positions.iter().map(|&at| ids[at]));
        self.encode_call(words)
    }

    /// The command's arguments before `STREAMS`.
    fn options(&self) -> Vec<&[u8]> {
        self.args.iter_from(1).take(self.args.len() - 2 - 2 * self.keys.len()).collect()
    }

    fn resolved_stream_ids<'s>(&'s self, last_ids: &'s [Vec<u8>]) -> Vec<&'s [u8]> {
        let mut last_ids = last_ids.iter();
        self.stream_ids()
            .map(|id| (id == b"$").then(|| last_ids.next()).flatten().map_or(id, Vec::as_slice))
            .collect()
    }

    fn stream_ids(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.args.iter_from(self.args.len() - self.keys.len())
    }

    fn encode_call<'w>(&self, words: impl IntoIterator<Item = &'w [u8]>) -> Vec<u8> {
        self.scope
            .around(&[call_of([self.command.name.to_ascii_uppercase()]), call_of(words)].concat())
    }
}

fn parse_timeout(text: &str) -> Result<Micros, &'static str> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds < 0.0 => Err("ERR timeout is negative"),
        Ok(TIMEOUT_OVERFLOW..f64::INFINITY) => Err("ERR timeout is out of range"),
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        Ok(seconds) if seconds.is_finite() => Ok(Micros((seconds * 1e6).ceil() as u64)),
        _ => Err("ERR timeout is not a float or out of range"),
    }
}
