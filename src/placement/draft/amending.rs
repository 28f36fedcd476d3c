//! Applies a [`MapAmendment`] to the working copy of the shard map.

use super::MapDraft;
use crate::balance::place_lanes;
use crate::{AmendedGroup, ChangeReason, Command, MapAmendment, Refusal};

impl MapDraft {
    pub(super) fn apply_amended(
        &mut self,
        plain: &Command,
        amendment: &MapAmendment,
    ) -> Result<ChangeReason, Refusal> {
        let reason = match *plain {
            Command::Arrange(layout) => ChangeReason::SetLayout(layout),
            _ => self.apply(plain)?,
        };
        for AmendedGroup { group, members, preferred_leader } in &amendment.changed_groups {
            self.check_members(members)?;
            if *group == self.next_group {
                self.add_group(members, &amendment.incarnations)?;
            }
            let info = self.map.group_mut(*group).filter(|_| members.contains(preferred_leader));
            let info = info.ok_or(Refusal::NoChange)?;
            info.members.clone_from(members);
            info.preferred_leader = *preferred_leader;
        }
        for &(first, last, to) in &amendment.moved_slots {
            let stays = self.map.active_groups().any(|it| it.id == to);
            let owners = self.map.slot_owners_mut().get_mut(usize::from(first)..=usize::from(last));
            owners.filter(|_| stays).ok_or(Refusal::NoChange)?.fill(to);
        }
        self.map.layout = amendment.layout;
        place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
        Ok(reason)
    }
}
