//! Gives a core without a Redis port a gateway once a transaction across groups seems abandoned there.
//!
//! Native clients coordinate such transactions too, and only a gateway finishes one whose
//! coordinator is gone. The gateway is not there from the start, because it costs time in every
//! turn.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Time};
use sunstar_reactor::Reactor;

use crate::config::{CrossGroup, RespConfig};

const INTERVAL: Micros = Micros::from_millis(500);

/// The size limit of a command; unused, because such a gateway has no clients.
const LIMIT: u64 = 512 << 20;

#[derive(Debug, Default)]
pub(super) struct Lookout {
    /// When the core last checked, and the nonces of the transactions that were unfinished then.
    looked_at: Time,
    seen: BTreeSet<u64>,
}

impl Lookout {
    /// The settings of the gateway to be started, if a transaction has stayed unfinished from one look to the next.
    pub(super) fn look(&mut self, now: Time, reactor: &Reactor) -> Option<RespConfig> {
        if now.since(self.looked_at) < INTERVAL {
            return None;
        }
        let seen = reactor.unfinished().iter().map(|(left, _)| left.transaction.nonce).collect();
        let before = std::mem::replace(self, Self { looked_at: now, seen });
        (!before.seen.is_disjoint(&self.seen)).then(|| RespConfig {
            listeners: Vec::new(),
            forward: false,
            plain_listeners: Vec::new(),
            unordered_pipelines: false,
            cross_group: CrossGroup::Refuse,
            argument_max: LIMIT,
            command_max: LIMIT,
        })
    }
}
