//! One server's lifecycle: it loads or discovers its group, runs a replica, and stops.
//!
//! ```text
//!   Loading ──empty──▶ Discovering ─found─▶ Initializing ─durable▶ Running ──stop, failure──▶ Stopping
//!      └──────────────────────stored─────────────────────────────────▲
//! ```
//! Commands and reads are accepted in every stage before the last, and wait for the replica.

mod admission;
mod applying;
mod attempts;
mod batch_delay;
mod commands;
mod deletion;
mod exporting;
mod fetching;
mod first_election;
mod importing;
mod lane;
mod leaders;
mod machine_check;
mod membership;
mod pending_work;
mod proposing;
mod reads;
mod replica;
mod salvage;
mod seeker;
mod snapshots;
mod state;
mod status;
mod subscriber;
mod time;
mod trail;
mod transfers;

use std::cell::OnceCell;
use std::rc::Rc;

use sunstar_base::{GroupId, Index, NodeId, Term, Time};

use self::commands::{CommandQueue, PendingReply};
use self::deletion::Deletion;
pub(super) use self::importing::Importer;
use self::pending_work::Backlog;
use self::reads::PendingReads;
use self::replica::Replica;
use self::seeker::{GroupDiscovery, InitialReplicaState};
use self::subscriber::GroupEventSubscriber;
use super::calls::GroupRequest::{self, AwaitReady, Export, ReadBarrier, TakeSnapshot};
use super::calls::{Callback, StartServerRequest, stop_reason_to_result};
use super::context::Context;
use super::deadline::NEVER;
use super::frame::{HostMsg, SenderInfo};
use super::jobs::{JobResult, LoadedGroup};
use super::journal::PostWriteAction::{self, LanePersisted, ReportLogFlushed};
use super::machine::Machine;
use super::payload::PayloadBuf;
use super::peers::PeerEvent;
use super::roster::MembershipChange;
use crate::api::config::{Bootstrap, COMMAND_BYTES_MAX};
use crate::api::error::{ConfigError, Error, Reason};
use crate::api::members::{Address, Members};
use crate::api::metrics::Metrics;
use crate::api::status::{Phase, Status};

pub(super) struct Group {
    stage: Stage,
    backlog: Backlog,
    /// The deadline for handing over leadership and finishing requests. Set once a stop is requested.
    stop_deadline: Option<Time>,
    stop_waiters: Vec<Callback<()>>,
    event_subscribers: Vec<GroupEventSubscriber>,
    stop_reason: Rc<OnceCell<Reason>>,
    /// The deadline that is registered for this group in the host's timer heap.
    pub timer_deadline: Time,
    /// When a server that has stopped waits no longer for its state machine's snapshots, which may take hours.
    pub abandons_snapshots_at: Time,
}

enum Stage {
    /// The group's snapshot and logs are being read from the storage.
    Loading { machine: Rc<dyn Machine>, discovery: GroupDiscovery, on_started: Callback<()> },
    /// The storage has no replica, so the server looks for the group on other hosts, or waits to create it.
    Discovering { machine: Rc<dyn Machine>, discovery: GroupDiscovery },
    /// A new member's empty logs and first snapshot are being stored.
    Initializing { machine: Rc<dyn Machine>, initial_state: Box<InitialReplicaState> },
    /// The server's replica takes part in the group.
    Running(Box<Replica>),
    /// No server runs, and the group's data is being removed.
    Deleting(Deletion),
    /// No server runs, and exported state is being imported as the group's data.
    Importing(Box<Importer>),
    /// No server runs, and the stored snapshot and logs are replayed into a state machine to salvage the data.
    Salvaging(Rc<dyn Machine>),
    /// The server waits for its jobs and log writes, so that the group's next server finds the storage idle.
    Stopping(Reason),
}

impl Stage {
    fn replica(&self) -> Option<&Replica> {
        if let Self::Running(replica) = self { Some(replica) } else { None }
    }
}

impl Group {
    pub(super) fn start(
        context: &mut Context,
        start: StartServerRequest,
        hint: Option<Address>,
        on_started: Callback<()>,
    ) -> Self {
        let StartServerRequest { config, machine, stop_reason } = start;
        let discovery = GroupDiscovery::new(config.bootstrap, hint);
        let stage = Stage::Loading { machine: machine.clone(), discovery, on_started };
        let mut group = Self::new(context, config.group, stage, stop_reason);
        group.backlog.start_loading_group(context, Some(machine));
        group
    }

    pub(super) fn delete(
        context: &mut Context,
        id: GroupId,
        keeps_tombstone: bool,
        done: Callback<()>,
    ) -> Self {
        Self::start_admin(context, id, Stage::Deleting(Deletion { keeps_tombstone }), done)
    }

    pub(super) fn salvage(
        context: &mut Context,
        id: GroupId,
        machine: Rc<dyn Machine>,
        done: Callback<()>,
    ) -> Self {
        Self::start_admin(context, id, Stage::Salvaging(machine), done)
    }

    pub(super) fn import(
        context: &mut Context,
        id: GroupId,
        importing: Importer,
        done: Callback<()>,
    ) -> Self {
        Self::start_admin(context, id, Stage::Importing(Box::new(importing)), done)
    }

    /// Starts deleting, importing or salvaging a stopped group, beginning with loading its stored data.
    fn start_admin(context: &mut Context, id: GroupId, stage: Stage, done: Callback<()>) -> Self {
        let machine =
            if let Stage::Salvaging(machine) = &stage { Some(machine.clone()) } else { None };
        let mut group = Self::new(context, id, stage, Rc::default());
        group.backlog.start_loading_group(context, machine);
        group.stop_waiters.push(done);
        group
    }

    fn new(
        context: &mut Context,
        id: GroupId,
        stage: Stage,
        stop_reason: Rc<OnceCell<Reason>>,
    ) -> Self {
        let (commands, reads) =
            (CommandQueue::new(context.random.u64(..)), PendingReads::default());
        let backlog =
            Backlog { id, commands, reads, io_in_flight: 0, job_cancel_guard: Rc::default() };
        Self {
            stage,
            backlog,
            stop_deadline: None,
            stop_waiters: Vec::new(),
            event_subscribers: Vec::new(),
            stop_reason,
            timer_deadline: NEVER,
            abandons_snapshots_at: NEVER,
        }
    }

    pub(super) fn handle_call(&mut self, context: &mut Context, call: GroupRequest, bytes: &[u8]) {
        if let Err(reason) = self.admit_call(context, &call) {
            return call.fail(Error::Rejected(reason));
        }
        let Backlog { commands, reads, .. } = &mut self.backlog;
        match call {
            GroupRequest::Submit(command, done) => {
                commands.push(context, &bytes[command], PendingReply::AwaitsOutput(done));
            }
            GroupRequest::Enqueue(command, done) => {
                commands.push(context, &bytes[command], PendingReply::WhenOrdered(done));
            }
            GroupRequest::Reconfigure(change, expected, done) => {
                let payload = PayloadBuf::from_change(&change, expected.as_deref());
                commands.push_membership_change(context, payload, done);
            }
            Export(export) => match &mut self.stage {
                Stage::Running(replica) => replica.snapshots.pending_exports.push(export),
                _ => (export.on_done)(Err(Error::Rejected(Reason::NothingStored))),
            },
            GroupRequest::Metrics(done) => {
                let pending_bytes = (commands.bytes() + reads.bytes()) as u64;
                let own = self.stage.replica().map_or_default(|it| it.metrics(context));
                done(Ok(Metrics { pending_bytes, host: context.metrics(), ..own }));
            }
            GroupRequest::Subscribe(events) => {
                self.event_subscribers.push(GroupEventSubscriber::new(events));
            }
            ReadBarrier(done) => reads.push(context.request_deadline(), done),
            AwaitReady(done) => reads.push(NEVER, done),
            TakeSnapshot(done) => match &mut self.stage {
                Stage::Running(replica) => replica.request_snapshot(done),
                _ => done(Err(Error::Rejected(Reason::NotFound))),
            },
            GroupRequest::Status(done) => done(Ok(self.status(context))),
            GroupRequest::AwaitStop(done) => self.stop_waiters.push(done),
            GroupRequest::Stop(done) => {
                self.stop_waiters.push(done);
                self.begin_stop(context);
            }
        }
    }

    fn admit_call(&self, context: &Context, call: &GroupRequest) -> Result<(), Reason> {
        let bytes = match call {
            GroupRequest::Status(_)
            | GroupRequest::Metrics(_)
            | GroupRequest::Subscribe(_)
            | GroupRequest::AwaitStop(_)
            | GroupRequest::Stop(_) => return Ok(()),
            GroupRequest::Submit(command, _) | GroupRequest::Enqueue(command, _) => command.len(),
            GroupRequest::Reconfigure(change, expected, _) => {
                let addresses = change.addresses();
                let forms = addresses.into_iter().try_for_each(|(_, it)| context.check_address(it));
                let condition = expected.as_deref().map_or(Ok(()), Members::check);
                change.check().and(forms).and(condition).map(|()| 0).map_err(Reason::Config)?
            }
            ReadBarrier(_) | AwaitReady(_) | TakeSnapshot(_) | Export(_) => 0,
        };
        match (&self.stage, call) {
            (Stage::Stopping(reason), _) => return Err(reason.clone()),
            _ if self.stop_deadline.is_some() => return Err(Reason::Stopped),
            (Stage::Running(_), TakeSnapshot(_) | Export(_)) => {}
            (Stage::Running(replica), _) if replica.membership_state.is_removed => {
                return Err(Reason::NotAMember);
            }
            (Stage::Running(replica), GroupRequest::Reconfigure(change, ..))
                if let MembershipChange::SetLeader(_, node) = **change =>
            {
                replica.check_may_lead(context, node)?;
            }
            _ => {}
        }
        if bytes > COMMAND_BYTES_MAX {
            return Err(Reason::TooLarge { bytes, max: COMMAND_BYTES_MAX });
        }
        // An empty queue admits any size. Otherwise a command larger than the limit could never be admitted.
        let pending = self.backlog.commands.bytes() + self.backlog.reads.bytes();
        let fits = pending == 0 || pending + bytes <= context.config.pending_bytes_max;
        if fits { Ok(()) } else { Err(Reason::Overloaded) }
    }

    /// Starts a graceful stop.
    pub(super) fn begin_stop(&mut self, context: &mut Context) {
        self.stop_deadline.get_or_insert(context.after_election_timeouts(1));
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        sender: &SenderInfo<'_>,
        message: HostMsg<'_>,
    ) {
        let result = match &mut self.stage {
            Stage::Running(replica) => replica.receive(context, &mut self.backlog, sender, message),
            Stage::Discovering { discovery, .. } => {
                discovery.receive(context, self.backlog.id, sender, message)
            }
            // Drop the message in other stages. The sender retransmits important ones.
            _ => Ok(()),
        };
        self.stop_on_error(context, result);
    }

    pub(super) fn on_peer_event(&mut self, context: &mut Context, event: PeerEvent) {
        if let Stage::Running(replica) = &mut self.stage {
            replica.on_peer_event(context, event);
        }
    }

    /// Returns the members with which this server would create the group, if it is not a member yet.
    pub(super) fn founders(&self) -> Option<&Members> {
        let (Stage::Loading { discovery, .. } | Stage::Discovering { discovery, .. }) = &self.stage
        else {
            return None;
        };
        if let Bootstrap::Create(founding) = discovery.bootstrap() {
            Some(&founding.members)
        } else {
            None
        }
    }

    /// Returns the members that this server currently communicates with.
    pub(super) fn members(&self) -> Option<&Members> {
        match &self.stage {
            Stage::Discovering { .. } => self.founders(),
            Stage::Initializing { initial_state, .. } => {
                let description = initial_state.group_info.as_ref();
                Some(&description.map_or(&initial_state.header.roster, |it| &it.roster).members)
            }
            Stage::Running(replica) if !replica.membership_state.is_removed => {
                Some(&replica.newest_roster().members)
            }
            _ => None,
        }
    }

    pub(super) fn for_each_peer(&self, visit: impl FnMut(NodeId)) {
        if let Stage::Running(replica) = &self.stage {
            replica.peers().for_each(visit);
        }
    }

    /// Runs an action that was waiting for log records to become durable.
    pub(super) fn on_log_written(&mut self, context: &mut Context, action: PostWriteAction) {
        self.backlog.io_in_flight -= usize::from(matches!(action, ReportLogFlushed));
        match (&mut self.stage, action) {
            (Stage::Running(replica), LanePersisted { lane, messages, last_entry }) => {
                replica.on_log_written(context, lane, messages, last_entry);
            }
            (Stage::Initializing { initial_state, .. }, ReportLogFlushed) => {
                self.backlog.save_header_only_snapshot(context, initial_state.header.clone());
            }
            (Stage::Deleting(deletion), ReportLogFlushed) => {
                let result = deletion.after_logs_removed(context, &mut self.backlog);
                self.stop_on_error(context, result);
            }
            (Stage::Importing(importing), ReportLogFlushed) => {
                importing.start_snapshot_import(context, &mut self.backlog);
            }
            _ => {}
        }
    }

    pub(super) fn job_completed(&mut self, context: &mut Context, report: JobResult) {
        self.backlog.io_in_flight -= 1;
        context.transfers.remove_finished(self.backlog.id, &report);
        let work = &mut self.backlog;
        let result = match (&mut self.stage, report) {
            (Stage::Running(replica), report) => replica.on_job_done(context, work, report),
            (Stage::Loading { .. }, JobResult::LoadGroup(loaded)) => {
                loaded.and_then(|loaded| self.on_loaded(context, loaded))
            }
            (Stage::Initializing { machine, initial_state }, JobResult::SaveSnapshot(saved)) => {
                let (machine, logs) = (machine.clone(), initial_state.new_empty_raft_logs());
                let description = initial_state.group_info.take();
                let replica =
                    saved.and_then(|it| Replica::new(context, machine, (it, logs, Vec::new())));
                replica.map(|mut replica| {
                    if let Some(description) = description {
                        replica.adopt_newer_peer_group_info(context, description);
                    }
                    self.stage = Stage::Running(Box::new(replica));
                })
            }
            (Stage::Salvaging(machine), JobResult::LoadGroup(loaded)) => {
                loaded.and_then(|loaded| {
                    let (snapshot, logs, _) =
                        loaded.filter(|it| !it.0.is_tombstone()).ok_or(Reason::NothingStored)?;
                    salvage::replay_logs(&**machine, &snapshot.header, logs)
                        .and(Err(Reason::Stopped))
                })
            }
            (Stage::Deleting(deletion), report) => deletion.on_job_done(context, work, report),
            (Stage::Importing(importing), report) => importing.job_completed(context, work, report),
            _ => Ok(()),
        };
        self.stop_on_error(context, result);
    }

    fn on_loaded(
        &mut self,
        context: &mut Context,
        mut loaded: Option<LoadedGroup>,
    ) -> Result<(), Reason> {
        let Stage::Loading { machine, discovery, .. } = &self.stage else { return Ok(()) };
        let (machine, mut discovery) = (machine.clone(), discovery.clone());
        let tombstone = loaded.take_if(|it| it.0.is_tombstone()).map(|it| it.0.header);
        if tombstone.is_some() {
            // Remove leftover logs, because a deletion or an import may have been interrupted.
            self.backlog.stage_raft_log_removal(context);
        }
        let next = if let Some(loaded) = loaded {
            let founded = loaded.0.header.founding_record.config.lanes;
            if let Bootstrap::Create(founding) = discovery.bootstrap()
                && founding.lanes != founded
            {
                let asked = founding.lanes;
                return Err(Reason::Config(ConfigError::LanesDiffer { founded, asked }));
            }
            let mut replica = Replica::new(context, machine, loaded)?;
            replica.address_hints = discovery.bootstrap().contact_addresses();
            Stage::Running(Box::new(replica))
        } else {
            // With no log, an on-disk state machine must be empty. Otherwise it would take the new group's first
            // `count` commands as already applied, and skip them.
            if let Some(count @ 1..) = machine.stored() {
                return Err(Reason::Machine(format!(
                    "it has applied {count} commands, but this host has no log of the group. Open the right \
                     directory, or move the machine's data aside, and the other members restore both"
                )));
            }
            discovery.begin(context, tombstone).map_err(Reason::Config)?;
            Stage::Discovering { machine, discovery }
        };
        if let Stage::Loading { on_started: start_callback, .. } =
            std::mem::replace(&mut self.stage, next)
        {
            start_callback(Ok(()));
        }
        Ok(())
    }

    /// Processes all pending input. Returns the group's next deadline.
    pub(super) fn process_pending_input(&mut self, context: &mut Context) -> Time {
        let (due, soon) = (self.advance_stage(context), context.now + context.heartbeat_interval);
        if matches!(self.stage, Stage::Stopping(_)) {
            // Poll again soon, so that a job that is blocked on a caller notices its cancellation.
            return soon;
        }
        self.event_subscribers.retain(|subscriber| !subscriber.is_closed());
        let notified = self.event_subscribers.iter_mut().map(|it| it.notify(self.stage.replica()));
        notified.fold(due, |due, notified| if notified.is_some() { due } else { due.min(soon) })
    }

    fn advance_stage(&mut self, context: &mut Context) -> Time {
        if matches!(&self.stage, Stage::Running(replica) if replica.apply_state.is_out_of_budget())
        {
            let deadline = context.after_election_timeouts(1);
            self.backlog.commands.extend_committed_deadlines(context.now, deadline);
        }
        let timeout = match &self.stage {
            Stage::Running(_) if context.write_queue.is_disk_full() => Reason::DiskFull,
            Stage::Running(replica) => replica.timeout_reason(context),
            Stage::Discovering { discovery, .. } => discovery.timeout_reason(context),
            _ => Reason::NotFound,
        };
        let has_expired = self.backlog.commands.expire(context.now, &timeout)
            | self.backlog.reads.expire(context.now, &timeout);
        let (mut due, mut may_end) = (NEVER, true);
        match &mut self.stage {
            Stage::Discovering { machine, discovery } => {
                match discovery.poll_for_initial_state(context, self.backlog.id) {
                    Some(initial) => {
                        let machine = machine.clone();
                        self.initialize(context, machine, initial);
                    }
                    None => due = discovery.deadline(),
                }
            }
            Stage::Running(replica) => {
                if has_expired {
                    replica.membership_state.suspect_removal();
                }
                if self.stop_deadline.is_some() {
                    replica.begin_stop();
                }
                let result = replica.advance(context, &mut self.backlog);
                due = replica.deadline(context, &self.backlog);
                may_end = replica.is_handover_complete()
                    && self.backlog.is_idle()
                    && !replica.apply_state.is_mid_entry();
                self.stop_on_error(context, result);
            }
            Stage::Loading { .. } | Stage::Initializing { .. } => {}
            Stage::Deleting(_) | Stage::Importing(_) | Stage::Salvaging(_) | Stage::Stopping(_) => {
                return NEVER;
            }
        }
        if let Some(leaves_at) = self.stop_deadline {
            if may_end || leaves_at <= context.now {
                self.stop_on_error(context, Err(Reason::Stopped));
            }
            due = due.min(leaves_at);
        }
        due.min(self.backlog.commands.next_expiry_at()).min(self.backlog.reads.next_expiry_at())
    }

    /// Starts storing a new member's state: first its logs, then the snapshot that makes this host a member. In that
    /// order, a member's logs always record that they started empty, even after a crash.
    fn initialize(
        &mut self,
        context: &mut Context,
        machine: Rc<dyn Machine>,
        initial: InitialReplicaState,
    ) {
        let loss = Some(initial.possible_data_loss);
        for log in initial.header.founding_record.raft_log_ids(self.backlog.id) {
            context.write_queue.stage_log_reset(log, Term::ZERO, Index::ZERO, loss);
        }
        self.backlog.request_log_flush(context);
        self.stage = Stage::Initializing { machine, initial_state: Box::new(initial) };
    }

    fn stop_on_error(&mut self, context: &mut Context, result: Result<(), Reason>) {
        let Err(reason) = result else { return };
        if matches!(self.stage, Stage::Stopping(_)) {
            return;
        }
        if !matches!(reason, Reason::Stopped) {
            tracing::error!(node = %context.node(), group = %self.backlog.id, "stopping: {reason}");
        }
        if let Stage::Running(replica) = &self.stage {
            replica.announce_stop(context);
        }
        self.cancel_work(&reason);
        self.abandons_snapshots_at = context.after_election_timeouts(1);
        self.backlog.request_log_flush(context);
    }

    /// Fails all pending requests, and cancels the jobs.
    fn cancel_work(&mut self, reason: &Reason) {
        self.backlog.job_cancel_guard = Rc::default();
        self.backlog.commands.fail_all(reason);
        self.backlog.reads.fail_all(reason);
        match std::mem::replace(&mut self.stage, Stage::Stopping(reason.clone())) {
            // Notify the caller of `start` only after the shutdown, so that it can restart the group at once.
            Stage::Loading { on_started: start_callback, .. } => {
                let error = Error::Rejected(reason.clone());
                self.stop_waiters.push(Box::new(|_| start_callback(Err(error))));
            }
            Stage::Running(replica) => replica.close(reason),
            _ => {}
        }
    }

    pub(super) fn has_stopped(&self) -> bool {
        matches!(self.stage, Stage::Stopping(_)) && self.backlog.io_in_flight == 0
    }

    pub(super) fn notify_stopped(self) {
        let Stage::Stopping(reason) = self.stage else { unreachable!("it has ended") };
        let reason = self.stop_reason.get_or_init(|| reason);
        for done in self.stop_waiters {
            done(stop_reason_to_result(reason));
        }
    }

    /// Stops the group immediately, because the host is stopping.
    pub(super) fn abort(mut self, reason: &Reason) {
        self.cancel_work(reason);
        self.notify_stopped();
    }

    fn status(&self, context: &Context) -> Status {
        let (members, unreachable) = match &self.stage {
            Stage::Running(replica) => return replica.status(context),
            Stage::Discovering { discovery, .. } => {
                discovery.founders_and_silent_voters(context.node())
            }
            _ => (Members::default(), Vec::new()),
        };
        Status {
            node: context.node(),
            group: self.backlog.id,
            phase: Phase::Seeking,
            members,
            voters: Vec::new(),
            is_changing: false,
            unreachable,
            lanes: Vec::new(),
            applied: 0,
            snapshot: 0,
        }
    }
}
