//! A command with placeholders, as `--command` gives it. The built-in workloads are written in the same way.

use std::path::Path;

use sunstar_commands::{Command, Flags, Id};
use sunstar_wire::resp::{Limits, ParseStep, Protocol, RequestParser, Writer};

/// One kind of command in a load.
#[derive(Clone, Debug)]
pub(super) struct Template {
    /// The command's name in upper case.
    pub(super) name: String,
    /// Its share of the load, relative to the others. With 0 it only fills, trims or removes keys.
    pub(super) weight: u32,
    pub(super) words: Vec<Vec<Piece>>,
    /// The start of the command in Redis' protocol, and the number of words in it: those before the first placeholder.
    pub(super) head: (Vec<u8>, usize),
    /// The word by which the command is routed.
    pub(super) key_position: Option<usize>,
    pub(super) is_read: bool,
    pub(super) may_add_data: bool,
    /// Whether the reply 0 says that nothing was found.
    pub(super) is_zero_a_miss: bool,
    /// `None` if only Redis' protocol has the command.
    pub(super) native_form: Option<NativeForm>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Text(Vec<u8>),
    /// One of the command's keys, numbered from 0. The same number gives the same key.
    Key(u8),
    Value,
    Element,
    Random,
}

/// How the native protocol carries a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NativeForm {
    Get,
    Put,
    Append,
    Delete,
    Call,
    Script,
}

/// The most keys that the placeholders of one command can name.
pub(super) const KEYS_MAX: usize = 100;

/// The reads that reply 0 if they find nothing.
const COUNTING_READS: [Id; 9] = [
    Id::EXISTS,
    Id::HEXISTS,
    Id::SISMEMBER,
    Id::STRLEN,
    Id::HLEN,
    Id::LLEN,
    Id::SCARD,
    Id::ZCARD,
    Id::XLEN,
];

const LIMITS: Limits = Limits { argument_bytes_max: 1 << 20, argument_count_max: 1 << 16 };

/// Stands for a line break while a command is split into words, which would end at one. In a script it ends a comment.
const LINE_BREAK: &str = "\t \t  \t";

impl Template {
    /// Parses `[WEIGHT] COMMAND ARGUMENTS…`, whose words are quoted as in `redis-cli`.
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        let input = format!("{}\r\n", line.replace("\r\n", "\n").replace('\n', LINE_BREAK));
        let mut parser = RequestParser::default();
        if !matches!(parser.step(input.as_bytes(), &LIMITS), Ok(ParseStep::Command(_))) {
            return Err("a quote is not closed, or it exceeds 64 KiB".to_owned());
        }
        let mut words: Vec<Vec<u8>> =
            parser.arguments(input.as_bytes()).map(with_line_breaks).collect();
        let mut weight = 1;
        if words.first().and_then(|it| it.first()).is_some_and(u8::is_ascii_digit) {
            let number = String::from_utf8_lossy(&words.remove(0)).parse();
            weight = number.map_err(|_| "its weight must be a whole number, such as 9")?;
        }
        words.first_mut().ok_or("write a command, such as `GET __key__`")?.make_ascii_uppercase();
        let command = Command::for_client(&words[0])
            .map(|it| it.resolve_subcommand(words.get(1).map(Vec::as_slice)));
        if let Some(command) = command {
            check(command, words.len())?;
        }
        let is_eval = command.is_some_and(|it| matches!(it.id, Id::EVAL | Id::EVAL_RO));
        let pieces = words.iter().enumerate().map(|(position, word)| {
            if is_eval && position == 1 { script(word) } else { pieces(word) }
        });
        let pieces: Vec<_> = pieces.collect::<Result<_, _>>()?;
        let first_key = |command: &Command| {
            command.keys.iter().find_map(|it| it.positions(words.len(), |at| &words[at]).next())
        };
        // The table lacks the commands of other servers, and the keys of subcommands.
        let key_position =
            command.and_then(first_key).or_else(|| pieces.iter().position(|it| has_key(it)));
        let is_read = command
            .is_some_and(|it| it.is_read() || matches!(it.id, Id::PING | Id::ECHO | Id::TIME));
        Ok(Self {
            name: String::from_utf8_lossy(&words[0]).into_owned(),
            weight,
            key_position,
            is_read,
            may_add_data: !is_read
                && command.is_none_or(|it| it.has(Flags::DENYOOM) || it.runs_script()),
            is_zero_a_miss: command.is_some_and(|it| COUNTING_READS.contains(&it.id)),
            native_form: key_position.and(command).and_then(|it| native_form(it, words.len())),
            head: head(&pieces),
            words: pieces,
        })
    }

    /// Returns a command of no weight that deletes the key which `word` names.
    pub(super) fn deleting(word: &[Piece]) -> Self {
        let mut template = Self::parse("0 DEL __key__").expect("it is valid");
        let first = |it: &Piece| if let Piece::Key(_) = it { Piece::Key(0) } else { it.clone() };
        template.words[1] = word.iter().map(first).collect();
        template
    }

    pub(super) fn uses(&self, piece: &Piece) -> bool {
        self.words.iter().flatten().any(|it| it == piece)
    }
}

fn with_line_breaks(word: &[u8]) -> Vec<u8> {
    str::from_utf8(word).map_or_else(|_| word.to_vec(), |it| it.replace(LINE_BREAK, "\n").into())
}

fn head(words: &[Vec<Piece>]) -> (Vec<u8>, usize) {
    let (mut head, mut count) = (Vec::new(), 0);
    let mut writer = Writer::new(&mut head, Protocol::Resp2);
    writer.array(words.len());
    while let Some([Piece::Text(text)]) = words.get(count).map(Vec::as_slice) {
        writer.bulk(text);
        count += 1;
    }
    (head, count)
}

pub(super) fn has_key(word: &[Piece]) -> bool {
    word.iter().any(|it| matches!(it, Piece::Key(_)))
}

fn check(command: &'static Command, word_count: usize) -> Result<(), String> {
    let changes_connection = command.unsubscribes()
        || matches!(command.id, Id::SUBSCRIBE | Id::PSUBSCRIBE | Id::SSUBSCRIBE | Id::MONITOR)
        || matches!(command.id, Id::MULTI | Id::EXEC | Id::SELECT | Id::HELLO | Id::SYNC)
        || matches!(command.id, Id::QUIT | Id::RESET | Id::CLIENT_REPLY | Id::CLIENT_TRACKING);
    if changes_connection {
        return Err(
            "it changes the connection, which all commands share; a script can replace MULTI"
                .to_owned(),
        );
    }
    if !command.arity_ok(word_count) {
        return Err(format!("write {} {}", command.name.to_ascii_uppercase(), command.synopsis));
    }
    Ok(())
}

fn native_form(command: &Command, word_count: usize) -> Option<NativeForm> {
    Some(match (command.id, word_count) {
        (Id::GET, 2) => NativeForm::Get,
        (Id::SET, 3) => NativeForm::Put,
        (Id::APPEND, 3) => NativeForm::Append,
        (Id::DEL, 2) => NativeForm::Delete,
        (Id::EVAL | Id::EVAL_RO, _) => NativeForm::Script,
        _ if command.runs_script() || command.has(Flags::BLOCKING) => return None,
        _ => NativeForm::Call,
    })
}

/// Returns the source of a script, which has no placeholders. No script begins with `@`, so that names a file.
fn script(word: &[u8]) -> Result<Vec<Piece>, String> {
    let Some(path) = word.strip_prefix(b"@").map(String::from_utf8_lossy) else {
        return Ok(vec![Piece::Text(word.to_vec())]);
    };
    let source = sunstar_cli::text_file::read(Path::new(&*path));
    Ok(vec![Piece::Text(source.map_err(|error| format!("cannot read {path}: {error}"))?.into())])
}

fn pieces(word: &[u8]) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut rest) = (Vec::new(), word);
    while let [first, later @ ..] = rest {
        if let Some(name) = placeholder_name(rest) {
            pieces.push(placeholder(name)?);
            rest = &rest[name.len() + 4..];
            continue;
        }
        match pieces.last_mut() {
            Some(Piece::Text(text)) => text.push(*first),
            _ => pieces.push(Piece::Text(vec![*first])),
        }
        rest = later;
    }
    Ok(pieces)
}

/// Returns the name with which `text` begins, if it stands between two pairs of underscores.
fn placeholder_name(text: &[u8]) -> Option<&str> {
    let rest =
        text.strip_prefix(b"__").filter(|it| it.first().is_some_and(u8::is_ascii_lowercase))?;
    let name = &rest[..rest.windows(2).position(|it| it == b"__")?];
    let is_name = name.iter().all(|&it| it.is_ascii_alphanumeric() || it == b'_');
    str::from_utf8(name).ok().filter(|_| is_name)
}

fn placeholder(name: &str) -> Result<Piece, String> {
    let number = name.strip_prefix("key").and_then(|it| it.parse::<u8>().ok());
    match (name, number.filter(|&it| (1..=KEYS_MAX).contains(&it.into()))) {
        ("key", _) => Ok(Piece::Key(0)),
        (_, Some(number)) => Ok(Piece::Key(number - 1)),
        ("value", _) => Ok(Piece::Value),
        ("element", _) => Ok(Piece::Element),
        ("random", _) => Ok(Piece::Random),
        _ => Err(format!(
            "__{name}__ is no placeholder: write __key__, __key2__ to __key{KEYS_MAX}__, __value__, \
             __element__ or __random__"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_weights_and_placeholders_are_found() {
        let text = |text: &str| Piece::Text(text.into());
        let template = Template::parse(r#"9 hset "a b:{___key__}" __element__x __key2__"#).unwrap();
        assert_eq!((&template.name[..], template.weight), ("HSET", 9));
        assert_eq!(template.words[1], [text("a b:{_"), Piece::Key(0), text("}")]);
        assert_eq!(template.words[2..], [vec![Piece::Element, text("x")], vec![Piece::Key(1)]]);
        let script = Template::parse("EVAL_RO\n'--\r\nreturn __x__' 1 __key__").unwrap();
        assert_eq!((&script.words[1][..], script.is_read), (&[text("--\nreturn __x__")][..], true));
    }

    #[test]
    fn a_command_is_routed_by_its_first_key() {
        for (line, position) in [
            ("SADD fixed __key__", Some(1)),
            ("EVAL source 1 __key__", Some(3)),
            ("OBJECT ENCODING __key__", Some(2)),
            ("JSON.MERGE now __key__", Some(2)),
            ("PING", None),
        ] {
            assert_eq!(Template::parse(line).unwrap().key_position, position, "{line}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, part) in [
            ("", "write a command"),
            ("3", "write a command"),
            ("0.5 PING", "whole number"),
            ("GET 'a", "quote"),
            ("GET", "write GET key"),
            ("GET __rand_int__", "no placeholder"),
            ("GET __key0__", "no placeholder"),
            ("SUBSCRIBE a", "changes the connection"),
            ("EVAL @absent.lua 0", "cannot read absent.lua"),
        ] {
            let error = Template::parse(line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
