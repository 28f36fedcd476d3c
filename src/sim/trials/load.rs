//! What takes a trial to a limit, and which limits it may meet.

use fastrand::Rng;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_kv::Limits;

use crate::shape::Shape;

/// Bytes of one value that fills memory.
pub(crate) const BALLAST_BYTES: usize = 8 << 10;

/// Bytes of a value that is made and deleted for the work that it takes, and that work, about.
const CHURN_BYTES: usize = 128 << 10;
const CHURN_WORK: u64 = 16 << 10;

/// More such work takes a call too large for small segments.
const CHURN_WORK_MAX: u64 = 4_000_000;

/// Bytes of a long string's blocks. Only their first bytes are written, so that they are cheap to send.
const BLOCK_BYTES: usize = 16 << 10;

/// Turns that a replica may spend on one call. More would take most of a run's time.
pub(crate) const SLICES_MAX: u64 = 2_000;

/// Instructions of a trial of work, on average at most: the longer one is, the rarer.
const MEAN_WORK_MAX: u64 = 250_000;

/// A limit of Sunstar's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Reply,
    Value,
    Key,
    Work,
    Memory,
    /// The same script has exceeded one earlier in its entry.
    Overrun,
}

/// What a trial does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// Makes a value and takes it, which the reply then holds.
    Reply { length: usize },
    /// Makes a value, with a single command.
    LayOut { length: usize },
    /// Takes that value, with a single command.
    Take { length: usize },
    /// Makes a value and deletes it.
    Value { length: usize },
    /// Leaves a long string behind, and writes into one that all such trials of its slot share.
    Long { length: usize },
    /// Names a key.
    Key { length: usize },
    /// Makes and deletes values.
    Churn { rounds: u64 },
    /// Loops in a script.
    Spin { rounds: u64 },
    /// Leaves values behind, or deletes them.
    Ballast { first: usize, count: usize, adds: bool },
}

impl Limit {
    /// The one that an error speaks of.
    pub(super) fn named_by(error: &str) -> Option<Self> {
        let words = [
            ("the reply would exceed", Self::Reply),
            ("exceeds maximum allowed size", Self::Value),
            ("the key has", Self::Key),
            ("too much work for one call", Self::Work),
            (" instructions", Self::Work),
            ("OOM command not allowed", Self::Memory),
            ("the same script has just exceeded", Self::Overrun),
        ];
        words.into_iter().find(|(words, _)| error.contains(words)).map(|(_, limit)| limit)
    }

    pub(super) const fn event(self) -> &'static str {
        match self {
            Self::Reply => "reply limit",
            Self::Value => "value limit",
            Self::Key => "key limit",
            Self::Work | Self::Overrun => "work limit",
            Self::Memory => "memory limit",
        }
    }
}

impl Load {
    pub(crate) fn choose(shape: &Shape, random: &mut Rng) -> Self {
        let Limits { reply_max, work_max, slice_work, .. } = shape.limits;
        let values = shape.ballast_values();
        if values > 0 && random.bool() {
            let (first, count) = (random.usize(..values), random.usize(1..=values / 2));
            return Self::Ballast { first, count, adds: random.u8(..4) > 0 };
        }
        let (choice, step) = (random.u8(..16), random.usize(..3));
        let near = |limit: usize| limit - 1 + step;
        let work = [work_max / 32, random.u64(work_max / 4..=work_max), work_max + 1][step];
        let is_cheap = work <= SLICES_MAX * slice_work && random.u64(..work) < MEAN_WORK_MAX;
        let bulk = near(reply_max) - bulk_overhead(reply_max);
        match choice {
            0 => Self::Value { length: near(VALUE_MAX) },
            1 => Self::Value { length: [VALUE_MAX + 1, 3 * VALUE_MAX, LONG_VALUE_MAX + 1][step] },
            2 => Self::Key { length: [KEY_MAX - 1, KEY_MAX, LONG_KEY_MAX + 1][step] },
            3 | 4 if is_cheap && work < CHURN_WORK_MAX => {
                Self::Churn { rounds: work.div_ceil(CHURN_WORK) }
            }
            5 | 6 if is_cheap => Self::Spin { rounds: work },
            7 | 8 => Self::LayOut { length: bulk },
            9..=12 if values == 0 => {
                Self::Long { length: VALUE_MAX + random.usize(..200) * BLOCK_BYTES + 2 + step }
            }
            _ => Self::Reply { length: bulk - array_overhead(bulk) },
        }
    }

    /// Its commands, on keys in the slot of `key`.
    pub(super) fn commands(self, key: &str) -> Vec<String> {
        let make = |key: &str, length: usize| format!("SETRANGE {key} {} x", length - 1);
        let (take, delete) = (format!("GETDEL {key}"), format!("DEL {key}"));
        match self {
            Self::Reply { length } => vec![make(key, length), take],
            Self::LayOut { length } => vec![make(key, length)],
            Self::Take { .. } => vec![take],
            Self::Value { length } => vec![make(key, length), delete],
            Self::Long { length } => {
                let shared = format!("{}}}long", key.split('}').next().unwrap_or_default());
                let append = |key| format!("APPEND {key} x");
                vec![
                    make(key, 1),
                    make(key, length - 1),
                    append(key),
                    make(&shared, length),
                    append(&shared),
                ]
            }
            Self::Key { length } => vec![format!("DEL {key}{}", "k".repeat(length - key.len()))],
            Self::Churn { rounds } => {
                (0..rounds).flat_map(|_| [make(key, CHURN_BYTES), delete.clone()]).collect()
            }
            Self::Spin { rounds } => vec![format!("SPIN {rounds}")],
            Self::Ballast { first, count, adds } => {
                let keys = (first..first + count).map(|number| ballast(key, number));
                keys.map(|key| if adds { make(&key, BALLAST_BYTES) } else { format!("DEL {key}") })
                    .collect()
            }
        }
    }

    /// Whether it is certainly beyond a limit.
    pub(super) fn exceeds(self, limits: &Limits) -> bool {
        match self {
            Self::Reply { length } => {
                length + bulk_overhead(length) + array_overhead(length) > limits.reply_max
            }
            Self::Take { length } => length + bulk_overhead(length) > limits.reply_max,
            Self::Value { length } => length > LONG_VALUE_MAX,
            Self::Key { length } => length > LONG_KEY_MAX,
            Self::Spin { rounds } => rounds > limits.work_max,
            Self::LayOut { .. } | Self::Long { .. } | Self::Churn { .. } | Self::Ballast { .. } => {
                false
            }
        }
    }

    /// Whether it may be refused for `limit`. What a command costs is the meter's business, so little work must do
    /// and much may be refused.
    pub(super) fn may_meet(self, limit: Limit, limits: &Limits) -> bool {
        match (limit, self) {
            (Limit::Reply, Self::Reply { .. } | Self::Take { .. })
            | (Limit::Value, Self::Value { .. })
            | (Limit::Key, Self::Key { .. }) => self.exceeds(limits),
            (Limit::Work, Self::Spin { rounds }) => rounds > limits.work_max / 32,
            (Limit::Work, Self::Churn { rounds }) => rounds > 1,
            (Limit::Work, Self::Value { .. } | Self::Ballast { .. })
            | (Limit::Memory | Limit::Overrun, _) => true,
            _ => false,
        }
    }
}

/// The name of a value that fills memory, in the slot of a key that begins with its tag.
pub(crate) fn ballast(key: &str, number: usize) -> String {
    format!("{}}}ballast{number}", key.split('}').next().unwrap_or_default())
}

/// Bytes around a value in a reply.
fn bulk_overhead(length: usize) -> usize {
    format!("${length}\r\n\r\n").len()
}

/// Bytes of the other replies in a trial of [`Load::Reply`].
fn array_overhead(length: usize) -> usize {
    format!("*4\r\n:1\r\n:{length}\r\n:1\r\n").len()
}
