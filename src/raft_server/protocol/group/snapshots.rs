//! When a replica takes a snapshot, and what a durable one does to its lanes.
//!
//! A snapshot is of the whole group, at one cut of all lanes. Only one is written at a time, taken here or fetched, and
//! none is older than the last. A lane forgets or skips entries only once the stored snapshot covers them.

use sunstar_base::Index;
use sunstar_merge::Cut;
use sunstar_raft::Input;

use super::desk::Desk;
use super::lane::{Lane, place_of};
use super::replica::Replica;
use super::state::snapshots::{Writing, log_share};
use crate::api::error::Reason;
use crate::parts::Record;
use crate::protocol::calls::Done;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::image::{Contents, Header, Image};
use crate::protocol::jobs::{Job, Report};
use crate::protocol::machine::Sink;

impl Replica {
    pub(super) fn want_snapshot(&mut self, done: Done<()>) {
        self.snapshots.waiters.push((self.merge.index(), done));
    }

    pub(super) fn tend_snapshots(&mut self, context: &mut Context, desk: &mut Desk) {
        self.tend_transfers(context, desk);
        let snapshots = &mut self.snapshots;
        let stored = snapshots.stored.header.cut.index;
        for (_, done) in snapshots.waiters.extract_if(.., |(index, _)| *index <= stored) {
            done(Ok(()));
        }
        let is_due = snapshots.is_due(context) && context.now >= snapshots.retry_at;
        if matches!(snapshots.writing, Writing::Nothing)
            && (is_due || !snapshots.waiters.is_empty())
            && !self.applying.is_within_entry()
        {
            snapshots.idle_at = NEVER;
            snapshots.writing = Writing::Saving(snapshots.log_bytes);
            let contents = self.machine.stored().map_or(Contents::PLAIN, |_| Contents::InMachine);
            let (header, records) =
                (Header { contents, ..self.header() }, self.machine.checkpoint());
            desk.begin_job(context, |wanted| Job::Save(Box::new(header), records, wanted));
        }
    }

    /// The header for the records of the present state.
    pub(super) fn header(&self) -> Header {
        assert!(self.has_whole_state(), "the cut would not be that of the state");
        let (charter, roster, commands) =
            (self.charter.clone(), self.roster.clone(), self.commands);
        let ahead = self.machine.stored().map_or(0, |stored| stored - commands);
        Header {
            charter,
            roster,
            commands,
            cut: self.merge.cut(),
            contents: Contents::Records { ahead },
        }
    }

    /// Whether a snapshot can be taken now.
    pub(super) fn has_whole_state(&self) -> bool {
        !self.applying.is_within_entry() && !self.is_loading()
    }

    /// Whether a machine on disk is about to be replaced. It gets no commands, because its successor could lack them.
    pub(super) fn is_loading(&self) -> bool {
        matches!(&self.snapshots.writing, Writing::Fetching(it) if it.is_whole)
            && self.machine.stored().is_some()
    }

    pub(super) fn report(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        report: Report,
    ) -> Result<(), Reason> {
        let written = match report {
            Report::Save(saved) => saved.map(|image| (image, None)),
            Report::Receive(received) => received.map(|(image, machine)| (image, Some(machine))),
            Report::Send(Ok(()) | Err(Reason::Stopped)) | Report::Export => return Ok(()),
            Report::Send(Err(reason)) => {
                tracing::error!(node = %context.node(), group = %self.id, "replacing the snapshot: {reason}");
                self.snapshots.is_unreadable = true;
                self.snapshots.counts.failed += 1;
                return Ok(());
            }
            Report::Spill(at, spill) => {
                self.spilled(context, at, spill);
                return Ok(());
            }
            Report::Recall(at, request, entries) => {
                self.recalled(context, at, request, entries);
                return Ok(());
            }
            Report::Load(_) | Report::Remove(_) => unreachable!("a replica asks for neither"),
        };
        let writing = std::mem::replace(&mut self.snapshots.writing, Writing::Nothing);
        match written {
            Ok((image, machine)) => {
                if let Writing::Saving(covered) = writing {
                    self.snapshots.log_bytes -= covered;
                    self.snapshots.counts.taken += 1;
                }
                self.adopt(context, desk, image, machine);
            }
            Err(Reason::Stopped) => {}
            // The logs still have everything, so a full disk need not end the server here.
            Err(reason @ Reason::Storage(_)) => {
                tracing::error!(node = %context.node(), group = %self.id, "no snapshot: {reason}");
                self.snapshots.retry_at = context.after_timeouts(10);
                self.snapshots.counts.failed += 1;
                self.snapshots.fail_waiters(&reason);
            }
            Err(reason) => return Err(reason),
        }
        Ok(())
    }

    /// A snapshot is durable. `machine` is its state, if it came from another member.
    fn adopt(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        image: Image,
        machine: Option<Box<dyn Sink>>,
    ) {
        self.perform(context, desk);
        let header = &image.header;
        if let Some(machine) = machine
            && self.merge.install(header.cut.clone())
        {
            tracing::info!(node = %context.node(), group = %self.id, bytes = image.bytes, "installed a snapshot");
            machine.install();
            self.snapshots.counts.installed += 1;
            self.applying.close(&Reason::SnapshotInstalled);
            (self.commands, self.roster) = (header.commands, header.roster.clone());
            self.snapshots.log_bytes = 0;
            for lane in &mut self.lanes {
                lane.merged = place_of(&self.charter, &header.cut.lanes[&lane.log]).configuration;
            }
            self.roster_changed(context);
            desk.commands.snapshot_installed();
        }
        let previous = std::mem::replace(&mut self.snapshots.stored, image).header.cut;
        self.snapshots.is_unreadable = false;
        for at in 0..self.lanes.len() {
            if !self.skip_to_snapshot(context, at) {
                self.compact(context, desk, at, &previous);
            }
        }
    }

    /// Lets a lane that has committed less than the stored snapshot covers go on after it. Returns whether it did. The
    /// lane's output must be empty.
    pub(super) fn skip_to_snapshot(&mut self, context: &mut Context, at: usize) -> bool {
        let lane = &mut self.lanes[at];
        let snapshot = place_of(&self.charter, &self.snapshots.stored.header.cut.lanes[&lane.log]);
        let (index, term) = (snapshot.index, snapshot.term);
        if !lane.raft.wants_snapshot(index) {
            return false;
        }
        assert!(lane.output.is_empty(), "Raft would take back entries that are not staged yet");
        lane.committed_term = term;
        let follows = lane.raft.term_at(index) == Some(term);
        let members = snapshot.configuration.voters.iter().copied();
        let anybody =
            members.chain(lane.raft.configuration().members()).find(|&it| it != context.node());
        let from = lane.raft.leader().or(anybody).unwrap_or(context.node());
        lane.step(context, Input::SnapshotInstalled { from, snapshot });
        // The entries that Raft keeps are stored already. A reset would lose them if only part of the write survived.
        lane.output.entries.clear();
        context.journal.stage(
            lane.log,
            if follows { Record::Trim(index) } else { Record::Reset { index, term } },
        );
        self.steering.unsettle();
        true
    }

    fn compact(&mut self, context: &mut Context, desk: &mut Desk, at: usize, previous: &Cut) {
        let lane = &self.lanes[at];
        let snapshot = place_of(&self.charter, &self.snapshots.stored.header.cut.lanes[&lane.log]);
        // A leader cannot skip. It has been replaced, and will be offered a snapshot once it knows.
        if snapshot.index > lane.raft.applied_index() {
            return;
        }
        let followers = lane.raft.configuration().members().filter(|&it| self.reaches(context, it));
        let slowest = followers.filter_map(|node| lane.raft.match_index(node)).min();
        // A follower that lags may still need what came after the previous snapshot, or after the one that it fetches.
        let lagging = slowest.map(|index| index.max(previous.lanes[&lane.log].index));
        let fetching = self.kept_after(context, lane);
        let is_on_disk = self.machine.stored().is_some();
        // The next transfer may begin at the snapshot's last entry, which a spill then needs.
        let last_freed = Index(snapshot.index.0.saturating_sub(is_on_disk.into()));
        let trailing = trailing_after(lane, snapshot.index, log_share(context) / 4).min(last_freed);
        let keep_from = fetching.into_iter().chain(lagging).fold(trailing, Index::min).next();
        context.journal.stage(lane.log, Record::Trim(snapshot.index));
        self.lanes[at].step(context, Input::Compacted { snapshot, keep_from });
        if is_on_disk && fetching.is_some() {
            self.spill(context, desk, at, trailing);
        }
    }
}

/// The place after which about `bytes` of entries lead up to `index`. They stay in memory, so that a follower that is a
/// little behind needs no snapshot.
fn trailing_after(lane: &Lane, mut index: Index, mut bytes: u64) -> Index {
    while let Some(left) = lane.raft.entry(index).and_then(|it| bytes.checked_sub(it.cost() as u64))
    {
        (index, bytes) = (index.previous(), left);
    }
    index
}
