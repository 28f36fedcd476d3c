//! The shortened arguments of commands, for the slow log and the audit log.

use crate::protocol::Args;

const LOGGED_ARGUMENTS_MAX: usize = 32;

/// The most bytes of one argument that are logged.
const ARGUMENT_BYTES_MAX: usize = 128;

/// The approximate limit on the argument bytes kept for a connection's commands in flight. Beyond it, only names are kept.
const KEPT_ARGS_BYTES_MAX: usize = 64 << 10;

/// The maximum buffer capacity in bytes that an idle connection retains.
const REUSED_BUFFER_BYTES_MAX: usize = 512;

/// One command's arguments, truncated: each is a four-byte length, then at most
/// `ARGUMENT_BYTES_MAX` bytes. They stay encoded, because under load the slow log is written far more than read.
#[derive(Clone, Debug)]
pub(crate) struct LoggedArgs(Vec<u8>);

impl LoggedArgs {
    pub(crate) fn new(args: Args<'_>) -> Self {
        let mut bytes = Vec::new();
        encode_truncated_args(args, LOGGED_ARGUMENTS_MAX, &mut bytes);
        Self(bytes)
    }

    /// The arguments as logs show them.
    pub(crate) fn arguments(&self) -> Vec<Vec<u8>> {
        let (mut encoded, mut arguments) = (&self.0[..], Vec::new());
        while let Some((length, rest)) = encoded.split_first_chunk() {
            let length = u32::from_le_bytes(*length) as usize;
            let (head, later) = rest.split_at(length.min(ARGUMENT_BYTES_MAX));
            arguments.push(truncate_argument(head, length));
            encoded = later;
        }
        arguments
    }
}

/// The arguments of a connection's commands in flight, kept in case a command turns out to be slow.
#[derive(Debug, Default)]
pub(crate) struct InFlightArgs {
    /// Each command's reply position, ascending, and the offset of its arguments in `bytes`.
    offsets_by_position: Vec<(u64, usize)>,
    /// The encoded `LoggedArgs` of all commands.
    bytes: Vec<u8>,
    /// The previous batch's command and byte counts, used to preallocate for the next.
    previous_batch_size: (usize, usize),
}

impl InFlightArgs {
    /// Discards the recorded arguments, once their commands have completed.
    pub(crate) fn clear(&mut self) {
        let previous_batch_size = (self.offsets_by_position.len(), self.bytes.len());
        if self.bytes.capacity() > REUSED_BUFFER_BYTES_MAX {
            *self = Self { previous_batch_size, ..Self::default() };
        }
        self.offsets_by_position.clear();
        self.bytes.clear();
    }

    pub(super) fn add(&mut self, position: u64, args: Args<'_>) {
        if self.offsets_by_position.is_empty() {
            self.offsets_by_position.reserve(self.previous_batch_size.0);
            self.bytes.reserve(self.previous_batch_size.1);
        }
        self.offsets_by_position.push((position, self.bytes.len()));
        let has_capacity = self.bytes.len() < KEPT_ARGS_BYTES_MAX;
        let shown = if has_capacity { LOGGED_ARGUMENTS_MAX } else { 2.min(args.len()) };
        encode_truncated_args(args, shown, &mut self.bytes);
    }

    pub(crate) fn get(&self, position: u64) -> Option<LoggedArgs> {
        let offsets = &self.offsets_by_position;
        let at = offsets.binary_search_by_key(&position, |&(position, _)| position).ok()?;
        let end = offsets.get(at + 1).map_or(self.bytes.len(), |&(_, start)| start);
        Some(LoggedArgs(self.bytes[offsets[at].1..end].to_vec()))
    }
}

/// Encodes at most `count` arguments as in `LoggedArgs`. If there are more, the last one says how many.
#[inline]
fn encode_truncated_args(args: Args<'_>, count: usize, encoded: &mut Vec<u8>) {
    let mut take = |argument: &[u8]| {
        let length = u32::try_from(argument.len()).expect("arguments are far below 4 GiB");
        encoded.extend_from_slice(&length.to_le_bytes());
        encoded.extend_from_slice(&argument[..argument.len().min(ARGUMENT_BYTES_MAX)]);
    };
    let is_whole = args.len() <= count;
    let shown = if is_whole { args.len() } else { count - 1 };
    args.iter_from(0).take(shown).for_each(&mut take);
    if !is_whole {
        take(format!("... ({} more arguments)", args.len() - shown).as_bytes());
    }
}

/// An argument of `length` bytes as it is logged: its `head`, and how many bytes are left out.
fn truncate_argument(head: &[u8], length: usize) -> Vec<u8> {
    match length - head.len() {
        0 => head.to_vec(),
        more => [head, format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}

#[cfg(test)]
mod tests {
    use sunstar_wire::resp::{Limits, RequestParser};

    use super::*;

    fn with_parsed_args<R>(line: &str, visit: impl FnOnce(Args<'_>) -> R) -> R {
        let mut parser = RequestParser::default();
        let limits = Limits { argument_bytes_max: 1 << 20, argument_count_max: 100 };
        parser.step(line.as_bytes(), &limits).expect("a command");
        visit(Args::new(&parser, line.as_bytes()))
    }

    fn arg_texts(args: &LoggedArgs) -> Vec<String> {
        args.arguments().into_iter().map(|bytes| String::from_utf8(bytes).expect("text")).collect()
    }

    fn logged_args(line: &str) -> Vec<String> {
        arg_texts(&with_parsed_args(line, LoggedArgs::new))
    }

    #[test]
    fn long_commands_are_truncated() {
        let long = format!("SET k {}\n", "x".repeat(130));
        let shown = logged_args(&long);
        assert_eq!(shown[2], format!("{}... (2 more bytes)", "x".repeat(128)));
        let mut recorded = InFlightArgs::default();
        with_parsed_args(&long, |args| recorded.add(7, args));
        assert_eq!(arg_texts(&recorded.get(7).expect("it was noted")), shown);
        let many = logged_args(&format!("DEL{}\n", " k".repeat(40)));
        assert_eq!((many.len(), many[31].as_str()), (32, "... (10 more arguments)"));
        assert_eq!(logged_args(&format!("DEL{}\n", " k".repeat(31))).len(), 32);
    }

    #[test]
    fn arguments_are_found_by_position_and_bounded() {
        let mut recorded = InFlightArgs::default();
        let line = format!("SET k {}\n", "x".repeat(100));
        for position in 5..5_005 {
            with_parsed_args(&line, |args| recorded.add(position, args));
        }
        assert!(recorded.bytes.len() < 5_000 * 50, "{}", recorded.bytes.len());
        assert_eq!(arg_texts(&recorded.get(5).expect("the first"))[1], "k");
        let last = arg_texts(&recorded.get(5_004).expect("the last"));
        assert_eq!(last, ["SET", "... (2 more arguments)"]);
        assert!(recorded.get(4).is_none());
        recorded.clear();
        assert!(recorded.get(5).is_none());
        assert_eq!(recorded.bytes.capacity(), 0);
    }
}
