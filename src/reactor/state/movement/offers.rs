//! A group's leader follows the newest map: it has its log adopt it, and offers others what that map gives them.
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
use super::giving::Giving;
use super::pull::RETRY_AFTER;
use super::state::{NOBODY, runs_of, slots_of};
use super::view::View;
use crate::planted::{PlantedBug, is_planted};

/// The pauses between two rounds of offers.
const PAUSES: Backoff = Backoff::from_millis(100, 800);

/// A pause is at least this long for each owner that the round has gone to.
const PAUSE_PER_OWNER: Micros = Micros::from_millis(5);

/// The schedule on which a leader offers slots to their new owners.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The epoch of the map that the offers go by.
    epoch: u64,
    /// How many offers were made for that map.
    count: u32,
    /// When the next offer is due.
    next_at: Time,
}

impl Offers {
    /// Tells the owners by `map` which of their slots are served here, unless they have requested those.
    pub(super) fn go_on(
        &mut self,
        view: View<'_>,
        map: &ShardMap,
        giving: &Giving,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let is_rid = map.epoch == view.slots.epoch() && view.slots.leaving().is_empty();
        if is_rid || map.epoch < view.slots.epoch() || is_planted(PlantedBug::NothingOffered) {
            return;
        }
        if self.epoch != map.epoch {
            // The new owners have to adopt the map first.
            let soon = now + RETRY_AFTER;
            let next_at = if self.epoch == 0 { soon } else { self.next_at.min(soon) };
            *self = Self { epoch: map.epoch, count: 0, next_at };
        }
        if now >= self.next_at {
            let mut by_owner: VecMap<GroupId, Vec<(Slot, GroupId)>> = VecMap::new();
            let mut heard = VecSet::new();
            let served = view.machine.served_slots().iter();
            for slot in served.filter(|&slot| map.group_of(slot) != view.group) {
                let owner = map.group_of(slot);
                if giving.is_requested(owner, slot, now) {
                    heard.insert(owner);
                } else {
                    by_owner.entry(owner).or_default().push((slot, view.group));
                }
            }
            let least = Micros(PAUSE_PER_OWNER.0 * by_owner.len() as u64);
            for (owner, slots) in by_owner {
                let (epoch, group, slots) = (map.epoch, view.group, runs_of(slots));
                effects.send_or_resend(
                    owner,
                    &Message::Offer { epoch, group, slots },
                    self.count > 0 && !heard.contains(&owner),
                );
            }
            self.next_at = now + PAUSES.after(self.count).max(least);
            self.count = self.count.saturating_add(1);
        }
        effects.wake(self.next_at);
    }
}

impl View<'_> {
    /// The order by which the group adopts `map`, skipping any epochs between; `None` if the map
    /// does not list the group.
    ///
    /// The order stays valid whichever orders are applied before it: within an epoch a group gets
    /// no slot that it does not await.
    pub(super) fn adoption(self, map: &ShardMap) -> Option<Order<'static>> {
        let born = map.group(self.group)?.born;
        let mut here = self.machine.served_slots().clone();
        self.machine.moving_slots().for_each(|(slot, _)| here.insert(slot));
        let source = |slot| {
            let former = || map.owner_before(slot, self.group).unwrap_or(NOBODY);
            (slot, if here.contains(slot) { NOBODY } else { former() })
        };
        let owned = runs_of(map.owned(self.group).iter().map(source));
        let owners = here.iter().map(|slot| (slot, map.group_of(slot)));
        let lost = runs_of(owners.filter(|&(_, owner)| owner != self.group));
        Some(Order::Adopt { epoch: map.epoch, born, owned, lost })
    }

    /// Proposes to record that `holder` has `slots` for this group by the map of `epoch`, where the
    /// state expects another source.
    pub(super) fn expect(
        self,
        holder: GroupId,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MoveEffects,
    ) {
        let is_news = |slot: &Slot| {
            self.slots.awaits_since(*slot).is_some_and(|since| since <= epoch)
                && self.slots.source_of(*slot) != Some(holder)
        };
        let slots = runs_of(slots_of(slots).filter(is_news).map(|slot| (slot, holder)));
        if !slots.is_empty() && self.skips_epochs() {
            // Logged even on a full disk, because clients are redirected by it.
            effects.order_if(&Order::Expect { slots }, true);
        }
    }
}
