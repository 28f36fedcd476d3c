//! What the leader of group 0 does: it proposes requests, answers them, and announces each new map.

use sunstar_base::{AlignedBuf, ClusterVersion, Term, Time};
use sunstar_placement::{Command, META, Refusal};
use sunstar_wire::movement::{Message, Order};
use sunstar_wire::peer::PeerBody;

use super::checks::Checks;
use super::leader::Request;
use super::state::Decision;
use super::views::transition;
use super::words::{
    GroupProgress, MasterRequest, PlacementOperation, PlacementView, refused_by_master,
};
use crate::Reactor;
use crate::admin::words::{GroupReason, GroupRefusal, refusal};
use crate::admin::{Asked, Asker, Question};
use crate::clients::proposed::Awaited;
use crate::convert::map::{decode_command, encode_command_by, encode_map};
use crate::core::Core;
use crate::movement::ways::{By, Origin};

impl Reactor {
    /// An administrator asks something of the shard master.
    pub(crate) fn ask_master(&mut self, now: Time, asker: Asker, request: MasterRequest) {
        let leader = self.position(META).filter(|&i| self.replicas[i].governs());
        let is_older = self.cluster_version() < ClusterVersion::THIRD;
        let only_reads = matches!(
            request,
            MasterRequest::Govern { operation: PlacementOperation::Query { .. }, .. }
        );
        let question =
            |ticket| Question { ticket, group: META, asked: Asked::Placement, only_reads };
        let begun = match (leader, asker, request) {
            (Some(i), _, MasterRequest::Govern { author, operation }) => {
                self.propose_request(now, i, Request { asker, operation }, author.as_deref())
            }
            (None, Asker::Here(ticket), MasterRequest::Govern { operation, .. }) if is_older => {
                self.ask_leader(question(ticket), &operation)
            }
            (_, Asker::Here(_), _) if is_older => {
                let message = "this needs version 3 of the cluster: run the newest program on every node, without \
                    --cluster-version-max";
                Err(refusal(GroupReason::NotReady, message.to_owned()))
            }
            (Some(i), _, MasterRequest::SetUsers(table)) => {
                self.propose_users(now, i, asker, &table)
            }
            (Some(_), _, MasterRequest::Attribute { group, author, is_withdrawn }) => {
                self.placement.leader.attribute(now, group, author, is_withdrawn);
                return self.answer_placement(asker, Ok(PlacementView::default()));
            }
            (None, Asker::Here(ticket), request) => self.ask_leader(question(ticket), &request),
            (None, Asker::Node(..), _) => {
                let message = format!("{} does not lead the meta group", self.core.config.node);
                Err(refusal(GroupReason::NoLeader, message))
            }
        };
        if let Err(refusal) = begun {
            self.answer_placement(asker, Err(refusal));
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
        let replica = &self.replicas[i];
        if replica.is_quarantined() || replica.is_fenced(&self.core) {
            return;
        }
        match *message {
            Message::TransitionWanted { group, epoch } => {
                let Some(master) = &self.replicas[i].shard_master.master else { return };
                let Some((gained, lost)) = transition(master, group, epoch) else { return };
                let mut frame = Vec::new();
                Message::Transition { epoch, gained, lost }.encode(&mut frame);
                let by = origin.map_or(By::Usual, |origin| By::Node(origin.node));
                self.send_to_leader(now, (META, group), by, AlignedBuf::copy_of(&frame));
            }
            Message::Progress { group, epoch, members_epoch, arriving, leaving }
                if self.placement.leader.leads.is_some() =>
            {
                let progress = GroupProgress { epoch, members_epoch, arriving, leaving };
                let known = self.placement.leader.progress.entry(group).or_insert(progress);
                // What was said before may come late.
                if progress.is_later_than(known) {
                    *known = progress;
                }
                // Perhaps it was the last one that a newer version waited for.
                self.touch(i);
            }
            Message::Inventory(ref answer) => self.census_answered(now, i, answer),
            // Leaders of groups may give no other commands.
            Message::DoneByHand { command }
                if let Ok(
                    ref command @ (Command::SetMembers { group, .. }
                    | Command::SetLeader { group, .. }),
                ) = decode_command(command) =>
            {
                let command =
                    &encode_command_by(command, self.placement.leader.author_of(now, group));
                let order = Order::Govern { command };
                if let Err(refused) = self.propose_order(now, i, &order) {
                    tracing::debug!(refused.message, "the map does not take note now");
                }
            }
            _ => {}
        }
    }

    /// Tells the map again to those that do not have it.
    pub(crate) fn tell_map_again(&mut self, now: Time) {
        if self.placement.leader.tell_at.is_some_and(|at| at <= now)
            && let Some(i) = self.position(META)
        {
            self.tell_map(now, i);
        }
    }

    /// Has group 0's log say which map it begins with, if nobody has yet.
    pub(crate) fn found_master(&mut self, now: Time) {
        let Some(i) = self.position(META).filter(|&i| self.replicas[i].touched) else { return };
        let replica = &self.replicas[i];
        let term = replica.raft.term();
        let wanted = replica.governs() && replica.shard_master.master.is_none();
        if !wanted
            || self.placement.leader.founded_in == Some(term)
            || self.core.persistence.is_full()
        {
            return;
        }
        let map = encode_map(&self.core.map);
        if self.propose_order(now, i, &Order::FoundMaster { map: &map }).is_ok() {
            self.placement.leader.founded_in = Some(term);
        }
    }

    /// After a turn's entries were applied: answers, and tells the map to those that have an older one.
    pub(crate) fn note_master(&mut self, now: Time, i: usize) {
        if self.replicas[i].group != META {
            return;
        }
        let replica = &mut self.replicas[i];
        let decisions = std::mem::take(&mut replica.shard_master.decisions);
        let leads = replica.governs().then(|| replica.raft.term());
        if self.placement.leader.observe(leads) {
            self.say_progress_again();
        }
        self.settle_requests(i, &decisions);
        self.note_census(now, i, &decisions);
        self.note_users(now, i, &decisions);
        self.tell_map(now, i);
    }

    /// Proposes what is asked, unless it is refused as things stand.
    fn propose_request(
        &mut self,
        now: Time,
        i: usize,
        request: Request,
        author: Option<&str>,
    ) -> Result<(), GroupRefusal> {
        let Core { config, peers, directory, .. } = &self.core;
        let (replica, progress) = (&self.replicas[i], &self.placement.leader.progress);
        let command =
            Checks { replica, config, peers, directory, progress }.command(&request.operation)?;
        if command.is_some() && replica.is_fenced(&self.core) {
            return Err(refused_by_master(&Refusal::Recovering));
        }
        let bytes = command.map(|it| encode_command_by(&it, author)).unwrap_or_default();
        let (term, index) = self.propose_order(now, i, &Order::Govern { command: &bytes })?;
        self.placement.leader.proposed.push(term, index, request);
        Ok(())
    }

    /// Answers those whose entries were applied, or replaced.
    fn settle_requests(&mut self, i: usize, decisions: &[Decision]) {
        let applied = self.replicas[i].applied_index();
        while let Some(awaited) = self.placement.leader.proposed.take_upto(applied) {
            let Awaited { term, index, by: Request { asker, operation } } = awaited;
            let found = decisions.iter().find(|it| (it.term, it.index) == (term, index));
            let answer = match (
                found.map(|decisions| &decisions.result),
                &self.replicas[i].shard_master.master,
            ) {
                (Some(Ok(_)), Some(master)) => self.placement.leader.view(master, &operation),
                (Some(Err(refused)), _) => Err(refused_by_master(refused)),
                _ => {
                    let message = "another node took over; nothing was done here".to_owned();
                    Err(refusal(GroupReason::NoLeader, message))
                }
            };
            self.answer_placement(asker, answer);
        }
    }

    /// Tells the newest map to this node and, leading, to all that are up.
    fn tell_map(&mut self, now: Time, i: usize) {
        self.placement.leader.tell_at = None;
        let replica = &self.replicas[i];
        let Some(epoch) = replica.shard_master.epoch().filter(|_| !replica.is_quarantined()) else {
            return;
        };
        let nodes = self.placement.leader.nodes_to_tell(now, epoch, &self.core.peers);
        if nodes.is_empty() && self.newest_map() >= epoch {
            return;
        }
        let master = self.replicas[i].shard_master.master.as_ref().expect("looked at above");
        let bytes = encode_map(master.latest());
        self.map_told(now, epoch, &bytes);
        for node in nodes {
            let body = PeerBody::Map { epoch, body: &bytes };
            if self.core.peers.send_body(node, META, Term(0), &body) {
                self.placement.leader.told.insert(node, (epoch, now));
            }
        }
    }
}
