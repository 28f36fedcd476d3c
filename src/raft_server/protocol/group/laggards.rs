//! Keeps the log for members that catch up by a snapshot, so that each needs only one.
//!
//! Such a member tells the leaders of all lanes while it fetches. Afterwards they keep the log as long as it gains on them.
//! They give that log up once a new snapshot would be far cheaper.

use sunstar_base::{Index, NodeId};

use super::lane::Lane;
use super::replica::Replica;
use super::state::transfers::{Laggard, SILENCE_TIMEOUTS};
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;

/// A lane keeps at most this multiple of `log_bytes` and the snapshot together, or else `KEPT_BYTES_MIN`.
const KEPT_RATIO: u64 = 4;
const KEPT_BYTES_MIN: u64 = 64 << 20;

impl Replica {
    /// A member has fetched so many chunks, and goes on.
    pub(super) fn note_fetching(
        &mut self,
        context: &Context,
        node: NodeId,
        transfer: u64,
        chunks: u64,
    ) {
        let review_at = context.after_timeouts(SILENCE_TIMEOUTS);
        self.snapshots.laggards.insert(node, Laggard { chunks, review_at, lag: u64::MAX });
        if let Some(sending) =
            self.snapshots.sendings.get_mut(&node).filter(|it| it.transfer == transfer)
        {
            sending.ends_at = review_at;
        }
    }

    pub(super) fn review_laggards(&mut self, context: &Context) {
        self.snapshots.laggards.retain(|&node, laggard| {
            if context.now < laggard.review_at {
                return true;
            }
            let lag = self.lanes.iter().filter_map(|lane| lane.raft.lag(node)).sum();
            laggard.review_at = context.after_timeouts(SILENCE_TIMEOUTS);
            (1..std::mem::replace(&mut laggard.lag, lag)).contains(&lag)
        });
    }

    /// The place after which a lane keeps its entries for laggards.
    pub(super) fn kept_after(
        &self,
        context: &Context,
        Lane { log, raft, spills, .. }: &Lane,
    ) -> Option<Index> {
        // A state on disk may be far larger than the memory.
        let limit = self
            .machine
            .stored()
            .map_or(u64::MAX, |_| context.config.catch_up_bytes_max / self.lanes.len() as u64);
        let is_worth_it = |laggard: &Laggard| {
            let state = self
                .snapshots
                .stored
                .bytes
                .max(laggard.chunks.saturating_mul(CHUNK_BYTES_MAX as u64));
            let most = state.saturating_add(context.config.log_bytes).saturating_mul(KEPT_RATIO);
            raft.entries_bytes() as u64 + spills.bytes() <= most.max(KEPT_BYTES_MIN).min(limit)
        };
        let needed = |node| {
            let sent = self.snapshots.sendings.get(&node).map(|it| it.cut.lanes[log].index);
            let has = raft.match_index(node)?.max(sent.unwrap_or_default());
            // The next append names the term of the laggard's last entry, so a spill must have that entry too.
            Some(Index(has.0.saturating_sub(1)))
        };
        self.snapshots
            .laggards
            .iter()
            .filter(|it| is_worth_it(it.1))
            .filter_map(|(&node, _)| needed(node))
            .min()
    }
}
