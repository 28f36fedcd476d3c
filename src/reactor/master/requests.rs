//! What the leader of group 0 does: it proposes requests, answers them, and announces each new map.

use sunstar_base::{AlignedBuf, NodeId, Term, Time};
use sunstar_placement::{Command, FIRST_EPOCH, META, ShardMap};
use sunstar_wire::movement::{Message, Order};
use sunstar_wire::peer::PeerBody;

use super::state::Governed;
use super::views::transition;
use super::words::{GroupProgress, PlacementOperation, command_of, refused_by_master};
use super::{Request, TELL_EVERY};
use crate::Reactor;
use crate::admin::words::{GroupReason, GroupRefusal, refusal};
use crate::admin::{Asked, Asker};
use crate::clients::proposed::Awaited;
use crate::convert::map::{decode_command, encode_command, encode_map};
use crate::movement::ways::{By, Origin};

impl Reactor {
    /// This node's administrator asks something of the shard master.
    pub(crate) fn govern(&mut self, now: Time, ticket: u64, operation: PlacementOperation) {
        self.asked_to_govern(now, Asker::Here(ticket), operation);
    }

    /// An administrator asks something of the shard master.
    pub(crate) fn asked_to_govern(
        &mut self,
        now: Time,
        asker: Asker,
        operation: PlacementOperation,
    ) {
        let leader = self.position(META).filter(|&i| self.replicas[i].is_leader());
        let begun = match (leader, asker) {
            (Some(i), _) => self.propose_governing(now, i, asker, operation),
            (None, Asker::Here(ticket)) => {
                self.ask_leader(ticket, (META, Asked::Placement), &operation)
            }
            (None, Asker::Node(..)) => {
                let message = format!("{} does not lead the meta group", self.core.config.node);
                Err(refusal(GroupReason::NoLeader, message))
            }
        };
        if let Err(refusal) = begun {
            self.answer_governing(asker, Err(refusal));
        }
    }

    /// The leader of another group asks what an epoch means for it, or says how far it is, or what somebody did
    /// to it.
    pub(crate) fn master_told(
        &mut self,
        now: Time,
        i: usize,
        origin: Option<Origin>,
        message: &Message<'_>,
    ) {
        match *message {
            Message::TransitionWanted { group, epoch } => {
                let Some(master) = &self.replicas[i].master else { return };
                let Some((gained, lost)) = transition(master, group, epoch) else { return };
                let mut frame = Vec::new();
                Message::Transition { epoch, gained, lost }.encode(&mut frame);
                let by = origin.map_or(By::Usual, |origin| By::Node(origin.node));
                self.send_to_leader(now, (META, group), by, AlignedBuf::copy_of(&frame));
            }
            Message::Progress { group, epoch, members_epoch, arriving, leaving }
                if self.governance.leads.is_some() =>
            {
                let progress = GroupProgress { epoch, members_epoch, arriving, leaving };
                let known = self.governance.progress.entry(group).or_insert(progress);
                // What was said before may come late.
                if progress.is_later_than(known) {
                    *known = progress;
                }
                // Perhaps it was the last one that a newer version waited for.
                self.touch(i);
            }
            Message::DoneByHand { command } if is_done_by_hand(command) => {
                let order = Order::Govern { command };
                if let Err(refused) = self.propose_order(now, i, &order) {
                    tracing::debug!(refused.message, "the map does not take note now");
                }
            }
            _ => {}
        }
    }

    /// Whether every group of the first start has said that it was born.
    pub(super) fn all_slots_created(&self, map: &ShardMap) -> bool {
        let mut first = map.groups.iter().filter(|info| info.born == FIRST_EPOCH);
        first.all(|info| self.governance.progress.get(&info.id).is_some_and(|at| at.epoch > 0))
    }

    /// Whether it is for this node to tell every other one the newest map, again and again.
    pub(super) fn tells_maps(&self) -> bool {
        self.governance.leads.is_some()
    }

    /// A node may have missed what it was told.
    pub(crate) fn forget_told(&mut self, node: NodeId) {
        self.governance.told.remove(&node);
        self.governance.known.remove(&node);
    }

    /// A node says the map of which epoch it has.
    pub(super) fn map_known(&mut self, node: NodeId, epoch: u64) {
        if self.governance.leads.is_some() {
            self.governance.known.insert(node, epoch);
        }
    }

    /// Tells the map again to those that do not have it.
    pub(crate) fn tell_map_again(&mut self, now: Time) {
        if self.governance.tell_at.is_some_and(|at| at <= now)
            && let Some(i) = self.position(META)
        {
            self.tell_map(now, i);
        }
    }

    /// Has the meta group's log say which map it begins with, if nobody has yet.
    pub(crate) fn found_meta_group(&mut self, now: Time) {
        let Some(i) = self.position(META).filter(|&i| self.replicas[i].touched) else { return };
        let replica = &self.replicas[i];
        let term = replica.raft.term();
        let wanted = replica.is_leader() && replica.master.is_none();
        if !wanted || self.governance.founded_in == Some(term) || self.core.persistence.is_full() {
            return;
        }
        let map = encode_map(&self.core.map);
        if self.propose_order(now, i, &Order::FoundMaster { map: &map }).is_ok() {
            self.governance.founded_in = Some(term);
        }
    }

    /// After a turn's entries were applied: answers, and tells the map to those that have an older one.
    pub(crate) fn note_governing(&mut self, now: Time, i: usize) {
        if self.replicas[i].group != META {
            return;
        }
        let replica = &mut self.replicas[i];
        let governed = std::mem::take(&mut replica.governed);
        let leads = replica.is_leader().then(|| replica.raft.term());
        if self.governance.leads != leads {
            self.governance.progress.clear();
            self.governance.told.clear();
            self.governance.known.clear();
            self.governance.leads = leads;
            if leads.is_some() {
                self.say_progress_again();
            }
        }
        self.settle_governing(i, &governed);
        self.tell_map(now, i);
    }

    /// Proposes what is asked, unless it is refused as things stand.
    fn propose_governing(
        &mut self,
        now: Time,
        i: usize,
        asker: Asker,
        operation: PlacementOperation,
    ) -> Result<(), GroupRefusal> {
        self.check_governing(i, &operation)?;
        let command = command_of(&operation, &self.incarnations(i))?;
        command.iter().try_for_each(|command| self.check_remembered(i, command))?;
        let bytes = command.as_ref().map(encode_command).unwrap_or_default();
        let (term, index) = self.propose_order(now, i, &Order::Govern { command: &bytes })?;
        self.governance.proposed.push(term, index, Request { asker, operation });
        Ok(())
    }

    /// Answers those whose entries were applied, or replaced.
    fn settle_governing(&mut self, i: usize, governed: &[Governed]) {
        let applied = self.replicas[i].applied_index();
        while let Some(awaited) = self.governance.proposed.take_upto(applied) {
            let Awaited { term, index, by: Request { asker, operation } } = awaited;
            let found = governed.iter().find(|it| (it.term, it.index) == (term, index));
            let answer = match (found.map(|governed| &governed.result), &self.replicas[i].master) {
                (Some(Ok(_)), Some(master)) => self.view(master, &operation),
                (Some(Err(refused)), _) => Err(refused_by_master(refused)),
                _ => {
                    let message = "another node took over; nothing was done here".to_owned();
                    Err(refusal(GroupReason::NoLeader, message))
                }
            };
            self.answer_governing(asker, answer);
        }
    }

    /// Tells the newest map to this node and, leading, to all that are up.
    fn tell_map(&mut self, now: Time, i: usize) {
        self.governance.tell_at = None;
        let Some(epoch) = self.replicas[i].master.as_ref().map(|it| it.latest().epoch) else {
            return;
        };
        let mut nodes = match self.governance.leads {
            Some(_) => self.core.peers.nodes(),
            None => Vec::new(),
        };
        nodes.retain(|node| self.governance.known.get(node).is_none_or(|known| *known < epoch));
        if !nodes.is_empty() {
            self.governance.tell_at = Some(now + TELL_EVERY);
        }
        let due = |&(told, at): &(u64, Time)| told < epoch || at + TELL_EVERY <= now;
        nodes.retain(|node| self.governance.told.get(node).is_none_or(due));
        if nodes.is_empty() && self.newest_map() >= epoch {
            return;
        }
        let master = self.replicas[i].master.as_ref().expect("looked at above");
        let bytes = encode_map(master.latest());
        self.map_told(now, epoch, &bytes);
        for node in nodes {
            let body = PeerBody::Map { epoch, body: &bytes };
            if self.core.peers.send_body(node, META, Term(0), &body) {
                self.governance.told.insert(node, (epoch, now));
            }
        }
    }
}

/// Whether a command says what became of a group by hand: leaders of groups may say nothing else.
fn is_done_by_hand(command: &[u8]) -> bool {
    let command = decode_command(command);
    matches!(command, Ok(Command::SetMembers { .. } | Command::SetLeader { .. }))
}
