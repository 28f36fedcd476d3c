//! One Redis server, as far as histories use it. A key never changes its type, and all values are numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The reply to a wait that has timed out, and to an `EXEC` whose watched key has changed.
pub(super) const NOTHING: &str = "*-1";
const NIL: &str = "$-1";
const OK: &str = "+OK";

/// The name of each script in a history, its source, and how many of its keys it declares.
const SCRIPTS: [(&str, &str, usize); 4] = [
    ("bump", "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[1])", 1),
    ("add", "return redis.call('incrby', KEYS[2], redis.call('get', KEYS[1]) or 1)", 2),
    ("choose", "return redis.call('incr', ARGV[1 + (redis.call('get', KEYS[1]) or 0) % 2])", 1),
    (
        "requeue",
        "local it = redis.call('lpop', KEYS[1]) if it then redis.call('rpush', KEYS[2], it) end return it",
        2,
    ),
];

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Model<'a> {
    /// A string's one number, a list's elements, the members of a sorted set, which are their own scores, or the
    /// values of a stream's entries, whose IDs count from `1-0`. None is empty.
    keys: BTreeMap<&'a str, Vec<u64>>,
    /// The watched keys by client, and (next field) the clients whose watched key has changed.
    watches: BTreeSet<(usize, &'a str)>,
    spoiled: BTreeSet<usize>,
    /// The blocked clients, oldest first.
    waiters: Vec<Waiter<'a>>,
    /// Clients whose timeout has passed. No write serves them, but unlike in Redis they have a last look at their keys.
    overdue: BTreeSet<usize>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Waiter<'a> {
    client: usize,
    words: Vec<&'a str>,
    /// The awaited keys, each with the length that it must exceed.
    keys: Vec<(&'a str, usize)>,
}

impl<'a> Model<'a> {
    /// Executes a command and returns its reply, or `None` if the client blocks.
    pub(super) fn call(&mut self, client: usize, command: &'a str) -> Option<String> {
        if let Some(queued) = command.strip_prefix("MULTI; ") {
            return Some(self.exec(client, queued.trim_end_matches("; EXEC")));
        }
        let words = words(command);
        if let ["WATCH", keys @ ..] = &words[..] {
            self.watches.extend(keys.iter().map(|&key| (client, key)));
            return Some(OK.to_owned());
        }
        let Some(keys) = self.awaited_keys(&words) else { return Some(self.execute(&words)) };
        self.waiters.push(Waiter { client, words, keys });
        self.is_ready(client).then(|| self.serve(client))
    }

    /// Makes states equal that differ only in the order of their waiters.
    pub(super) fn forget_order_of_waiters(&mut self) {
        self.waiters.sort_by_key(|waiter| waiter.client);
    }

    pub(super) fn is_blocked(&self, client: usize) -> bool {
        self.waiters.iter().any(|waiter| waiter.client == client)
    }

    pub(super) fn is_overdue(&self, client: usize) -> bool {
        self.overdue.contains(&client)
    }

    /// Whether a client is blocked although one of its keys has something for it.
    pub(super) fn is_ready(&self, client: usize) -> bool {
        let own = self.waiters.iter().filter(|waiter| waiter.client == client);
        own.flat_map(|waiter| &waiter.keys).any(|&(key, length)| self.get(key).len() > length)
    }

    /// Each key that has something for a waiter, and the one that has waited longest.
    ///
    /// If one transaction fills several keys, it is left open which key's waiter goes first.
    pub(super) fn woken(&self) -> BTreeMap<&'a str, usize> {
        let first = |(name, value): (&&'a str, &Vec<u64>)| {
            let is_ready = |&(key, length): &(&str, usize)| key == *name && value.len() > length;
            let mut waiting = self.waiters.iter().filter(|waiter| !self.is_overdue(waiter.client));
            let waiter = waiting.find(|waiter| waiter.keys.iter().any(is_ready))?;
            Some((*name, waiter.client))
        };
        self.keys.iter().filter_map(first).collect()
    }

    /// A blocked client's next step: it gets its reply, or its timeout passes.
    pub(super) fn resume(&mut self, client: usize) -> Option<String> {
        if self.overdue.remove(&client) || self.is_ready(client) {
            return Some(self.serve(client));
        }
        self.overdue.insert(client);
        None
    }

    /// Ends a client's wait. It looks at its keys in the order named, and times out if none has anything.
    fn serve(&mut self, client: usize) -> String {
        let place = self.waiters.iter().position(|waiter| waiter.client == client);
        let Waiter { words, mut keys, .. } = self.waiters.remove(place.expect("it is blocked"));
        keys.retain(|&(key, length)| self.get(key).len() > length);
        let Some(&(key, _)) = keys.first() else { return NOTHING.to_owned() };
        match words[..] {
            ["BLPOP", ..] => array([bulk(key), self.execute(&["LPOP", key])]),
            ["BLMPOP", ..] => self.execute(&["LMPOP", "1", key, "LEFT", "COUNT", "2"]),
            ["BLMOVE", _, to, ..] => self.execute(&["LMOVE", key, to, "LEFT", "RIGHT"]),
            ["BZPOPMIN", ..] => {
                let member = self.pop(key).expect("it has one");
                array([bulk(key), bulk(member), bulk(member)])
            }
            _ => array(keys.iter().map(|&(key, seen)| array([bulk(key), self.entries(key, seen)]))),
        }
    }

    /// Returns the keys that a command waits for, or `None` if the command never blocks.
    fn awaited_keys(&self, words: &[&'a str]) -> Option<Vec<(&'a str, usize)>> {
        match words {
            ["BLPOP" | "BZPOPMIN", keys @ .., _]
            | ["BLMPOP", _, _, keys @ .., "LEFT", "COUNT", "2"]
            | ["BLMOVE", keys @ .., _, "LEFT", "RIGHT", _] => {
                Some(keys.iter().map(|&key| (key, 0)).collect())
            }
            ["XREAD", "BLOCK", _, "STREAMS", rest @ ..] => {
                let (keys, ids) = rest.split_at(rest.len() / 2);
                let seen = |key, id| if id == "$" { self.get(key).len() } else { 0 };
                Some(keys.iter().zip(ids).map(|(&key, &id)| (key, seen(key, id))).collect())
            }
            _ => None,
        }
    }

    fn exec(&mut self, client: usize, queued: &'a str) -> String {
        self.watches.retain(|&(watcher, _)| watcher != client);
        if self.spoiled.remove(&client) {
            return NOTHING.to_owned();
        }
        array(queued.split("; ").map(|command| self.execute(&words(command))))
    }

    fn execute(&mut self, words: &[&'a str]) -> String {
        let reply = self.read(words).or_else(|| self.write(words));
        let reply = reply.or_else(|| self.write_queue(words));
        reply.unwrap_or_else(|| panic!("the model lacks {words:?}"))
    }

    fn read(&self, words: &[&str]) -> Option<String> {
        Some(match *words {
            ["GET", key] => optional(self.string(key)),
            ["MGET", ref keys @ ..] => array(keys.iter().map(|key| optional(self.string(key)))),
            ["EXISTS", ref keys @ ..] => integer(keys.iter().filter(|key| self.has(key)).count()),
            ["DBSIZE"] => integer(self.keys.len()),
            ["KEYS", "*"] => array(self.keys.keys().map(bulk)),
            ["LRANGE" | "ZRANGE", key, "0", "-1"] => array(self.get(key).iter().map(bulk)),
            ["XRANGE", key, "-", "+"] => self.entries(key, 0),
            _ => return None,
        })
    }

    fn write(&mut self, words: &[&'a str]) -> Option<String> {
        Some(match *words {
            ["MSETNX", ref pairs @ ..] if pairs.chunks(2).any(|pair| self.has(pair[0])) => {
                integer(0)
            }
            [name @ ("SET" | "MSET" | "MSETNX"), ref pairs @ ..] => {
                for pair in pairs.chunks(2) {
                    *self.change(pair[0]) = vec![number(pair[1])];
                }
                if name == "MSETNX" { integer(1) } else { OK.to_owned() }
            }
            ["INCR", key] => self.increment(key, 1),
            ["bump", key] => self.increment(key, 2),
            ["add", from, to] => self.increment(to, self.string(from).unwrap_or(1)),
            ["choose", by, even, odd] => {
                let is_even = self.string(by).unwrap_or(0).is_multiple_of(2);
                self.increment(if is_even { even } else { odd }, 1)
            }
            ["DEL", ref keys @ ..] => {
                integer(keys.iter().filter_map(|key| self.remove(key)).count())
            }
            ["RENAME", from, _] if !self.has(from) => "-ERR no such key".to_owned(),
            ["RENAME", from, to] => {
                *self.change(to) = self.remove(from)?;
                OK.to_owned()
            }
            ["FLUSHDB"] => {
                while let Some(&key) = self.keys.keys().next() {
                    self.remove(key);
                }
                OK.to_owned()
            }
            _ => return None,
        })
    }

    fn write_queue(&mut self, words: &[&'a str]) -> Option<String> {
        Some(match *words {
            ["RPUSH", key, ref elements @ ..] => {
                self.change(key).extend(elements.iter().copied().map(number));
                integer(self.get(key).len())
            }
            ["LPOP", key] => optional(self.pop(key)),
            ["LMOVE", from, to, "LEFT", "RIGHT"] | ["requeue", from, to] => {
                optional(self.pop(from).inspect(|&element| self.change(to).push(element)))
            }
            ["LMPOP", _, ref keys @ .., "LEFT", "COUNT", "2"] => {
                let first = keys.iter().find(|key| self.has(key));
                let Some(key) = first else { return Some(NOTHING.to_owned()) };
                array([bulk(key), array((0..2).filter_map(|_| self.pop(key)).map(bulk))])
            }
            ["ZADD", key, _, new_member] => {
                let members = self.change(key);
                members.push(number(new_member));
                members.sort_unstable();
                integer(1)
            }
            ["ZPOPMIN", key] => array(self.pop(key).into_iter().flat_map(|it| [it; 2]).map(bulk)),
            ["XADD", key, "1-*", "f", value] => {
                self.change(key).push(number(value));
                bulk(format!("1-{}", self.get(key).len() - 1))
            }
            _ => return None,
        })
    }

    fn get(&self, key: &str) -> &[u64] {
        self.keys.get(key).map_or(&[], Vec::as_slice)
    }

    fn has(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    fn string(&self, key: &str) -> Option<u64> {
        self.get(key).first().copied()
    }

    fn entries(&self, key: &str, seen: usize) -> String {
        let entry = |(at, value)| array([bulk(format!("1-{at}")), array([bulk("f"), bulk(value)])]);
        array(self.get(key).iter().enumerate().skip(seen).map(entry))
    }

    fn increment(&mut self, key: &'a str, by: u64) -> String {
        let sum = self.string(key).unwrap_or(0) + by;
        *self.change(key) = vec![sum];
        integer(sum)
    }

    fn pop(&mut self, key: &'a str) -> Option<u64> {
        let mut elements = self.remove(key)?;
        let first = elements.remove(0);
        if !elements.is_empty() {
            *self.change(key) = elements;
        }
        Some(first)
    }

    fn change(&mut self, key: &'a str) -> &mut Vec<u64> {
        self.touch(key);
        self.keys.entry(key).or_default()
    }

    fn remove(&mut self, key: &str) -> Option<Vec<u64>> {
        self.keys.remove(key).inspect(|_| self.touch(key))
    }

    fn touch(&mut self, key: &str) {
        let watchers = self.watches.iter().filter(|(_, watched)| *watched == key);
        self.spoiled.extend(watchers.map(|(client, _)| client));
    }
}

/// The lines that a client sends for a command of a history.
pub(super) fn with_sources(command: &str) -> String {
    let call = |line: &str| {
        let (name, keys) = line.split_once(' ')?;
        let (_, source, declared) = SCRIPTS.iter().find(|script| script.0 == name)?;
        Some(format!("EVAL \"{source}\" {declared} {keys}"))
    };
    let lines = command.split("; ").map(|line| call(line).unwrap_or_else(|| line.to_owned()));
    lines.collect::<Vec<_>>().join("\r\n")
}

/// Whether it matters to a command that the client in `wait` has been served from the key. A reader takes nothing, so no read
/// can tell. Nor does a field of the key's name matter, the destination of a `RENAME` that has found no source, or a key after
/// the one that a pop was served from. A push to the far end of a list passes the waiter, and counts its element.
pub(super) fn uses(command: &str, reply: &str, key: &str, wait: &str) -> bool {
    let reads = |name| ["DBSIZE", "EXISTS", "KEYS", "WATCH", "XRANGE", "XREAD"].contains(&name);
    command.split("; ").map(words).any(|words| {
        let named = match words[0] {
            "XADD" => &words[..2],
            "RPUSH" if wait.starts_with("BLPOP") || wait.starts_with("BLMOVE") => &[],
            "RENAME" if reply.contains("-ERR no such key") => &words[..2],
            "BLPOP" | "BLMPOP" => {
                let served = words.iter().position(|&word| Some(word) == reply.split(' ').nth(2));
                served.map_or(&words[..], |at| &words[..=at])
            }
            _ => &words,
        };
        !(wait.starts_with("XREAD") && reads(words[0]))
            && named.iter().any(|word| [key, "DBSIZE", "KEYS", "FLUSHDB"].contains(word))
    })
}

/// The timeout of a blocking command, if it has one.
pub(super) fn timeout_ms(command: &str) -> Option<u64> {
    let timeout = match words(command)[..] {
        ["XREAD", "BLOCK", milliseconds, ..] => number(milliseconds),
        ["BLMPOP", seconds, ..] | [.., seconds] => {
            let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
            number(&format!("{whole}{fraction:0<3}"))
        }
        [] => 0,
    };
    (timeout > 0).then_some(timeout)
}

pub(super) fn array(elements: impl IntoIterator<Item = String>) -> String {
    let mut parts: Vec<_> = elements.into_iter().collect();
    parts.insert(0, format!("*{}", parts.len()));
    parts.join(" ")
}

pub(super) fn bulk(value: impl Display) -> String {
    format!("${} {value}", value.to_string().len())
}

fn optional(value: Option<u64>) -> String {
    value.map_or_else(|| NIL.to_owned(), bulk)
}

fn integer(value: impl Display) -> String {
    format!(":{value}")
}

fn number(word: &str) -> u64 {
    word.parse().expect("a number")
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}
