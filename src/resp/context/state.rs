//! The shared state, and how a command is rejected.

use std::collections::BTreeSet;

use sunstar_base::eviction::maxmemory;
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{ConnectionId, Rules, Slot, Time, WallTime};
use sunstar_commands::{Command, Id};

use super::calls::Submitter;
use super::loading::Service;
use super::messages::{Content, Message, Pause};
use super::output::{Outbox, Output};
use crate::connection::{Connection, Connections, PART_BYTES};
use crate::node::{Listeners, Mode, Outages, Parameter, Settings, View};
use crate::plan::Steps;
use crate::protocol::{Budget, Verdict};
use crate::stats::Stats;

/// The bits of a client's ID that number it within its node.
const LOCAL_BITS: u32 = 40;

/// What all topics of a gateway share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) listeners: Listeners,
    pub(crate) view: View,
    pub(crate) outages: Outages,
    /// The map in `view` gives all slots to one group.
    pub(crate) has_one_owner: bool,
    /// The rules of the newest cluster version that the node knows to be in force, or expects in a moment.
    pub(crate) rules: Rules,
    /// What the cluster has stored of `CONFIG SET`, without the values that cannot be used.
    pub(crate) stored: ClusterSettings,
    /// What the scripts that were rehearsed here have done, until the statistics and `MONITOR` take it.
    pub(crate) script_notes: Vec<u8>,
    pub(crate) now: Time,
    pub(crate) random: fastrand::Rng,
    pub(crate) connections: Connections,
    pub(crate) calls: Submitter,
    pub(crate) stats: Stats,
    pub(crate) outbox: Outbox,
    pub(crate) postponed: Postponed,
    pub(crate) flow: Flow,
    pub(crate) budget: Budget,
    pub(crate) service: Service,
    /// When clients were last checked for being silent or slow.
    pub(super) checked_at: Time,
    /// The node is shutting down, so no client may wait for an element.
    pub(crate) is_stopping: bool,
}

/// Connections whose next command is held back, and what they wait for.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    pub(crate) connections: Vec<ConnectionId>,
    pub(crate) pause: Option<Pause>,
    /// When the postponed commands are tried again; set while any waits for the users, the login throttle or a group.
    pub(crate) retry_at: Option<Time>,
}

/// Connections that are to be looked at again without an event of their own.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// The connections that have copied bytes in this turn, and go on in the next.
    pub(super) moving: Vec<ConnectionId>,
    /// The connections whose sockets are not read until they take replies or are stuck. They are checked at `check_at`.
    pub(super) full: BTreeSet<ConnectionId>,
    pub(crate) check_at: Option<Time>,
    /// Until this time, the core reports that it lacks room in the memory budget.
    pub(crate) lacks_room_until: Time,
    /// Another core reports that it lacks room in the memory budget.
    pub(crate) is_wanted_elsewhere: bool,
}

impl Flow {
    /// Whether a connection may move more bytes in this turn.
    pub(crate) const fn may_move(state: &Connection) -> bool {
        state.moved_bytes < PART_BYTES
    }

    pub(crate) fn note_moved(&mut self, state: &mut Connection, bytes: usize) {
        if state.moved_bytes == 0 {
            self.moving.push(state.id);
        }
        state.moved_bytes += bytes.max(1);
    }
}

impl Context {
    pub(crate) fn new(settings: Settings, view: View) -> Self {
        let budget = Budget::new(settings.memory);
        Self {
            listeners: Listeners::new(&settings),
            has_one_owner: view.has_one_owner(),
            view,
            outages: Outages::default(),
            rules: Rules::NEWEST,
            stored: ClusterSettings::default(),
            script_notes: Vec::new(),
            now: Time(0),
            random: fastrand::Rng::with_seed(settings.seed),
            connections: Connections::default(),
            calls: Submitter::new(&settings, &budget),
            stats: Stats::new(settings.core, settings.smp),
            outbox: Outbox::default(),
            postponed: Postponed::default(),
            flow: Flow::default(),
            budget,
            service: Service::default(),
            checked_at: Time(0),
            is_stopping: false,
            settings,
        }
    }

    /// Sets the gateway's time, which never goes back, whatever the driver says.
    pub(crate) fn advance(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// The bytes of state that the node may hold.
    pub(crate) fn memory_max(&self) -> u64 {
        maxmemory(&self.stored).map_or(self.settings.memory, |it| it.min(self.settings.memory))
    }

    /// Whether the cluster has switched on a setting that is off by default.
    pub(crate) fn is_on(&self, setting: &str) -> bool {
        self.stored.get(setting) == Some("yes")
    }

    /// The ID of a new client. The IDs of other nodes' clients differ in their high bits, and all fit a double.
    pub(crate) fn next_client_id(&mut self) -> u64 {
        const NODES: u64 = 1 << 13;
        let (core, smp) = (u64::from(self.settings.core), u64::from(self.settings.smp));
        let local = self.connections.accepted * smp + core + 1;
        self.connections.accepted += 1;
        ((self.view.node.0.wrapping_sub(1) % NODES) << LOCAL_BITS) + local
    }

    /// The core that has the client with this ID, if this node does.
    pub(crate) fn core_of_client(&self, id: u64) -> u16 {
        let local = id.wrapping_sub(1) % (1 << LOCAL_BITS);
        u16::try_from(local % u64::from(self.settings.smp)).expect("below smp")
    }

    /// The current wall time.
    pub(crate) const fn wall_time(&self) -> WallTime {
        WallTime(self.settings.wall_offset + self.now.0)
    }

    /// Seconds since 1970, and microseconds of the current one.
    pub(crate) const fn wall(&self) -> (u64, u64) {
        let WallTime(micros) = self.wall_time();
        (micros / 1_000_000, micros % 1_000_000)
    }

    /// Whether the node is shutting down and refuses new commands in this `mode`, because it cannot redirect them.
    #[inline]
    pub(crate) fn is_draining(&self, mode: Mode) -> bool {
        self.is_stopping && (mode.forwards() || self.view.map.nodes.len() == 1)
    }

    /// Rejects a command that will not happen. For `EXEC` that ends the transaction.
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
        self.stats.statistics.rejected(command.container());
        state.spoil();
        state.replies.error(error);
        Verdict::Rejected
    }

    /// Whether the group of a slot may be unable to answer.
    #[inline]
    pub(crate) fn seems_down(&self, slot: Slot) -> bool {
        self.outages.has_slot(&self.view, slot)
    }

    /// The slot for a call without keys: one that is led here, if there is any, and whose group does not seem down.
    pub(crate) fn any_slot(&self, mode: Mode) -> Slot {
        let steps = self.steps(mode, 0);
        let first = steps.served_from(0).unwrap_or_default();
        if !self.seems_down(first) {
            return first;
        }
        let next = |slot: &Slot| steps.served_from(slot.number() + 1);
        let mut served = std::iter::successors(Some(first), next);
        served.find(|&slot| !self.seems_down(slot)).unwrap_or(first)
    }

    /// An empty list of steps, for a multi-step command to fill.
    pub(crate) fn steps(&self, mode: Mode, database: u8) -> Steps<'_> {
        Steps {
            view: &self.view,
            outages: &self.outages,
            now: self.now,
            wall: self.wall_time(),
            mode,
            database,
            room: self.budget.room(),
            string_max: self.stats.parameters.size(Parameter::ArgumentMax),
            is_followed: false,
            is_exclusive: false,
            rules: self.rules,
            call_max: self.calls.core.call_max(),
            in_flight: 0,
            script_notes: Vec::new(),
            requests: Vec::new(),
        }
    }

    /// The other cores of this node.
    pub(crate) fn other_cores(&self) -> impl Iterator<Item = u16> + use<> {
        let own = self.settings.core;
        (0..self.settings.smp).filter(move |&core| core != own)
    }

    pub(crate) fn send_to(&mut self, core: u16, content: Content) {
        self.outbox.emit(Output::Tell { core, message: Message(content) });
    }
}
