//! A collection that only one client uses, so that every reply is known in advance.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;

use sunstar_base::collections::ColdSort;

/// Elements that one command adds while the collection is filled.
const FILL_BATCH_ELEMENTS: usize = 360;

/// The element counts to which collections are filled, covering both the compact and the large encoding.
const TARGET_ELEMENT_COUNTS: [usize; 3] = [0, 1, 1_000];

/// A generous estimate of an element's size in a reply. It keeps collections small enough to be read in one reply.
const REPLY_BYTES_PER_ELEMENT: usize = 64;

/// One collection. Elements, fields, values and scores are numbers.
#[derive(Debug)]
pub(super) struct CollectionModel {
    /// The collection's key. Its first letter gives the type, as in command names.
    key: &'static str,
    target_size: usize,
    list: VecDeque<u64>,
    /// Maps hash fields to values, sorted set members to scores, or set members to zero.
    map: BTreeMap<u64, u64>,
}

impl CollectionModel {
    pub(super) fn new(key: &'static str, reply_max: usize, random: &mut Rng) -> Self {
        let target_size = TARGET_ELEMENT_COUNTS[random.usize(..TARGET_ELEMENT_COUNTS.len())]
            .min(reply_max / REPLY_BYTES_PER_ELEMENT);
        Self { key, target_size, list: VecDeque::new(), map: BTreeMap::new() }
    }

    /// Returns a random command that cannot fail on the current contents.
    pub(super) fn random_command(&self, random: &mut Rng) -> String {
        let (add, others): (_, &[_]) = match &self.key[..1] {
            "h" => ("HSET", &["HINCRBY old new", "HDEL old", "HGET old"]),
            "l" => {
                ("RPUSH", &["LPUSH new", "LPOP", "RPOP", "LSET at new", "LREM 0 old", "LINDEX at"])
            }
            "s" => ("SADD", &["SREM old", "SPOP"]),
            _ => ("ZADD", &["ZINCRBY new old", "ZREM old", "ZPOPMIN", "ZRANK old"]),
        };
        let width = if matches!(add, "HSET" | "ZADD") { 2 } else { 1 };
        let pattern = match random.u8(..40) {
            _ if self.len() < self.target_size => {
                add.to_owned() + &" new".repeat(width * FILL_BATCH_ELEMENTS)
            }
            choice if choice < 12 || self.len() == 0 => add.to_owned() + &" new".repeat(width),
            12 if random.bool() => "DEL".to_owned(),
            13 => return self.read_all_command(),
            _ => others[random.usize(..others.len())].to_owned(),
        };
        let at = random.usize(..self.len().max(1));
        let word = |word| match word {
            // All numbers have eight digits, so that they sort the same as strings and as numbers.
            "new" => random.u64(10_000_000..100_000_000).to_string(),
            "old" => {
                self.list.iter().chain(self.map.keys()).nth(at).expect("not empty").to_string()
            }
            "at" => at.to_string(),
            _ => word.to_owned(),
        };
        let mut words: Vec<_> = pattern.split(' ').map(word).collect();
        words.insert(1, self.key.to_owned());
        words.join(" ")
    }

    pub(super) fn read_all_command(&self) -> String {
        let key = self.key;
        match &key[..1] {
            "h" => format!("HGETALL {key}"),
            "l" => format!("LRANGE {key} 0 -1"),
            "s" => format!("SMEMBERS {key}"),
            _ => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        }
    }

    /// Applies a command whose reply contained the numbers `actual`. On a mismatch, returns the expected numbers.
    pub(super) fn apply(&mut self, command: &str, mut actual: Vec<u64>) -> Result<(), Vec<u64>> {
        let (name, rest) = command.split_once(' ').expect("it has a key");
        let numbers: Vec<u64> = rest.split(' ').filter_map(|word| word.parse().ok()).collect();
        match name {
            "HGETALL" => actual.as_chunks_mut::<2>().0.cold_sort(),
            "SMEMBERS" => actual.cold_sort(),
            _ => {}
        }
        let expected = if name == "DEL" {
            (self.list, self.map) = Default::default();
            vec![1]
        } else if self.key.starts_with('l') {
            self.apply_to_list(name, &numbers)
        } else {
            self.apply_to_map(name, if name == "SPOP" { &actual } else { &numbers })
        };
        if actual == expected { Ok(()) } else { Err(expected) }
    }

    fn apply_to_list(&mut self, name: &str, numbers: &[u64]) -> Vec<u64> {
        let (before, index) = (self.len(), |at| usize::try_from(at).expect("an index"));
        match (name, numbers) {
            ("RPUSH", _) => self.list.extend(numbers),
            ("LPUSH", &[new]) => self.list.push_front(new),
            ("LPOP", _) => return Vec::from_iter(self.list.pop_front()),
            ("RPOP", _) => return Vec::from_iter(self.list.pop_back()),
            ("LINDEX", &[at]) => return vec![self.list[index(at)]],
            ("LRANGE", _) => return self.list.clone().into(),
            ("LSET", &[at, new]) => {
                self.list[index(at)] = new;
                return Vec::new();
            }
            ("LREM", &[_, old]) => {
                self.list.retain(|&element| element != old);
                return vec![(before - self.len()) as u64];
            }
            _ => unreachable!("{name} {numbers:?}"),
        }
        vec![self.len() as u64]
    }

    fn apply_to_map(&mut self, name: &str, numbers: &[u64]) -> Vec<u64> {
        let (before, pairs) = (self.len(), numbers.as_chunks().0.iter());
        match (name, numbers) {
            ("HSET", _) => self.map.extend(pairs.map(|&[field, value]| (field, value))),
            ("ZADD", _) => self.map.extend(pairs.map(|&[score, member]| (member, score))),
            ("SADD", _) => self.map.extend(numbers.iter().map(|&member| (member, 0))),
            ("HDEL" | "SREM" | "ZREM", [old]) => _ = self.map.remove(old),
            ("HINCRBY", &[old, delta]) | ("ZINCRBY", &[delta, old]) => {
                return vec![*self.map.entry(old).and_modify(|value| *value += delta).or_default()];
            }
            ("HGET", [old]) => return vec![self.map[old]],
            ("HGETALL", _) => {
                return self.map.iter().flat_map(|(&field, &value)| [field, value]).collect();
            }
            ("SMEMBERS", _) => return self.map.keys().copied().collect(),
            ("SPOP", _) => {
                // `SPOP` may return any member. If the reply has none, expect zero, which forces a mismatch.
                let popped = numbers.first().and_then(|member| self.map.remove_entry(member));
                return vec![popped.unwrap_or_default().0];
            }
            ("ZRANGE", _) => return self.sorted_by_score().concat(),
            ("ZRANK", &[old]) => {
                let rank = self.sorted_by_score().iter().take_while(|it| it[0] != old).count();
                return vec![rank as u64];
            }
            ("ZPOPMIN", _) => {
                let first = self.sorted_by_score()[0];
                self.map.remove(&first[0]);
                return first.into();
            }
            _ => unreachable!("{name} {numbers:?}"),
        }
        vec![self.len().abs_diff(before) as u64]
    }

    fn sorted_by_score(&self) -> Vec<[u64; 2]> {
        let mut all: Vec<_> = self.map.iter().map(|(&member, &score)| [member, score]).collect();
        all.cold_sort_by_key(|&[_, score]| score);
        all
    }

    fn len(&self) -> usize {
        self.list.len() + self.map.len()
    }
}
