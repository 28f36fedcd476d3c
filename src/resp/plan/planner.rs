//! Chooses the route of every command on keys or on the keyspace. The choice has no effects.
//!
//! A command with a handler in `commands` has no choice of routes. Of those, `WATCH` asks each key's slot, `SCRIPT KILL` each
//! group, and the commands on stored scripts and functions the registry.
//!
//! The table below is made by the planner's test. Its columns are kinds of clusters and listeners.
//!
#![doc = include_str!("routes.md")]

use sunstar_base::Rules;

use super::access_set::{Access, AccessMode};
use super::policy::{CrossGroupPolicy, OrderScope, RoutingPolicy};
use super::route::{
    BatchRouting, BlockingLocation, CallKind, CommitSharing, Plan, ReadValidation, Route,
};
use super::summary::{CommandSummary, Traits};
use crate::node::{Outages, RedisMode, TopologyView};

/// The maximum bytes that precede a command's arguments in a request: the database prefix and the command name.
const CALL_PREFIX_BYTES: usize = 32;

/// The maximum bytes that a call adds to a command's arguments: scope prefix, name, and lock or transaction header.
pub(crate) const CALL_OVERHEAD_MAX: usize = CALL_PREFIX_BYTES + 128;

/// The maximum bytes of a command or transaction that may be batched with others into one cross-group commit.
const SHARED_WORK_BYTES_MAX: usize = 64 << 10;

/// The maximum consecutive single-group commands in a shared commit. More are cheaper as a separate batch.
const PIGGYBACK_COMMANDS_MAX: usize = 32;

/// The state of the cluster and the connection that the planner takes into account.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct PlanContext<'a> {
    pub(crate) view: &'a TopologyView,
    /// The map gives all slots to one group. It may have further, empty groups.
    pub(crate) is_single_group: bool,
    pub(crate) outages: &'a Outages,
    pub(crate) rules: Rules,
    pub(crate) policy: RoutingPolicy,
    pub(crate) redis_mode: RedisMode,
    /// The longest call that fits a frame. A longer one is sent in chunks, and is not ordered with other calls.
    pub(crate) call_bytes_max: usize,
    pub(crate) routing: BatchRouting,
    /// Whether the client uses `CLIENT TRACKING`. Its transactions are then never batched into a shared commit, because
    /// its invalidations are ordered by its own requests.
    pub(crate) has_client_tracking: bool,
    /// The client needs to know which keys its scripts have read, beyond those that they declare.
    pub(crate) tracks_script_reads: bool,
    /// Whether a group has answered a multi-slot (`ACROSS`) call, which proves that the cluster version supports them.
    pub(crate) supports_multi_slot: bool,
    /// Whether a cross-group script that has just committed still holds locks on one of the command's slots.
    pub(crate) is_releasing_locks: bool,
}

#[expect(clippy::inline_always, reason = "only the rare routes then build the whole situation")]
#[inline(always)]
pub(crate) fn plan_route(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let needs_more = work.has(Traits::KEYSPACE | Traits::WALKS | Traits::BLOCKS | Traits::TRY)
        || work.has(Traits::ANY_KEYS) && at.scripts_need_routing();
    if !needs_more && !work.slots.is_empty() && work.has_one_slot() {
        plan_one_slot(work, at)
    } else {
        plan_slow_path(work, at)
    }
}

/// Routes a single-slot command or transaction: as one ordinary request, unless pipeline order requires more.
#[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
#[inline(always)]
fn plan_one_slot(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let names_all = !work.has(Traits::ANY_KEYS | Traits::TRANSACTION | Traits::ONCE);
    let (mode, slot) = (work.access_mode(), work.slots[0]);
    let access = if names_all { mode.on_slot(slot) } else { mode.on_any_slot_via(slot) };
    let is_exclusive = work.size + CALL_PREFIX_BYTES > at.call_bytes_max;
    let plain = Plan { is_exclusive, ..Plan::new(Route::OneGroup(CallKind::Plain), access) };
    match at.routing {
        BatchRouting::MultiGroup | BatchRouting::Locked if may_join_locked_batch(work, at) => {
            Plan::new(Route::LockedBatch, access)
        }
        BatchRouting::Merged { .. } if !work.traits.contains(Traits::READS | Traits::UNLOGGED) => {
            plan_shared_commit(work, at, true).unwrap_or(plain)
        }
        _ => plain,
    }
}

#[inline]
fn may_join_locked_batch(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    let needs_order = match at.pipeline_order() {
        OrderScope::None => false,
        OrderScope::Group => !at.is_single_group,
        OrderScope::Slot => true,
    };
    needs_order && !work.has(Traits::DIRECT) && !at.exceeds_frame(work)
}

#[inline(never)]
fn plan_slow_path(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    if work.slots.is_empty() {
        Plan::new(Route::Local, AccessMode::Write.into())
    } else if work.has(Traits::WALKS) {
        plan_scan(work, at)
    } else if work.has(Traits::BLOCKS) {
        Plan::exclusive(blocking_route(work, at), AccessMode::Write)
    } else if at.has_cross_group_txns() {
        plan_atomic(work, at)
    } else {
        plan_without_2pc(work, at)
    }
}

/// Plans `KEYS`, `DBSIZE`, `SCAN` and `RANDOMKEY`.
fn plan_scan(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    if work.has(Traits::KEYSPACE) && at.has_cross_group_txns() {
        Plan::exclusive(Route::ValidatedRead(ReadValidation::KeySetUnchanged), AccessMode::Read)
    } else if at.pipeline_order() != OrderScope::None && at.has_many_groups() {
        Plan::new(Route::ValidatedRead(ReadValidation::WaitForLocks), AccessMode::Read.into())
    } else {
        Plan::new(Route::Split, AccessMode::Read.into())
    }
}

fn blocking_route(work: CommandSummary<'_>, at: PlanContext<'_>) -> Route {
    let may_split = at.policy.cross_group == CrossGroupPolicy::Split && work.has(Traits::PLAIN_POP);
    if work.has_one_slot() {
        Route::Blocking(BlockingLocation::OneGroup { may_move_to_gateway: false })
    } else if !at.redis_mode.proxies() {
        Route::CrossSlot
    } else if !work.has(Traits::RESUMED | Traits::ONCE) && at.view.are_in_one_group(work.slots) {
        let may_move_to_gateway = at.has_cross_group_txns() && at.rules.hands_back_waits();
        Route::Blocking(BlockingLocation::OneGroup { may_move_to_gateway })
    } else if at.has_cross_group_txns() || may_split {
        Route::Blocking(BlockingLocation::Gateway)
    } else {
        Route::CrossSlot
    }
}

/// Chooses the cheapest route for a command or transaction that must be atomic even across groups.
fn plan_atomic(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let is_local = fits_one_group(work, at);
    if let Some(plan) = plan_shared_commit(work, at, is_local) {
        return plan;
    }
    let is_chained = is_local && at.pipeline_order() == OrderScope::Group && !work.has(Traits::TRY);
    let needs_commit = Traits::ANY_KEYS | Traits::DEPENDENT | Traits::KEYSPACE;
    let route = if is_local && !work.has(Traits::WOKEN) {
        let blocks_pipeline = is_chained && at.rules.stops_chains();
        Route::OneGroup(CallKind::Optimistic { blocks_pipeline })
    } else if work.has(Traits::READS) && !work.has(needs_commit) {
        Route::ValidatedRead(ReadValidation::KeysUnchanged)
    } else {
        Route::Commit
    };
    // Later commands could overtake a write that needs a second round trip, unless the group holds them back until it runs.
    let may_be_overtaken = !is_chained && !work.has(Traits::READS) && at.has_many_groups();
    let reports_read_keys = work.has(Traits::ANY_KEYS) && at.reports_read_keys();
    let mode = work.access_mode();
    let access = if is_chained { mode.on_any_slot_via(work.slots[0]) } else { mode.into() };
    let is_exclusive = may_be_overtaken
        || reports_read_keys
        || work.has(Traits::KEYSPACE | Traits::TRY | Traits::BULKY)
        || at.exceeds_frame(work);
    let sharing =
        if may_share_commit(work, at) { CommitSharing::OtherClients } else { CommitSharing::Never };
    Plan { route, access, is_exclusive, sharing, reports_read_keys }
}

/// Whether a single group seems to own all keys that the command or transaction needs.
fn fits_one_group(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    if !work.has(Traits::KEYSPACE) {
        // While a commit still holds locks, a script sent to its group would wait for them and then for the next shared
        // commit.
        return at.is_single_group
            || at.view.are_in_one_group(work.slots) && !at.is_releasing_locks;
    }
    // At cluster version 4, only two-phase commit detects an oversized flush (`routing/commit/size_probes.rs`).
    let is_harmless = work.has(Traits::TRANSACTION | Traits::READS) && !at.has_many_groups();
    at.is_single_group && (is_harmless || at.rules.commits_without_limits())
}

/// Routes a command to share one two-phase commit with the rest of its pipeline, or returns `None` if it should not.
#[inline(never)]
fn plan_shared_commit(
    work: CommandSummary<'_>,
    at: PlanContext<'_>,
    is_local: bool,
) -> Option<Plan> {
    // A script may use any key, so its keys cannot be locked in advance. Cross-group scripts are ordered by a commit
    // instead.
    let is_multi_group =
        matches!(at.routing, BatchRouting::MultiGroup | BatchRouting::Merged { .. });
    let needs_commit = !is_local || work.has(Traits::ANY_KEYS) && is_multi_group;
    let may_delegate =
        is_local && at.rules.prepares_groups() && !work.has(Traits::KEYLESS | Traits::DEPENDENT);
    let own = if may_delegate { CommitSharing::ScriptInGroup } else { CommitSharing::Pipeline };
    let writes = !work.has(Traits::READS);
    let sharing = match at.routing {
        BatchRouting::Idle | BatchRouting::MultiGroup if needs_commit && writes => own,
        BatchRouting::Merged { .. } if needs_commit => own,
        BatchRouting::Merged { single_group_tail }
            if single_group_tail < PIGGYBACK_COMMANDS_MAX =>
        {
            CommitSharing::Piggybacked
        }
        _ => return None,
    };
    let may_join = at.has_cross_group_txns()
        && !at.is_single_group
        && may_share_commit(work, at)
        && !work.has(Traits::TRY | Traits::ONCE | Traits::WATCHES | Traits::DIRECT)
        && (at.rules.has_rehearsals() || !work.has(Traits::ANY_KEYS | Traits::DEPENDENT))
        && !work.slots.iter().any(|&slot| at.outages.is_slot_down(at.view, slot));
    may_join.then(|| Plan { sharing, ..Plan::new(Route::Commit, work.access_mode().into()) })
}

/// Whether a command or transaction may be batched with others into one commit. A woken blocking command may not, or it
/// would queue behind transactions that need the key reserved for it.
const fn may_share_commit(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    !work.has(Traits::KEYSPACE.union(Traits::WOKEN))
        && work.size <= SHARED_WORK_BYTES_MAX
        && !at.has_client_tracking
}

/// Plans a multi-slot command without two-phase commit: for cluster clients, or if policy or version forbids it.
fn plan_without_2pc(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let is_strict = at.policy.cross_group == CrossGroupPolicy::Refuse;
    if work.has(Traits::KEYSPACE) && !work.has(Traits::TRANSACTION) {
        // A flush can safely be split by slot. `SWAPDB` cannot, but is split anyway unless the policy forbids it.
        let is_refused = is_strict && work.has(Traits::INDIVISIBLE) && !at.is_single_group;
        let route = if is_refused { Route::CrossSlot } else { Route::Split };
        return Plan::exclusive(route, AccessMode::Write);
    }
    let may_split = !is_strict && !work.has(Traits::INDIVISIBLE);
    let (route, takes_rounds) = if !at.redis_mode.proxies() || work.has(Traits::ONCE) {
        (Route::CrossSlot, false)
    } else if at.view.are_in_one_group(work.slots) {
        let may_fail = at.has_many_groups() || !at.supports_multi_slot;
        (Route::OneGroup(CallKind::MultiSlot { may_split: may_split && may_fail }), may_fail)
    } else {
        (if may_split { Route::Split } else { Route::CrossSlot }, work.has(Traits::WATCHES))
    };
    let is_exclusive = takes_rounds || work.has(Traits::BULKY) || at.exceeds_frame(work);
    Plan { is_exclusive, ..Plan::new(route, work.access_mode().into()) }
}

impl PlanContext<'_> {
    #[inline]
    const fn has_cross_group_txns(self) -> bool {
        self.policy.is_atomic(self.redis_mode)
    }

    #[inline]
    fn pipeline_order(self) -> OrderScope {
        self.policy.ordering(self.redis_mode, self.rules, self.view.map.groups.len())
    }

    #[inline]
    fn has_many_groups(self) -> bool {
        self.view.map.groups.len() > 1
    }

    /// Whether the command plus [`CALL_OVERHEAD_MAX`] bytes exceeds one frame, and so would be sent in chunks.
    #[inline]
    const fn exceeds_frame(self, work: CommandSummary<'_>) -> bool {
        work.size + CALL_OVERHEAD_MAX > self.call_bytes_max
    }

    /// Whether groups report which keys the client's scripts have read. Otherwise the declared keys are assumed to be read.
    #[inline]
    pub(crate) const fn reports_read_keys(self) -> bool {
        self.tracks_script_reads && self.has_cross_group_txns() && self.rules.reports_read_keys()
    }

    /// Whether a script or `SORT` needs cross-group routing or read tracking, even if its declared keys share a slot.
    #[inline]
    fn scripts_need_routing(self) -> bool {
        self.has_cross_group_txns() && self.has_many_groups() || self.reports_read_keys()
    }
}

impl Plan {
    #[inline]
    const fn new(route: Route, access: Access) -> Self {
        let sharing = CommitSharing::Never;
        Self { route, access, is_exclusive: false, sharing, reports_read_keys: false }
    }

    fn exclusive(route: Route, mode: AccessMode) -> Self {
        Self { is_exclusive: true, ..Self::new(route, mode.into()) }
    }
}
