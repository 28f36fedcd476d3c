//! Chooses the route of every command on keys or on the keyspace. The choice has no effects.
//!
//! A command with a handler in `commands` has no choice of routes. Of those, `WATCH` asks each key's slot, `SCRIPT KILL` each
//! group, and the commands on stored scripts and functions the registry.
//!
//! The table below is made by the planner's test. Its columns are kinds of clusters and listeners.
//!
#![doc = include_str!("routes.md")]

use sunstar_base::Rules;

use super::access_set::{AccessMode, SlotAccess};
use super::policy::{CrossGroupPolicy, RoutingPolicy};
use super::route::{
    BatchRouting, BlockingWaitLocation, CommitSharing, OneGroupCallKind, Plan,
    ReadConsistencyCheck, Route,
};
use super::summary::{CommandSummary, Traits};
use crate::node::{Outages, RedisMode, TopologyView};

/// The maximum bytes that precede a command's arguments in a request: the database prefix and the command name.
const CALL_PREFIX_BYTES: usize = 32;

/// The maximum bytes that a call adds to a command's arguments: scope prefix, name, and lock or transaction header.
pub(crate) const CALL_OVERHEAD_MAX: usize = CALL_PREFIX_BYTES + 128;

/// The maximum bytes of a command or transaction that may be batched with others into one cross-group commit.
const BATCHABLE_TXN_BYTES_MAX: usize = 64 << 10;

/// How many consecutive single-group commands may join a cross-group commit. More are cheaper to send separately.
const PIGGYBACK_COMMANDS_MAX: usize = 32;

/// The state of the cluster and the connection that the planner takes into account.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct PlanContext<'a> {
    pub(crate) topology: &'a TopologyView,
    pub(crate) rules: Rules,
    /// The map gives all slots to one group. It may have further, empty groups.
    pub(crate) is_single_group: bool,
    pub(crate) group_outages: &'a Outages,
    pub(crate) routing_policy: RoutingPolicy,
    pub(crate) listener_mode: RedisMode,
    /// Cluster clients are told that this node is the master of all slots.
    pub(crate) is_master_of_all: bool,
    /// The longest call that fits a frame. A longer one is sent in pieces, and is not ordered with other calls.
    pub(crate) call_bytes_max: usize,
    pub(crate) batch_routing: BatchRouting,
    /// Whether the client uses `CLIENT TRACKING`. Its transactions then never share a two-phase commit with others,
    /// because its cache invalidations must be ordered relative to its own requests.
    pub(crate) has_client_tracking: bool,
    /// The client needs to know which keys its scripts have read, beyond those that they declare.
    pub(crate) tracks_script_reads: bool,
    /// Whether a cross-group script that has just committed still holds locks on one of the command's slots.
    pub(crate) is_releasing_locks: bool,
}

#[expect(clippy::inline_always, reason = "only the rare routes then build the whole situation")]
#[inline(always)]
pub(crate) fn plan_route(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let needs_more = work.has_any(Traits::KEYSPACE | Traits::WALKS | Traits::BLOCKS | Traits::TRY)
        || work.has_any(Traits::ANY_KEYS) && at.scripts_need_routing();
    let is_simple = !needs_more && !work.slots.is_empty() && work.has_one_slot();
    if is_simple { plan_one_slot(work, at) } else { plan_slow_path(work, at) }
}

/// Routes a single-slot command or transaction straight to its group, unless that could reorder its pipeline.
#[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
#[inline(always)]
fn plan_one_slot(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let names_all = !work.has_any(Traits::ANY_KEYS | Traits::TRANSACTION | Traits::ONCE);
    let (mode, slot) = (work.access_mode(), work.slots[0]);
    let access = if names_all { mode.on_slot(slot) } else { mode.all_slots_access_sent_to(slot) };
    let is_exclusive = work.size + CALL_PREFIX_BYTES > at.call_bytes_max;
    let plain =
        Plan { is_exclusive, ..Plan::new(Route::OneGroup(OneGroupCallKind::Plain), access) };
    match at.batch_routing {
        BatchRouting::IdleAfterMultiGroup | BatchRouting::LockKeysFirst
            if may_join_locked_batch(work, at) =>
        {
            Plan::new(Route::LockedBatch, access)
        }
        BatchRouting::SharedCommit { .. }
            if !work.traits.contains(Traits::READS | Traits::UNLOGGED) =>
        {
            plan_shared_commit(work, at, true).unwrap_or(plain)
        }
        _ => plain,
    }
}

#[inline]
fn may_join_locked_batch(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    let needs_order = at.keeps_pipeline_order() && !at.is_single_group;
    // A script may use keys that the batch has not locked.
    needs_order && !work.has_any(Traits::DIRECT | Traits::ANY_KEYS) && !at.exceeds_frame(work)
}

#[inline(never)]
fn plan_slow_path(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    if work.slots.is_empty() {
        Plan::new(Route::Local, AccessMode::Write.into())
    } else if work.has_any(Traits::WALKS) {
        plan_keyspace_read(work, at)
    } else if work.has_any(Traits::BLOCKS) {
        Plan::exclusive(blocking_route(work, at), AccessMode::Write)
    } else if at.allows_cross_group_txns() {
        plan_atomic(work, at)
    } else {
        plan_without_2pc(work, at)
    }
}

/// Plans `KEYS`, `DBSIZE`, `SCAN` and `RANDOMKEY`.
fn plan_keyspace_read(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    if at.allows_glances() && !at.exceeds_frame(work) {
        let access = AccessMode::Read.all_slots_access_sent_to(work.slots[0]);
        Plan::new(Route::OneGroup(OneGroupCallKind::Glance), access)
    } else {
        plan_slot_walk(work, at)
    }
}

/// Plans a read of the whole keyspace that goes through the slots, one range after another.
pub(crate) fn plan_slot_walk(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    use ReadConsistencyCheck::{KeySetUnchanged, WaitForLocks};
    if work.has_any(Traits::KEYSPACE) && at.allows_cross_group_txns() {
        Plan::exclusive(Route::CheckedMultiGroupRead(KeySetUnchanged), AccessMode::Read)
    } else if at.keeps_pipeline_order() && at.has_many_groups() {
        Plan::new(Route::CheckedMultiGroupRead(WaitForLocks), AccessMode::Read.into())
    } else {
        Plan::new(Route::SplitBySlot, AccessMode::Read.into())
    }
}

fn blocking_route(work: CommandSummary<'_>, at: PlanContext<'_>) -> Route {
    let needs_gateway = Traits::RESUMED | Traits::ONCE;
    let may_split = at.routing_policy.cross_group == CrossGroupPolicy::SplitBySlot
        && work.has_any(Traits::PLAIN_POP);
    if work.has_one_slot() {
        Route::Blocking(BlockingWaitLocation::OneGroup { allows_cross_group_wait: false })
    } else if !at.listener_mode.proxies() {
        Route::CrossSlot
    } else if !work.has_any(needs_gateway) && at.topology.are_in_one_group(work.slots) {
        let allows_cross_group_wait = at.allows_cross_group_txns();
        Route::Blocking(BlockingWaitLocation::OneGroup { allows_cross_group_wait })
    } else if at.allows_cross_group_txns() || may_split {
        Route::Blocking(BlockingWaitLocation::Gateway)
    } else {
        Route::CrossSlot
    }
}

/// Chooses the cheapest route for a command or transaction that must be atomic even across groups.
fn plan_atomic(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    use CommitSharing::{Never, WithClientsOnSameKeys};
    let is_local = fits_one_group(work, at);
    if let Some(plan) = plan_shared_commit(work, at, is_local) {
        return plan;
    }
    let is_chained = is_local && at.keeps_pipeline_order() && !work.has_any(Traits::TRY);
    let needs_commit = Traits::ANY_KEYS | Traits::DEPENDENT | Traits::KEYSPACE;
    let route = if is_local && !work.has_any(Traits::WOKEN) {
        Route::OneGroup(OneGroupCallKind::Optimistic { blocks_pipeline: is_chained })
    } else if work.has_any(Traits::READS) && !work.has_any(needs_commit) {
        Route::CheckedMultiGroupRead(ReadConsistencyCheck::KeysUnchanged)
    } else {
        Route::Commit
    };
    // A write may need a second round trip, during which later pipelined commands could run first. With `is_chained`,
    // the group prevents that by holding them back.
    let may_be_overtaken = !is_chained && !work.has_any(Traits::READS) && at.has_many_groups();
    let reports_keys_read_by_scripts =
        work.has_any(Traits::ANY_KEYS) && at.reports_keys_read_by_scripts();
    let mode = work.access_mode();
    let access =
        if is_chained { mode.all_slots_access_sent_to(work.slots[0]) } else { mode.into() };
    let is_exclusive = may_be_overtaken
        || reports_keys_read_by_scripts
        || work.has_any(Traits::KEYSPACE | Traits::TRY | Traits::BULKY)
        || at.exceeds_frame(work);
    let commit_sharing = if may_share_commit(work, at) { WithClientsOnSameKeys } else { Never };
    Plan { route, access, is_exclusive, commit_sharing, reports_keys_read_by_scripts }
}

/// Whether a single group seems to own all keys that the command or transaction needs.
fn fits_one_group(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    // Do not send a script straight to its group while a cross-group commit is still releasing locks. The script
    // would wait for those locks, and then again for those of the next batch of transactions.
    at.is_single_group
        || !work.has_any(Traits::KEYSPACE)
            && at.topology.are_in_one_group(work.slots)
            && !at.is_releasing_locks
}

/// Plans to run a command in one two-phase commit with the rest of its pipeline; `None` if it is not suited to that.
#[inline(never)]
fn plan_shared_commit(
    work: CommandSummary<'_>,
    at: PlanContext<'_>,
    is_local: bool,
) -> Option<Plan> {
    use BatchRouting::{IdleAfterMultiGroup, NothingInFlight, SharedCommit};
    use CommitSharing::{Piggybacked, SingleGroupScript, WithOwnPipeline};
    // A pipeline that spans groups normally keeps its order by locking its keys first. A script may use undeclared
    // keys, so it runs as a cross-group transaction instead.
    let is_multi_group = matches!(at.batch_routing, IdleAfterMultiGroup | SharedCommit { .. });
    let needs_commit = !is_local || work.has_any(Traits::ANY_KEYS) && is_multi_group;
    let not_delegable = Traits::KEYLESS | Traits::DEPENDENT;
    let may_delegate = is_local && !work.has_any(not_delegable);
    let own = if may_delegate { SingleGroupScript } else { WithOwnPipeline };
    // Other reads have cheaper routes: their keys' versions are checked, or they run in their group.
    let begins_commit =
        !work.has_any(Traits::READS) || !is_local && work.has_any(Traits::DEPENDENT);
    let commit_sharing = match at.batch_routing {
        NothingInFlight | IdleAfterMultiGroup if needs_commit && begins_commit => own,
        SharedCommit { .. } if needs_commit => own,
        SharedCommit { trailing_one_group_commands: ..PIGGYBACK_COMMANDS_MAX } => Piggybacked,
        _ => return None,
    };
    let may_join = at.allows_cross_group_txns()
        && !at.is_single_group
        && may_share_commit(work, at)
        && !work.has_any(Traits::TRY | Traits::ONCE | Traits::WATCHES | Traits::DIRECT)
        && !work.slots.iter().any(|&slot| at.group_outages.is_slot_down(at.topology, slot));
    may_join.then(|| Plan { commit_sharing, ..Plan::new(Route::Commit, work.access_mode().into()) })
}

/// Whether a command or transaction may share a cross-group commit with others. A blocking command that was just woken
/// may not: a key is reserved for it, and it would queue behind transactions that wait for that very key.
const fn may_share_commit(work: CommandSummary<'_>, at: PlanContext<'_>) -> bool {
    !work.has_any(Traits::KEYSPACE.union(Traits::WOKEN))
        && work.size <= BATCHABLE_TXN_BYTES_MAX
        && !at.has_client_tracking
}

/// Plans a multi-slot command without two-phase commit: for cluster clients, or if the policy forbids it.
fn plan_without_2pc(work: CommandSummary<'_>, at: PlanContext<'_>) -> Plan {
    let is_strict = at.routing_policy.cross_group == CrossGroupPolicy::Refuse;
    if work.has_any(Traits::KEYSPACE) && !work.has_any(Traits::TRANSACTION) {
        // A flush is safe to run slot by slot. `SWAPDB` is not, but runs that way too unless the policy is `Refuse`.
        let is_refused = is_strict && work.has_any(Traits::INDIVISIBLE) && !at.is_single_group;
        let route = if is_refused { Route::CrossSlot } else { Route::SplitBySlot };
        return Plan::exclusive(route, AccessMode::Write);
    }
    let may_split = !is_strict && !work.has_any(Traits::INDIVISIBLE);
    let (route, takes_rounds) = if !at.listener_mode.proxies() || work.has_any(Traits::ONCE) {
        (Route::CrossSlot, false)
    } else if at.topology.are_in_one_group(work.slots) {
        let may_fail = at.has_many_groups();
        let kind = OneGroupCallKind::MultiSlot { may_split: may_split && may_fail };
        (Route::OneGroup(kind), may_fail)
    } else {
        let route = if may_split { Route::SplitBySlot } else { Route::CrossSlot };
        (route, work.has_any(Traits::WATCHES))
    };
    let is_exclusive = takes_rounds || work.has_any(Traits::BULKY) || at.exceeds_frame(work);
    Plan { is_exclusive, ..Plan::new(route, work.access_mode().into()) }
}

impl PlanContext<'_> {
    /// Whether one call to one group can read the client's whole keyspace.
    #[inline]
    pub(crate) const fn allows_glances(self) -> bool {
        self.is_single_group && self.listener_mode.proxies() && self.rules.has_glances()
    }

    #[inline]
    const fn allows_cross_group_txns(self) -> bool {
        self.routing_policy.is_atomic(self.listener_mode)
    }

    #[inline]
    const fn keeps_pipeline_order(self) -> bool {
        self.routing_policy.orders_pipelines(self.listener_mode.proxies() || self.is_master_of_all)
    }

    #[inline]
    fn has_many_groups(self) -> bool {
        self.topology.map.groups.len() > 1
    }

    /// Whether the command plus [`CALL_OVERHEAD_MAX`] bytes exceeds one frame, and so would be sent in pieces.
    #[inline]
    const fn exceeds_frame(self, work: CommandSummary<'_>) -> bool {
        work.size + CALL_OVERHEAD_MAX > self.call_bytes_max
    }

    /// Whether groups report which keys the client's scripts have read. Otherwise the declared keys are assumed to be read.
    #[inline]
    pub(crate) const fn reports_keys_read_by_scripts(self) -> bool {
        self.tracks_script_reads && self.allows_cross_group_txns()
    }

    /// Whether a script or `SORT` needs special routing even if its declared keys share a slot: it may use undeclared
    /// keys, which may be in other groups or must be reported for client-side caching.
    #[inline]
    fn scripts_need_routing(self) -> bool {
        self.allows_cross_group_txns() && self.has_many_groups()
            || self.reports_keys_read_by_scripts()
    }
}

impl Plan {
    #[inline]
    const fn new(route: Route, access: SlotAccess) -> Self {
        let commit_sharing = CommitSharing::Never;
        let is_exclusive = false;
        Self { route, access, is_exclusive, commit_sharing, reports_keys_read_by_scripts: false }
    }

    fn exclusive(route: Route, mode: AccessMode) -> Self {
        Self { is_exclusive: true, ..Self::new(route, mode.into()) }
    }
}
