//! Keeps the log entries that a member needs after the snapshot it is fetching, so that it needs no second snapshot.
//!
//! The member reports its fetch progress to the leader of each Raft log. After the fetch, they keep the entries as long
//! as the member's lag shrinks. They discard them once a new snapshot would be far cheaper.

use sunstar_base::{Index, NodeId};

use super::lane::Lane;
use super::replica::Replica;
use super::state::transfers::{IDLE_ELECTION_TIMEOUTS_MAX, LaggingMember};
use crate::parts::CHUNK_BYTES_MAX;
use crate::protocol::context::Context;

/// The log kept for a lagging member is limited to this ratio × (`log_bytes` + snapshot size), or to
/// `RETAINED_LOG_BYTES_MIN` if that is more.
const RETAINED_LOG_RATIO: u64 = 4;
const RETAINED_LOG_BYTES_MIN: u64 = 64 << 20;

impl Replica {
    /// Records that a member has fetched `fetched_chunks` chunks of a snapshot and is still active.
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
        // The log kept for a lagging member may grow in proportion to the snapshot's size. An on-disk state machine's
        // snapshot may be far larger than memory, so it also gets a fixed cap.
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
            let outgoing = self.snapshots.outgoing.get(&node);
            let sent = outgoing.map(|it| it.lane_positions.lanes[log].index);
            let has = raft.match_index(node)?.max(sent.unwrap_or_default());
            // Also keep the last entry that the follower has, because the next append must name that entry's term.
            Some(Index(has.0.saturating_sub(1)))
        };
        let retained = self.snapshots.lagging_members.iter().filter(|it| is_worth_it(it.1));
        retained.filter_map(|(&node, _)| needed(node)).min()
    }
}
