//! Chooses the route of every command on keys or on the keyspace. The choice has no effects.
//!
//! A command with a handler in `commands` has no choice of routes. Of those, `WATCH` asks each key's slot, `SCRIPT KILL` each
//! group, and the commands on stored scripts and functions the registry.
//!
//! The table below is made by the planner's test. Its columns are kinds of clusters and listeners.
//!
#![doc = include_str!("routes.md")]

use sunstar_base::Rules;

use super::outline::{Outline, Traits};
use super::policy::{CrossGroup, Order, Policy};
use super::reach::{Reach, Way};
use super::route::{Call, Company, Line, Plan, Route, Sharing, Validation};
use crate::node::{Mode, Outages, View};

/// Bytes that a scope and an upper-case name add to a command's arguments, at most.
const HEAD_BYTES: usize = 32;

/// The most bytes that the scope, the name and the head of a lock or a transaction add to a command's arguments.
pub(crate) const ENVELOPE_BYTES: usize = HEAD_BYTES + 128;

/// The size in bytes of the largest work that may share a commit.
const SHARED_BYTES_MAX: usize = 64 << 10;

/// The most consecutive single-group commands (riders) in a shared commit. More are cheaper in a burst of their own.
const RIDERS_MAX: usize = 32;

/// All that the planner knows beside the work.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Situation<'a> {
    pub(crate) view: &'a View,
    /// The map gives all slots to one group. It may have further, empty groups.
    pub(crate) has_one_owner: bool,
    pub(crate) outages: &'a Outages,
    pub(crate) rules: Rules,
    pub(crate) policy: Policy,
    pub(crate) mode: Mode,
    /// The longest call that fits a frame. A longer one is staged: sent in pieces, in no order with other calls.
    pub(crate) call_max: usize,
    /// How the commands that the connection has in flight travel.
    pub(crate) company: Company,
    /// The client uses `CLIENT TRACKING`. Its invalidations are ordered by its own calls, so it shares no commit.
    pub(crate) is_caching: bool,
    /// The client needs to know which keys its scripts have read, beyond those that they declare.
    pub(crate) wants_reads: bool,
    /// A group has answered an `ACROSS` call, which proves that the cluster's version supports such calls.
    pub(crate) knows_across: bool,
    /// A script on one of the work's slots has just been committed across groups, and still has its locks.
    pub(crate) is_releasing: bool,
}

/// Chooses how work is executed.
#[expect(clippy::inline_always, reason = "only the rare routes then build the whole situation")]
#[inline(always)]
pub(crate) fn plan(work: Outline<'_>, at: Situation<'_>) -> Plan {
    let needs_more = work.has(Traits::KEYSPACE | Traits::WALKS | Traits::BLOCKS | Traits::TRY)
        || work.has(Traits::ANY_KEYS) && at.follows_scripts();
    if !needs_more && !work.slots.is_empty() && work.has_one_slot() {
        in_one_slot(work, at)
    } else {
        beyond_one_slot(work, at)
    }
}

/// Work whose keys share a slot is one plain call. Only its order with the rest of its burst can ask for more.
#[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
#[inline(always)]
fn in_one_slot(work: Outline<'_>, at: Situation<'_>) -> Plan {
    let names_all = !work.has(Traits::ANY_KEYS | Traits::TRANSACTION | Traits::ONCE);
    let (way, slot) = (work.way(), work.slots[0]);
    let reach = if names_all { way.on(slot) } else { way.at(slot) };
    let plain = Plan {
        is_exclusive: work.size + HEAD_BYTES > at.call_max,
        ..Plan::of(Route::OneGroup(Call::Plain), reach)
    };
    match at.company {
        Company::Scattered | Company::Locked if may_be_locked(work, at) => {
            Plan::of(Route::LockedBatch, reach)
        }
        Company::Merged { .. } if !work.traits.contains(Traits::READS | Traits::UNLOGGED) => {
            with_burst(work, at, true).unwrap_or(plain)
        }
        _ => plain,
    }
}

#[inline]
fn may_be_locked(work: Outline<'_>, at: Situation<'_>) -> bool {
    let needs_order = match at.order() {
        Order::None => false,
        Order::Group => !at.has_one_owner,
        Order::Slot => true,
    };
    needs_order && !work.has(Traits::DIRECT) && !at.is_staged(work)
}

#[inline(never)]
fn beyond_one_slot(work: Outline<'_>, at: Situation<'_>) -> Plan {
    if work.slots.is_empty() {
        Plan::of(Route::Local, Way::Write.into())
    } else if work.has(Traits::WALKS) {
        walk(work, at)
    } else if work.has(Traits::BLOCKS) {
        Plan::exclusive(wait(work, at), Way::Write)
    } else if at.is_atomic() {
        atomic(work, at)
    } else {
        without_commit(work, at)
    }
}

/// Plans `KEYS`, `DBSIZE`, `SCAN` and `RANDOMKEY`.
fn walk(work: Outline<'_>, at: Situation<'_>) -> Plan {
    if work.has(Traits::KEYSPACE) && at.is_atomic() {
        Plan::exclusive(Route::ValidatedRead(Validation::Census), Way::Read)
    } else if at.order() != Order::None && at.has_groups() {
        Plan::of(Route::ValidatedRead(Validation::Survey), Way::Read.into())
    } else {
        Plan::of(Route::Split, Way::Read.into())
    }
}

fn wait(work: Outline<'_>, at: Situation<'_>) -> Route {
    let may_split = at.policy.cross_group == CrossGroup::Split && work.has(Traits::PLAIN_POP);
    if work.has_one_slot() {
        Route::Wait(Line::OneGroup { may_part: false })
    } else if !at.mode.forwards() {
        Route::CrossSlot
    } else if !work.has(Traits::RESUMED | Traits::ONCE) && at.view.is_one_group(work.slots) {
        Route::Wait(Line::OneGroup { may_part: at.is_atomic() && at.rules.hands_back_waits() })
    } else if at.is_atomic() || may_split {
        Route::Wait(Line::Gateway)
    } else {
        Route::CrossSlot
    }
}

/// Plans work that must be atomic wherever its keys are, by the cheapest route that is open to it.
fn atomic(work: Outline<'_>, at: Situation<'_>) -> Plan {
    let is_local = seems_local(work, at);
    if let Some(plan) = with_burst(work, at, is_local) {
        return plan;
    }
    let is_chained = is_local && at.order() == Order::Group && !work.has(Traits::TRY);
    let needs_commit = Traits::ANY_KEYS | Traits::DEPENDENT | Traits::KEYSPACE;
    let route = if is_local && !work.has(Traits::WOKEN) {
        Route::OneGroup(Call::Tentative { stops_chain: is_chained && at.rules.stops_chains() })
    } else if work.has(Traits::READS) && !work.has(needs_commit) {
        Route::ValidatedRead(Validation::Stamps)
    } else {
        Route::Commit
    };
    // Outside a chain, later commands would overtake a write that takes a second round.
    let may_be_overtaken = !is_chained && !work.has(Traits::READS) && at.has_groups();
    let reports_reads = work.has(Traits::ANY_KEYS) && at.reports_reads();
    Plan {
        route,
        reach: if is_chained { work.way().at(work.slots[0]) } else { work.way().into() },
        is_exclusive: may_be_overtaken
            || reports_reads
            || work.has(Traits::KEYSPACE | Traits::TRY | Traits::BULKY)
            || at.is_staged(work),
        sharing: if may_share(work, at) { Sharing::Clients } else { Sharing::Nobody },
        reports_reads,
    }
}

/// Whether one group seems to have all that the work needs.
fn seems_local(work: Outline<'_>, at: Situation<'_>) -> bool {
    if !work.has(Traits::KEYSPACE) {
        // A script sent to its group now would wait for those locks, miss the next shared commit, and wait for that too.
        return at.has_one_owner || at.view.is_one_group(work.slots) && !at.is_releasing;
    }
    // At cluster version 4 only a commit finds out whether a flush is too large (`routing/commit/legacy.rs`).
    let is_harmless = work.has(Traits::TRANSACTION | Traits::READS) && !at.has_groups();
    at.has_one_owner && (is_harmless || at.rules.commits_without_limits())
}

/// Plans work to share one commit, of two rounds, with the rest of its burst; `None` if it does not share one.
#[inline(never)]
fn with_burst(work: Outline<'_>, at: Situation<'_>, is_local: bool) -> Option<Plan> {
    // No locked batch can cover a script, which may use any key. So scripts for several groups keep their order in a commit.
    let is_scattered = matches!(at.company, Company::Scattered | Company::Merged { .. });
    let needs_commit = !is_local || work.has(Traits::ANY_KEYS) && is_scattered;
    let may_delegate =
        is_local && at.rules.prepares_groups() && !work.has(Traits::KEYLESS | Traits::DEPENDENT);
    let own = if may_delegate { Sharing::Delegated } else { Sharing::Burst };
    let sharing = match at.company {
        Company::Empty | Company::Scattered if needs_commit && !work.has(Traits::READS) => own,
        Company::Merged { .. } if needs_commit => own,
        Company::Merged { riders } if riders < RIDERS_MAX => Sharing::Rider,
        _ => return None,
    };
    let may_join = at.is_atomic()
        && !at.has_one_owner
        && may_share(work, at)
        && !work.has(Traits::TRY | Traits::ONCE | Traits::WATCHES | Traits::DIRECT)
        && (at.rules.has_rehearsals() || !work.has(Traits::ANY_KEYS | Traits::DEPENDENT))
        && !work.slots.iter().any(|&slot| at.outages.has_slot(at.view, slot));
    may_join.then(|| Plan { sharing, ..Plan::of(Route::Commit, work.way().into()) })
}

/// Whether work may share a commit. A woken client may not: it would queue behind those that wait for its reserved key.
const fn may_share(work: Outline<'_>, at: Situation<'_>) -> bool {
    !work.has(Traits::KEYSPACE.union(Traits::WOKEN))
        && work.size <= SHARED_BYTES_MAX
        && !at.is_caching
}

/// Plans work on several slots for a cluster client, or where the operator or the cluster's version rules commits out.
fn without_commit(work: Outline<'_>, at: Situation<'_>) -> Plan {
    let is_strict = at.policy.cross_group == CrossGroup::Refuse;
    if work.has(Traits::KEYSPACE) && !work.has(Traits::TRANSACTION) {
        // A flush means the same if it is split. `SWAPDB` does not, but is split unless the operator forbids that.
        let is_refused = is_strict && work.has(Traits::INDIVISIBLE) && !at.has_one_owner;
        return Plan::exclusive(
            if is_refused { Route::CrossSlot } else { Route::Split },
            Way::Write,
        );
    }
    let may_split = !is_strict && !work.has(Traits::INDIVISIBLE);
    let (route, takes_rounds) = if !at.mode.forwards() || work.has(Traits::ONCE) {
        (Route::CrossSlot, false)
    } else if at.view.is_one_group(work.slots) {
        let may_fail = at.has_groups() || !at.knows_across;
        (Route::OneGroup(Call::Across { may_split: may_split && may_fail }), may_fail)
    } else {
        (if may_split { Route::Split } else { Route::CrossSlot }, work.has(Traits::WATCHES))
    };
    let is_exclusive = takes_rounds || work.has(Traits::BULKY) || at.is_staged(work);
    Plan { is_exclusive, ..Plan::of(route, work.way().into()) }
}

impl Situation<'_> {
    #[inline]
    const fn is_atomic(self) -> bool {
        self.policy.is_atomic(self.mode)
    }

    #[inline]
    fn order(self) -> Order {
        self.policy.order(self.mode, self.rules, self.view.map.groups.len())
    }

    #[inline]
    fn has_groups(self) -> bool {
        self.view.map.groups.len() > 1
    }

    /// Whether the work is too long for one frame once [`ENVELOPE_BYTES`] are added, and so would be staged.
    #[inline]
    const fn is_staged(self, work: Outline<'_>) -> bool {
        work.size + ENVELOPE_BYTES > self.call_max
    }

    /// Whether groups report which keys the client's scripts have read. Otherwise the declared keys stand for those.
    #[inline]
    pub(crate) const fn reports_reads(self) -> bool {
        self.wants_reads && self.is_atomic() && self.rules.reports_read_keys()
    }

    /// Whether a script or a `SORT` needs more than a plain call, even if the keys that it names share a slot.
    #[inline]
    fn follows_scripts(self) -> bool {
        self.is_atomic() && self.has_groups() || self.reports_reads()
    }
}

impl Plan {
    #[inline]
    const fn of(route: Route, reach: Reach) -> Self {
        Self { route, reach, is_exclusive: false, sharing: Sharing::Nobody, reports_reads: false }
    }

    fn exclusive(route: Route, way: Way) -> Self {
        Self { is_exclusive: true, ..Self::of(route, way.into()) }
    }
}
