//! Performs a replica's output, as the documentation of `sunstar_raft` asks of a host.

use std::collections::VecDeque;

use sunstar_base::{Bytes, Index, Micros, NodeId, Term, Time, WallTime};
use sunstar_raft::{
    Doubt, Entry, HardState, Input, Message, MessageBody, Output, Raft, RoleKind, SnapshotMeta,
    WaitFor,
};

use super::disk::{Disk, Entries, position};
use super::events::{Event, Happening};
use super::server::Submissions;
use super::{Group, Special, laws};
use crate::scope::Turn;

/// With this seed the next three election timeouts are the shortest. Their lengths do not matter, since a replica may
/// campaign at any moment, and a generator that moved on would make every state a new one.
const SEED: u64 = 318_431;

const WALL: WallTime = WallTime(0);

/// A host that batches sends its messages once more than these wait, which bounds its states.
const KEPT_MESSAGES_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct Host {
    pub(super) raft: Raft,
    /// The state machine, which applies at once.
    pub(super) applied: Entries,
    /// The replica's log, from index 1.
    pub(super) log: Entries,
    pub(super) disk: Disk,
    /// The unfinished writes, oldest first.
    writes: VecDeque<Write>,
    /// The messages that `Special::Batches` keeps.
    outbox: Vec<Message>,
    /// The sender of the disk's snapshot, until `Special::Resets` has installed or refused it.
    received_from: Option<NodeId>,
    /// The commands of `Special::Serves`.
    submissions: Option<Submissions>,
    /// What the clock has moved by itself.
    clock: Time,
    life: u64,
    pub(super) has_lost_data: bool,
    /// How many commands the node has made up, so that each is unique.
    command_count: u64,
}

#[derive(Clone, Debug, Default)]
struct Write {
    /// The index after which the log begins anew.
    reset: Option<Index>,
    hard_state: Option<HardState>,
    entries: Entries,
    /// Whether `Disk::doubt` changes, and to what.
    doubt: Option<DoubtChange>,
    /// The messages that wait for this write.
    messages: Vec<Message>,
}

#[derive(Clone, Copy, Debug)]
struct DoubtChange(Option<Doubt>);

/// A host during one step.
struct Step<'a> {
    host: Host,
    group: &'a Group,
    turn: &'a mut Turn<Group>,
    inputs: VecDeque<Input>,
    /// Whether messages stay in the host's outbox.
    keeps_messages: bool,
}

impl Host {
    pub(super) fn new(group: &Group, node: NodeId) -> Self {
        let disk = Disk::new(group, node, None);
        Self {
            raft: (group.start)(Time(0), Group::config_of(node), disk.stored(), SEED).fork(SEED),
            applied: Entries::default(),
            log: Entries::default(),
            disk,
            writes: VecDeque::new(),
            outbox: Vec::new(),
            received_from: None,
            submissions: (group.special == Some((node.0, Special::Serves)))
                .then(|| Submissions::new(node, Term::ZERO)),
            clock: Time(0),
            life: 0,
            has_lost_data: false,
            command_count: 0,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.raft.config().node
    }

    pub(super) fn after(
        &self,
        group: &Group,
        happening: &Happening,
        turn: &mut Turn<Group>,
    ) -> Option<Self> {
        let host = Self {
            raft: self.raft.fork(SEED),
            applied: self.applied.clone(),
            log: self.log.clone(),
            disk: self.disk.clone(),
            writes: self.writes.clone(),
            outbox: self.outbox.clone(),
            submissions: self.submissions.clone(),
            ..*self
        };
        let keeps_messages = match happening {
            Happening::Propose => group.special == Some((self.id().0, Special::Batches)),
            Happening::Flush => false,
            _ => !self.outbox.is_empty(),
        };
        let mut step = Step { host, group, turn, inputs: VecDeque::new(), keeps_messages };
        step.begin(happening)?;
        while let Some(input) = step.inputs.pop_front() {
            step.call(|raft, now, output| raft.step(now, input, output));
        }
        let mut host = step.host;
        host.raft = host.raft.fork(SEED);
        host.disk.members = host.disk.members_after(group, &host.disk.log.0);
        laws::observe(group, self, &host, turn);
        Some(host)
    }
}

impl Step<'_> {
    fn begin(&mut self, happening: &Happening) -> Option<()> {
        use Happening as H;
        let (node, is_idle) = (self.host.id(), self.host.writes.is_empty());
        let committed = self.turn.history.committed.0.len() as u64;
        match happening {
            H::Message(message) => self.inputs.push_back(Input::Message(message.clone())),
            H::Snapshot { from, meta, entries } if self.resets() => {
                self.store_snapshot(*from, meta, entries)?;
            }
            H::Install => self.install_stored_snapshot()?,
            H::Flush if !self.host.outbox.is_empty() => self.call(|_, _, _| {}),
            H::Snapshot { from, meta, entries } if is_idle => {
                self.receive_snapshot(*from, meta, entries);
            }
            &H::VouchedRead { from, term, committed } => {
                let index = self.host.raft.vouched_read_index(from, term)?;
                laws::answer_read(&self.host, "a vouched read", committed, index, self.turn);
            }
            &H::Appended { life, term, index } if life == self.host.life => {
                self.inputs.push_back(Input::Appended { term, index });
            }
            H::Sync if !is_idle => self.finish_write(),
            H::Crash => self.restart(),
            H::Damage if self.host.disk.log.0.len() > position(self.host.disk.snapshot.index) => {
                self.host.disk.log.0.pop();
                self.host.disk.doubt.get_or_insert(Doubt::Entries);
                self.restart();
            }
            H::Wipe => {
                self.host.disk = Disk::new(self.group, node, Some(Doubt::Blank));
                self.restart();
            }
            H::Timeout => {
                let deadline = Some(self.host.raft.deadline()).filter(|it| it.0 < u64::MAX)?;
                if self.group.clock_rates.is_empty() {
                    self.host.clock = self.host.clock.max(deadline);
                }
                (deadline <= self.now()).then(|| self.inputs.push_back(Input::Tick))?;
            }
            H::TimePasses => self.turn.history.time += 1,
            H::Campaign => self.inputs.push_back(Input::Campaign),
            H::Propose => {
                let (_, command) = self.new_command();
                self.call(|raft, now, output| raft.propose(now, WALL, command, output)).ok()?;
            }
            H::Submit if self.host.submissions.is_some() => {
                let (_, command) = self.new_command();
                self.attempt(&command)?;
            }
            H::Resubmit => {
                let command = self.host.submissions.as_mut()?.take_unsent()?;
                self.attempt(&command)?;
            }
            H::Submit => {
                let (number, command) = self.new_command();
                self.call(|raft, now, output| {
                    raft.submit(now, WALL, command, WaitFor::Applied, number, output);
                });
            }
            // A read's context is the last entry that it must see.
            H::Read => {
                if self.host.raft.holds_lease(self.now()) {
                    self.turn.notes.push(format!("{node} reads under its lease"));
                }
                self.call(|raft, now, output| raft.read(now, committed, output)).ok()?;
            }
            H::ForwardRead => {
                let (leader, term) = (self.host.raft.leader()?, self.host.raft.vouch()?);
                self.send(leader, H::VouchedRead { from: node, term, committed });
            }
            &H::Transfer(to) => {
                self.call(|raft, now, output| raft.transfer(now, to, output)).ok()?;
            }
            H::Change(target) => {
                self.call(|raft, now, output| raft.reconfigure(now, WALL, target, output)).ok()?;
            }
            H::Stage(target) => {
                self.call(|raft, now, output| raft.change_members(now, WALL, target, output))
                    .ok()?;
            }
            H::Compact if is_idle && self.host.received_from.is_none() => self.compact()?,
            &H::SnapshotFails(to) => self.inputs.push_back(Input::SnapshotFailed { to }),
            &H::Reset(peer) => self.inputs.push_back(Input::PeerReset { peer }),
            H::Snapshot { .. }
            | H::Appended { .. }
            | H::Sync
            | H::Flush
            | H::Damage
            | H::Compact => {
                return None;
            }
        }
        Some(())
    }

    fn now(&self) -> Time {
        let rate = self.group.clock_rates.get(position(Index(self.host.id().0 - 1)));
        self.host.clock + Micros(rate.unwrap_or(&0) * self.turn.history.time)
    }

    fn new_command(&mut self) -> (u64, Bytes) {
        self.host.command_count += 1;
        (self.host.command_count, command(self.host.id(), self.host.command_count))
    }

    fn attempt(&mut self, command: &[u8]) -> Option<()> {
        let Host { raft, submissions, .. } = &mut self.host;
        raft.leader()?;
        let (number, payload) = submissions.as_mut()?.begin(command, raft.term());
        self.call(|raft, now, output| {
            raft.submit(now, WALL, payload, WaitFor::Committed, number, output);
        });
        Some(())
    }

    fn restart(&mut self) {
        let (now, host) = (self.now(), &mut self.host);
        host.life += 1;
        host.has_lost_data |= host.disk.doubt.is_some();
        host.writes.clear();
        host.outbox.clear();
        (host.received_from, host.disk.outdated) = (None, None);
        host.applied.0 = host.disk.covered();
        let fresh = Submissions::new(host.id(), host.disk.snapshot.term);
        host.submissions = host.submissions.take().map(|_| fresh);
        let (config, stored) = (Group::config_of(host.id()), host.disk.stored());
        host.raft = (self.group.start)(now, config, stored, SEED + host.life).fork(SEED);
        // A replica in doubt asks its peers at its first tick.
        self.call(|raft, now, output| raft.step(now, Input::Tick, output));
    }

    fn compact(&mut self) -> Option<()> {
        let Host { raft, applied, disk, .. } = &mut self.host;
        let last = applied.0.last().filter(|it| it.index > disk.snapshot.index)?;
        let configuration = raft.configuration_at(last.index).clone();
        let Entry { index, term, timestamp, .. } = *last;
        let snapshot = SnapshotMeta { index, term, timestamp, configuration };
        disk.save_snapshot(snapshot.clone(), &applied.0);
        self.inputs.push_back(Input::Compacted { snapshot, keep_from: last.index.next() });
        Some(())
    }

    fn receive_snapshot(&mut self, from: NodeId, meta: &SnapshotMeta, entries: &[Entry]) {
        if self.wants_snapshot(from, meta) {
            self.host.disk.save_snapshot(meta.clone(), entries);
            self.host.disk.outdated = None;
            self.install_snapshot(from);
        }
    }

    fn store_snapshot(
        &mut self,
        from: NodeId,
        meta: &SnapshotMeta,
        entries: &[Entry],
    ) -> Option<()> {
        self.host.received_from.is_none().then_some(())?;
        if self.wants_snapshot(from, meta) {
            self.host.disk.save_snapshot(meta.clone(), entries);
            self.host.received_from = Some(from);
        }
        Some(())
    }

    fn install_stored_snapshot(&mut self) -> Option<()> {
        let (from, meta) = (self.host.received_from.take()?, self.host.disk.snapshot.clone());
        if self.wants_snapshot(from, &meta) {
            self.write(Write { reset: Some(meta.index), ..Write::default() });
            self.install_snapshot(from);
        }
        Some(())
    }

    /// Refuses the snapshot if the replica does not want it.
    fn wants_snapshot(&mut self, from: NodeId, meta: &SnapshotMeta) -> bool {
        let (node, was_wanted) = (self.host.id(), self.host.raft.wants_snapshot(meta.index));
        if self.resets() {
            self.call(|raft, _, output| raft.snapshot_offered(meta.index, meta.term, output));
        }
        let is_wanted = self.host.raft.wants_snapshot(meta.index);
        if !is_wanted {
            let reason = if was_wanted { ", which its log has" } else { "" };
            self.turn.notes.push(format!("{node} refuses a snapshot{reason}"));
            self.inputs.push_back(Input::SnapshotRefused { from });
        }
        is_wanted
    }

    /// Loads the disk's snapshot.
    fn install_snapshot(&mut self, from: NodeId) {
        let (node, Host { disk, applied, submissions, .. }) = (self.host.id(), &mut self.host);
        let (entries, snapshot) = (disk.covered(), disk.snapshot.clone());
        assert!(entries.len() >= applied.0.len(), "{node} takes back what it has applied");
        applied.0 = entries;
        if let Some(submissions) = submissions {
            submissions.install(&snapshot);
        }
        self.turn.notes.push(format!("{node} installs a snapshot"));
        self.inputs.push_back(Input::SnapshotInstalled { from, snapshot });
    }

    /// Calls the replica, and performs its output.
    fn call<T>(&mut self, work: impl FnOnce(&mut Raft, Time, &mut Output) -> T) -> T {
        let (now, mut output) = (self.now(), Output::default());
        output.messages = std::mem::take(&mut self.host.outbox);
        let result = work(&mut self.host.raft, now, &mut output);
        for forwarded in std::mem::take(&mut output.forwarded) {
            self.host.raft.accept(now, WALL, forwarded, &mut output);
        }
        self.host.raft.check_invariants();
        self.apply(output.committed.clone());
        if let Some(submissions) = &mut self.host.submissions {
            let (outcomes, applied) = (std::mem::take(&mut output.outcomes), &self.host.applied.0);
            submissions.handle(&outcomes, &output.committed, applied, &mut self.turn.notes);
        }
        self.send_or_keep(output.messages);
        if self.resets() {
            self.write(Write { hard_state: output.hard_state.take(), ..Write::default() });
            for entry in output.entries.drain(..) {
                self.write(Write { entries: Entries(vec![entry]), ..Write::default() });
            }
        }
        let noticed = self.host.raft.take_noticed_loss().map(Some);
        self.write(Write {
            reset: None,
            hard_state: output.hard_state,
            entries: Entries(output.entries),
            doubt: noticed.or(output.doubt_ended.then_some(None)).map(DoubtChange),
            messages: output.messages_after_durable,
        });
        for read in output.reads {
            laws::answer_read(&self.host, "a read", read.context, read.index, self.turn);
        }
        for (number, outcome) in output.outcomes {
            laws::report(&self.host, command(self.host.id(), number), outcome, self.turn);
        }
        for request in output.snapshots {
            let (from, meta) = (self.host.id(), self.host.raft.place_for(request.to));
            let entries = self.host.applied.0[..position(meta.index)].to_vec();
            self.send(request.to, Happening::Snapshot { from, meta, entries });
        }
        result
    }

    fn send_or_keep(&mut self, messages: Vec<Message>) {
        let is_batch = |it: &Message| matches!(&it.body, MessageBody::Append { entries, .. } if entries.len() > 1);
        if !self.keeps_messages || messages.len() > KEPT_MESSAGES_MAX {
            return messages.into_iter().for_each(|it| self.send(it.to, Happening::Message(it)));
        }
        if messages.iter().any(is_batch) {
            self.turn.notes.push(format!("{} joins appends", self.host.id()));
        }
        self.host.outbox = messages;
    }

    fn apply(&mut self, entries: Vec<Entry>) {
        let Host { raft, applied, log, .. } = &mut self.host;
        self.inputs.extend(entries.last().map(|it| Input::Applied { index: it.index }));
        for entry in entries {
            assert_eq!(
                position(entry.index),
                applied.0.len() + 1,
                "entries are applied out of order"
            );
            applied.0.push(entry);
        }
        let compacted = raft.first_index().previous();
        let kept = raft.entries_between(compacted, raft.last_index()).expect("they are in memory");
        log.0 = applied.0[..position(compacted)].iter().chain(kept).cloned().collect();
    }

    fn write(&mut self, write: Write) {
        let is_empty = write.reset.is_none()
            && write.hard_state.is_none()
            && write.entries.0.is_empty()
            && write.doubt.is_none();
        if let Some(last) = self.host.writes.back_mut().filter(|_| is_empty) {
            last.messages.extend(write.messages);
            last.messages.sort_by_cached_key(|it| format!("{it:?}"));
            return last.messages.dedup();
        }
        self.host.writes.push_back(write);
        if is_empty || !self.has_slow_disk() {
            self.finish_write();
        }
    }

    fn finish_write(&mut self) {
        let Write { reset, hard_state, entries, doubt, messages } =
            self.host.writes.pop_front().expect("a write is unfinished");
        let (node, life, disk) = (self.host.id(), self.host.life, &mut self.host.disk);
        if let Some(index) = reset {
            disk.reset(index);
        }
        disk.hard_state = hard_state.unwrap_or(disk.hard_state);
        disk.doubt = doubt.map_or(disk.doubt, |it| it.0);
        if let (Some(first), Some(&Entry { term, index, .. })) =
            (entries.0.first(), entries.0.last())
        {
            disk.append(first.index, entries.0);
            self.inputs.push_back(Input::Appended { term, index });
            if self.has_slow_disk() {
                self.send(node, Happening::Appended { life, term, index });
            }
        }
        for message in messages {
            if message.to == node {
                self.inputs.push_back(Input::Message(message));
            } else {
                self.send(message.to, Happening::Message(message));
            }
        }
    }

    fn resets(&self) -> bool {
        self.group.special == Some((self.host.id().0, Special::Resets))
    }

    fn has_slow_disk(&self) -> bool {
        self.group.slow_disks.contains(&self.host.id().0)
    }

    fn send(&mut self, node: NodeId, happening: Happening) {
        if let Happening::Message(message) = &happening {
            laws::send(&self.host, message);
        }
        self.turn.sent.push(Event { node, happening });
    }
}

fn command(node: NodeId, number: u64) -> Bytes {
    Bytes::copy_of(format!("{node}.{number}").as_bytes())
}

pub(super) fn leads(host: &Host) -> bool {
    host.raft.role() == RoleKind::Leader
}
