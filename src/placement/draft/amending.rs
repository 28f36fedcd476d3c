//! What an [`Amendment`] makes of the next epoch.

use super::Draft;
use crate::balance::place_lanes;
use crate::{Amendment, Command, GroupInfo, Placed, Reason, Refusal};

impl Draft {
    pub(super) fn apply_amended(
        &mut self,
        plain: &Command,
        amendment: &Amendment,
    ) -> Result<Reason, Refusal> {
        let reason = match *plain {
            Command::Arrange(layout) => Reason::Arrange(layout),
            _ => self.apply(plain)?,
        };
        for Placed { group, members, leader } in &amendment.groups {
            self.check_members(members)?;
            if *group == self.next_group {
                self.next_group = self.id_after(1, 1)?;
                let info = GroupInfo::new(*group, members.clone(), *leader, self.map.epoch + 1);
                let incarnations = amendment.incarnations.clone();
                self.map.groups.push(GroupInfo { incarnations, ..info });
            }
            let info = self.map.group_mut(*group).filter(|_| members.contains(leader));
            let info = info.ok_or(Refusal::NoChange)?;
            info.members.clone_from(members);
            info.preferred_leader = *leader;
        }
        for &(first, last, to) in &amendment.slots {
            let stays = self.map.staying().any(|it| it.id == to);
            let owners = self.map.owners_mut().get_mut(usize::from(first)..=usize::from(last));
            owners.filter(|_| stays).ok_or(Refusal::NoChange)?.fill(to);
        }
        self.map.layout = amendment.layout;
        place_lanes(&mut self.map.lanes, &self.map.groups, &self.policy.handled);
        Ok(reason)
    }
}
