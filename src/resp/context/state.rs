//! The gateway's shared state, and helpers that reject commands.

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::eviction::maxmemory;
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{ConnectionId, Rules, Slot, Time, WallTime};
use sunstar_commands::{Command, Id};
use sunstar_pool::Pool;

use super::admission_queues::AdmissionQueues;
use super::availability::NodeAvailability;
use super::calls::EmbeddedClient;
use super::fast_path::FastPath;
use super::messages::{Message, MessageBody, Pause};
use super::output::{Outbox, Output};
use crate::connection::{CHUNK_BYTES, Connection, Connections, SpeculationLoad};
use crate::node::{
    ALL_SLOTS, Listeners, Listing, Outages, Parameter, RedisMode, Settings, TopologyView,
};
use crate::plan::Steps;
use crate::protocol::Verdict;
use crate::stats::Stats;

/// The bits of a client's ID that number it within its node.
const PER_NODE_CLIENT_ID_BITS: u32 = 40;

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) listeners: Listeners,
    pub(crate) topology: TopologyView,
    /// The roles that follow from `topology`.
    pub(crate) listing: Listing,
    pub(crate) group_outages: Outages,
    /// The map in `topology` gives all slots to one group.
    pub(crate) is_single_group: bool,
    /// The slots at which the map's owner changes, ascending.
    pub(crate) range_starts: Vec<Slot>,
    /// The feature flags of the cluster's current version, or of the version that it is about to upgrade to.
    pub(crate) rules: Rules,
    /// The settings that the cluster has stored, without invalid values.
    pub(crate) cluster_settings: ClusterSettings,
    /// The encoded events of scripts that ran at this gateway, until the statistics and `MONITOR` consume them.
    pub(crate) script_events: Vec<u8>,
    pub(crate) now: Time,
    pub(crate) random: fastrand::Rng,
    pub(crate) connections: Connections,
    pub(crate) calls: EmbeddedClient,
    pub(crate) fast_path: FastPath,
    pub(crate) stats: Stats,
    pub(crate) outbox: Outbox,
    pub(crate) postponed_clients: PostponedClients,
    pub(crate) flow_control: FlowControl,
    pub(crate) pool: Pool,
    pub(crate) admission: AdmissionQueues,
    pub(crate) availability: NodeAvailability,
    /// When clients were last checked for being silent or slow.
    pub(super) clients_checked_at: Time,
    /// The node is shutting down, so no client may wait for an element.
    pub(crate) is_stopping: bool,
}

/// Connections whose next command is held back, and what they wait for.
#[derive(Debug, Default)]
pub(crate) struct PostponedClients {
    pub(crate) connections: Vec<ConnectionId>,
    pub(crate) active_client_pause: Option<Pause>,
    /// When to retry the postponed commands. Set while any waits for current ACLs, the login rate limit or a group.
    pub(crate) retry_at: Option<Time>,
}

/// Flow control state: the connections that must be revisited without an I/O event.
#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    /// The connections that have used some of this event-loop turn's budget for copying data. They resume in the next.
    pub(super) connections_to_resume_copy: Vec<ConnectionId>,
    /// The connections whose input is paused because of unread replies. They are rechecked at `recheck_paused_clients_at`.
    pub(super) paused_connections: BTreeSet<ConnectionId>,
    pub(crate) recheck_paused_clients_at: Option<Time>,
    /// Until this time, this core keeps reporting that the pool's long part is running out.
    pub(crate) memory_short_until: Time,
    /// Whether another core reports that shortage.
    pub(crate) other_core_lacks_memory: bool,
    /// The chunks on their way to or from spools, and the blocked clients that are not read until there are fewer.
    pub(crate) spool_transfers: usize,
    pub(super) spool_waiters: BTreeSet<ConnectionId>,
    /// The clients that have had a spool, which is removed when they go.
    pub(super) spool_owners: BTreeSet<ConnectionId>,
    pub(crate) speculation_load: Rc<SpeculationLoad>,
}

impl FlowControl {
    /// Whether a connection may copy more bytes in this event-loop turn.
    pub(crate) const fn may_copy_more_bytes(state: &Connection) -> bool {
        state.bytes_copied_this_turn < CHUNK_BYTES
    }

    pub(crate) fn record_copied_bytes(&mut self, state: &mut Connection, bytes: usize) {
        if state.bytes_copied_this_turn == 0 {
            self.connections_to_resume_copy.push(state.id);
        }
        state.bytes_copied_this_turn += bytes.max(1);
    }
}

impl Context {
    pub(crate) fn new(settings: Settings, topology: TopologyView, pool: Pool) -> Self {
        Self {
            listeners: Listeners::new(&settings),
            is_single_group: topology.is_single_group(),
            range_starts: topology.range_starts(),
            listing: Listing::default().next(&topology),
            topology,
            group_outages: Outages::default(),
            rules: Rules::NEWEST,
            cluster_settings: ClusterSettings::default(),
            script_events: Vec::new(),
            now: Time(0),
            random: fastrand::Rng::with_seed(settings.seed),
            connections: Connections::default(),
            calls: EmbeddedClient::new(&settings, &pool),
            stats: Stats::new(settings.core, settings.core_count),
            outbox: Outbox::default(),
            postponed_clients: PostponedClients::default(),
            flow_control: FlowControl::default(),
            fast_path: FastPath::default(),
            admission: AdmissionQueues::new(&pool),
            pool,
            availability: NodeAvailability::default(),
            clients_checked_at: Time(0),
            is_stopping: false,
            settings,
        }
    }

    /// Advances the gateway's time to `now`. It never moves backwards.
    pub(crate) fn advance_time(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// The bytes of state that the node may hold.
    pub(crate) fn memory_max(&self) -> u64 {
        maxmemory(&self.cluster_settings)
            .map_or(self.settings.memory_max, |it| it.min(self.settings.memory_max))
    }

    /// Whether the cluster has switched on a setting that is off by default.
    pub(crate) fn is_setting_enabled(&self, setting: &str) -> bool {
        self.cluster_settings.get(setting) == Some("yes")
    }

    /// The ID of a new client. The IDs of other nodes' clients differ in their high bits, and all fit a double.
    pub(crate) fn next_client_id(&mut self) -> u64 {
        const NODE_ID_MODULUS: u64 = 1 << 13;
        let (core, smp) = (u64::from(self.settings.core), u64::from(self.settings.core_count));
        let local = self.connections.total_accepted * smp + core + 1;
        self.connections.total_accepted += 1;
        ((self.topology.node.0.wrapping_sub(1) % NODE_ID_MODULUS) << PER_NODE_CLIENT_ID_BITS)
            + local
    }

    /// The core that has the client with this ID, if this node does.
    pub(crate) fn core_of_client(&self, id: u64) -> u16 {
        let local = id.wrapping_sub(1) % (1 << PER_NODE_CLIENT_ID_BITS);
        u16::try_from(local % u64::from(self.settings.core_count)).expect("below smp")
    }

    pub(crate) const fn wall_time(&self) -> WallTime {
        WallTime(self.settings.wall_clock_offset_us + self.now.0)
    }

    /// Returns the Unix time as seconds and microseconds.
    pub(crate) const fn unix_time(&self) -> (u64, u64) {
        let WallTime(micros) = self.wall_time();
        (micros / 1_000_000, micros % 1_000_000)
    }

    /// Whether the node is shutting down and refuses new commands in this `mode`, because it cannot redirect them.
    #[inline]
    pub(crate) fn is_draining(&self, mode: RedisMode) -> bool {
        self.is_stopping && (mode.proxies() || self.topology.map.nodes.len() == 1)
    }

    /// Rejects a command without executing it. Rejecting `EXEC` also discards the transaction.
    pub(crate) fn reject_or_abort(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        error: &str,
    ) -> Verdict {
        if command.id != Id::EXEC || state.multi.queued.is_none() {
            return self.reject(state, command, error);
        }
        state.multi.queued = None;
        state.multi.watched.clear();
        self.reject(state, command, &format!("EXECABORT Transaction discarded because of: {error}"))
    }

    /// Rejects a command with an error, without executing it. This aborts any open transaction.
    pub(crate) fn reject(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        error: &str,
    ) -> Verdict {
        self.stats.statistics.record_rejected(command.container());
        state.abort_multi();
        state.replies.error(error);
        Verdict::Rejected
    }

    #[inline]
    pub(crate) fn slot_seems_down(&self, slot: Slot) -> bool {
        self.group_outages.is_slot_down(&self.topology, slot)
    }

    /// Picks a slot to route a keyless command to, preferring one that this node answers for and whose group seems up.
    pub(crate) fn keyless_call_slot(&self, mode: RedisMode) -> Slot {
        let steps = self.new_steps(mode, 0);
        let first = steps.first_served_slot(0).unwrap_or_default();
        if !self.slot_seems_down(first) {
            return first;
        }
        let next = |slot: &Slot| steps.first_served_slot(slot.number() + 1);
        let mut served = std::iter::successors(Some(first), next);
        served.find(|&slot| !self.slot_seems_down(slot)).unwrap_or(first)
    }

    /// An empty list of steps, for a multi-step command to fill.
    pub(crate) fn new_steps(&self, listener_mode: RedisMode, database: u8) -> Steps<'_> {
        Steps {
            topology: &self.topology,
            range_starts: &self.range_starts,
            group_outages: &self.group_outages,
            now: self.now,
            wall_time: self.wall_time(),
            served_slots: if listener_mode.proxies() { ALL_SLOTS } else { &self.listing.own_slots },
            database,
            free_memory_bytes: self.pool.long_bytes_left(),
            reply_room_bytes: None,
            reply_bytes: 0,
            bulk_len_max: self.stats.node_parameters.get_usize(Parameter::ArgumentBytesMax),
            has_next_command_started: false,
            is_exclusive: false,
            rules: self.rules,
            call_bytes_max: self.calls.client.call_max(),
            in_flight_count: 0,
            script_events: Vec::new(),
            requests: Vec::new(),
        }
    }

    pub(crate) fn send_to_core(&mut self, core: u16, content: MessageBody) {
        self.outbox.emit(Output::ToCore { core, message: Message(content) });
    }

    pub(crate) fn send_to_other_cores(&mut self, content: impl Fn() -> MessageBody) {
        let own = self.settings.core;
        for core in (0..self.settings.core_count).filter(|&core| core != own) {
            self.send_to_core(core, content());
        }
    }
}
