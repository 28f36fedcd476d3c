//! Limits how fast passwords can be guessed.
//!
//! Each address has a few token buckets, chosen by the user's name, so one misconfigured program seldom holds up its
//! neighbours and never another host. While a bucket is empty no password is even compared.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sunstar_base::checksum::crc32c;
use sunstar_base::{Micros, Time};

const BUCKETS_PER_ADDRESS: u32 = 64;
const BUCKETS_MAX: usize = 16_384;
/// The capacity of a token bucket, as the time that it takes to refill.
const BUCKET_REFILL_TIME: Micros = Micros::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BucketKey(IpAddr, u32);

/// The token buckets for failed logins, each stored as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct Throttle(BTreeMap<BucketKey, Time>);

impl BucketKey {
    pub(crate) fn new(address: IpAddr, name: &[u8]) -> Self {
        let host = match address.to_canonical() {
            // One host commonly has a whole /64.
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
            address @ IpAddr::V4(_) => address,
        };
        Self(host, crc32c(name) % BUCKETS_PER_ADDRESS)
    }
}

impl Throttle {
    pub(crate) fn is_throttled(&self, source: BucketKey, now: Time) -> bool {
        self.0.get(&source).is_some_and(|&full_at| full_at >= now + BUCKET_REFILL_TIME)
    }

    pub(crate) fn record_failure(&mut self, source: BucketKey, now: Time, per_second: u64) {
        if self.0.len() == BUCKETS_MAX {
            self.0.retain(|_, full_at| *full_at > now);
            // Evict down to half the limit, so that this scan stays rare.
            while self.0.len() > BUCKETS_MAX / 2 {
                self.0.pop_first();
            }
        }
        let full_at = self.0.entry(source).or_default();
        *full_at = now.max(*full_at) + Micros(BUCKET_REFILL_TIME.0 / per_second);
    }
}
