//! The shard master's state machine: which nodes there are, which groups, and who owns which slot, epoch
//! after epoch.
//!
//! ```text
//!  command ──▶ refused, with the reason and the remedy: nothing changes
//!         └──▶ the next epoch: a whole [`ShardMap`]; the ones before can still be asked for
//! ```
//!
//! It says what *ought to be*. A group takes slots over and gives them up at its own
//! pace, and its members follow those named here. So every command is a pure step from one map to the next, the
//! same on every replica of the meta group; what takes time happens elsewhere.
//!
//! A group that is to leave owns nothing from the next epoch on, but stays listed until it is forgotten:
//! clients ask it what became of commands that they sent before. Ids are never given twice, so a group that
//! was forgotten is known from one that never was.

use sunstar_base::collections::ColdSort;
use sunstar_base::limits::{ADDRESS_MAX, AUTHOR_MAX, NODES_MAX};
use sunstar_base::{GroupId, Incarnation, NodeId, Slot, UserTable, WallTime};

use super::balance::{even_out, keep_meta, place_lanes, spread_leaders, spread_replicas};
use super::past::Past;
use super::{
    Change, Command, GroupInfo, Layout, Losses, META, MapParts, NodeInfo, PlacementError, REPLICAS,
    Reason, Refusal, ShardMap,
};

/// Groups that a cluster may have, at most.
pub const GROUPS_MAX: usize = 4_096;

/// The state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The latest epoch.
    map: ShardMap,
    /// The epochs before.
    past: Past,
    /// No group ever had this id or a higher one.
    next_group: GroupId,
    /// Beside the map and not in it, because clients fetch the map.
    users: UserTable,
    /// From the recovery of group 0 until [`Master::reconcile`]: the groups that were declared lost. Epochs that
    /// began meanwhile might have numbers that others know with other contents, so none does.
    recovered: Option<Vec<GroupId>>,
}

/// What a master is made of, as another node told it: nothing of it is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterParts {
    /// See [`Master::latest`].
    pub map: MapParts,
    /// See [`Master::history`].
    pub history: Vec<Change>,
    /// See [`Master::next_group`].
    pub next_group: GroupId,
    /// See [`Master::users`].
    pub users: UserTable,
    /// See [`Master::recovered`].
    pub recovered: Option<Vec<GroupId>>,
}

impl Master {
    /// Begins with the map of a first start.
    pub fn new(map: ShardMap) -> Self {
        let next_group = map.groups.last().map_or(GroupId(1), |group| GroupId(group.id.0 + 1));
        Self {
            map,
            past: Past::default(),
            next_group,
            users: UserTable::default(),
            recovered: None,
        }
    }

    /// A master as another node told it.
    ///
    /// # Errors
    /// If the map is none, the history does not lead to it, or the next group's id was given before.
    pub fn from_parts(parts: MasterParts) -> Result<Self, PlacementError> {
        let MasterParts { map, history, next_group: next, users, recovered } = parts;
        let map = ShardMap::from_parts(map)?;
        if let Some(&GroupInfo { id: group, .. }) = map.groups.last()
            && group >= next
        {
            return Err(PlacementError::NextGroup { next, group });
        }
        let past = Past::leading_to(&map, history)?;
        Ok(Self { map, past, next_group: next, users, recovered })
    }

    /// The latest epoch.
    pub fn latest(&self) -> &ShardMap {
        &self.map
    }

    /// An earlier epoch, or the latest; nothing if it never was, or is too long ago.
    pub fn query(&self, epoch: u64) -> Option<ShardMap> {
        self.past.map(&self.map, epoch)
    }

    /// What began each epoch that is remembered, the oldest first. What was before the first of them can be
    /// asked for, too.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Change> + ExactSizeIterator {
        self.past.changes()
    }

    /// No group ever had this id or a higher one.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// The cluster's users.
    pub fn users(&self) -> &UserTable {
        &self.users
    }

    /// Replaces the users and returns their version. It may skip some: after `recover-quorum`, nodes can hold a newer
    /// table than the shard master.
    ///
    /// # Errors
    /// If the table was made from an outdated one.
    pub fn set_users(&mut self, users: UserTable) -> Result<u64, Refusal> {
        if users.version <= self.users.version {
            return Err(Refusal::NoChange);
        }
        self.users = users;
        Ok(self.users.version)
    }

    /// The groups that were declared lost, if group 0 was recovered and the groups are not reconciled yet.
    pub fn recovered(&self) -> Option<&[GroupId]> {
        self.recovered.as_deref()
    }

    /// Group 0 may have lost entries. Refuses all commands until [`reconcile`](Self::reconcile).
    pub fn recover(&mut self, abandoned: Vec<GroupId>) {
        self.recovered = Some(abandoned);
    }

    /// Ends a recovery: goes on from `newest`, the newest map that any node has, to `epoch`, without the `abandoned`
    /// groups. The history begins anew if it does not lead there.
    ///
    /// # Errors
    /// If `newest` is older than the latest map or not older than `epoch`, or no group would be left.
    pub fn reconcile(
        &mut self,
        (newest, epoch): (ShardMap, u64),
        abandoned: &[GroupId],
        losses: Losses,
        at: WallTime,
    ) -> Result<u64, Refusal> {
        if newest.epoch < self.map.epoch || epoch <= newest.epoch {
            return Err(Refusal::NoChange);
        }
        let mut before = if newest.epoch > self.map.epoch { newest } else { self.map.clone() };
        before.epoch = epoch - 1;
        let formers = before.handovers().flat_map(|it| &it.ranges).map(|run| run.2);
        let known = before.groups.iter().map(|info| info.id).chain(formers);
        let next_group = known.map(|id| GroupId(id.0 + 1)).fold(self.next_group, GroupId::max);
        let mut draft = Draft { map: before.clone(), next_group, noted: None };
        draft.abandon(abandoned)?;
        if before.epoch != self.map.epoch {
            self.past = Past::default();
        }
        (self.map, self.recovered) = (before, None);
        Ok(self.begin(draft, Reason::Recover(losses), at, None))
    }

    /// Applies a command at `at`, the time in the log; returns the epoch that it begins.
    ///
    /// # Errors
    /// If it cannot be, or would change nothing: then nothing changes.
    pub fn apply(&mut self, command: &Command, at: WallTime) -> Result<u64, Refusal> {
        self.apply_by(command, at, None)
    }

    /// The same, and records who asked.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn apply_by(
        &mut self,
        command: &Command,
        at: WallTime,
        author: Option<&str>,
    ) -> Result<u64, Refusal> {
        if self.recovered.is_some() {
            return Err(Refusal::Recovering);
        }
        // Made of a copy, so that a refusal half-way leaves no trace.
        let (map, next_group) = (self.map.clone(), self.next_group);
        let mut draft = Draft { map, next_group, noted: None };
        let reason = draft.apply(command)?;
        Ok(self.begin(draft, reason, at, author))
    }

    /// Makes a draft the next epoch.
    fn begin(
        &mut self,
        mut draft: Draft,
        reason: Reason,
        at: WallTime,
        author: Option<&str>,
    ) -> u64 {
        draft.map.epoch += 1;
        draft.date_members(&self.map);
        let author = author.map(|it| it[..it.floor_char_boundary(AUTHOR_MAX)].to_owned());
        let change = Change { author, ..Change::between(&self.map, &draft.map, reason, at) };
        draft.map.handovers.push(change.epoch, &change.ranges);
        self.past.push(change);
        Draft { map: self.map, next_group: self.next_group, .. } = draft;
        self.map.epoch
    }
}

/// The next epoch, being made.
struct Draft {
    map: ShardMap,
    next_group: GroupId,
    /// The group that has the members already which the map gives it.
    noted: Option<GroupId>,
}

impl Draft {
    fn apply(&mut self, command: &Command) -> Result<Reason, Refusal> {
        match command {
            Command::Join { groups, lanes, incarnations } => {
                self.join(*groups, *lanes, incarnations)
            }
            Command::Leave { groups } => self.leave(groups),
            Command::Move { slots, to } => self.move_slots(slots, *to),
            Command::AddNode(node) => self.add_node(node),
            Command::Drain(node) => self.drain(*node),
            Command::Undrain(node) => self.undrain(*node),
            Command::RemoveNode(node) => self.remove_node(*node),
            Command::Forget(group) => self.forget(*group),
            Command::SetMembers { group, members, since } => {
                self.set_members(*group, members, *since)
            }
            Command::SetLeader { group, leader } => self.set_leader(*group, *leader),
            Command::Arrange(layout) => self.arrange(*layout),
        }
    }

    /// Notes whose members are to be others than in the epoch before, and with whom new groups begin.
    fn date_members(&mut self, before: &ShardMap) {
        let epoch = self.map.epoch;
        let ShardMap { meta, groups, lanes, .. } = &mut self.map;
        for info in std::iter::once(meta).chain(groups).chain(lanes) {
            match before.group(info.id) {
                Some(known)
                    if known.members == info.members || self.noted == Some(info.id.base()) => {}
                Some(_) => info.members_epoch = epoch,
                None => {
                    info.founders.clone_from(&info.members);
                    info.incarnations.retain(|named| info.founders.contains(&named.0));
                }
            }
        }
    }

    fn join(
        &mut self,
        groups: u32,
        lanes: u16,
        incarnations: &[(NodeId, Incarnation)],
    ) -> Result<Reason, Refusal> {
        if groups == 0 || lanes == 0 {
            return Err(Refusal::NoChange);
        }
        let replicas = self.hosts().len().min(REPLICAS);
        if usize::from(lanes) > replicas {
            return Err(Refusal::TooManyLanes { lanes: lanes.into(), replicas });
        }
        let after = self.next_group.0.checked_add(groups).map(GroupId);
        let after = after.filter(|&after| after <= GroupId::END).ok_or(Refusal::TooManyGroups)?;
        let listed = self.map.groups.len() + self.map.lanes.len();
        if listed + groups as usize * usize::from(lanes) > GROUPS_MAX {
            return Err(Refusal::TooManyGroups);
        }
        let born = self.map.epoch + 1;
        let new = |id| {
            // Its members are chosen below, its leader among them.
            let info = GroupInfo::new(id, Vec::new(), NodeId(0), born);
            GroupInfo { incarnations: incarnations.to_vec(), ..info }
        };
        for group in (self.next_group.0..after.0).map(GroupId) {
            self.map.groups.push(new(group));
            self.map.lanes.extend((1..lanes).map(|lane| new(group.with_lane(lane))));
        }
        self.map.lanes.cold_sort_by_key(|lane| lane.id);
        self.next_group = after;
        self.place_replicas();
        self.even_slots();
        Ok(Reason::Join { groups })
    }

    fn leave(&mut self, groups: &[GroupId]) -> Result<Reason, Refusal> {
        let mut new = Vec::new();
        for &group in groups {
            if self.is_listed(group)? && self.map.leaving.insert(group) {
                new.push(group);
            }
        }
        if new.is_empty() {
            return Err(Refusal::NoChange);
        }
        if self.map.leaving.len() == self.map.groups.len() {
            return Err(Refusal::LastGroup);
        }
        self.even_slots();
        Ok(Reason::Leave { groups: new })
    }

    fn move_slots(&mut self, slots: &[Slot], to: GroupId) -> Result<Reason, Refusal> {
        if !self.is_listed(to)? {
            return Err(Refusal::UnknownGroup(to));
        }
        if self.map.leaving.contains(&to) {
            return Err(Refusal::Leaving(to));
        }
        self.map.layout = Layout::Manual;
        let mut moved = 0;
        for slot in slots {
            let owner = &mut self.map.owners_mut()[slot.position()];
            moved += u32::from(*owner != to);
            *owner = to;
        }
        if moved == 0 { Err(Refusal::NoChange) } else { Ok(Reason::Move { slots: moved, to }) }
    }

    fn arrange(&mut self, layout: Layout) -> Result<Reason, Refusal> {
        let owners = layout.owners_after(&self.map).ok_or(Refusal::NoChange)?;
        if layout == self.map.layout && owners == self.map.owning_groups() {
            return Err(Refusal::NoChange);
        }
        even_out(self.map.owners_mut(), &owners);
        self.map.layout = layout;
        Ok(Reason::Arrange(layout))
    }

    fn add_node(&mut self, node: &NodeInfo) -> Result<Reason, Refusal> {
        self.check_node(node)?;
        let nodes = &mut self.map.nodes;
        match nodes.binary_search_by_key(&node.id, |known| known.id) {
            Ok(place) if nodes[place] == *node => return Err(Refusal::NoChange),
            Ok(place) => nodes[place] = node.clone(),
            Err(_) if nodes.len() == NODES_MAX => return Err(Refusal::TooManyNodes),
            Err(place) => {
                nodes.insert(place, node.clone());
                self.place_replicas();
            }
        }
        Ok(Reason::AddNode(node.id))
    }

    /// That a node could be one, and that nobody else listens where it does.
    fn check_node(&self, node: &NodeInfo) -> Result<(), Refusal> {
        if node.id == NodeId(0) {
            return Err(Refusal::ZeroNode);
        }
        for address in [&node.client_address, &node.peer_address] {
            if address.len() > ADDRESS_MAX {
                return Err(Refusal::LongAddress { length: address.len() });
            }
            let listens = |other: &&NodeInfo| {
                other.id != node.id
                    && [&other.client_address, &other.peer_address].contains(&address)
            };
            if let Some(other) = self.map.nodes.iter().find(listens) {
                return Err(Refusal::AddressTaken { node: other.id, address: address.clone() });
            }
        }
        Ok(())
    }

    fn drain(&mut self, node: NodeId) -> Result<Reason, Refusal> {
        self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
        if !self.map.draining.insert(node) {
            return Err(Refusal::NoChange);
        }
        let left = self.hosts().len();
        let groups = || self.map.groups.iter().chain([&self.map.meta]);
        if let Some(group) = groups().find(|group| group.members.len() > left) {
            let (group, replicas) = (group.id, group.members.len());
            return Err(Refusal::TooFewNodes { group, replicas, left });
        }
        self.place_replicas();
        Ok(Reason::Drain(node))
    }

    fn undrain(&mut self, node: NodeId) -> Result<Reason, Refusal> {
        self.map.node(node).ok_or(Refusal::UnknownNode(node))?;
        if !self.map.draining.remove(&node) {
            return Err(Refusal::NoChange);
        }
        self.place_replicas();
        Ok(Reason::Undrain(node))
    }

    fn remove_node(&mut self, node: NodeId) -> Result<Reason, Refusal> {
        if self.map.node(node).is_none() {
            return Err(Refusal::NoChange);
        }
        if !self.map.draining.remove(&node) {
            return Err(Refusal::NotDrained(node));
        }
        self.map.nodes.retain(|known| known.id != node);
        Ok(Reason::RemoveNode(node))
    }

    fn forget(&mut self, group: GroupId) -> Result<Reason, Refusal> {
        if !self.is_listed(group)? {
            return Err(Refusal::NoChange);
        }
        if !self.map.leaving.remove(&group) {
            return Err(Refusal::NotLeaving(group));
        }
        self.map.groups.retain(|known| known.id != group);
        self.map.lanes.retain(|lane| lane.id.base() != group);
        self.place_replicas();
        Ok(Reason::Forget(group))
    }

    /// Groups leave and are forgotten at once: nothing is left of them that could be asked.
    fn abandon(&mut self, groups: &[GroupId]) -> Result<(), Refusal> {
        let listed = self.map.groups.iter().map(|info| info.id);
        let (lost, left): (Vec<_>, Vec<_>) = listed.partition(|id| groups.contains(id));
        if left.is_empty() {
            return Err(Refusal::LastGroup);
        }
        if lost.is_empty() {
            return Ok(());
        }
        if left.iter().all(|id| self.map.leaving.contains(id)) {
            self.map.leaving.clear();
        }
        self.map.leaving.extend(&lost);
        self.even_slots();
        lost.into_iter().try_for_each(|group| self.forget(group).map(|_| ()))
    }

    fn set_members(
        &mut self,
        group: GroupId,
        members: &[NodeId],
        since: u64,
    ) -> Result<Reason, Refusal> {
        if !self.is_listed(group)? {
            return Err(Refusal::UnknownGroup(group));
        }
        let mut hosts = self.hosts();
        let can_be = members.iter().all(|member| hosts.contains(member)) && !members.is_empty();
        hosts.retain(|host| members.contains(host));
        let epoch = self.map.epoch + 1;
        let info = self.map.groups.iter_mut().find(|info| info.id == group).expect("it is listed");
        if info.members_epoch != since || can_be && info.members == hosts {
            return Err(Refusal::NoChange);
        }
        info.members = hosts;
        if can_be {
            spread_leaders(&mut self.map.groups);
            place_lanes(&mut self.map.lanes, &self.map.groups);
            self.noted = Some(group);
        } else {
            // It has others, so that it has to be told even if the map comes to those it named before.
            info.members_epoch = epoch;
            self.place_replicas();
        }
        Ok(Reason::SetMembers(group))
    }

    fn set_leader(&mut self, group: GroupId, leader: NodeId) -> Result<Reason, Refusal> {
        let mut groups = std::iter::once(&mut self.map.meta).chain(&mut self.map.groups);
        let info = groups.find(|info| info.id == group).ok_or(Refusal::UnknownGroup(group))?;
        if !info.members.contains(&leader) {
            return Err(Refusal::UnknownNode(leader));
        }
        if std::mem::replace(&mut info.preferred_leader, leader) == leader {
            return Err(Refusal::NoChange);
        }
        place_lanes(&mut self.map.lanes, &self.map.groups);
        Ok(Reason::SetLeader { group, leader })
    }

    /// Whether the group, which may own slots, is listed still: it was once.
    fn is_listed(&self, group: GroupId) -> Result<bool, Refusal> {
        if group == META {
            return Err(Refusal::MetaGroup);
        }
        if group >= self.next_group {
            return Err(Refusal::UnknownGroup(group));
        }
        Ok(self.map.group(group).is_some())
    }

    /// Nodes that may hold replicas, ascending.
    fn hosts(&self) -> Vec<NodeId> {
        let nodes = self.map.nodes.iter().map(|node| node.id);
        nodes.filter(|node| !self.map.draining.contains(node)).collect()
    }

    /// Each group is to have its number of replicas, on nodes that may hold some, evenly.
    fn place_replicas(&mut self) {
        let (hosts, map) = (self.hosts(), &mut self.map);
        spread_replicas(&mut map.groups, &hosts, REPLICAS);
        spread_leaders(&mut map.groups);
        place_lanes(&mut map.lanes, &map.groups);
        keep_meta(&mut map.meta, &map.groups, &hosts, REPLICAS);
    }

    /// The slots are to be even over the groups that may own some.
    fn even_slots(&mut self) {
        let serving: Vec<GroupId> = self.map.staying().map(|group| group.id).collect();
        self.map.layout = Layout::Manual;
        even_out(self.map.owners_mut(), &serving);
    }
}

#[cfg(test)]
mod tests;
