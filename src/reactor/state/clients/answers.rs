//! Builds the answers to clients: results of applied entries (`entries`) and values read (`rounds`).

mod deliveries;
pub(crate) mod entries;
pub(crate) mod rounds;

use std::collections::VecDeque;

use sunstar_base::{GroupId, NodeId, SessionId, Slot, Time};
use sunstar_kv::{CommandPlace, Limits};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, ReplyBuilder, ReplyHead};

use super::blocked_clients::BlockedClients;
use super::hot_spots::HotSpots;
use super::locality::SlotLocalityStats;
use crate::messages::requests::ClientOrigin;
use crate::state::movement::state::GroupSlots;
use crate::state::skipping::CommandSkipList;

/// Counts for the status page.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommandCounters {
    pub commands: u64,
    pub reads: u64,
    pub deduplicated: u64,
    /// The number of keys that expired while this core led their group.
    pub expired_key_count: u64,
    /// The number of keys evicted from groups while this core was their leader.
    pub evicted_key_count: u64,
}

/// Executes commands and builds their answers, which share the reply's buffers to avoid allocations.
#[derive(Default)]
pub(crate) struct CommandExecutor {
    pub(super) builder: ReplyBuilder,
    /// The answered frames whose messages are still on their way, oldest first.
    awaited_deliveries: VecDeque<AwaitedDelivery>,
    /// The connections that have published in this turn, and whose replies no gateway will hold.
    connections_to_hold: Vec<ClientOrigin>,
    pub limits: Limits,
    pub skipped_commands: CommandSkipList,
    pub counters: CommandCounters,
    pub slot_locality_stats: SlotLocalityStats,
    pub write_hotspots: HotSpots,
    pub read_hotspots: HotSpots,
    pub blocked_clients: BlockedClients,
}

/// A frame whose sender awaits the delivery of the messages that it has published.
struct AwaitedDelivery {
    origin: ClientOrigin,
    context: ReplyContext,
    last_publisher: CommandPlace,
    /// The broker's last batch at the end of the frame's turn, when it has all the frame's messages.
    last_batch: Option<u64>,
    /// When the sender was last told to wait. Set with `last_batch`.
    noted_at: Time,
}

/// The header fields shared by all replies of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyContext {
    pub group: GroupId,
    pub epoch: u64,
    pub leader: Option<NodeId>,
}

impl ReplyContext {
    pub(super) fn reply_head(self, request: u64, outcome: Outcome) -> ReplyHead {
        let (group, epoch, leader) = (self.group, self.epoch, self.leader.unwrap_or_default());
        ReplyHead { request, session: SessionId(0), leader, epoch, group, outcome }
    }
}

/// What a group needs to redirect a client for a slot that it does not serve: its migration state and the shard map.
#[derive(Clone, Copy)]
pub(crate) struct SlotLocator<'a> {
    pub slots: &'a GroupSlots,
    pub map: &'a ShardMap,
}

/// The number in a `WrongSlot` answer: the group to ask instead, or 0 if that is not known.
fn redirect_group_number(locator: SlotLocator<'_>, group: GroupId, slot: Option<Slot>) -> i64 {
    slot.map_or(0, |slot| locator.slots.redirect_target(group, slot, locator.map).0.into())
}
