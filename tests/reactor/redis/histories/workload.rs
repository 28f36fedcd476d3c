//! The commands of one history, on three or six strings and three queues of one type.
//!
//! They are drawn from patterns. In each, `S` is another string, `Q` another queue, `#` a new number and `=` the same
//! one again. `T` and `MS` are the timeout, in seconds and in milliseconds.

use fastrand::Rng;

/// Keys that share slots or only groups, with three groups and with twelve. `a` and `d` share a group only with three.
const KEYS: [&str; 9] = ["a", "{a}1", "{a}2", "b", "{b}1", "f", "c", "g", "d"];

const ON_STRINGS: &[&str] = &[
    "GET S",
    "SET S #",
    "INCR S",
    "DEL S",
    "MGET S S",
    "MGET S S S",
    "MSET S # S #",
    "MSET S # S # S #",
    "MSETNX S # S #",
    "DEL S S",
    "EXISTS S S Q",
    "RENAME S S",
    "bump S",
    "add S S",
    "choose S S S",
];
const ON_ANY_QUEUES: &[&str] = &["DEL Q", "DEL S Q", "EXISTS Q Q Q", "RENAME Q Q"];
const ON_THE_KEYSPACE: &[&str] = &["DBSIZE", "DBSIZE", "FLUSHDB"];

/// Pipelines of one kind of command take paths of their own.
const UNIFORM: &[&str] = &[
    "GET S",
    "SET S #",
    "INCR S",
    "MSET S # S #",
    "MGET S S",
    "MULTI; INCR S ; INCR S ; EXEC",
    "bump S",
    "add S S",
    "choose S S S",
];

/// The patterns for a type of queue.
struct Kind {
    read: &'static str,
    writes: &'static [&'static str],
    waits: &'static [&'static str],
}

const LISTS: Kind = Kind {
    read: "LRANGE Q 0 -1",
    writes: &[
        "RPUSH Q #",
        "RPUSH Q #",
        "RPUSH Q #",
        "RPUSH Q # #",
        "LPOP Q",
        "LMOVE Q Q LEFT RIGHT",
        "LMPOP 2 Q Q LEFT COUNT 2",
        "requeue Q Q",
    ],
    waits: &[
        "BLPOP Q T",
        "BLPOP Q Q T",
        "BLPOP Q Q Q T",
        "BLMPOP T 2 Q Q LEFT COUNT 2",
        "BLMOVE Q Q LEFT RIGHT T",
    ],
};
/// Pushes that have elements for many waiters, who then share a transaction.
const LONG_PUSHES: Kind = Kind {
    writes: &["RPUSH Q # # #", "RPUSH Q # # # #", "RPUSH Q # # # # # #", "LPOP Q"],
    ..LISTS
};
const SORTED_SETS: Kind = Kind {
    read: "ZRANGE Q 0 -1",
    writes: &["ZADD Q # =", "ZADD Q # =", "ZPOPMIN Q"],
    waits: &["BZPOPMIN Q T", "BZPOPMIN Q Q T", "BZPOPMIN Q Q Q T"],
};
const STREAMS: Kind = Kind {
    read: "XRANGE Q - +",
    writes: &["XADD Q 1-* f #"],
    waits: &["XREAD BLOCK MS STREAMS Q Q $ $", "XREAD BLOCK MS STREAMS Q Q Q $ 0 $"],
};

pub(super) struct Workload {
    random: Rng,
    strings: Vec<&'static str>,
    queues: Vec<&'static str>,
    kind: &'static Kind,
    blocks: bool,
    /// Many clients wait from the start. No command then locks all slots: that lets only the first of a chain of waiters pass.
    is_crowded: bool,
    /// Whether pipelines span six strings. A pipeline on only a few slots may simply run command by command.
    is_wide: bool,
    /// The percentage of keyed commands that use the queues.
    queue_percent: u32,
    /// The last number used for `#`. Numbers are ten apart, so that a value's origin is clear after a few increments.
    number: u64,
}

impl Workload {
    pub(super) fn new(mut random: Rng, blocks: bool) -> Self {
        let mut keys = KEYS;
        random.shuffle(&mut keys);
        let is_wide = !blocks && random.u32(..3) == 0;
        let (queues, strings) = (keys[..3].to_vec(), keys[3..if is_wide { 9 } else { 6 }].to_vec());
        let kind = [&LISTS, &LISTS, &SORTED_SETS, &STREAMS][random.usize(..4)];
        let queue_percent = if blocks { 85 } else { [0, 20, 70][random.usize(..3)] };
        let (is_crowded, number) = (false, 0);
        Self { random, strings, queues, kind, blocks, is_crowded, is_wide, queue_percent, number }
    }

    pub(super) fn crowded(random: Rng) -> Self {
        Self { kind: &LONG_PUSHES, is_crowded: true, ..Self::new(random, true) }
    }

    pub(super) fn keys(&self) -> Vec<&'static str> {
        [&self.strings[..], &self.queues].concat()
    }

    /// Draws the initial write, which leaves some strings absent.
    pub(super) fn first_write(&mut self) -> String {
        self.draw(&["SET S #", "MSET S # S #"])
    }

    /// Draws the commands of clients that block one by one before all others start, so that their order is known.
    pub(super) fn first_waits(&mut self) -> Vec<String> {
        if self.is_crowded {
            // The timeouts outlast all other commands: a client that times out while its key is reserved may lose its place.
            return (0..7).map(|ahead| self.wait(990 - 40 * ahead)).collect();
        }
        let count = if self.blocks { self.random.usize(0..=3) } else { 0 };
        (0..count).map(|_| self.wait(250)).collect()
    }

    /// Draws the pipelines of one client, which waits for the replies to each.
    pub(super) fn pipelines(&mut self) -> Vec<Vec<String>> {
        let mut all: Vec<Vec<String>> = Vec::new();
        while all.iter().flatten().count() < if self.is_wide { 10 } else { 5 } {
            let length = self.random.usize(2..=5);
            match self.random.u32(..10) {
                0 => {
                    let watch = self.draw(&["WATCH S", "WATCH S S", "WATCH S Q", "WATCH Q Q"]);
                    all.extend([vec![watch], vec![self.transaction()]]);
                }
                1 | 2 if !self.blocks => {
                    let pattern = self.random.choice(UNIFORM).expect("there are some");
                    all.push((0..length).map(|_| self.fill(pattern)).collect());
                }
                3 | 4 => all.push((0..length).map(|_| self.call()).collect()),
                5..9 if self.is_wide => all.push(self.sweep()),
                _ => all.push(vec![self.call()]),
            }
        }
        all
    }

    /// Returns the commands that read the whole final state.
    pub(super) fn last_reads(&self) -> Vec<String> {
        let queues = self.queues.iter().map(|key| self.kind.read.replace('Q', key));
        queues.chain([format!("MGET {}", self.strings.join(" ")), "DBSIZE".to_owned()]).collect()
    }

    /// A command for each string, in any order.
    fn sweep(&mut self) -> Vec<String> {
        let name = ["GET", "INCR", "INCR", "bump"][self.random.usize(..4)];
        self.random.shuffle(&mut self.strings);
        self.strings.iter().map(|key| format!("{name} {key}")).collect()
    }

    fn call(&mut self) -> String {
        match self.random.u32(..100) {
            0..2 if !self.is_crowded => "KEYS *".to_owned(),
            2..25 => self.transaction(),
            25..50 if self.blocks => {
                let timeout_ms = self.random.u64(1..80);
                self.wait(timeout_ms)
            }
            _ => self.command(),
        }
    }

    fn transaction(&mut self) -> String {
        let commands: Vec<_> = (0..self.random.u32(2..=3)).map(|_| self.command()).collect();
        // A transaction that only counts keys is not promised to see one moment.
        if commands.iter().all(|it| it == "DBSIZE") {
            return self.transaction();
        }
        format!("MULTI; {}; EXEC", commands.join("; "))
    }

    fn command(&mut self) -> String {
        match self.random.u32(..100) {
            0..4 if !self.is_crowded => self.draw(ON_THE_KEYSPACE),
            _ if self.random.u32(..100) >= self.queue_percent => self.draw(ON_STRINGS),
            4..20 => self.fill(self.kind.read),
            20..40 => self.draw(ON_ANY_QUEUES),
            _ => self.draw(self.kind.writes),
        }
    }

    fn wait(&mut self, timeout_ms: u64) -> String {
        let command = self.draw(self.kind.waits).replace(" T", &format!(" 0.{timeout_ms:03}"));
        command.replace(" MS", &format!(" {timeout_ms}"))
    }

    fn draw(&mut self, patterns: &[&str]) -> String {
        let pattern = self.random.choice(patterns).expect("there are some");
        self.fill(pattern)
    }

    fn fill(&mut self, pattern: &str) -> String {
        self.random.shuffle(&mut self.strings);
        self.random.shuffle(&mut self.queues);
        let (mut strings, mut queues) = (self.strings.iter().copied(), self.queues.iter().copied());
        let words = pattern.split(' ').map(|word| match word {
            "S" => strings.next().expect("three at most").to_owned(),
            "Q" => queues.next().expect("three at most").to_owned(),
            "#" => {
                self.number += 10;
                self.number.to_string()
            }
            "=" => self.number.to_string(),
            _ => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ").replace(" ;", ";")
    }
}
