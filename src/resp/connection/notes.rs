//! The shortened arguments of commands, for the slow log and the audit log.

use sunstar_commands::Id;

use crate::protocol::Args;

/// The most arguments of one command that are logged.
const ARGUMENTS_MAX: usize = 32;

/// The most bytes of one argument that are logged.
const BYTES_MAX: usize = 128;

/// Roughly the most bytes of notes on a connection's commands in flight. Beyond that, only names are noted.
const NOTES_MAX: usize = 64 << 10;

/// Bytes of memory that a connection with nothing in flight may keep for its next notes.
const KEPT_MAX: usize = 512;

/// The arguments of one command, shortened and without passwords: the length of each in four bytes, then at most its
/// first [`BYTES_MAX`] bytes. Under load most commands are slow and few notes are read, so only a reader takes one apart.
#[derive(Clone, Debug)]
pub(crate) struct Note(Vec<u8>);

impl Note {
    pub(crate) fn of(id: Id, args: Args<'_>) -> Self {
        let mut bytes = Vec::new();
        write_note(id, args, ARGUMENTS_MAX, &mut bytes);
        Self(bytes)
    }

    /// The arguments as logs show them.
    pub(crate) fn arguments(&self) -> Vec<Vec<u8>> {
        let (mut note, mut arguments) = (&self.0[..], Vec::new());
        while let Some((length, rest)) = note.split_first_chunk() {
            let length = u32::from_le_bytes(*length) as usize;
            let (head, later) = rest.split_at(length.min(BYTES_MAX));
            arguments.push(shortened(head, length));
            note = later;
        }
        arguments
    }
}

/// The arguments of a connection's commands in flight, kept in case a command turns out to be slow.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The place of each command's reply, ascending, and where its note begins.
    starts: Vec<(u64, usize)>,
    /// The bytes of each command's [`Note`].
    bytes: Vec<u8>,
    /// The number of commands and of bytes in the last notes, for which the next ones reserve room.
    before: (usize, usize),
}

impl Notes {
    /// Forgets commands that are done.
    pub(super) fn clear(&mut self) {
        let before = (self.starts.len(), self.bytes.len());
        if self.bytes.capacity() > KEPT_MAX {
            *self = Self { before, ..Self::default() };
        }
        self.starts.clear();
        self.bytes.clear();
    }

    /// Notes the command whose reply has this place.
    pub(super) fn add(&mut self, place: u64, id: Id, args: Args<'_>) {
        if self.starts.is_empty() {
            self.starts.reserve(self.before.0);
            self.bytes.reserve(self.before.1);
        }
        self.starts.push((place, self.bytes.len()));
        let shown = if self.bytes.len() < NOTES_MAX { ARGUMENTS_MAX } else { 2.min(args.len()) };
        write_note(id, args, shown, &mut self.bytes);
    }

    /// The note on the command whose reply has this place, if there is one.
    pub(crate) fn of(&self, place: u64) -> Option<Note> {
        let at = self.starts.binary_search_by_key(&place, |&(place, _)| place).ok()?;
        let end = self.starts.get(at + 1).map_or(self.bytes.len(), |&(_, start)| start);
        Some(Note(self.bytes[self.starts[at].1..end].to_vec()))
    }
}

/// Appends a [`Note`] of at most `count` arguments. If there are more, the last one says how many.
#[inline]
fn write_note(id: Id, args: Args<'_>, count: usize, note: &mut Vec<u8>) {
    let mut take = |argument: &[u8]| {
        let length = u32::try_from(argument.len()).expect("arguments are far below 4 GiB");
        note.extend_from_slice(&length.to_le_bytes());
        note.extend_from_slice(&argument[..argument.len().min(BYTES_MAX)]);
    };
    let is_whole = args.len() <= count;
    let shown = if is_whole { args.len() } else { count - 1 };
    let has_secrets = matches!(id, Id::Connection(_) | Id::Server(_));
    for (at, argument) in args.from(0).take(shown).enumerate() {
        take(if has_secrets && is_secret(id, args, at) { b"(redacted)" } else { argument });
    }
    if !is_whole {
        take(format!("... ({} more arguments)", args.len() - shown).as_bytes());
    }
}

/// An argument of `length` bytes as it is logged: its `head`, and how many bytes are left out.
fn shortened(head: &[u8], length: usize) -> Vec<u8> {
    match length - head.len() {
        0 => head.to_vec(),
        more => [head, format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}

/// Whether the argument at `at` is part of credentials, which no log may show.
pub(crate) fn is_secret(id: Id, args: Args<'_>, at: usize) -> bool {
    let follows = |distance| at > distance && args.is(at - distance, "auth");
    match id {
        Id::AUTH => at > 0,
        Id::ACL_SETUSER | Id::ACL_DRYRUN => at > 1,
        Id::HELLO => follows(1) || follows(2),
        _ if id.command().container().id == Id::CONFIG => {
            at > 0 && (args.is(at - 1, "requirepass") || args.is(at - 1, "masterauth"))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use sunstar_wire::resp::{Limits, RequestParser};

    use super::*;

    fn with_args<R>(line: &str, look: impl FnOnce(Id, Args<'_>) -> R) -> R {
        let mut parser = RequestParser::default();
        let limits = Limits { argument_max: 1 << 20, arguments_max: 100 };
        parser.step(line.as_bytes(), &limits).expect("a command");
        let args = Args::new(&parser, line.as_bytes());
        look(sunstar_commands::Command::named(args.at(0)).expect("a command").id, args)
    }

    fn texts(note: &Note) -> Vec<String> {
        note.arguments().into_iter().map(|bytes| String::from_utf8(bytes).expect("text")).collect()
    }

    #[test]
    fn long_commands_are_told_shortly() {
        let long = format!("SET k {}\n", "x".repeat(130));
        let shown = with_args(&long, |id, args| texts(&Note::of(id, args)));
        assert_eq!(shown[2], format!("{}... (2 more bytes)", "x".repeat(128)));
        let mut notes = Notes::default();
        with_args(&long, |id, args| notes.add(7, id, args));
        assert_eq!(texts(&notes.of(7).expect("it was noted")), shown);
        let many =
            with_args(&format!("DEL{}\n", " k".repeat(40)), |id, args| texts(&Note::of(id, args)));
        assert_eq!((many.len(), many[31].as_str()), (32, "... (10 more arguments)"));
        assert_eq!(
            with_args(&format!("DEL{}\n", " k".repeat(31)), |id, args| texts(&Note::of(id, args))
                .len()),
            32
        );
    }

    #[test]
    fn passwords_are_not_told() {
        let shown =
            with_args("HELLO 3 AUTH me secret SETNAME x\n", |id, args| texts(&Note::of(id, args)));
        assert_eq!(shown.join(" "), "HELLO 3 AUTH (redacted) (redacted) SETNAME x");
        let shown = with_args("AUTH secret\n", |id, args| texts(&Note::of(id, args)));
        assert_eq!(shown, ["AUTH", "(redacted)"]);
    }

    #[test]
    fn notes_are_found_by_place_and_bounded() {
        let mut notes = Notes::default();
        let line = format!("SET k {}\n", "x".repeat(100));
        for place in 5..5_005 {
            with_args(&line, |id, args| notes.add(place, id, args));
        }
        assert!(notes.bytes.len() < 5_000 * 50, "{}", notes.bytes.len());
        assert_eq!(texts(&notes.of(5).expect("the first"))[1], "k");
        assert_eq!(texts(&notes.of(5_004).expect("the last")), ["SET", "... (2 more arguments)"]);
        assert!(notes.of(4).is_none());
        notes.clear();
        assert!(notes.of(5).is_none());
        assert_eq!(notes.bytes.capacity(), 0);
    }
}
