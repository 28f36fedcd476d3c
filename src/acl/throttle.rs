//! Limits how fast passwords can be guessed.
//!
//! Each address has a few budgets, chosen by the user's name, so one misconfigured program seldom holds up its
//! neighbours and never another host. While a budget is spent no password is even compared.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sunstar_base::checksum::crc32c;
use sunstar_base::{Micros, Time};

const BUDGETS_PER_ADDRESS: u32 = 64;
const BUDGETS_MAX: usize = 16_384;
/// A budget holds the wrong passwords of this much time.
const BURST: Micros = Micros::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(IpAddr, u32);

/// When each budget is full again.
#[derive(Debug, Default)]
pub(crate) struct Throttle(BTreeMap<Source, Time>);

impl Source {
    pub(crate) fn new(address: IpAddr, name: &[u8]) -> Self {
        let host = match address.to_canonical() {
            // One host commonly has a whole /64.
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
            address @ IpAddr::V4(_) => address,
        };
        Self(host, crc32c(name) % BUDGETS_PER_ADDRESS)
    }
}

impl Throttle {
    pub(crate) fn holds(&self, source: Source, now: Time) -> bool {
        self.0.get(&source).is_some_and(|&full_at| full_at >= now + BURST)
    }

    pub(crate) fn failed(&mut self, source: Source, now: Time, per_second: u64) {
        if self.0.len() == BUDGETS_MAX {
            self.0.retain(|_, full_at| *full_at > now);
            // Room for many, so that this pass stays rare.
            while self.0.len() > BUDGETS_MAX / 2 {
                self.0.pop_first();
            }
        }
        let full_at = self.0.entry(source).or_default();
        *full_at = now.max(*full_at) + Micros(BURST.0 / per_second);
    }
}
