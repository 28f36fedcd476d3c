//! Parses a command's synopsis, for `COMMAND DOCS`: `redis-cli` shows it while one types.
//!
//! ```text
//! key value [condition: NX | XX] [GET] [expiration: EX seconds | PX milliseconds]
//! ```
//! A word in capitals is a literal token, which its value follows. `[]` is optional, `<>` is required; they hold one
//! argument, or several that belong together, or several to choose from (`|`), and these have a name before the colon.
//! `...` marks repetition.
//!
//! Source: "COMMAND DOCS" of Redis' documentation, and its commands' pages.

use sunstar_commands::Command;
use sunstar_wire::resp::Writer;

use crate::protocol::WriteFields;

/// An argument, or several in brackets.
#[derive(Debug, PartialEq, Eq)]
struct Argument {
    name: &'static str,
    /// The word in capitals that the argument begins with.
    token: Option<&'static str>,
    kind: ArgumentKind,
    is_optional: bool,
    is_repeated: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum ArgumentKind {
    /// A literal keyword without a value, such as `NX`.
    Token,
    Value,
    /// A sequence of arguments that belong together.
    Sequence(Vec<Argument>),
    OneOf(Vec<Argument>),
}

/// Writes a command's arguments, as `COMMAND DOCS` describes them.
pub(super) fn write_arguments(command: &Command, writer: &mut Writer<'_>) {
    // The n-th key argument uses the n-th key specification of `COMMAND INFO`; extra keys share the last one.
    let mut specs = (0..).map(|key: usize| key.min(command.keys.len().saturating_sub(1)));
    writer.list(arguments_of(command), |argument, writer| argument.write(&mut specs, writer));
}

fn arguments_of(&Command { mut synopsis, .. }: &Command) -> Vec<Argument> {
    match parse_group(&mut synopsis) {
        Argument { name: "", kind: ArgumentKind::Sequence(all), .. } => all,
        one => vec![one],
    }
}

impl Argument {
    /// Describes the argument. `specs` yields the index of each key's specification.
    fn write(&self, specs: &mut dyn Iterator<Item = usize>, writer: &mut Writer<'_>) {
        let Self { name, token, ref kind, is_optional, is_repeated } = *self;
        let flags = [(is_optional, "optional"), (is_repeated, "multiple")];
        let flags: Vec<&str> = flags.iter().filter(|(is, _)| *is).map(|(_, flag)| *flag).collect();
        let is_key = self.kind_name() == "key";
        let optional = [is_key, token.is_some(), !flags.is_empty()];
        writer.map(3 + optional.iter().filter(|is| **is).count());
        let name =
            if *kind == ArgumentKind::Token { name.to_ascii_lowercase() } else { name.to_owned() };
        writer.text_field("name", &name);
        writer.text_field("type", self.kind_name());
        if is_key {
            writer.field("key_spec_index").amount(specs.next().expect("they do not end"));
        }
        if let Some(token) = token {
            writer.text_field("token", token);
        }
        if !flags.is_empty() {
            writer.field("flags").simple_set(&flags);
        }
        match kind {
            ArgumentKind::Token | ArgumentKind::Value => writer.text_field("display_text", &name),
            ArgumentKind::Sequence(all) | ArgumentKind::OneOf(all) => {
                writer.field("arguments").list(all, |it, writer| it.write(specs, writer));
            }
        }
    }

    fn from_word(word: &'static str) -> Self {
        let token = is_literal_keyword(word).then_some(word);
        let kind = if token.is_some() { ArgumentKind::Token } else { ArgumentKind::Value };
        Self { name: word, token, kind, is_optional: false, is_repeated: false }
    }

    /// The argument's type, as Redis names it.
    fn kind_name(&self) -> &'static str {
        match self.kind {
            ArgumentKind::Token => "pure-token",
            ArgumentKind::Sequence(_) => "block",
            ArgumentKind::OneOf(_) => "oneof",
            ArgumentKind::Value => type_of_value(self.name),
        }
    }
}

/// The type of a value, which follows from its name.
fn type_of_value(name: &str) -> &'static str {
    match name {
        "key" | "key1" | "key2" | "newkey" | "destkey" | "source" | "destination" | "sourcekey"
        | "src" | "dst" => "key",
        "bit" | "bits" | "bytes" | "client-id" | "count" | "cursor" | "db" | "decrement"
        | "destination-db" | "end" | "entries-read" | "frequency" | "increment" | "index"
        | "index1" | "index2" | "milliseconds" | "min-match-len" | "ms" | "len" | "limit"
        | "rank" | "stop" | "offset" | "protover" | "seconds" | "sequence" | "slot" | "start"
        | "timeout" | "ttl" | "version" => "integer",
        _ if name.starts_with("num") => "integer",
        _ if name.starts_with("unix-time") => "unix-time",
        "float-increment" | "score" | "longitude" | "latitude" | "radius" | "width" | "height" => {
            "double"
        }
        "pattern" => "pattern",
        _ => "string",
    }
}

/// Parses up to the closing bracket or the end of the synopsis.
fn parse_group(line: &mut &'static str) -> Argument {
    let (mut name, mut all) = ("", Vec::<Argument>::new());
    let (mut is_choice, mut follows_token) = (false, false);
    while let Some(word) = next_word(line) {
        let mut argument = match word {
            "]" | ">" => break,
            "[" => Argument { is_optional: true, ..parse_group(line) },
            "<" => parse_group(line),
            "|" => {
                (is_choice, follows_token) = (true, false);
                continue;
            }
            "..." => {
                all.last_mut().expect("something to repeat").is_repeated = true;
                continue;
            }
            _ if word.ends_with(':') => {
                name = word.trim_end_matches(':');
                continue;
            }
            _ => Argument::from_word(word),
        };
        if follows_token {
            argument.token = all.pop().and_then(|before| before.token);
        }
        follows_token = is_literal_keyword(word);
        all.push(argument);
    }
    if all.len() == 1 {
        return all.remove(0);
    }
    let kind = if is_choice { ArgumentKind::OneOf(all) } else { ArgumentKind::Sequence(all) };
    Argument { name, token: None, kind, is_optional: false, is_repeated: false }
}

/// Whether a word of a synopsis is a literal token, such as `NX`.
fn is_literal_keyword(word: &str) -> bool {
    word.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'-'))
}

/// Takes the next word or bracket off a synopsis.
fn next_word(line: &mut &'static str) -> Option<&'static str> {
    let text = line.trim_start();
    let end = text.find([' ', '[', ']', '<', '>', '|']).unwrap_or(text.len());
    let (word, rest) = text.split_at(if end == 0 { text.len().min(1) } else { end });
    *line = rest;
    Some(word).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use sunstar_commands::Id;

    use super::*;

    /// Returns the minimum number of arguments, and whether there may be more.
    fn min_arity(argument: &Argument) -> (usize, bool) {
        let (least, is_open) = match &argument.kind {
            ArgumentKind::Token => (0, false),
            ArgumentKind::Value => (1, false),
            ArgumentKind::Sequence(all) => (
                all.iter().map(|part| min_arity(part).0).sum(),
                all.iter().any(|part| min_arity(part).1),
            ),
            ArgumentKind::OneOf(all) => (
                all.iter().map(|part| min_arity(part).0).min().expect("some to choose from"),
                all.iter().any(|part| min_arity(part).1),
            ),
        };
        let least = least + usize::from(argument.token.is_some());
        let is_optional = argument.is_optional;
        (if is_optional { 0 } else { least }, is_open || is_optional || argument.is_repeated)
    }

    fn has_key(argument: &Argument) -> bool {
        match &argument.kind {
            ArgumentKind::Sequence(all) | ArgumentKind::OneOf(all) => all.iter().any(has_key),
            ArgumentKind::Token | ArgumentKind::Value => argument.kind_name() == "key",
        }
    }

    #[test]
    fn synopses_agree_with_arities() {
        let mut wrong = Vec::new();
        for command in Command::all_with_subcommands() {
            let names = 1 + usize::from(command.is_subcommand());
            let arguments = arguments_of(command);
            if arguments.is_empty() && command.is_container() {
                continue;
            }
            let counts: Vec<_> = arguments.iter().map(min_arity).collect();
            let least = names + counts.iter().map(|(least, _)| least).sum::<usize>();
            let is_open = counts.iter().any(|(_, is_open)| *is_open);
            let least = i32::try_from(least).expect("a few");
            // `QUIT` ignores any arguments.
            let is_open = is_open || command.id == Id::QUIT;
            let arity = if is_open { -least } else { least };
            if command.arity != arity {
                wrong.push(format!("{command:?}: {arity}, not {}", command.arity));
            }
            assert!(command.keys.is_empty() || arguments.iter().any(has_key), "{command:?}");
        }
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_synopsis_is_described_as_in_redis() {
        let mut bytes = Vec::new();
        let command = Id::GETEX.command();
        let mut writer = Writer::new(&mut bytes, sunstar_wire::resp::Protocol::Resp3);
        write_arguments(command, &mut writer);
        let text = String::from_utf8(bytes).expect("a text");
        let words: Vec<&str> = text.split("\r\n").filter(|it| !it.starts_with('$')).collect();
        let begin = "*2 %4 name key type key key_spec_index :0 display_text key %4 name expiration type oneof \
                     flags ~1 +optional arguments *5 %4 name seconds type integer token EX display_text seconds ";
        assert!(words.join(" ").starts_with(begin), "{words:?}");
        let end = "name persist type pure-token token PERSIST display_text persist ";
        assert!(words.join(" ").ends_with(end));
    }
}
