//! Comparing states with the other members of a group, and what becomes of a replica that is wrong.
//!
//! ```text
//!   healthy ──verdict: a majority has another state──▶ quarantined ──the leader's state, caught up──▶ healthy
//!                                                      │ its log is sound: it acknowledges and votes
//!                                                      │ its state is not: no reads, no answers, no
//!                                                      │ decisions, no snapshots of it
//! ```
//!
//! A quarantined replica does not stand for election while another can win. But it votes for no
//! shorter log, so its own may be the only one that can. After a while without a leader it
//! therefore *stands in*: it leads to pass its log on, and hands over.
//!
//! A quarantined replica asks its leader for the state itself, as a snapshot. It goes on applying to its
//! wrong state meanwhile, so that nothing else need know: when the right one is here, durable, it is
//! brought up to the same entry out of the log in memory and takes the wrong one's place. If the log in
//! memory does not reach that far back any more, another one is asked for.
//!
//! A replica of a group with several lanes may lack entries that another has merged and no longer
//! has in its log (`merging`). Its state is right, but cannot go on. It is quarantined in the same
//! way, and healed by the same means.
//!
//! Quarantine is not durable. A replica that restarts has the state that its snapshot and its log
//! give. If that is right, the damage was in memory only; if not, it is found again, since every
//! node that comes up is compared.

use sunstar_base::collections::VecMap;
use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::SnapshotMeta;
use sunstar_wire::peer::{PeerBody, StateMessage};

use super::Comparisons;
use crate::core::Core;
use crate::host::Host;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::agreement::Quarantine;
use crate::state::agreement::hashes::Judgement;
use crate::state::snapshots::Install;

/// Election timeouts without a leader after which a quarantined replica stands for election. A
/// sound one that can win has won by then.
const STAND_IN_TIMEOUTS: u64 = 2;

impl Replica {
    /// Whether the replica leads and has new entries to compare, or is quarantined.
    fn has_to_compare(&self) -> bool {
        if self.group.lane() > 0 {
            return false;
        }
        let (term, last) = (self.raft.term(), self.state_end());
        let news = self.is_leader() && self.agreement.hashes.has_news(term, last);
        self.is_here() && (news || self.is_quarantined())
    }

    /// Asks the members for their hashes and notes this replica's, or goes on healing. Returns
    /// whether to come back later.
    fn compare(&mut self, core: &mut Core, now: Time) -> bool {
        if self.is_quarantined() {
            self.try_to_heal(core, now);
            return true;
        }
        if !self.is_leader() || !self.is_here() {
            return false;
        }
        let own = core.config.node;
        let members = self.raft.configuration().members();
        let others: Vec<NodeId> =
            members.filter(|&node| node != own && core.peers.is_up(node)).collect();
        let (term, last) = (self.raft.term(), self.state_end());
        let Some((index, unheard)) = self.agreement.hashes.ask(term, last, &others) else {
            return false;
        };
        for member in unheard {
            self.send_state_message(core, member, StateMessage::Ask { index });
        }
        self.note_own(core, now, index);
        true
    }

    /// Has this replica note its hash after `index`, and reports it at once if it is known.
    fn note_own(&mut self, core: &mut Core, now: Time, index: Index) {
        let applied = (self.applied_index(), self.machine.state_hash());
        if let Some(hash) = self.agreement.hashes.want(index, applied) {
            self.give(core, now, index, hash);
        }
    }

    /// Tells the leader the hash that was noted in this turn.
    pub(crate) fn tell_noted(&mut self, core: &mut Core, now: Time) {
        let Some(index) = self.agreement.noted.take() else { return };
        if let Some(hash) = self.agreement.hashes.noted(index) {
            self.give(core, now, index, hash);
        }
    }

    fn give(&mut self, core: &mut Core, now: Time, index: Index, hash: u64) {
        let own = core.config.node;
        match self.raft.leader() {
            Some(leader) if leader == own => self.hear(core, now, own, index, Some(hash)),
            Some(leader) if self.is_quarantined() => {
                self.send_state_message(core, leader, StateMessage::Quarantined { index });
            }
            Some(leader) => {
                self.send_state_message(core, leader, StateMessage::Answer { index, hash });
            }
            None => {}
        }
    }

    /// Handles another member's message about state hashes.
    pub(crate) fn state_message(
        &mut self,
        core: &mut Core,
        now: Time,
        from: NodeId,
        term: Term,
        message: StateMessage,
    ) {
        let from_leader = term == self.raft.term() && self.raft.leader() == Some(from);
        match message {
            StateMessage::Ask { index } if from_leader => self.note_own(core, now, index),
            StateMessage::Verdict { index, hash } if from_leader => {
                self.judged(core, now, from, index, hash);
            }
            StateMessage::Undecided { index, hash } if from_leader => {
                self.undecided(core, from, index, hash);
            }
            StateMessage::Answer { index, hash } => self.hear(core, now, from, index, Some(hash)),
            StateMessage::Quarantined { index } => self.hear(core, now, from, index, None),
            StateMessage::Ask { .. }
            | StateMessage::Verdict { .. }
            | StateMessage::Undecided { .. }
            | StateMessage::Wants => {}
        }
    }

    /// On the leader: takes a member's hash, and acts on the judgement.
    fn hear(&mut self, core: &mut Core, now: Time, from: NodeId, index: Index, hash: Option<u64>) {
        let own = core.config.node;
        if !self.is_leader() {
            return;
        }
        let is_up = |node| node == own || core.peers.is_up(node);
        let configuration = self.raft.configuration();
        let Some(judgement) = self.agreement.hashes.hear(from, index, hash, configuration, is_up)
        else {
            return;
        };
        self.report(&judgement);
        match judgement {
            Judgement::Equal => {}
            Judgement::Wrong { right, members } => {
                for &member in members.iter().filter(|&&member| member != own) {
                    self.send_state_message(
                        core,
                        member,
                        StateMessage::Verdict { index, hash: right },
                    );
                }
                if members.contains(&own) {
                    self.quarantine(core, now);
                }
            }
            Judgement::Undecided => {
                core.divergences.0 += 1;
                let Some(hash) = self.agreement.hashes.noted(index) else { return };
                let members: Vec<NodeId> = self.raft.configuration().members().collect();
                for member in members.into_iter().filter(|&member| member != own) {
                    self.send_state_message(core, member, StateMessage::Undecided { index, hash });
                }
            }
        }
    }

    /// Logs an error if replicas differ.
    fn report(&self, judgement: &Judgement) {
        let Some(difference) = self.agreement.hashes.difference() else { return };
        let (group, index) = (self.group, difference.index);
        let hashes = difference.to_string();
        match judgement {
            Judgement::Equal => {}
            Judgement::Wrong { members, .. } => tracing::error!(
                %group,
                %index,
                hashes,
                wrong = ?members,
                "replicas of one group hold different states: those in the minority are quarantined"
            ),
            Judgement::Undecided => tracing::error!(
                %group,
                %index,
                hashes,
                "replicas of one group hold different states, and no majority says which is right: \
                 answers depend on who leads. Compare the replicas, and replace the wrong ones"
            ),
        }
    }

    /// Takes the leader's verdict on the majority's hash, and quarantines this replica if its own
    /// differs.
    fn judged(&mut self, core: &mut Core, now: Time, leader: NodeId, index: Index, right: u64) {
        let Some(own) = self.agreement.hashes.noted(index).filter(|own| *own != right) else {
            return;
        };
        let hashes = VecMap::from_iter([(core.config.node, own), (leader, right)]);
        self.agreement.hashes.told(index, hashes);
        if !self.is_quarantined() {
            self.quarantine(core, now);
        }
    }

    /// Takes the leader's word that the hashes differ and none has a majority.
    fn undecided(&mut self, core: &mut Core, leader: NodeId, index: Index, hash: u64) {
        let Some(own) = self.agreement.hashes.noted(index) else { return };
        let hashes = VecMap::from_iter([(core.config.node, own), (leader, hash)]);
        self.agreement.hashes.told(index, hashes);
        core.divergences.0 += 1;
        self.report(&Judgement::Undecided);
    }

    fn quarantine(&mut self, core: &mut Core, now: Time) {
        let difference =
            self.agreement.hashes.difference().map(ToString::to_string).unwrap_or_default();
        tracing::error!(
            group = %self.group,
            core = %core.config.core,
            hashes = difference,
            "the state of this replica is not that of the majority: it serves nothing until it has \
             the leader's. If this comes again, replace this node, and check its memory"
        );
        core.divergences.0 += 1;
        self.set_aside(core, now);
    }

    /// Quarantines a replica because the entries that its state needs next are gone.
    pub(crate) fn lack_entries(&mut self, core: &mut Core, now: Time) {
        tracing::info!(
            group = %self.group,
            core = %core.config.core,
            "the log has no more what this replica's state goes on with: it waits for its leader's state"
        );
        self.set_aside(core, now);
    }

    fn set_aside(&mut self, core: &mut Core, now: Time) {
        self.agreement.quarantine = Some(Box::new(Quarantine { healing: None, led_at: now }));
        self.agreement.healing.begin(now, core.config.election_timeout);
        self.raft.bar(true);
        self.refuse_all_requests(core);
        self.hand_over(core, now);
    }

    /// Takes the next step towards ending the quarantine: hands over, or asks the leader for its
    /// state.
    fn try_to_heal(&mut self, core: &mut Core, now: Time) {
        self.stand_in_if_leaderless(core, now);
        if self.is_leader() {
            return self.hand_over(core, now);
        }
        let waits = self.reception.is_active()
            || core.snapshots.is_writing(self.group)
            || self.agreement.quarantine.as_ref().is_some_and(|it| it.healing.is_some());
        let timeout = core.config.election_timeout;
        if waits {
            return self.agreement.healing.put_off(now, timeout);
        }
        if let Some(leader) = self.raft.leader()
            && self.agreement.healing.ask(now, timeout)
        {
            self.report_attempt(leader);
            self.send_state_message(core, leader, StateMessage::Wants);
        }
    }

    fn stand_in_if_leaderless(&mut self, core: &Core, now: Time) {
        let is_led = self.is_leader() || self.raft.leader().is_some_and(|it| core.peers.is_up(it));
        let Some(quarantine) = &mut self.agreement.quarantine else { return };
        let timeout = Micros(core.config.election_timeout.0 * STAND_IN_TIMEOUTS);
        if is_led {
            quarantine.led_at = now;
        } else if now.since(quarantine.led_at) >= timeout
            && !is_planted(PlantedBug::QuarantinedWithholdsLog)
        {
            self.raft.stand_in(now, &mut self.output);
        }
    }

    fn report_attempt(&self, leader: NodeId) {
        let (group, attempts) = (self.group, self.agreement.healing.attempts());
        if self.agreement.healing.needs_attention() {
            tracing::error!(
                %group,
                %leader,
                attempts,
                "this replica is still quarantined: it asks for the leader's state once more, and \
                 ever less often. Look for what keeps it from healing (no room on the disk, failing \
                 memory), or replace this node"
            );
        } else {
            tracing::warn!(%group, %leader, attempts, "a quarantined replica asks for the leader's state");
        }
    }

    /// Keeps the leader's state, now durable here, until it can replace the wrong one.
    pub(crate) fn heal_with(&mut self, meta: SnapshotMeta, install: Install) {
        if let Some(quarantine) = &mut self.agreement.quarantine {
            quarantine.healing = Some((meta, install));
        }
    }

    fn send_state_message(&self, core: &mut Core, to: NodeId, message: StateMessage) {
        let body = PeerBody::State(message);
        core.peers.send_body(to, self.group, self.raft.term(), &body);
    }
}

impl Comparisons {
    /// Adds the replica at `i` to the pending ones, if it has hashes to compare or is quarantined.
    pub(crate) fn note(&mut self, host: &mut Host, now: Time, i: usize) {
        let replica = &mut host.replicas[i];
        if !replica.agreement.compares && replica.has_to_compare() {
            replica.agreement.compares = true;
            self.pending.push(i);
            let due = now + host.core.config.election_timeout;
            self.due.get_or_insert(due);
        }
    }

    /// Once in an election timeout: has each pending replica ask its members, or go on healing.
    pub(crate) fn compare_states(&mut self, host: &mut Host, now: Time) {
        if self.due.is_none_or(|due| due > now) {
            return;
        }
        self.due = None;
        for i in std::mem::take(&mut self.pending) {
            let replica = host.touch(i);
            replica.agreement.compares = false;
            if host.replicas[i].compare(&mut host.core, now) {
                host.replicas[i].agreement.compares = true;
                self.pending.push(i);
            }
        }
        if !self.pending.is_empty() {
            self.due = Some(now + host.core.config.election_timeout);
        }
    }

    /// Has the groups led here compare with `node`, which has come up, perhaps with another state
    /// than before.
    pub(crate) fn compare_with(&mut self, host: &mut Host, now: Time, node: NodeId) {
        for i in 0..host.replicas.len() {
            let replica = &mut host.replicas[i];
            if replica.is_leader() && replica.raft.configuration().is_member(node) {
                replica.agreement.hashes.forget_question();
                self.note(host, now, i);
            }
        }
    }
}
