//! The arguments of commands, a line for each, as `COMMAND DOCS` tells them: `redis-cli` shows them while one types.
//!
//! ```text
//! key value [condition: NX | XX] [GET] [expiration: EX seconds | PX milliseconds]
//! ```
//! What is in capitals stands for itself, and what follows it is its value. `[]` may be left out, `<>` may not; they
//! hold one argument, or several that belong together, or several to choose from (`|`), and these have a name before
//! the colon. `...`: as many as one likes.
//!
//! Source: "COMMAND DOCS" of Redis' documentation, and its commands' pages.

mod collections;

use sunstar_wire::resp::Writer;

use super::table::Called;

const LIFETIME: &str = "key seconds [condition: NX | XX | GT | LT]";
const LIFETIME_MS: &str = "key milliseconds [condition: NX | XX | GT | LT]";

/// By name; those that are not here take none.
const LINES: &[(&str, &str)] = &[
    ("acl|cat", "[category]"),
    ("acl|deluser", "username ..."),
    ("acl|dryrun", "username command [arg ...]"),
    ("acl|genpass", "[bits]"),
    ("acl|getuser", "username"),
    ("acl|log", "[operation: count | RESET]"),
    ("acl|setuser", "username [rule ...]"),
    ("append", "key value"),
    ("auth", "[username] password"),
    ("bitcount", "key [range: start end [unit: BYTE | BIT]]"),
    (
        "bitfield",
        "key [operation: GET <get-block: encoding offset> | <write: OVERFLOW [overflow-block: WRAP | SAT | FAIL] \
         <write-operation: SET <set-block: encoding offset value> | INCRBY <incrby-block: encoding offset increment>>>] ...",
    ),
    ("bitfield_ro", "key [GET <get-block: encoding offset> ...]"),
    ("bitop", "<operation: AND | OR | XOR | NOT> destkey key ..."),
    ("bitpos", "key bit [range: start [end-unit-block: end [unit: BYTE | BIT]]]"),
    ("client|caching", "<mode: YES | NO>"),
    (
        "client|kill",
        "<filter: ip:port | <new-format: ID client-id | TYPE <client-type: NORMAL | MASTER | SLAVE | REPLICA | PUBSUB> | \
         USER username | ADDR ip:port | LADDR ip:port | SKIPME <skipme: YES | NO>> ...>",
    ),
    ("client|list", "[TYPE <client-type: NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id ...]"),
    ("client|no-evict", "<enabled: ON | OFF>"),
    ("client|no-touch", "<enabled: ON | OFF>"),
    ("client|pause", "timeout [mode: WRITE | ALL]"),
    ("client|reply", "<action: ON | OFF | SKIP>"),
    ("client|setinfo", "<attr: LIB-NAME libname | LIB-VER libver>"),
    ("client|setname", "connection-name"),
    (
        "client|tracking",
        "<status: ON | OFF> [REDIRECT client-id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
    ),
    ("client|unblock", "client-id [unblock-type: TIMEOUT | ERROR]"),
    ("cluster|count-failure-reports", "node-id"),
    ("cluster|countkeysinslot", "slot"),
    ("cluster|getkeysinslot", "slot count"),
    ("cluster|keyslot", "name"),
    ("cluster|replicas", "node-id"),
    ("cluster|slaves", "node-id"),
    ("command|docs", "[command-name ...]"),
    ("command|getkeys", "command [arg ...]"),
    ("command|getkeysandflags", "command [arg ...]"),
    ("command|info", "[command-name ...]"),
    (
        "command|list",
        "[FILTERBY <filterby: MODULE module-name | ACLCAT category | PATTERN pattern>]",
    ),
    ("config|get", "parameter ..."),
    ("config|set", "<data: parameter value> ..."),
    ("copy", "source destination [DB destination-db] [REPLACE]"),
    ("decr", "key"),
    ("decrby", "key decrement"),
    ("del", "key ..."),
    ("dump", "key"),
    ("echo", "message"),
    ("eval", "script numkeys [key ...] [arg ...]"),
    ("eval_ro", "script numkeys [key ...] [arg ...]"),
    ("evalsha", "sha1 numkeys [key ...] [arg ...]"),
    ("evalsha_ro", "sha1 numkeys [key ...] [arg ...]"),
    ("exists", "key ..."),
    ("expire", LIFETIME),
    ("expireat", "key unix-time-seconds [condition: NX | XX | GT | LT]"),
    ("expiretime", "key"),
    ("fcall", "function numkeys [key ...] [arg ...]"),
    ("fcall_ro", "function numkeys [key ...] [arg ...]"),
    ("flushall", "[flush-type: ASYNC | SYNC]"),
    ("flushdb", "[flush-type: ASYNC | SYNC]"),
    ("function|delete", "library-name"),
    ("function|flush", "[flush-type: ASYNC | SYNC]"),
    ("function|list", "[LIBRARYNAME library-name-pattern] [WITHCODE]"),
    ("function|load", "[REPLACE] function-code"),
    ("function|restore", "serialized-value [policy: FLUSH | APPEND | REPLACE]"),
    ("get", "key"),
    ("getbit", "key offset"),
    ("getdel", "key"),
    (
        "getex",
        "key [expiration: EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]",
    ),
    ("getrange", "key start end"),
    ("getset", "key value"),
    ("hello", "[arguments: protover [AUTH <auth: username password>] [SETNAME clientname]]"),
    ("incr", "key"),
    ("incrby", "key increment"),
    ("incrbyfloat", "key float-increment"),
    ("info", "[section ...]"),
    ("keys", "pattern"),
    ("latency|graph", "event"),
    ("latency|histogram", "[command ...]"),
    ("latency|history", "event"),
    ("latency|reset", "[event ...]"),
    ("lcs", "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]"),
    ("lolwut", "[VERSION version]"),
    ("memory|usage", "key [SAMPLES count]"),
    ("mget", "key ..."),
    ("move", "key db"),
    ("mset", "<data: key value> ..."),
    ("msetnx", "<data: key value> ..."),
    ("object|encoding", "key"),
    ("object|freq", "key"),
    ("object|idletime", "key"),
    ("object|refcount", "key"),
    ("once", "key session sequence command [arg ...]"),
    ("persist", "key"),
    ("pexpire", LIFETIME_MS),
    ("pexpireat", "key unix-time-milliseconds [condition: NX | XX | GT | LT]"),
    ("pexpiretime", "key"),
    ("ping", "[message]"),
    ("psetex", "key milliseconds value"),
    ("psubscribe", "pattern ..."),
    ("pttl", "key"),
    ("publish", "channel message"),
    ("pubsub|channels", "[pattern]"),
    ("pubsub|numsub", "[channel ...]"),
    ("pubsub|shardchannels", "[pattern]"),
    ("pubsub|shardnumsub", "[shardchannel ...]"),
    ("punsubscribe", "[pattern ...]"),
    ("rename", "key newkey"),
    ("renamenx", "key newkey"),
    ("restore", "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"),
    ("scan", "cursor [MATCH pattern] [COUNT count] [TYPE type]"),
    ("script|debug", "<mode: YES | SYNC | NO>"),
    ("script|exists", "sha1 ..."),
    ("script|flush", "[flush-type: ASYNC | SYNC]"),
    ("script|load", "script"),
    ("select", "index"),
    ("session|close", "key session"),
    ("session|info", "key session"),
    (
        "set",
        "key value [condition: NX | XX] [GET] [expiration: EX seconds | PX milliseconds | EXAT unix-time-seconds | \
         PXAT unix-time-milliseconds | KEEPTTL]",
    ),
    ("setbit", "key offset value"),
    ("setex", "key seconds value"),
    ("setnx", "key value"),
    ("setrange", "key offset value"),
    ("slowlog|get", "[count]"),
    ("spublish", "shardchannel message"),
    ("ssubscribe", "shardchannel ..."),
    ("strlen", "key"),
    ("subscribe", "channel ..."),
    ("substr", "key start end"),
    ("sunsubscribe", "[shardchannel ...]"),
    ("swapdb", "index1 index2"),
    ("touch", "key ..."),
    ("ttl", "key"),
    ("type", "key"),
    ("unlink", "key ..."),
    ("unsubscribe", "[channel ...]"),
    ("wait", "numreplicas timeout"),
    ("watch", "key ..."),
];

/// Arguments of these names are keys.
const KEYS: &[&str] = &[
    "key",
    "key1",
    "key2",
    "newkey",
    "destkey",
    "source",
    "destination",
    "sourcekey",
    "src",
    "dst",
];

/// Arguments of these names are whole numbers.
const INTEGERS: &[&str] = &[
    "bit",
    "bits",
    "client-id",
    "count",
    "cursor",
    "db",
    "decrement",
    "destination-db",
    "end",
    "frequency",
    "increment",
    "index",
    "index1",
    "index2",
    "milliseconds",
    "min-match-len",
    "len",
    "limit",
    "num-matches",
    "numkeys",
    "rank",
    "stop",
    "numreplicas",
    "offset",
    "protover",
    "seconds",
    "sequence",
    "slot",
    "start",
    "timeout",
    "ttl",
    "version",
];

/// An argument, or several in brackets.
#[derive(Debug, PartialEq, Eq)]
struct Argument {
    name: &'static str,
    /// The word in capitals that it begins with.
    token: Option<&'static str>,
    kind: Kind,
    is_optional: bool,
    is_repeated: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    /// Nothing follows the token.
    Token,
    Value,
    /// All of them, one after the other.
    Block(Vec<Argument>),
    /// One of them.
    OneOf(Vec<Argument>),
}

/// What `COMMAND DOCS` tells of a command's arguments; nothing of one that has none of its own.
pub(super) struct Synopsis {
    arguments: Vec<Argument>,
    /// How many runs of keys `COMMAND INFO` tells of.
    keys: usize,
}

impl Synopsis {
    pub(super) fn of(called: Called) -> Option<Self> {
        let name = called.to_string();
        let &(_, mut line) =
            LINES.iter().chain(collections::LINES).find(|(own, _)| *own == name)?;
        let arguments = match read(&mut line) {
            Argument { name: "", kind: Kind::Block(all), .. } => all,
            one => vec![one],
        };
        Some(Self { arguments, keys: called.keys().len() })
    }

    pub(super) fn tell(&self, writer: &mut Writer<'_>) {
        self.tell_all(&self.arguments, &mut 0, writer);
    }

    /// `keys`: how many were told before.
    fn tell_all(&self, arguments: &[Argument], keys: &mut usize, writer: &mut Writer<'_>) {
        writer.array(arguments.len());
        for argument in arguments {
            self.tell_one(argument, keys, writer);
        }
    }

    fn tell_one(&self, argument: &Argument, keys: &mut usize, writer: &mut Writer<'_>) {
        let Argument { name, token, ref kind, is_optional, is_repeated } = *argument;
        let flags = [(is_optional, "optional"), (is_repeated, "multiple")];
        let flags: Vec<&str> = flags.iter().filter(|(is, _)| *is).map(|(_, flag)| *flag).collect();
        let is_key = *kind == Kind::Value && KEYS.contains(&name);
        let optional = [is_key, token.is_some(), !flags.is_empty()];
        writer.map(3 + optional.iter().filter(|is| **is).count());
        let name = if *kind == Kind::Token { name.to_ascii_lowercase() } else { name.to_owned() };
        writer.text("name");
        writer.text(&name);
        writer.text("type");
        writer.text(argument.kind_name());
        if is_key {
            writer.text("key_spec_index");
            let index = (*keys).min(self.keys.saturating_sub(1));
            writer.integer(index.try_into().unwrap_or(i64::MAX));
            *keys += 1;
        }
        if let Some(token) = token {
            writer.text("token");
            writer.text(token);
        }
        if !flags.is_empty() {
            writer.text("flags");
            writer.simple_set(&flags);
        }
        match kind {
            Kind::Token | Kind::Value => {
                writer.text("display_text");
                writer.text(&name);
            }
            Kind::Block(all) | Kind::OneOf(all) => {
                writer.text("arguments");
                self.tell_all(all, keys, writer);
            }
        }
    }
}

impl Argument {
    /// In Redis' words.
    fn kind_name(&self) -> &'static str {
        match self.kind {
            Kind::Token => "pure-token",
            Kind::Block(_) => "block",
            Kind::OneOf(_) => "oneof",
            Kind::Value if KEYS.contains(&self.name) => "key",
            Kind::Value if INTEGERS.contains(&self.name) => "integer",
            Kind::Value if self.name.starts_with("unix-time") => "unix-time",
            Kind::Value
                if matches!(
                    self.name,
                    "float-increment"
                        | "score"
                        | "longitude"
                        | "latitude"
                        | "radius"
                        | "width"
                        | "height"
                ) =>
            {
                "double"
            }
            Kind::Value if self.name == "pattern" => "pattern",
            Kind::Value => "string",
        }
    }
}

/// Reads what stands between two brackets, or a whole line.
fn read(line: &mut &'static str) -> Argument {
    let (mut name, mut all) = ("", Vec::<Argument>::new());
    let (mut is_choice, mut follows_token) = (false, false);
    while let Some(word) = next(line) {
        let mut argument = match word {
            "]" | ">" => break,
            "[" => Argument { is_optional: true, ..read(line) },
            "<" => read(line),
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
            _ => Argument::word(word),
        };
        if follows_token {
            argument.token = all.pop().and_then(|before| before.token);
        }
        follows_token = is_token(word);
        all.push(argument);
    }
    if all.len() == 1 {
        return all.remove(0);
    }
    let kind = if is_choice { Kind::OneOf(all) } else { Kind::Block(all) };
    Argument { name, token: None, kind, is_optional: false, is_repeated: false }
}

impl Argument {
    fn word(word: &'static str) -> Self {
        let (token, kind) =
            if is_token(word) { (Some(word), Kind::Token) } else { (None, Kind::Value) };
        Self { name: word, token, kind, is_optional: false, is_repeated: false }
    }
}

/// Whether a word stands for itself.
fn is_token(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-')
}

/// The next word or bracket.
fn next(line: &mut &'static str) -> Option<&'static str> {
    let text = line.trim_start();
    let end = text.find([' ', '[', ']', '<', '>', '|']).unwrap_or(text.len());
    let (word, rest) = text.split_at(if end == 0 { text.len().min(1) } else { end });
    *line = rest;
    Some(word).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{COMMANDS, find_called};

    /// How many arguments there are at least, and whether there may be more.
    fn count(argument: &Argument) -> (usize, bool) {
        let (least, is_open) = match &argument.kind {
            Kind::Token => (0, false),
            Kind::Value => (1, false),
            Kind::Block(all) => {
                (all.iter().map(|part| count(part).0).sum(), all.iter().any(|part| count(part).1))
            }
            Kind::OneOf(all) => (
                all.iter().map(|part| count(part).0).min().expect("some to choose from"),
                all.iter().any(|part| count(part).1),
            ),
        };
        let least = least + usize::from(argument.token.is_some());
        let is_optional = argument.is_optional;
        (if is_optional { 0 } else { least }, is_open || is_optional || argument.is_repeated)
    }

    #[test]
    fn as_many_arguments_are_told_as_are_taken() {
        let all = COMMANDS.iter().flat_map(|command| {
            let words = command.words().map(move |word| Called { command, word: Some(word) });
            std::iter::once(command.into()).chain(words)
        });
        let (mut told, mut wrong) = (0, Vec::new());
        for called in all {
            let names = 1 + usize::from(called.word.is_some());
            let arguments = match Synopsis::of(called) {
                Some(synopsis) => synopsis.arguments,
                // Those of its words.
                None if called.word.is_none() && called.command.words().next().is_some() => {
                    continue;
                }
                None => Vec::new(),
            };
            told += usize::from(!arguments.is_empty());
            let counts: Vec<_> = arguments.iter().map(count).collect();
            let least = names + counts.iter().map(|(least, _)| least).sum::<usize>();
            let is_open = counts.iter().any(|(_, is_open)| *is_open);
            let least = i32::try_from(least).expect("a few");
            // Whatever follows QUIT is passed over.
            let is_open = is_open || called.to_string() == "quit";
            let arity = if is_open { -least } else { least };
            if called.arity() != arity {
                wrong.push(format!("{called}: {arity}, not {}", called.arity()));
            }
            let has_keys =
                KEYS.iter().any(|key| format!("{arguments:?}").contains(&format!("{key:?}")));
            assert!(called.keys().is_empty() || has_keys, "{called}");
        }
        assert_eq!(wrong, [""; 0]);
        assert_eq!(
            told,
            LINES.len() + collections::LINES.len(),
            "each line is some command's, and no two are one's"
        );
    }

    #[test]
    fn a_line_becomes_what_redis_tells() {
        let mut bytes = Vec::new();
        let called = find_called(b"getex").expect("a command");
        let mut writer = Writer::new(&mut bytes, sunstar_wire::resp::Protocol::Resp3);
        Synopsis::of(called).expect("a line").tell(&mut writer);
        let text = String::from_utf8(bytes).expect("a text");
        let words: Vec<&str> = text.split("\r\n").filter(|it| !it.starts_with('$')).collect();
        let begin = "*2 %4 name key type key key_spec_index :0 display_text key %4 name expiration type oneof \
                     flags ~1 +optional arguments *5 %4 name seconds type integer token EX display_text seconds ";
        assert!(words.join(" ").starts_with(begin), "{words:?}");
        assert!(
            words
                .join(" ")
                .ends_with("name persist type pure-token token PERSIST display_text persist ")
        );
    }
}
