//! The data that rows work on, and the values of their arguments.

use std::collections::BTreeSet;

use clap::ValueEnum;
use serde::Serialize;
use sunstar::commands::Command;

/// A command's name and arguments.
pub(super) type Arguments = Vec<Vec<u8>>;

/// A keyword, or in lower case the name of a value.
#[derive(Clone, Debug)]
pub(super) struct Word {
    pub(super) text: String,
    /// Which repetition of a part with `...` the word is in. Each has other keys and elements.
    pub(super) repeat: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Size {
    /// Strings of 16 bytes, and collections of 10 elements.
    Small,
    /// Strings of 32 KiB, and collections of 10,000 elements.
    Large,
}

/// What a row's keys hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fixture {
    Nothing,
    Counter,
    #[value(aliases = ["bitmap", "generic"])]
    String,
    /// As many short strings as a collection has elements.
    Keyspace,
    Hash,
    List,
    Set,
    /// A set of numbers.
    Integers,
    SortedSet,
    /// A sorted set with equal scores.
    Lexical,
    Geo,
    Hyperloglog,
    /// A stream with a consumer group that has read nothing.
    Stream,
    /// A stream whose entries are all pending.
    Pending,
}

impl Fixture {
    /// # Panics
    /// If there is none of that name.
    pub(super) fn named(name: &str) -> Self {
        Self::from_str(name, false).expect("a fixture for each family of commands on keys")
    }

    pub(super) fn of(command: &Command) -> Self {
        if command.keys.is_empty() { Self::Nothing } else { Self::named(command.group) }
    }

    pub(super) const fn sizes(self) -> &'static [Size] {
        match self {
            Self::Nothing | Self::Counter => &[Size::Small],
            _ => &[Size::Small, Size::Large],
        }
    }
}

/// Fills in the arguments of a row's calls, and creates the keys that they name.
///
/// No call may undo the work of another. So each has keys of its own, or its own elements of a large collection.
pub(super) struct Calls {
    fixture: Fixture,
    size: Size,
    shares_keys: bool,
    /// Whether a call's keys are in one slot, as the Rust client needs them.
    has_tags: bool,
    /// The owner and repetition of each key that [`fill`](Self::fill) has named.
    named: BTreeSet<(usize, usize)>,
    /// The value of the word `reply`: the server's last reply to the preparation.
    pub(super) reply: Vec<u8>,
}

impl Calls {
    pub(super) fn new(fixture: Fixture, size: Size, consumes_keys: bool, has_tags: bool) -> Self {
        let shares_keys = size == Size::Large && fixture != Fixture::String && !consumes_keys;
        Self { fixture, size, shares_keys, has_tags, named: BTreeSet::new(), reply: Vec::new() }
    }

    /// The most calls of a round. Large keys that are not shared take long to create.
    pub(super) fn count_max(&self) -> usize {
        match (self.size, self.fixture) {
            (Size::Large, Fixture::String) => 64,
            (Size::Large, _) if !self.shares_keys => 4,
            _ => CALLS_MAX,
        }
    }

    /// Returns the arguments of the call with the number `call`.
    ///
    /// # Panics
    /// If a word has no value.
    pub(super) fn fill(&mut self, words: &[Word], call: usize) -> Arguments {
        let fill = |word: &Word| match word.text.as_str() {
            "reply" => self.reply.clone(),
            text if text.starts_with(char::is_lowercase) => self.value(word, call).into_bytes(),
            text => text.trim_start_matches('\'').into(),
        };
        words.iter().map(fill).collect()
    }

    /// Returns the commands that create the keys named so far.
    pub(super) fn creation(&self) -> Vec<Arguments> {
        if self.fixture == Fixture::Keyspace {
            let set = |number| split(&format!("SET {} {number}", self.element(number)));
            return (0..self.length()).map(set).collect();
        }
        self.named.iter().flat_map(|&(owner, repeat)| self.create(owner, repeat)).collect()
    }

    fn value(&mut self, &Word { ref text, repeat }: &Word, call: usize) -> String {
        let owner = if self.shares_keys { 0 } else { call };
        let position = match self.size {
            Size::Small => 4 + repeat,
            Size::Large => 1 + (call * REPEATS + repeat) * (self.length() / CALLS_MAX / REPEATS),
        };
        match text.as_str() {
            "key" | "key1" | "key2" | "source" | "src" => {
                let repeat = repeat + usize::from(text == "key2");
                self.named.insert((owner, repeat));
                self.key(owner, repeat)
            }
            "destination" | "destkey" | "dst" | "newkey" => {
                format!("{}:{call}", self.key(owner, repeat))
            }
            "element" | "field" | "member" | "member1" | "pivot" => self.element(position),
            "member2" => self.element(position + 1),
            "bound" => format!("[{}", self.element(position)),
            "new" => format!("new:{call}:{repeat}"),
            "index" | "offset" | "score" => position.to_string(),
            "id" => format!("{position}-1"),
            "longitude" => coordinates(position).0.to_string(),
            "latitude" => coordinates(position).1.to_string(),
            "value" => "x".repeat(self.string_bytes()),
            // `LCS` takes quadratic time.
            "text" => format!("{call}{}", "abc".repeat(self.string_bytes().min(256))),
            "last-bit" => (self.string_bytes() * 8 - 1).to_string(),
            "length" => self.length().to_string(),
            "numfields" | "numkeys" => REPEATS.to_string(),
            name => constant(name).to_owned(),
        }
    }

    fn create(&self, owner: usize, repeat: usize) -> Vec<Arguments> {
        let key = self.key(owner, repeat);
        // The keys of a call overlap, so that neither their intersection nor their difference is empty.
        let first = repeat * self.length() / 4;
        let numbers = first..first + self.length();
        let add = |name, words: &dyn Fn(usize, String) -> String| {
            let all: Vec<_> = numbers.clone().map(|it| words(it, self.element(it))).collect();
            let command = |chunk: &[String]| split(&format!("{name} {key} {}", chunk.join(" ")));
            all.chunks(if name == "XADD" { 1 } else { 500 }).map(command).collect::<Vec<_>>()
        };
        match self.fixture {
            Fixture::Nothing | Fixture::Keyspace => Vec::new(),
            Fixture::Counter => vec![split(&format!("SET {key} 1000"))],
            Fixture::String => {
                vec![vec![b"SET".into(), key.clone().into(), vec![b'x'; self.string_bytes()]]]
            }
            Fixture::Hash => add("HSET", &|number, it| format!("{it} value:{number:010}")),
            Fixture::List => add("RPUSH", &|_, it| it),
            Fixture::Set | Fixture::Integers => add("SADD", &|_, it| it),
            Fixture::SortedSet => add("ZADD", &|number, it| format!("{number} {it}")),
            Fixture::Lexical => add("ZADD", &|_, it| format!("0 {it}")),
            Fixture::Hyperloglog => add("PFADD", &|_, it| it),
            Fixture::Geo => add("GEOADD", &|number, it| {
                let (longitude, latitude) = coordinates(number);
                format!("{longitude} {latitude} {it}")
            }),
            Fixture::Stream | Fixture::Pending => {
                let mut all = add("XADD", &|number, it| format!("{number}-1 field {it}"));
                all.push(split(&format!("XGROUP CREATE {key} group 0")));
                let read = format!("XREADGROUP GROUP group consumer STREAMS {key} >");
                all.extend((self.fixture == Fixture::Pending).then(|| split(&read)));
                all
            }
        }
    }

    fn key(&self, owner: usize, repeat: usize) -> String {
        if self.has_tags {
            format!("key:{{{owner}}}:{repeat}")
        } else {
            format!("key:{owner}:{repeat}")
        }
    }

    fn element(&self, number: usize) -> String {
        match self.fixture {
            Fixture::Integers => number.to_string(),
            _ => format!("element:{number:08}"),
        }
    }

    const fn length(&self) -> usize {
        match self.size {
            Size::Small => 10,
            Size::Large => 10_000,
        }
    }

    const fn string_bytes(&self) -> usize {
        match (self.size, self.fixture) {
            (Size::Large, Fixture::String) => 32 << 10,
            _ => 16,
        }
    }
}

pub(super) fn split(line: &str) -> Arguments {
    line.split(' ').map(Vec::from).collect()
}

/// A point of a grid that has rows of a hundred, about a kilometre apart.
fn coordinates(number: usize) -> (f64, f64) {
    let degrees = |steps: usize| crate::figures::to_f64(steps as u64) / 100.0;
    (degrees(1_300 + number % 100), degrees(5_200 + number / 100))
}

fn constant(name: &str) -> &str {
    match name {
        "channel" | "consumer" | "group" => name,
        "cursor" | "min-idle-time" | "start" => "0",
        "end" | "stop" => "-1",
        "db" | "timeout" => "1",
        "count" | "decrement" | "increment" => "5",
        "float-increment" => "1.5",
        "min" => "-inf",
        "max" => "+inf",
        "radius" => "5000",
        "seconds" => "86400",
        "milliseconds" => "86400000",
        "unix-time-seconds" => "4000000000",
        "unix-time-milliseconds" => "4000000000000",
        "undelivered" => ">",
        "reading-script" => "return redis.call('GET', KEYS[1])",
        "writing-script" => "return redis.call('SET', KEYS[1], ARGV[1])",
        "library" => LIBRARY,
        _ => panic!("`{name}` needs a value here, or its command a line in forms.txt"),
    }
}

/// How often a part with `...` occurs.
pub(super) const REPEATS: usize = 3;

const CALLS_MAX: usize = 256;

const LIBRARY: &str = "#!lua name=wide
redis.register_function('write', function(keys, args) return redis.call('SET', keys[1], args[1]) end)
redis.register_function{function_name = 'read', flags = {'no-writes'},
    callback = function(keys) return redis.call('GET', keys[1]) end}";
