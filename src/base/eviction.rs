//! Which keys give way when memory is full: Redis' `maxmemory` and the settings around it.

use std::ops::RangeInclusive;

use crate::settings::ClusterSettings;

/// What a read begins with whose keys do not count as used (`CLIENT NO-TOUCH`).
pub const UNTOUCHED: &[u8] = b"UNTOUCHED";

/// Which keys go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Those that were not used for the longest time.
    LeastRecent,
    /// Those that are used least often.
    LeastFrequent,
    /// Any.
    Random,
    /// Those that expire first.
    Soonest,
}

/// A value of `maxmemory-policy` that evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Which keys go first.
    pub order: Order,
    /// Only keys with an expiry go.
    pub is_volatile: bool,
}

/// The values of `maxmemory-policy`, in Redis' order.
pub const POLICIES: [(&str, Option<Policy>); 8] = {
    const fn policy(order: Order, is_volatile: bool) -> Policy {
        Policy { order, is_volatile }
    }
    [
        ("volatile-lru", Some(policy(Order::LeastRecent, true))),
        ("volatile-lfu", Some(policy(Order::LeastFrequent, true))),
        ("volatile-random", Some(policy(Order::Random, true))),
        ("volatile-ttl", Some(policy(Order::Soonest, true))),
        ("allkeys-lru", Some(policy(Order::LeastRecent, false))),
        ("allkeys-lfu", Some(policy(Order::LeastFrequent, false))),
        ("allkeys-random", Some(policy(Order::Random, false))),
        ("noeviction", None),
    ]
};

/// How keys are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// `maxmemory-policy`.
    pub policy: Policy,
    /// `maxmemory-samples`: keys that are looked at for each one that goes.
    pub samples: u32,
    /// `lfu-log-factor`: the higher, the more uses it takes to raise a key's frequency.
    pub log_factor: u32,
    /// `lfu-decay-time`: a key's frequency falls by one in so many minutes without use; 0: never.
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

    /// `None` with `noeviction`. A number that `CONFIG SET` would refuse gives way to its default.
    pub fn of(settings: &ClusterSettings) -> Option<Self> {
        let name = settings.get("maxmemory-policy")?;
        let count = |name, min: u32, max: u32| {
            u32::try_from(number(settings, name, min.into()..=max.into())?).ok()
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

/// The bytes of data that each node is to hold at most, if the cluster limits them.
pub fn maxmemory(settings: &ClusterSettings) -> Option<u64> {
    number(settings, "maxmemory", 1..=i64::MAX.unsigned_abs())
}

/// A stored number, if it is in range and written as `CONFIG GET` shows it.
fn number(settings: &ClusterSettings, name: &str, range: RangeInclusive<u64>) -> Option<u64> {
    let text = settings.get(name)?;
    text.parse().ok().filter(|number: &u64| range.contains(number) && number.to_string() == text)
}
