//! Keeps the log for members that catch up by a snapshot, so that each needs only one.
//!
//! The member reports its fetch progress to all lanes' leaders. Afterwards they keep the log as long as its lag
//! shrinks. They discard that log once a new snapshot would be far cheaper.

use sunstar_base::{Index, NodeId};

use super::lane::Lane;
use super::replica::Replica;
use super::state::transfers::{IDLE_ELECTION_TIMEOUTS_MAX, LaggingMember};
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;

/// The log kept for a lagging member is at most this multiple of `log_bytes` plus the snapshot size, or
/// `RETAINED_LOG_BYTES_MIN` if that is more.
const RETAINED_LOG_RATIO: u64 = 4;
const RETAINED_LOG_BYTES_MIN: u64 = 64 << 20;

impl Replica {
    /// Records that a member has fetched `chunks` chunks of a snapshot and is still active.
    pub(super) fn record_fetch_progress(
        &mut self,
        context: &Context,
        node: NodeId,
        transfer: u64,
        fetched_chunks: u64,
    ) {
        let next_lag_check_at = context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX);
        let member = LaggingMember { fetched_chunks, next_lag_check_at, lag_entries: u64::MAX };
        self.snapshots.lagging_members.insert(node, member);
        let outgoing = self.snapshots.outgoing.get_mut(&node);
        if let Some(sending) = outgoing.filter(|it| it.transfer_id == transfer) {
            sending.expires_at = next_lag_check_at;
        }
    }

    pub(super) fn expire_lagging_members(&mut self, context: &Context) {
        self.snapshots.lagging_members.retain(|&node, member| {
            if context.now < member.next_lag_check_at {
                return true;
            }
            let lag = self.lanes.iter().filter_map(|lane| lane.raft.lag(node)).sum();
            member.next_lag_check_at = context.after_election_timeouts(IDLE_ELECTION_TIMEOUTS_MAX);
            (1..std::mem::replace(&mut member.lag_entries, lag)).contains(&lag)
        });
    }

    /// Returns the index after which a lane must keep its entries for members that catch up by snapshot.
    pub(super) fn retention_index(
        &self,
        context: &Context,
        Lane { log, raft, spilled_entries, .. }: &Lane,
    ) -> Option<Index> {
        // Cap the retained log for an on-disk machine, because its snapshot may be far larger than memory.
        let lane_share = context.config.catch_up_bytes_max / self.lanes.len() as u64;
        let limit = self.machine.stored().map_or(u64::MAX, |_| lane_share);
        let is_worth_it = |member: &LaggingMember| {
            let fetched_bytes = member.fetched_chunks.saturating_mul(CHUNK_BYTES_MAX as u64);
            let state = self.snapshots.stored_snapshot.bytes.max(fetched_bytes);
            let most =
                state.saturating_add(context.config.log_bytes).saturating_mul(RETAINED_LOG_RATIO);
            raft.entries_bytes() as u64 + spilled_entries.bytes()
                <= most.max(RETAINED_LOG_BYTES_MIN).min(limit)
        };
        let needed = |node| {
            let sent =
                self.snapshots.outgoing.get(&node).map(|it| it.lane_positions.lanes[log].index);
            let has = raft.match_index(node)?.max(sent.unwrap_or_default());
            // Keep the member's last entry too, because the next append needs its term.
            Some(Index(has.0.saturating_sub(1)))
        };
        let retained = self.snapshots.lagging_members.iter().filter(|it| is_worth_it(it.1));
        retained.filter_map(|(&node, _)| needed(node)).min()
    }
}
