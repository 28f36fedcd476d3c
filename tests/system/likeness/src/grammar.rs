//! Generates random commands with valid, unusual and invalid arguments.
//!
//! A line of [`LINES`] is a command's name in upper case and kinds of arguments in lower case: `kind?` may be
//! absent, `kind*` comes up to three times, `kind+` at least once.

use fastrand::Rng;
use sunstar_rdb::payload;

const LINES: &str = "
APPEND key value
BITCOUNT key
BITCOUNT key index index unit?
BITCOUNT key index
BITFIELD key field+
BITFIELD_RO key field+
BITFIELD_RO key GET width offset
BITOP operation key key+
BITPOS key bit
BITPOS key bit index
BITPOS key bit index index unit?
CLIENT GETNAME
CLIENT GETREDIR
CLIENT CACHING switch
CLIENT NO-EVICT switch
CLIENT NO-TOUCH switch
CLIENT REPLY ON
CLIENT SETINFO library name
CLIENT SETNAME name
CLIENT TRACKINGINFO
CLIENT UNBLOCK integer word?
CLIENT UNPAUSE
CLIENT HELP
COMMAND COUNT word
COMMAND GETKEYS line
COMMAND GETKEYSANDFLAGS line
COMMAND INFO command
COMMAND LIST FILTERBY word value
COMMAND LIST FILTERBY PATTERN pattern
COMMAND LIST FILTERBY ACLCAT category
COMMAND HELP
CONFIG GET setting
CONFIG RESETSTAT
CONFIG REWRITE
CONFIG SET nosuch value
CONFIG HELP
COPY key key copying?
DBSIZE
DECR key
DECRBY key integer
DEL key+
DUMP key
ECHO value
EVAL script key-count key value
EVAL script 1 key value
EVAL script 1 key number
EVAL_RO script 1 key value
EVALSHA digest 1 key value
EVALSHA_RO digest 1 key value
EXISTS key+
EXPIRE key lifetime condition*
EXPIREAT key date condition*
EXPIRETIME key
FCALL function key-count key value
FCALL function 1 key value
FCALL_RO function 1 key value
FLUSHALL flushing?
FLUSHDB flushing?
FUNCTION DELETE function
FUNCTION FLUSH flushing?
FUNCTION KILL
FUNCTION LIST word*
FUNCTION LOAD code
FUNCTION LOAD REPLACE code
FUNCTION RESTORE word word?
FUNCTION STATS
FUNCTION HELP
GET key
GETBIT key offset
GETDEL key
GETEX key getting?
GETEX key getting getting
GETRANGE key index index
GETSET key value
INCR key
INCRBY key integer
INCRBYFLOAT key float
KEYS pattern
LATENCY GRAPH word
LATENCY HISTORY word
LATENCY LATEST
LATENCY RESET word*
LATENCY HELP
LCS key key common*
MEMORY PURGE
MEMORY USAGE absent word*
MEMORY HELP
MGET key+
MODULE LIST
MODULE HELP
MOVE key database
MSET key value
MSET key value key value
MSETNX key value
MSETNX key value key value
MULTI
EXEC
EXEC
EXEC
DISCARD
OBJECT ENCODING key
OBJECT FREQ key
OBJECT IDLETIME key
OBJECT REFCOUNT key
OBJECT HELP
PERSIST key
PEXPIRE key lifetime condition*
PEXPIREAT key date condition*
PEXPIRETIME key
PING value?
PSETEX key lifetime value
PTTL key
PUBLISH name value
PUBSUB CHANNELS pattern?
PUBSUB NUMPAT
PUBSUB NUMSUB name*
PUBSUB SHARDCHANNELS pattern?
PUBSUB SHARDNUMSUB name*
PUBSUB HELP
READONLY
READWRITE
RENAME key key
RENAMENX key key
RESTORE key ttl payload restoring*
RESTORE key date payload ABSTTL ABSTTL restoring*
ROLE
SCAN 0 scanning*
SCAN integer scanning*
SCRIPT EXISTS digest+
SCRIPT FLUSH flushing?
SCRIPT KILL
SCRIPT LOAD script
SCRIPT HELP
SELECT database
SET key value
SET key value
SET key number
SET key value setting-word*
SETBIT key offset bit
SETEX key lifetime value
SETNX key value
SETRANGE key place value
SLOWLOG GET integer?
SLOWLOG LEN
SLOWLOG RESET
SLOWLOG HELP
XGROUP HELP
XINFO HELP
SPUBLISH name value
STRLEN key
SUBSTR key index index
SWAPDB database database
TOUCH key+
TTL key
TYPE key
UNLINK key+
UNWATCH
WATCH key+
ACL CAT category?
ACL DRYRUN word line
ACL GETUSER word
ACL LIST
ACL USERS
ACL WHOAMI
ACL HELP
ASKING
HELLO 9 word?
NOSUCH word*
CLIENT word word*
COMMAND word word*
CONFIG word word*
LATENCY word word*
MEMORY word word*
OBJECT word word*
SLOWLOG word word*
";

/// The supported commands that are not compared, separated by spaces, with the reason.
const APART: &[(&str, &str)] = &[
    ("auth", "of a pipeline, Redis leaves the answer to a wrong password out"),
    ("acl|genpass randomkey", "chosen by chance"),
    ("acl|deluser acl|log acl|setuser", "compared in `acl`"),
    ("acl|load", "users are in no file"),
    ("acl|save", "users are always stored"),
    ("client|id client|info", "another connection"),
    ("client|kill client|list", "other connections"),
    ("client|pause", "it stops what comes behind it"),
    ("client|tracking", "when who is told what depends on time"),
    ("cluster", "the node serves as if it were alone"),
    ("command|docs", "there is more to say of Redis' commands, and more of them"),
    ("function|dump", "libraries have no order"),
    ("info lastsave latency|histogram memory|malloc-stats memory|stats", "another server"),
    ("bgrewriteaof bgsave save", "every write is durable before its reply, so no file is written"),
    ("waitaof", "the Redis beside it has no append-only file"),
    ("replconf", "it prepares a connection for replication"),
    ("sync", "it turns the connection into a stream"),
    ("sentinel", "the Redis beside it is no Sentinel"),
    ("lolwut", "another picture"),
    ("latency|doctor memory|doctor", "another doctor"),
    ("monitor psubscribe ssubscribe subscribe", "it turns a connection into another one"),
    ("feed once session", "only Sunstar has it"),
    ("pfselftest", "it takes Redis seconds"),
    ("punsubscribe sunsubscribe unsubscribe", "it has several replies"),
    ("quit", "nothing comes behind it"),
    ("reset", "every burst begins with it"),
    ("script|debug", "there is no debugger"),
    ("time", "time passes"),
    ("wait", "it waits for replicas"),
];

/// Scripts that take a key and a value. The tests of `sunstar-lua` compare the language and its libraries.
pub(crate) const SCRIPTS: &[&str] = &[
    "return redis.call('get', KEYS[1])",
    "return redis.call('set', KEYS[1], ARGV[1])",
    "return redis.call('incrby', KEYS[1], ARGV[1])",
    "return {redis.pcall('append', KEYS[1], ARGV[1]), redis.pcall('decr', KEYS[1]), #KEYS, #ARGV}",
    "redis.setresp(3) return {redis.call('exists', KEYS[1]) == 1, redis.call('get', KEYS[1]), tonumber(ARGV[1])}",
    "redis.call('select', 1) return redis.call('setnx', KEYS[1], ARGV[1])",
    "redis.call('del', KEYS[1]) error(ARGV[1])",
    "return redis.call('nosuch')",
    "return (",
    "#!lua flags=no-writes\nreturn redis.call('del', KEYS[1])",
    "#!lua\nreturn redis.call('strlen', KEYS[1])",
];

/// The SHA-1 digests of the first two scripts, and two that match no script.
const DIGESTS: &[&str] = &[
    "4e6d8fc8bb01276962cce5371fa795a7763657ae",
    "55B22C0D0CEDF3866879CE7C854970626DCEF0C3",
    "ffffffffffffffffffffffffffffffffffffffff",
    "x",
];

/// Those that load have one name, so that no reply depends on an order of libraries.
/// No function passes `nil` to a command: after that, Redis 7.4.7 crashes in `FUNCTION FLUSH`.
pub(crate) const LIBRARIES: &[&str] = &[
    "#!lua name=put\nredis.register_function('put', function(k, a) return k[1] and a[1] and redis.call('set', k[1], a[1]) end)",
    "#!lua name=put\nredis.register_function{function_name = 'get', flags = {'no-writes'}, description = 'reads',
        callback = function(k) return k[1] and redis.call('get', k[1]) end}",
    "#!lua name=none\nreturn 1",
    "return 1",
];

/// The keys, all in one slot. There are few, so that commands interact.
const KEYS: &[&str] = &["{t}a", "{t}b", "{t}c", "{t}d", "{t}e"];

/// String values, with related ones in a row.
const VALUES: &[&[&[u8]]] = &[
    &[b"", b"0", b"1", b"-1", b"10", b"1111"],
    &[b"abc", b"foobar", b"ohmytext", b"mynewtext"],
    &[b"3.25", b"-0.5", b"1e3", b" 1", b"1 ", b"+1", b"007", b"inf", b"-inf", b"nan"],
    &[b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808"],
    &[b"\xff\xf0\x00", b"\x00\x00\x00", b"\xff\xff"],
    &[b"a value of more than forty-four bytes, which is kept in another way"],
];

/// Integer arguments: small ones, malformed ones, and ones at the limits.
const INTEGERS: &[&[&str]] = &[
    &["0", "1", "2", "-1", "-2", "5", "10", "100", "-100"],
    &["x", "", "1.5", "+1", "01", " 1", "1e2"],
    &["9223372036854775807", "-9223372036854775808", "9223372036854775808", "2147483648"],
];

/// Floating-point arguments, with related ones in a row.
const FLOATS: &[&[&str]] = &[
    &["0", "1", "-1", "0.1", "0.2", "3.0", "5.0e3", "1e-3", "-2.5", "10.50", ".5", "5."],
    &["1e", "x", "", " 1", "1 ", "+1"],
    &["inf", "+inf", "-inf", "Inf", "infinity", "-Infinity"],
    &["nan", "-nan", "NaN", "nan(1)"],
    &["0x10", "0X1p3", "1e400", "-1e400"],
    &["1_0", "1,5", "--1", "infinit", "e5", "1e5.0"],
];

const RESTORING: &[&str] = &["REPLACE", "replace", "IDLETIME integer", "freq integer", "FREQ", "x"];

const SCANNING: &[&str] = &[
    "COUNT 1000",
    "MATCH pattern",
    "TYPE string",
    "TYPE list",
    "NOVALUES",
    "COUNT integer",
    "x",
    "COUNT",
];

const WORDS: &[&str] = &[
    "foo", "HELP", "GET", "default", "ON", "no", "", "2", "3", "a b", "COUNT", "event", "WITHCODE",
    "RESET",
];

/// Kinds of arguments that are one word of a list.
const KINDS: &[(&str, &[&str])] = &[
    ("code", LIBRARIES),
    ("database", &["0", "0", "1", "1", "15", "16", "-1", "x", "2147483648"]),
    ("digest", DIGESTS),
    ("function", &["put", "put", "get", "GET", "x"]),
    ("key", KEYS),
    ("key-count", &["0", "3", "-1", "x"]),
    ("script", SCRIPTS),
    ("word", WORDS),
];

/// A seeded generator of commands.
#[derive(Debug)]
pub(crate) struct Grammar {
    lines: Vec<Vec<&'static str>>,
    rng: Rng,
    /// The number of TTLs generated. It makes them differ, since timing would decide the order of equal ones.
    lifetimes: u64,
}

impl Grammar {
    /// Creates a generator for the commands that start with a prefix in `only`, or for all if that is empty.
    pub(crate) fn new(seed: u64, only: &[String]) -> Self {
        let is_wanted = |line: &&str| {
            let is = |only: &String| line.starts_with(&only.to_uppercase());
            only.is_empty() || line.starts_with("SET key") || only.iter().any(is)
        };
        let lines = LINES.lines().filter(|line| !line.is_empty()).filter(is_wanted);
        let lines = lines.map(|line| line.split(' ').collect()).collect();
        Self { lines, rng: Rng::with_seed(seed), lifetimes: 0 }
    }

    /// Returns a random boolean.
    pub(crate) fn is_even(&mut self) -> bool {
        self.rng.bool()
    }

    /// The next command: mostly well-formed.
    pub(crate) fn line(&mut self) -> Vec<Vec<u8>> {
        let mut words = self.plain_line();
        match self.rng.u8(..40) {
            0 if words.len() > 1 => _ = words.pop(),
            1 => words.push(self.mistake(&words[0])),
            2 if words.len() > 1 => {
                let at = self.rng.usize(1..words.len());
                words[at] = self.mistake(&words[0]);
            }
            _ => {}
        }
        words
    }

    /// Returns a stray word, but never a TTL so short that it expires between the two servers' executions.
    fn mistake(&mut self, command: &[u8]) -> Vec<u8> {
        let word = self.one_of(WORDS);
        let sets_lifetime = ["EXPIRE", "GETEX", "PEXPIRE", "PSETEX", "RESTORE", "SET", "SETEX"]
            .iter()
            .any(|name| command.eq_ignore_ascii_case(name.as_bytes()));
        if sets_lifetime && word.first().is_some_and(u8::is_ascii_digit) {
            return [&word[..], b"000000"].concat();
        }
        word
    }

    fn value(&mut self) -> &'static [u8] {
        let values = VALUES.concat();
        values[self.rng.usize(..values.len())]
    }

    fn payload(&mut self) -> Vec<u8> {
        match self.rng.u8(..8) {
            0 => self.one_of(WORDS),
            _ => payload::dump_string(self.value()),
        }
    }

    fn plain_line(&mut self) -> Vec<Vec<u8>> {
        let at = self.rng.usize(..self.lines.len());
        let mut words = Vec::new();
        for word in self.lines[at].clone() {
            let (kind, count) = match word.split_at(word.len() - 1) {
                (kind, "?") => (kind, self.rng.usize(..2)),
                (kind, "*") => (kind, self.rng.usize(..4)),
                (kind, "+") => (kind, self.rng.usize(1..4)),
                _ => (word, 1),
            };
            for _ in 0..count {
                self.argument(kind, &mut words);
            }
        }
        words
    }

    /// One of [`INTEGERS`]. The offset that would make a string of 256 MiB becomes the first that is refused.
    fn odd_integer(&mut self, kind: &str) -> Vec<u8> {
        let number = self.one_of(&INTEGERS.concat());
        if kind == "offset" && number == b"2147483648" { b"4294967296".to_vec() } else { number }
    }

    fn one_of(&mut self, texts: &[&str]) -> Vec<u8> {
        texts[self.rng.usize(..texts.len())].as_bytes().to_vec()
    }

    /// Appends the words of a random element of `texts`, expanding argument kinds.
    fn words_of(&mut self, texts: &[&str], words: &mut Vec<Vec<u8>>) {
        let text = texts[self.rng.usize(..texts.len())];
        for word in text.split(' ') {
            if word == word.to_ascii_lowercase() && word.len() > 2 {
                self.argument(word, words);
            } else {
                words.push(word.as_bytes().to_vec());
            }
        }
    }

    fn argument(&mut self, kind: &str, words: &mut Vec<Vec<u8>>) {
        let word = match kind {
            "absent" => b"{t}absent".to_vec(),
            "value" => self.value().to_vec(),
            "float" => self.one_of(&FLOATS.concat()),
            "integer" => self.one_of(&INTEGERS.concat()),
            "payload" => self.payload(),
            // No TTL here overflows, because Redis would then report a negative expiry.
            "ttl" => self.one_of(&["0", "0", "100000", "-1", "x"]),
            "restoring" => return self.words_of(RESTORING, words),
            _ if let Some((_, texts)) = KINDS.iter().find(|it| it.0 == kind) => self.one_of(texts),
            "number" => self.rng.i32(-20..20_000).to_string().into_bytes(),
            "index" | "offset" if self.rng.u8(..20) == 0 => self.odd_integer(kind),
            "index" => self.rng.i32(-80..80).to_string().into_bytes(),
            "offset" => self.rng.u32(..100).to_string().into_bytes(),
            "place" if self.rng.u8(..20) == 0 => self.one_of(&["-1", "x", "", "01"]),
            "place" => self.rng.u32(..20).to_string().into_bytes(),
            "bit" => self.one_of(&["0", "1", "0", "1", "0", "1", "2", "-1", "x", "01"]),
            "unit" => self.one_of(&["BIT", "BYTE", "bit", "byte", "x"]),
            "operation" => self.one_of(&["AND", "OR", "xor", "NOT", "x"]),
            "lifetime" => {
                self.lifetimes += 1;
                let [short, long] =
                    [1, 10].map(|it| (it * 1_000_000 + self.lifetimes % 50 * 10_000).to_string());
                self.one_of(&[&short, &long, "0", "-1", "x", "9223372036854775807"])
            }
            "date" => {
                let dates =
                    ["33177117420", "33177117420000", "1", "0", "-5", "x", "9223372036854775807"];
                self.one_of(&dates)
            }
            "condition" => self.one_of(&["NX", "XX", "GT", "LT", "gt", "x"]),
            "switch" => self.one_of(&["ON", "OFF", "yes", "no", "x"]),
            "flushing" => self.one_of(&["ASYNC", "sync", "x"]),
            "library" => self.one_of(&["LIB-NAME", "lib-ver", "x"]),
            "name" => self.one_of(&["me", "a-b", "", "a b", "\n", "é"]),
            "pattern" => self
                .one_of(&["*", "{t}a", "{t}[ab]", "{t}?", "{t}[^a]", "x", "", "{t}[a-", "\\{t}a"]),
            "width" => self.one_of(&[
                "u8", "i8", "u1", "i16", "u63", "i64", "u64", "i65", "u0", "x8", "u", "U8",
            ]),
            "place-of-field" => {
                self.one_of(&["0", "1", "7", "#1", "#3", "100", "-1", "x", "#x", ""])
            }
            "command" => self.name(),
            "setting" => {
                let settings = ["maxmemory-policy", "timeout", "databases", "nosuch", "save", "x*"];
                self.one_of(&settings)
            }
            "category" => self.one_of(&["nosuch", "@read", "read", "STREAM"]),
            "line" => return words.append(&mut self.plain_line()),
            "field" => {
                let fields = [
                    "GET width place-of-field",
                    "SET width place-of-field integer",
                    "INCRBY width place-of-field integer",
                    "incrby width place-of-field integer",
                    "OVERFLOW WRAP",
                    "OVERFLOW sat",
                    "OVERFLOW FAIL",
                    "OVERFLOW x",
                ];
                return self.words_of(&fields, words);
            }
            "copying" => {
                return self.words_of(&["REPLACE", "replace", "DB 0", "DB 1", "DB x", "DB"], words);
            }
            "common" => {
                let options =
                    ["LEN", "idx", "WITHMATCHLEN", "MINMATCHLEN integer", "MINMATCHLEN", "x"];
                return self.words_of(&options, words);
            }
            "scanning" => return self.words_of(SCANNING, words),
            "getting" | "setting-word" => {
                let options = [
                    "EX lifetime",
                    "PX lifetime",
                    "EXAT date",
                    "pxat date",
                    "KEEPTTL",
                    "PERSIST",
                    "NX",
                    "XX",
                    "get",
                    "EX",
                    "x",
                ];
                return self.words_of(&options, words);
            }
            // Anything else is a literal keyword.
            _ if self.rng.u8(..8) == 0 => kind.to_ascii_lowercase().into_bytes(),
            _ => kind.as_bytes().to_vec(),
        };
        words.push(word);
    }

    /// Returns the name of a random command or subcommand.
    fn name(&mut self) -> Vec<u8> {
        let line = &self.lines[self.rng.usize(..self.lines.len())];
        let is_container = line.get(1).is_some_and(|word| {
            word.chars().all(|letter| letter.is_ascii_uppercase() || letter == '-')
        });
        let name =
            if is_container { format!("{}|{}", line[0], line[1]) } else { line[0].to_owned() };
        name.to_lowercase().into_bytes()
    }
}

/// Returns whether a name from `COMMAND LIST` is in the grammar or is listed as not comparable.
pub(crate) fn covers(name: &str) -> bool {
    let mut words = name.split('|');
    let (command, word) = (words.next().unwrap_or_default(), words.next());
    let is_apart = |own: &str| own == name || own == command;
    let is_line = |line: &str| {
        let mut own = line.split(' ');
        own.next().is_some_and(|own| own.eq_ignore_ascii_case(command))
            && word.is_none_or(|word| own.next().is_some_and(|own| own.eq_ignore_ascii_case(word)))
    };
    APART.iter().any(|(names, _)| names.split(' ').any(is_apart)) || LINES.lines().any(is_line)
}
