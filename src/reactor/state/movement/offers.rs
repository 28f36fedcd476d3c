//! A group's leader proposes to adopt the newest map, and offers each outgoing slot to its new owner.
//!
//! A new owner guesses from the map's latest handovers which group has a slot, and is right unless
//! some group skipped epochs. Only the group that has the slot knows for sure. So it offers the
//! slot until that is gone, even while its own log takes no entry.

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Micros, Slot, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::effects::MoveEffects;
use super::exporter::SlotExporter;
use super::fetch::RECHECK_DELAY;
use super::state::{NO_GROUP, runs_of, slots_of};
use super::view::MoveInputs;
use crate::planted::{PlantedBug, is_planted};

/// The backoff between rounds of offering slots to their new owners.
const OFFER_BACKOFF: Backoff = Backoff::from_millis(100, 800);

/// The minimum pause, per destination group, before outgoing slots are announced to their new owners again.
const PAUSE_PER_DESTINATION: Micros = Micros::from_millis(5);

/// The schedule on which a leader offers slots to their new owners.
#[derive(Debug, Default)]
pub(super) struct SlotOffers {
    /// The epoch of the shard map by which outgoing slots are being announced to their new owners.
    epoch: u64,
    /// How many times the outgoing slots of shard map `epoch` were announced to their new owners.
    rounds_sent: u32,
    next_offer_at: Time,
}

impl SlotOffers {
    /// Offers each slot that is served here to its new owner in `map`, unless that group has already requested it.
    pub(super) fn step(
        &mut self,
        view: MoveInputs<'_>,
        map: &ShardMap,
        exporter: &SlotExporter,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let is_done = map.epoch == view.slots.epoch() && view.slots.leaving_slots().is_empty();
        if is_done || map.epoch < view.slots.epoch() || is_planted(PlantedBug::NothingOffered) {
            return;
        }
        if self.epoch != map.epoch {
            // Wait before announcing outgoing slots to their new owners, because those must adopt the shard map first.
            let soon = now + RECHECK_DELAY;
            let next_offer_at = if self.epoch == 0 { soon } else { self.next_offer_at.min(soon) };
            *self = Self { epoch: map.epoch, rounds_sent: 0, next_offer_at };
        }
        if now >= self.next_offer_at {
            let mut by_owner: VecMap<GroupId, Vec<(Slot, GroupId)>> = VecMap::new();
            let mut requesters = VecSet::new();
            let served = view.machine.served_slots().iter();
            for slot in served.filter(|&slot| map.group_of(slot) != view.group) {
                let owner = map.group_of(slot);
                if exporter.is_requested(owner, slot, now) {
                    requesters.insert(owner);
                } else {
                    by_owner.entry(owner).or_default().push((slot, view.group));
                }
            }
            let min_pause = Micros(PAUSE_PER_DESTINATION.0 * by_owner.len() as u64);
            for (owner, slots) in by_owner {
                let (epoch, group, slots) = (map.epoch, view.group, runs_of(slots));
                let is_retry = self.rounds_sent > 0 && !requesters.contains(&owner);
                effects.send_or_resend(owner, &Message::Offer { epoch, group, slots }, is_retry);
            }
            self.next_offer_at = now + OFFER_BACKOFF.after(self.rounds_sent).max(min_pause);
            self.rounds_sent = self.rounds_sent.saturating_add(1);
        }
        effects.schedule_step(self.next_offer_at);
    }
}

impl MoveInputs<'_> {
    /// Returns the control command that adopts `map`, skipping any epochs between; `None` if the map omits the group.
    ///
    /// The command stays valid whatever is applied before it: within an epoch a group gets no slot that it does not await.
    pub(super) fn adopt_map_command(self, map: &ShardMap) -> Option<Order<'static>> {
        let created_epoch = map.group(self.group)?.born;
        let mut here = self.machine.served_slots().clone();
        self.machine.migrating_slots().for_each(|(slot, _)| here.insert(slot));
        let source = |slot| {
            let former = || map.owner_before(slot, self.group).unwrap_or(NO_GROUP);
            (slot, if here.contains(slot) { NO_GROUP } else { former() })
        };
        let owned_slots = runs_of(map.owned_slots(self.group).iter().map(source));
        let owners = here.iter().map(|slot| (slot, map.group_of(slot)));
        let lost_slots = runs_of(owners.filter(|&(_, owner)| owner != self.group));
        Some(Order::Adopt { epoch: map.epoch, created_epoch, owned_slots, lost_slots })
    }

    /// Proposes to fetch `slots` from group `holder` instead of their recorded source. Covers only the slots that this
    /// group has awaited since shard map `epoch` or earlier.
    pub(super) fn propose_source_update(
        self,
        holder: GroupId,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MoveEffects,
    ) {
        let is_new = |slot: &Slot| {
            self.slots.awaited_since_epoch(*slot).is_some_and(|since| since <= epoch)
                && self.slots.source_of(*slot) != Some(holder)
        };
        let slots = runs_of(slots_of(slots).filter(is_new).map(|slot| (slot, holder)));
        if !slots.is_empty() && self.skips_epochs() {
            // Log the slots' new source group even on a full disk, because client redirects depend on it.
            effects.queue_control(&Order::Expect { slots }, true);
        }
    }
}
