//! The workload of the simulated clients: their keys, commands and rates.
//!
//! A run has a few keys, some of them hot, in four families, so that every command runs on every kind of value and gets
//! every possible answer:
//!
//! | family | commands besides get | what it shows |
//! |---|---|---|
//! | register | put, compare-and-set, delete | lost, stale and doubled writes: every written value is unique |
//! | list | append | exactly once: every appended token is unique |
//! | counter | increment | exactly once, without any value that names its writer |
//! | mixed | all of them, and numbers at the edge of what fits | every refusal a command can meet |
//!
//! Some commands form an atomic batch on keys of one slot. A batch appends the same token to all of its lists, so the
//! token must end up in all or none ([`find_non_atomic_batch`]).
//!
//! To add a command: a variant of `history::Operation` and an arm in [`CommandGenerator::generate`]'s families.

use std::collections::BTreeMap;

use sunstar_base::{Slot, SlotSet};
use sunstar_history::Operation::{Append, Compare, CompareAndSet, Delete, Get, Increment, Put};
use sunstar_history::{Answer, Operation, Record, Status};
use sunstar_placement::ShardMap;

/// The clients' keys, command mix and rates in one run, derived from its seed.
#[derive(Clone, Debug)]
pub(super) struct Workload {
    pub(super) client_count: usize,
    /// The maximum number of commands in flight per client.
    pub(super) in_flight_max: usize,
    /// The mean pause between two commands of a client, in µs.
    pub(super) pause_us: u64,
    pub(super) hot_key_percent: u32,
    pub(super) read_percent: u32,
    /// The percentage of requests that are atomic batches.
    pub(super) atomic_batch_percent: u32,
    /// The percentage of unbatched operations sent as Redis commands, along with extra writes not in the history.
    pub(super) redis_command_percent: u32,
    pub(super) value_bytes_max: usize,
    /// The keys; the first [`HOT_KEY_COUNT`] are the hot ones.
    keys: Vec<Key>,
    retired_keys: Vec<Vec<u8>>,
}

/// The approximate limit on writes of unknown outcome per key. The linearizability search must try each of them
/// wherever a reply might depend on it.
pub(super) const UNKNOWN_WRITES_MAX: usize = 12;

pub(super) const LIST_PREFIX: &str = "redis-list";

const HOT_KEY_COUNT: usize = 3;

const BATCH_KEYS_MAX: usize = 4;

/// The suffix that marks an appended string as written by an atomic batch, for the atomicity check.
const ATOMIC_BATCH_MARKER: &[u8] = b"+>";

/// The size beyond which a list is only read, because the checks scan all of its bytes.
const LIST_BYTES_MAX: i64 = 4 << 10;

#[derive(Clone, Debug)]
struct Key {
    name: Vec<u8>,
    kind: KeyKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyKind {
    Register,
    List,
    Counter,
    Mixed,
}

const KEY_KINDS: [KeyKind; 4] =
    [KeyKind::Register, KeyKind::List, KeyKind::Counter, KeyKind::Mixed];

impl Workload {
    pub(super) fn random(random: &mut fastrand::Rng, map: &ShardMap) -> Self {
        let keys = random.usize(6..24);
        // Most runs have small values. Large ones make the log recycle its segments quickly.
        let value_bytes_max = if random.u32(0..3) == 0 { 8 << 10 } else { 200 };
        Self {
            client_count: random.usize(2..8),
            in_flight_max: random.usize(1..5),
            pause_us: 1_000 << random.u32(3..8),
            hot_key_percent: random.u32(0..80),
            read_percent: random.u32(10..60),
            atomic_batch_percent: random.u32(0..30),
            redis_command_percent: random.u32(0..60),
            value_bytes_max,
            keys: keys_of_every_group(keys, random, map),
            retired_keys: Vec::new(),
        }
    }

    /// Derives a workload for `client_count` Redis clients. They get their own keys in three of this workload's slots.
    pub(super) fn for_redis(&self, client_count: usize, pause_us: u64) -> Self {
        let mut keys = Vec::new();
        for Key { name, .. } in self.keys.iter().take(if client_count == 0 { 0 } else { 3 }) {
            for kind in [KeyKind::List, KeyKind::List, KeyKind::Register, KeyKind::Counter] {
                let prefix = if kind == KeyKind::List { LIST_PREFIX } else { "redis" };
                let name = [format!("{prefix}{}", keys.len()).into_bytes(), next_key_in_slot(name)]
                    .concat();
                keys.push(Key { name, kind });
            }
        }
        Self {
            client_count,
            in_flight_max: 8,
            pause_us,
            value_bytes_max: 40,
            keys,
            retired_keys: Vec::new(),
            ..*self
        }
    }

    /// Returns the names of all current and retired keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|key| &key.name).chain(&self.retired_keys).map(Vec::as_slice)
    }

    /// The hash tags of the hot keys' slots, in their braces.
    pub(super) fn hot_hash_tags(&self) -> impl Iterator<Item = String> {
        self.keys().take(HOT_KEY_COUNT).map(|name| {
            let name = String::from_utf8_lossy(name);
            name.find('}').map_or_else(|| format!("{{{name}}}"), |end| name[..=end].to_owned())
        })
    }

    /// Replaces the key `name` with an unused key of the same `KeyKind` in the same slot.
    pub(super) fn rotate_key(&mut self, name: &[u8]) {
        if let Some(key) = self.keys.iter_mut().find(|key| key.name == name) {
            let next = next_key_in_slot(&key.name);
            self.retired_keys.push(std::mem::replace(&mut key.name, next));
        }
    }
}

/// Generates at least `count` keys of mixed kinds, with at least one in each group. Some have a hash tag.
fn keys_of_every_group(count: usize, random: &mut fastrand::Rng, map: &ShardMap) -> Vec<Key> {
    let random_key = |i: usize| {
        let family = KEY_KINDS[random.usize(0..KEY_KINDS.len())];
        let letter = &format!("{family:?}").to_lowercase()[..1];
        let name = match random.u32(0..3) {
            0 => format!("{{tag{}}}{letter}{i}", random.u32(0..3)),
            _ => format!("{letter}{i}"),
        };
        Key { name: name.into_bytes(), kind: family }
    };
    let mut keys: Vec<Key> = (0..count).map(random_key).collect();
    let owner = |key: &Key| map.group_of(Slot::of_key(&key.name));
    for group in &map.groups {
        if !keys.iter().any(|key| owner(key) == group.id) {
            let name = key_in_slots(&map.owned_slots(group.id), "only");
            keys.extend(name.map(|name| Key { name, kind: KeyKind::List }));
        }
    }
    random.shuffle(&mut keys);
    keys
}

/// Returns a new key name with a hash tag that keeps it in the slot of `name`.
fn next_key_in_slot(name: &[u8]) -> Vec<u8> {
    if name.contains(&b'{') { [name, b"'"].concat() } else { [b"{", name, b"}'"].concat() }
}

/// Returns a key that hashes to one of the given slots, or `None` if there are no slots.
pub(super) fn key_in_slots(slots: &SlotSet, prefix: &str) -> Option<Vec<u8>> {
    let mut names = (0_u64..1 << 20).map(|i| format!("{prefix}{i}").into_bytes());
    if slots.is_empty() { None } else { names.find(|name| slots.contains(Slot::of_key(name))) }
}

#[derive(Clone, Debug)]
pub(super) struct CommandGenerator {
    random: fastrand::Rng,
    /// The client's number. Every value and token includes it, so no two clients write the same bytes.
    client: u64,
    /// The counter that makes each written value or appended string unique.
    unique_value_counter: u64,
    /// The value that this client last read or wrote for each key, which a compare-and-set then expects.
    known_values: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The last known size of each list, in bytes.
    list_bytes_by_key: BTreeMap<Vec<u8>, i64>,
}

impl CommandGenerator {
    pub(super) fn new(client: u64, random: fastrand::Rng) -> Self {
        let (known_values, list_bytes_by_key) = Default::default();
        Self { random, client, unique_value_counter: 0, known_values, list_bytes_by_key }
    }

    /// Generates the next command with its key, or several that form an atomic batch.
    pub(super) fn generate(&mut self, workload: &Workload) -> Vec<(Vec<u8>, Operation)> {
        let hot = self.random.u32(0..100) < workload.hot_key_percent;
        let among = if hot { HOT_KEY_COUNT.min(workload.keys.len()) } else { workload.keys.len() };
        let Key { name, kind } = &workload.keys[self.random.usize(0..among)];
        if self.random.u32(0..100) < workload.atomic_batch_percent {
            let batch = self.generate_batch(Slot::of_key(name), workload);
            if batch.len() > 1 {
                return batch;
            }
        }
        let operation = if self.random.u32(0..100) < workload.read_percent {
            Get
        } else {
            self.random_write(name, *kind, workload.value_bytes_max)
        };
        vec![(name.clone(), operation)]
    }

    /// Generates an atomic batch of writes to keys of `slot`, sometimes conditional on one key's value.
    fn generate_batch(&mut self, slot: Slot, workload: &Workload) -> Vec<(Vec<u8>, Operation)> {
        let ours = workload.keys.iter().filter(|key| Slot::of_key(&key.name) == slot);
        let mut keys: Vec<&Key> = ours.collect();
        self.random.shuffle(&mut keys);
        keys.truncate(BATCH_KEYS_MAX);
        let mut token = self.unique_value(0);
        token.pop();
        token.extend_from_slice(ATOMIC_BATCH_MARKER);
        let mut commands = Vec::new();
        for Key { name, kind } in keys.iter().copied() {
            let operation = match self.random_write(name, *kind, workload.value_bytes_max) {
                Get => continue,
                Append { .. } if *kind == KeyKind::List => Append { value: token.clone() },
                operation => operation,
            };
            commands.push((name.clone(), operation));
        }
        let comparable = |key: &&&Key| matches!(key.kind, KeyKind::Register | KeyKind::Mixed);
        if let Some(Key { name, .. }) = keys.iter().find(comparable)
            && self.random.u32(0..3) == 0
        {
            let expected = self.expected_value(name);
            commands.push((name.clone(), Compare { expected }));
        }
        commands
    }

    /// Samples the pause before the next command, in µs.
    pub(super) fn pause_us(&mut self, workload: &Workload) -> u64 {
        self.random.u64(0..=2 * workload.pause_us)
    }

    /// Updates the known values and lengths from a command's reply.
    pub(super) fn record_answer(&mut self, key: &[u8], operation: &Operation, answer: &Answer) {
        if let Append { .. } = operation {
            self.list_bytes_by_key.insert(key.to_vec(), answer.number);
        }
        let holds = match (operation, answer.status) {
            (Get, _) => answer.value.clone(),
            (Put { value } | CompareAndSet { value, .. }, Status::Done) => Some(value.clone()),
            (Delete, _) => None,
            _ => return,
        };
        self.known_values.insert(key.to_vec(), holds);
    }

    fn random_write(&mut self, key: &[u8], family: KeyKind, value_max: usize) -> Operation {
        match (family, self.random.u32(0..100)) {
            (KeyKind::List, _) if self.list_bytes_by_key.get(key) > Some(&LIST_BYTES_MAX) => Get,
            (KeyKind::List, _) | (KeyKind::Mixed, 0..20) => Append { value: self.unique_value(0) },
            (KeyKind::Counter, _) => Increment { delta: self.random.i64(-9..=9) },
            (KeyKind::Mixed, 20..45) => Increment { delta: self.edge_case_integer() },
            (KeyKind::Mixed, 45..60) => {
                Put { value: self.edge_case_integer().to_string().into_bytes() }
            }
            (KeyKind::Register | KeyKind::Mixed, 60..75) => Delete,
            (KeyKind::Register, 0..30) | (KeyKind::Mixed, 75..85) => {
                let expected = self.expected_value(key);
                CompareAndSet { expected, value: self.unique_value(value_max) }
            }
            (KeyKind::Register | KeyKind::Mixed, _) => Put { value: self.unique_value(value_max) },
        }
    }

    /// Picks the expected value of a compare-and-set: usually the last value seen.
    fn expected_value(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        match self.random.u32(0..10) {
            0 => None,
            1 => Some(b"never".to_vec()),
            _ => self.known_values.get(key).cloned().flatten(),
        }
    }

    /// Returns a small integer, or in half of the cases one near the limits of `i64`.
    fn edge_case_integer(&mut self) -> i64 {
        match self.random.u32(0..4) {
            0 => i64::MAX - self.random.i64(0..3),
            1 => i64::MIN + self.random.i64(0..3),
            _ => self.random.i64(-99..=99),
        }
    }

    /// Returns a unique value: `<client.number>`, padded to at most `length_max` bytes.
    fn unique_value(&mut self, length_max: usize) -> Vec<u8> {
        self.unique_value_counter += 1;
        let mut value = format!("<{}.{}>", self.client, self.unique_value_counter).into_bytes();
        let padding = self.random.usize(0..=length_max).saturating_sub(value.len());
        value.resize(value.len() + padding, b'.');
        value
    }
}

/// Finds an atomic batch whose token was appended to only some of its lists, given their final values in `held`.
/// Returns the token and the lists that lack it.
pub(super) fn find_non_atomic_batch<'a>(
    records: &'a [Record],
    held: &BTreeMap<&[u8], Vec<u8>>,
) -> Option<(&'a [u8], Vec<&'a [u8]>)> {
    let mut lists: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
    for Record { key, operation, .. } in records {
        if let Append { value } = operation
            && value.ends_with(ATOMIC_BATCH_MARKER)
        {
            lists.entry(value).or_default().push(key);
        }
    }
    lists.into_iter().find_map(|(token, keys)| {
        let is_in = |key: &&[u8]| {
            let value = held.get(key);
            value.is_some_and(|value| value.windows(token.len()).any(|part| part == token))
        };
        let (in_these, not_in): (Vec<_>, Vec<_>) = keys.into_iter().partition(is_in);
        (!in_these.is_empty() && !not_in.is_empty()).then_some((token, not_in))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::cluster_spec::ClusterSpec;

    #[test]
    fn every_group_has_a_key_and_every_command_is_generated() {
        let (mut seen, mut batches) = (BTreeSet::new(), 0);
        for seed in 0..50 {
            let mut random = fastrand::Rng::with_seed(seed);
            let map = ClusterSpec::small(3, 4).initial_map();
            let workload = Workload::random(&mut random, &map);
            let owners: BTreeSet<_> =
                workload.keys().map(|key| map.group_of(Slot::of_key(key))).collect();
            assert_eq!(owners.len(), 4, "seed {seed}");
            let mut chooser = CommandGenerator::new(1, random.fork());
            for _ in 0..200 {
                let commands = chooser.generate(&workload);
                let slot = Slot::of_key(&commands[0].0);
                for (key, operation) in &commands {
                    assert_eq!(Slot::of_key(key), slot, "seed {seed}");
                    assert!(workload.keys().any(|known| known == key), "seed {seed}");
                    let text = format!("{operation:?}");
                    seen.insert(text.split([' ', '(']).next().expect("a name").to_owned());
                }
                batches += usize::from(commands.len() > 1);
            }
        }
        let all = ["Append", "Compare", "CompareAndSet", "Delete", "Get", "Increment", "Put"];
        assert_eq!(seen.iter().map(String::as_str).collect::<Vec<_>>(), all);
        assert!(batches > 100, "{batches} batches");
    }

    #[test]
    fn a_rotated_key_stays_in_its_slot() {
        let mut workload = Workload::random(
            &mut fastrand::Rng::with_seed(7),
            &ClusterSpec::small(3, 4).initial_map(),
        );
        let before: Vec<Vec<u8>> = workload.keys().map(<[u8]>::to_vec).collect();
        for _ in 0..2 {
            for key in workload.keys.clone() {
                workload.rotate_key(&key.name);
            }
        }
        workload.rotate_key(b"nobody's");
        let after: BTreeSet<&[u8]> = workload.keys().collect();
        assert_eq!(after.len(), 3 * before.len(), "{after:?}");
        assert!(before.iter().all(|name| after.contains(name.as_slice())), "still read in the end");
        for (key, name) in workload.keys.iter().zip(&before) {
            assert_eq!(Slot::of_key(&key.name), Slot::of_key(name), "{name:?}");
        }
    }

    #[test]
    fn no_value_is_written_twice() {
        let mut random = fastrand::Rng::with_seed(7);
        let workload = Workload::random(&mut random, &ClusterSpec::small(3, 1).initial_map());
        let mut written = BTreeSet::new();
        for client in 1..4 {
            let mut chooser = CommandGenerator::new(client, random.fork());
            for _ in 0..500 {
                for (key, operation) in chooser.generate(&workload) {
                    if let Append { value } = operation {
                        assert!(written.insert((key, value.clone())), "{value:?}");
                    }
                }
            }
        }
        assert!(written.len() > 100, "{}", written.len());
    }
}
