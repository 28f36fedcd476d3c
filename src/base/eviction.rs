//! Eviction settings: Redis' `maxmemory` and related options.

use std::ops::RangeInclusive;

use crate::settings::ClusterSettings;

/// The marker argument before a read command that must not update its keys' access statistics (`CLIENT NO-TOUCH`).
pub const UNTOUCHED: &[u8] = b"UNTOUCHED";

/// The order in which keys are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The least recently used keys first (LRU).
    LeastRecent,
    /// The least frequently used keys first (LFU).
    LeastFrequent,
    /// Keys are evicted at random.
    Random,
    /// The keys with the shortest TTL first.
    Soonest,
}

/// A value of `maxmemory-policy` that evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The order in which keys are evicted.
    pub order: Order,
    /// Whether only keys with a TTL are evicted.
    pub is_volatile: bool,
}

/// The values of `maxmemory-policy`, in Redis' order.
pub const POLICIES: [(&str, Option<Policy>); 8] = {
    const fn new_policy(order: Order, is_volatile: bool) -> Policy {
        Policy { order, is_volatile }
    }
    [
        ("volatile-lru", Some(new_policy(Order::LeastRecent, true))),
        ("volatile-lfu", Some(new_policy(Order::LeastFrequent, true))),
        ("volatile-random", Some(new_policy(Order::Random, true))),
        ("volatile-ttl", Some(new_policy(Order::Soonest, true))),
        ("allkeys-lru", Some(new_policy(Order::LeastRecent, false))),
        ("allkeys-lfu", Some(new_policy(Order::LeastFrequent, false))),
        ("allkeys-random", Some(new_policy(Order::Random, false))),
        ("noeviction", None),
    ]
};

/// The settings that select keys for eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The value of `maxmemory-policy`.
    pub policy: Policy,
    /// `maxmemory-samples`: the number of keys sampled per evicted key.
    pub samples: u32,
    /// `lfu-log-factor`: the higher, the more uses it takes to raise a key's frequency.
    pub log_factor: u32,
    /// `lfu-decay-time`: the idle minutes after which a key's frequency drops by one; 0 disables decay.
    pub decay_minutes: u32,
}

impl Eviction {
    /// The default of [`Self::samples`].
    pub const SAMPLES: u32 = 5;
    /// The default of [`Self::log_factor`].
    pub const LOG_FACTOR: u32 = 10;
    /// The default of [`Self::decay_minutes`].
    pub const DECAY_MINUTES: u32 = 1;
    /// The highest value of [`Self::samples`].
    pub const SAMPLES_MAX: u32 = 64;

    /// Reads the eviction settings; `None` for `noeviction`. Invalid numbers fall back to their defaults.
    pub fn of(settings: &ClusterSettings) -> Option<Self> {
        let name = settings.get("maxmemory-policy")?;
        let count = |name, min: u32, max: u32| {
            u32::try_from(parse_number(settings, name, min.into()..=max.into())?).ok()
        };
        let int_max = i32::MAX.unsigned_abs();
        Some(Self {
            policy: POLICIES.iter().find(|(known, _)| *known == name)?.1?,
            samples: count("maxmemory-samples", 1, Self::SAMPLES_MAX).unwrap_or(Self::SAMPLES),
            log_factor: count("lfu-log-factor", 0, int_max).unwrap_or(Self::LOG_FACTOR),
            decay_minutes: count("lfu-decay-time", 0, int_max).unwrap_or(Self::DECAY_MINUTES),
        })
    }
}

/// Returns the per-node data limit in bytes, if `maxmemory` is set.
pub fn maxmemory(settings: &ClusterSettings) -> Option<u64> {
    parse_number(settings, "maxmemory", 1..=i64::MAX.unsigned_abs())
}

/// Parses a numeric setting. Returns `None` unless it is in `range` and in canonical form.
fn parse_number(settings: &ClusterSettings, name: &str, range: RangeInclusive<u64>) -> Option<u64> {
    let text = settings.get(name)?;
    text.parse().ok().filter(|number: &u64| range.contains(number) && number.to_string() == text)
}
