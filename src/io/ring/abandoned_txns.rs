//! Starts a gateway on a core without a Redis port when a cross-group transaction appears abandoned, or a restore does.
//!
//! Native clients also coordinate cross-group transactions, and only a gateway can resolve one whose coordinator is
//! gone. The gateway is created lazily, because it costs time in every event-loop turn.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Time};
use sunstar_reactor::Reactor;

use crate::config::{CrossGroupMode, RespConfig};

const CHECK_INTERVAL: Micros = Micros::from_millis(500);

/// The command size limit. It has no effect, because a gateway without a port has no clients.
const COMMAND_BYTES_MAX: u64 = 512 << 20;

#[derive(Debug, Default)]
pub(super) struct AbandonedTxnDetector {
    /// When the last check for abandoned transactions ran, which found the IDs in `unfinished_txns`.
    checked_at: Time,
    unfinished_txns: BTreeSet<u64>,
}

impl AbandonedTxnDetector {
    /// Returns settings for starting a gateway to finish a cross-group transaction that stayed open over two checks.
    pub(super) fn needed_gateway(&mut self, now: Time, reactor: &Reactor) -> Option<RespConfig> {
        if now.since(self.checked_at) < CHECK_INTERVAL {
            return None;
        }
        let nonces = reactor.open_txns().into_iter().map(|(txn, _)| txn.transaction.nonce);
        let unfinished_txns = nonces.chain(reactor.closed_slots().iter().map(|it| it.1)).collect();
        let before = std::mem::replace(self, Self { checked_at: now, unfinished_txns });
        (!before.unfinished_txns.is_disjoint(&self.unfinished_txns)).then(|| RespConfig {
            cross_group: CrossGroupMode::Refuse,
            argument_bytes_max: COMMAND_BYTES_MAX,
            command_bytes_max: COMMAND_BYTES_MAX,
            ..RespConfig::default()
        })
    }
}
