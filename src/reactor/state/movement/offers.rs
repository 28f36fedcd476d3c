//! A group's leader proposes to adopt the newest shard map, and tells each outgoing slot's new owner to fetch it.
//!
//! The new owner guesses the source group from the map's latest slot moves, which can be wrong if a group skipped map
//! epochs. Only the source knows for sure, so it repeats its offer until the slot has moved, even while it cannot
//! append to its own log.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Micros, Slot, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::effects::MigrationEffects;
use super::exporter::SlotExporter;
use super::fetch::IMPORT_RECHECK_DELAY;
use super::state::{NO_GROUP, slots_of, to_slot_ranges};
use super::view::MigrationInputs;

/// Multiplied by the number of destination groups, the minimum pause before they are reminded to fetch their slots.
const OFFER_DELAY_PER_GROUP: Micros = Micros::from_millis(5);

/// The schedule on which a leader offers slots to their new owners.
#[derive(Debug, Default)]
pub(super) struct SlotOffers {
    /// The epoch of the shard map whose new slot owners are being told which slots to fetch from this group.
    epoch: u64,
    /// How many times the outgoing slots of shard map `epoch` were announced to their new owners.
    rounds_sent: u32,
    next_offer_at: Time,
}

impl SlotOffers {
    /// Offers each slot that is served here to its new owner in `map`, unless that group has already requested it.
    pub(super) fn offer_slots_to_new_owners(
        &mut self,
        view: MigrationInputs<'_>,
        map: &ShardMap,
        exporter: &SlotExporter,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let is_done = map.epoch == view.slots.epoch() && view.slots.leaving_slots().is_empty();
        if is_done || map.epoch < view.slots.epoch() {
            return;
        }
        if self.epoch != map.epoch {
            // Wait before announcing outgoing slots to their new owners, because those must adopt the shard map first.
            let soon = now + IMPORT_RECHECK_DELAY;
            let next_offer_at = if self.epoch == 0 { soon } else { self.next_offer_at.min(soon) };
            *self = Self { epoch: map.epoch, rounds_sent: 0, next_offer_at };
        }
        if now >= self.next_offer_at {
            let mut by_owner: VecMap<GroupId, Vec<(Slot, GroupId)>> = VecMap::new();
            let mut requesters = VecSet::new();
            let served = view.machine.served_slots().iter();
            for slot in served.filter(|&slot| map.group_of(slot) != view.group) {
                let owner = map.group_of(slot);
                if exporter.is_slot_requested_by(owner, slot, now) {
                    requesters.insert(owner);
                } else {
                    by_owner.entry(owner).or_default().push((slot, view.group));
                }
            }
            let min_pause = Micros(OFFER_DELAY_PER_GROUP.0 * by_owner.len() as u64);
            for (owner, slots) in by_owner {
                let (epoch, group, slots) = (map.epoch, view.group, to_slot_ranges(slots));
                let is_retry = self.rounds_sent > 0 && !requesters.contains(&owner);
                effects.send_or_resend(owner, &Message::Offer { epoch, group, slots }, is_retry);
            }
            self.next_offer_at = now + view.resources.election_timeout.max(min_pause);
            self.rounds_sent = self.rounds_sent.saturating_add(1);
        }
        effects.schedule_step(self.next_offer_at);
    }
}

impl MigrationInputs<'_> {
    /// Returns the control command that adopts `map`, skipping any epochs between; `None` if the map omits the group.
    ///
    /// The command stays valid whatever is applied before it: within an epoch a group gets no slot that it does not await.
    pub(super) fn command_to_adopt_shard_map(self, map: &ShardMap) -> Option<Order<'static>> {
        let group_creation_epoch = map.group(self.group)?.born;
        let mut here = self.machine.served_slots().clone();
        self.machine.migrating_slots().for_each(|(slot, _)| here.insert(slot));
        let source = |slot| {
            let former = || map.owner_before(slot, self.group).unwrap_or(NO_GROUP);
            (slot, if here.contains(slot) { NO_GROUP } else { former() })
        };
        let owned_slots = to_slot_ranges(map.owned_slots(self.group).iter().map(source));
        let owners = here.iter().map(|slot| (slot, map.group_of(slot)));
        let lost_slots = to_slot_ranges(owners.filter(|&(_, owner)| owner != self.group));
        Some(Order::Adopt { epoch: map.epoch, group_creation_epoch, owned_slots, lost_slots })
    }

    /// Proposes a log entry that makes group `holder` the source of the incoming `slots`. Skips slots that were
    /// assigned to this group only after shard map `epoch`.
    pub(super) fn propose_new_source_group(
        self,
        holder: GroupId,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MigrationEffects,
    ) {
        let is_new = |slot: &Slot| {
            self.slots.import_pending_since_epoch(*slot).is_some_and(|since| since <= epoch)
                && self.slots.source_of(*slot) != Some(holder)
        };
        let slots = to_slot_ranges(slots_of(slots).filter(is_new).map(|slot| (slot, holder)));
        if !slots.is_empty() && self.skips_map_epochs() {
            // Log which group now holds the incoming slots, even on a full disk, because clients are redirected there.
            effects.queue_control_command(&Order::Expect { slots }, true);
        }
    }
}
