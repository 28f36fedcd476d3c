//! The contents of requests that test the server's resource limits, and the limits that each may hit.

use fastrand::Rng;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_kv::Limits;

use crate::cluster_spec::ClusterSpec;

/// The size of one filler value, used to exhaust memory.
pub(crate) const FILLER_VALUE_BYTES: usize = 8 << 10;

/// The size of a value created and deleted only to use up the instruction limit, and its rough instruction cost.
const CHURN_VALUE_BYTES: usize = 128 << 10;
const INSTRUCTIONS_PER_CHURN: u64 = 16 << 10;

/// The most instructions that a test request uses up by creating and deleting values. Using more takes more commands,
/// and the request would no longer fit in a small log segment.
const CHURN_INSTRUCTIONS_MAX: u64 = 4_000_000;

/// Long strings are stored in blocks of this size. Tests write only the start of each, to keep transfers cheap.
const STRING_BLOCK_BYTES: usize = 16 << 10;

/// A request that tests resource limits may run for at most this many time slices, to keep simulations fast.
pub(crate) const TIME_SLICES_PER_REQUEST_MAX: u64 = 2_000;

/// The cap on the mean instruction count of a work-limit test: longer tests are proportionally rarer.
const MEAN_INSTRUCTIONS_MAX: u64 = 250_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestLimit {
    ReplySize,
    ValueSize,
    KeySize,
    Instructions,
    Memory,
    /// The script was rejected because an earlier run of it in the same log entry exceeded a resource limit.
    ExceededEarlierInEntry,
}

/// The commands in a test request that approach or exceed one of the server's resource limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// Creates a value and returns it with `GETDEL`, to test the reply limit.
    LargeReply { length: usize },
    /// Creates a value with a single command, for a later `ReadAndDeleteValue` test.
    CreateValue { length: usize },
    /// Reads and deletes the value of an earlier `CreateValue` test with a single command.
    ReadAndDeleteValue { length: usize },
    /// Creates and deletes a value, to test the value size limit.
    LargeValue { length: usize },
    /// Creates a long string, and also writes to one that is shared by all tests in the slot.
    LongString { length: usize },
    /// Uses a key of this length, to test the key size limit.
    LongKey { length: usize },
    /// Repeatedly creates and deletes a value, to test the per-request instruction limit.
    ChurnLoop { rounds: u64 },
    /// Runs a loop in a Lua script, to test the instruction limit.
    ScriptLoop { rounds: u64 },
    /// Adds or deletes filler values, to test the memory limit.
    MemoryFiller { first_key_index: usize, count: usize, is_insert: bool },
}

impl RequestLimit {
    /// Returns the limit that an error message refers to.
    pub(super) fn from_error(error: &str) -> Option<Self> {
        let words = [
            ("the reply would exceed", Self::ReplySize),
            ("exceeds maximum allowed size", Self::ValueSize),
            ("the key has", Self::KeySize),
            ("too much work for one call", Self::Instructions),
            (" instructions", Self::Instructions),
            ("OOM command not allowed", Self::Memory),
            ("the same script has just exceeded", Self::ExceededEarlierInEntry),
        ];
        words.into_iter().find(|(words, _)| error.contains(words)).map(|(_, limit)| limit)
    }

    pub(super) const fn event_name(self) -> &'static str {
        match self {
            Self::ReplySize => "reply limit",
            Self::ValueSize => "value limit",
            Self::KeySize => "key limit",
            Self::Instructions | Self::ExceededEarlierInEntry => "work limit",
            Self::Memory => "memory limit",
        }
    }
}

impl Payload {
    pub(crate) fn random(spec: &ClusterSpec, random: &mut Rng) -> Self {
        let Limits { reply_max, work_max, time_slice_work, .. } = spec.limits;
        let values = spec.values_to_fill_memory();
        if values > 0 && random.bool() {
            let (first_key_index, count) = (random.usize(..values), random.usize(1..=values / 2));
            return Self::MemoryFiller { first_key_index, count, is_insert: random.u8(..4) > 0 };
        }
        let (choice, step) = (random.u8(..16), random.usize(..3));
        let near = |limit: usize| limit - 1 + step;
        let work = [work_max / 32, random.u64(work_max / 4..=work_max), work_max + 1][step];
        let is_cheap = work <= TIME_SLICES_PER_REQUEST_MAX * time_slice_work
            && random.u64(..work) < MEAN_INSTRUCTIONS_MAX;
        let bulk = near(reply_max) - bulk_overhead(reply_max);
        match choice {
            0 => Self::LargeValue { length: near(VALUE_MAX) },
            1 => Self::LargeValue {
                length: [VALUE_MAX + 1, 3 * VALUE_MAX, LONG_VALUE_MAX + 1][step],
            },
            2 => Self::LongKey { length: [KEY_MAX - 1, KEY_MAX, LONG_KEY_MAX + 1][step] },
            3 | 4 if is_cheap && work < CHURN_INSTRUCTIONS_MAX => {
                Self::ChurnLoop { rounds: work.div_ceil(INSTRUCTIONS_PER_CHURN) }
            }
            5 | 6 if is_cheap => Self::ScriptLoop { rounds: work },
            7 | 8 => Self::CreateValue { length: bulk },
            9..=12 if values == 0 => Self::LongString {
                length: VALUE_MAX + random.usize(..200) * STRING_BLOCK_BYTES + 2 + step,
            },
            _ => Self::LargeReply { length: bulk - array_overhead(bulk) },
        }
    }

    /// Returns the Redis command lines for this payload, on keys in the slot of `key`.
    pub(super) fn commands(self, key: &str) -> Vec<String> {
        let make = |key: &str, length: usize| format!("SETRANGE {key} {} x", length - 1);
        let (take, delete) = (format!("GETDEL {key}"), format!("DEL {key}"));
        match self {
            Self::LargeReply { length } => vec![make(key, length), take],
            Self::CreateValue { length } => vec![make(key, length)],
            Self::ReadAndDeleteValue { .. } => vec![take],
            Self::LargeValue { length } => vec![make(key, length), delete],
            Self::LongString { length } => {
                let shared = format!("{}}}long", key.split('}').next().unwrap_or_default());
                let append = |key| format!("APPEND {key} x");
                let mut commands = vec![make(key, 1), make(key, length - 1), append(key)];
                commands.extend([make(&shared, length), append(&shared)]);
                commands
            }
            Self::LongKey { length } => {
                vec![format!("DEL {key}{}", "k".repeat(length - key.len()))]
            }
            Self::ChurnLoop { rounds } => {
                (0..rounds).flat_map(|_| [make(key, CHURN_VALUE_BYTES), delete.clone()]).collect()
            }
            Self::ScriptLoop { rounds } => vec![format!("SPIN {rounds}")],
            Self::MemoryFiller { first_key_index, count, is_insert } => {
                let keys = (first_key_index..first_key_index + count)
                    .map(|number| filler_key(key, number));
                keys.map(|key| {
                    if is_insert { make(&key, FILLER_VALUE_BYTES) } else { format!("DEL {key}") }
                })
                .collect()
            }
        }
    }

    /// Whether the request certainly exceeds a limit.
    pub(super) fn exceeds_limit(self, limits: &Limits) -> bool {
        match self {
            Self::LargeReply { length } => {
                length + bulk_overhead(length) + array_overhead(length) > limits.reply_max
            }
            Self::ReadAndDeleteValue { length } => {
                length + bulk_overhead(length) > limits.reply_max
            }
            Self::LargeValue { length } => length > LONG_VALUE_MAX,
            Self::LongKey { length } => length > LONG_KEY_MAX,
            Self::ScriptLoop { rounds } => rounds > limits.work_max,
            Self::CreateValue { .. }
            | Self::LongString { .. }
            | Self::ChurnLoop { .. }
            | Self::MemoryFiller { .. } => false,
        }
    }

    /// Whether the request may be rejected for `limit`. Exact work costs are unspecified, so only requests with little
    /// work must succeed.
    pub(super) fn may_hit_limit(self, limit: RequestLimit, limits: &Limits) -> bool {
        use RequestLimit::{Instructions, KeySize, ReplySize, ValueSize};
        match (limit, self) {
            (ReplySize, Self::LargeReply { .. } | Self::ReadAndDeleteValue { .. })
            | (ValueSize, Self::LargeValue { .. })
            | (KeySize, Self::LongKey { .. }) => self.exceeds_limit(limits),
            (Instructions, Self::ScriptLoop { rounds }) => rounds > limits.work_max / 32,
            (Instructions, Self::ChurnLoop { rounds: repeat_count }) => repeat_count > 1,
            (Instructions, Self::LargeValue { .. } | Self::MemoryFiller { .. })
            | (RequestLimit::Memory | RequestLimit::ExceededEarlierInEntry, _) => true,
            _ => false,
        }
    }
}

/// Returns the key of filler value `number`, with the hash tag that `key` starts with.
pub(crate) fn filler_key(key: &str, number: usize) -> String {
    format!("{}}}ballast{number}", key.split('}').next().unwrap_or_default())
}

/// Returns the RESP framing bytes of a bulk string of `length`.
fn bulk_overhead(length: usize) -> usize {
    format!("${length}\r\n\r\n").len()
}

/// Returns the bytes of the array header and integer replies around the value in a [`Payload::LargeReply`] test.
fn array_overhead(length: usize) -> usize {
    format!("*4\r\n:1\r\n:{length}\r\n:1\r\n").len()
}
