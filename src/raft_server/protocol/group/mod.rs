//! One server's life: it loads or seeks its group, runs a replica, and ends.
//!
//! ```text
//!   Loading ──empty──▶ Seeking ──charter──▶ Enrolling ──durable──▶ Running ──stop, failure──▶ Ending
//!      └──────────────────────stored─────────────────────────────────▲
//! ```
//! Commands and reads are taken in every stage before the last, and wait for the replica.

mod applying;
mod commands;
mod deletion;
mod desk;
mod exporting;
mod gather;
mod importing;
mod inauguration;
mod intake;
mod laggards;
mod lane;
mod leaders;
mod proposing;
mod reads;
mod replica;
mod salvage;
mod seeker;
mod snapshots;
mod spilling;
mod state;
mod status;
mod steering;
mod subscriber;
mod time;
mod transfers;

use std::cell::OnceCell;
use std::rc::Rc;

use sunstar_base::{GroupId, Index, NodeId, Term, Time};

use self::commands::{Commands, Reply};
use self::deletion::Deletion;
use self::desk::Desk;
pub(super) use self::importing::Importing;
use self::reads::Reads;
use self::replica::Replica;
use self::seeker::{Enrolment, Seeker};
use self::subscriber::Subscriber;
use super::calls::{Call, Done, Start, ending};
use super::context::Context;
use super::deadline::NEVER;
use super::frame::{Note, Sender};
use super::jobs::{Loaded, Report};
use super::journal::Sequel;
use super::machine::Machine;
use super::payload::Draft;
use super::peers::PeerEvent;
use super::roster::Change;
use crate::api::config::{COMMAND_BYTES_MAX, LANES_MAX, Origin};
use crate::api::error::{ConfigError, Error, Reason};
use crate::api::members::{Address, Members};
use crate::api::metrics::Metrics;
use crate::api::status::{Phase, Status};

pub(super) struct Group {
    stage: Stage,
    desk: Desk,
    /// Set once the server is to stop: how long it may take to hand over and to finish its calls.
    leaves_at: Option<Time>,
    /// Who waits for the end.
    watchers: Vec<Done<()>>,
    subscribers: Vec<Subscriber>,
    ended: Rc<OnceCell<Reason>>,
    /// The time of its item in the host's timers.
    pub armed: Time,
}

enum Stage {
    Loading {
        machine: Rc<dyn Machine>,
        seeker: Seeker,
        started: Done<()>,
    },
    Seeking {
        machine: Rc<dyn Machine>,
        seeker: Seeker,
    },
    Enrolling {
        machine: Rc<dyn Machine>,
        enrolment: Box<Enrolment>,
    },
    Running(Box<Replica>),
    /// No server runs, and the group's data is being removed.
    Deleting(Deletion),
    /// No server runs, and an export is being stored.
    Importing(Box<Importing>),
    /// No server runs, and the group's data is being read into a machine.
    Salvaging(Rc<dyn Machine>),
    /// Waits for its jobs and records, so that the group's next server finds the storage at rest.
    Ending(Reason),
}

impl Stage {
    fn replica(&self) -> Option<&Replica> {
        if let Self::Running(replica) = self { Some(replica) } else { None }
    }
}

impl Group {
    pub(super) fn start(
        context: &mut Context,
        start: Start,
        rumour: Option<Address>,
        started: Done<()>,
    ) -> Self {
        let Start { config, machine, ended } = start;
        let seeker = Seeker::new(config.origin, rumour);
        let stage = Stage::Loading { machine: machine.clone(), seeker, started };
        let mut group = Self::new(context, config.group, stage, ended);
        group.desk.load(context, Some(machine));
        group
    }

    pub(super) fn delete(
        context: &mut Context,
        id: GroupId,
        keeps_tombstone: bool,
        done: Done<()>,
    ) -> Self {
        Self::without_server(context, id, Stage::Deleting(Deletion { keeps_tombstone }), done)
    }

    pub(super) fn salvage(
        context: &mut Context,
        id: GroupId,
        machine: Rc<dyn Machine>,
        done: Done<()>,
    ) -> Self {
        Self::without_server(context, id, Stage::Salvaging(machine), done)
    }

    pub(super) fn import(
        context: &mut Context,
        id: GroupId,
        importing: Importing,
        done: Done<()>,
    ) -> Self {
        Self::without_server(context, id, Stage::Importing(Box::new(importing)), done)
    }

    /// Begins work on a stopped group's data, by reading it.
    fn without_server(context: &mut Context, id: GroupId, stage: Stage, done: Done<()>) -> Self {
        let machine =
            if let Stage::Salvaging(machine) = &stage { Some(machine.clone()) } else { None };
        let mut group = Self::new(context, id, stage, Rc::default());
        group.desk.load(context, machine);
        group.watchers.push(done);
        group
    }

    fn new(context: &mut Context, id: GroupId, stage: Stage, ended: Rc<OnceCell<Reason>>) -> Self {
        let (commands, reads) = (Commands::new(context.random.u64(..)), Reads::default());
        let desk = Desk { id, commands, reads, outstanding: 0, wanted: Rc::default() };
        Self {
            stage,
            desk,
            leaves_at: None,
            watchers: Vec::new(),
            subscribers: Vec::new(),
            ended,
            armed: NEVER,
        }
    }

    pub(super) fn call(&mut self, context: &mut Context, call: Call, bytes: &[u8]) {
        if let Err(reason) = self.admit(context, &call) {
            return call.fail(Error::Rejected(reason));
        }
        let Desk { commands, reads, .. } = &mut self.desk;
        match call {
            Call::Submit(command, done) => {
                commands.push(context, &bytes[command], Reply::Output(done));
            }
            Call::Enqueue(command, done) => {
                commands.push(context, &bytes[command], Reply::Place(done));
            }
            Call::Change(change, expected, done) => {
                commands.push_change(context, Draft::of_change(&change, expected.as_deref()), done);
            }
            Call::Export(export) => match &mut self.stage {
                Stage::Running(replica) => replica.snapshots.exports.push(export),
                _ => (export.done)(Err(Error::Rejected(Reason::NothingStored))),
            },
            Call::Metrics(done) => {
                let pending_bytes = (commands.bytes() + reads.bytes()) as u64;
                let own = self
                    .stage
                    .replica()
                    .map(|replica| replica.metrics(context))
                    .unwrap_or_default();
                done(Ok(Metrics { pending_bytes, host: context.metrics(), ..own }));
            }
            Call::Subscribe(events) => self.subscribers.push(Subscriber::new(events)),
            Call::Barrier(done) => reads.push(context.request_deadline(), done),
            Call::Ready(done) => reads.push(NEVER, done),
            Call::Snapshot(done) => match &mut self.stage {
                Stage::Running(replica) => replica.want_snapshot(done),
                _ => done(Err(Error::Rejected(Reason::NotFound))),
            },
            Call::Status(done) => done(Ok(self.status(context))),
            Call::Watch(done) => self.watchers.push(done),
            Call::Stop(done) => {
                self.watchers.push(done);
                self.leave(context);
            }
        }
    }

    fn admit(&self, context: &Context, call: &Call) -> Result<(), Reason> {
        let bytes = match call {
            Call::Status(_)
            | Call::Metrics(_)
            | Call::Subscribe(_)
            | Call::Watch(_)
            | Call::Stop(_) => return Ok(()),
            Call::Submit(command, _) | Call::Enqueue(command, _) => command.len(),
            Call::Change(change, expected, _) => {
                let forms = change
                    .addresses()
                    .into_iter()
                    .try_for_each(|(_, it)| context.check_address(it));
                let condition = expected.as_deref().map_or(Ok(()), Members::check);
                change.check().and(forms).and(condition).map(|()| 0).map_err(Reason::Config)?
            }
            Call::Barrier(_) | Call::Ready(_) | Call::Snapshot(_) | Call::Export(_) => 0,
        };
        match (&self.stage, call) {
            (Stage::Ending(reason), _) => return Err(reason.clone()),
            _ if self.leaves_at.is_some() => return Err(Reason::Stopped),
            (Stage::Running(_), Call::Snapshot(_) | Call::Export(_)) => {}
            (Stage::Running(replica), _) if replica.steering.is_removed() => {
                return Err(Reason::NotAMember);
            }
            (Stage::Running(replica), Call::Change(change, ..))
                if let Change::Leader(_, node) = **change =>
            {
                replica.check_may_lead(context, node)?;
            }
            _ => {}
        }
        if bytes > COMMAND_BYTES_MAX {
            return Err(Reason::TooLarge { bytes, max: COMMAND_BYTES_MAX });
        }
        // A command that is larger than the limit passes alone: it could never pass otherwise.
        let pending = self.desk.commands.bytes() + self.desk.reads.bytes();
        let fits = pending == 0 || pending + bytes <= context.config.pending_bytes_max;
        if fits { Ok(()) } else { Err(Reason::Overloaded) }
    }

    /// Begins to stop.
    pub(super) fn leave(&mut self, context: &mut Context) {
        self.leaves_at.get_or_insert(context.after_timeouts(1));
    }

    pub(super) fn receive(&mut self, context: &mut Context, sender: &Sender<'_>, note: Note<'_>) {
        let result = match &mut self.stage {
            Stage::Running(replica) => replica.receive(context, &mut self.desk, sender, note),
            Stage::Seeking { seeker, .. } => seeker.receive(context, self.desk.id, sender, note),
            // The sender repeats what matters.
            _ => Ok(()),
        };
        self.end_on_failure(context, result);
    }

    pub(super) fn peer_event(&mut self, context: &mut Context, event: PeerEvent) {
        if let Stage::Running(replica) = &mut self.stage {
            replica.peer_event(context, event);
        }
    }

    /// The members with which a server that is not enrolled would found the group.
    pub(super) fn founders(&self) -> Option<&Members> {
        let (Stage::Loading { seeker, .. } | Stage::Seeking { seeker, .. }) = &self.stage else {
            return None;
        };
        if let Origin::Found(founding) = seeker.origin() { Some(&founding.members) } else { None }
    }

    /// The members that the server calls.
    pub(super) fn members(&self) -> Option<&Members> {
        match &self.stage {
            Stage::Seeking { .. } => self.founders(),
            Stage::Enrolling { enrolment, .. } => Some(
                &enrolment
                    .description
                    .as_ref()
                    .map_or(&enrolment.header.roster, |it| &it.roster)
                    .members,
            ),
            Stage::Running(replica) if !replica.steering.is_removed() => {
                Some(&replica.newest_roster().members)
            }
            _ => None,
        }
    }

    pub(super) fn each_member(&self, visit: impl FnMut(NodeId)) {
        if let Stage::Running(replica) = &self.stage {
            replica.peers().for_each(visit);
        }
    }

    /// Goes on after records have become durable.
    pub(super) fn resume(&mut self, context: &mut Context, sequel: Sequel) {
        self.desk.outstanding -= usize::from(matches!(sequel, Sequel::Flushed));
        match (&mut self.stage, sequel) {
            (Stage::Running(replica), Sequel::Lane { lane, messages, last }) => {
                replica.lane_is_durable(context, lane, messages, last);
            }
            (Stage::Enrolling { enrolment, .. }, Sequel::Flushed) => {
                self.desk.save_header(context, enrolment.header.clone());
            }
            (Stage::Deleting(deletion), Sequel::Flushed) => {
                let result = deletion.logs_are_gone(context, &mut self.desk);
                self.end_on_failure(context, result);
            }
            (Stage::Importing(importing), Sequel::Flushed) => {
                importing.logs_are_durable(context, &mut self.desk);
            }
            _ => {}
        }
    }

    pub(super) fn report(&mut self, context: &mut Context, report: Report) {
        self.desk.outstanding -= 1;
        context.transfers.count_out(self.desk.id, &report);
        let result = match (&mut self.stage, report) {
            (Stage::Running(replica), report) => replica.report(context, &mut self.desk, report),
            (Stage::Loading { .. }, Report::Load(loaded)) => {
                loaded.and_then(|loaded| self.loaded(context, loaded))
            }
            (Stage::Enrolling { machine, enrolment }, Report::Save(saved)) => {
                let (machine, logs) = (machine.clone(), enrolment.logs());
                let description = enrolment.description.take();
                let replica = saved.and_then(|it| Replica::new(context, machine, it, logs));
                replica.map(|mut replica| {
                    if let Some(description) = description {
                        replica.note_description(context, description);
                    }
                    self.stage = Stage::Running(Box::new(replica));
                })
            }
            (Stage::Salvaging(machine), Report::Load(loaded)) => loaded.and_then(|loaded| {
                let (image, logs) =
                    loaded.filter(|it| !it.0.is_tombstone()).ok_or(Reason::NothingStored)?;
                salvage::replay(&**machine, &image.header, logs).and(Err(Reason::Stopped))
            }),
            (Stage::Deleting(deletion), report) => deletion.report(context, &mut self.desk, report),
            (Stage::Importing(importing), report) => {
                importing.report(context, &mut self.desk, report)
            }
            _ => Ok(()),
        };
        self.end_on_failure(context, result);
    }

    fn loaded(&mut self, context: &mut Context, mut loaded: Option<Loaded>) -> Result<(), Reason> {
        let Stage::Loading { machine, seeker, .. } = &self.stage else { return Ok(()) };
        let (machine, mut seeker) = (machine.clone(), seeker.clone());
        let tombstone = loaded.take_if(|it| it.0.is_tombstone()).map(|it| it.0.header);
        if tombstone.is_some() {
            // A deletion or an import may have been cut short.
            self.desk.remove_logs(context, LANES_MAX);
        }
        let next = if let Some((image, logs)) = loaded {
            let founded = image.header.charter.founding.lanes;
            if let Origin::Found(founding) = seeker.origin()
                && founding.lanes != founded
            {
                let asked = founding.lanes;
                return Err(Reason::Config(ConfigError::LanesDiffer { founded, asked }));
            }
            let mut replica = Replica::new(context, machine, image, logs)?;
            replica.hints = seeker.origin().addresses();
            Stage::Running(Box::new(replica))
        } else {
            // In a new group of this ID, the machine would skip so many commands.
            if let Some(count @ 1..) = machine.stored() {
                return Err(Reason::Machine(format!(
                    "it has applied {count} commands, but this host has no log of the group. Open the right \
                     directory, or move the machine's data aside, and the other members restore both"
                )));
            }
            seeker.begin(context, tombstone).map_err(Reason::Config)?;
            Stage::Seeking { machine, seeker }
        };
        if let Stage::Loading { started, .. } = std::mem::replace(&mut self.stage, next) {
            started(Ok(()));
        }
        Ok(())
    }

    /// Does all that the inputs so far allow. Returns when the group is due again.
    pub(super) fn advance(&mut self, context: &mut Context) -> Time {
        let (due, soon) = (self.advance_stage(context), context.now + context.heartbeat_interval);
        if matches!(self.stage, Stage::Ending(_)) {
            // A job that waits for a caller learns in the next turn that it is given up.
            return soon;
        }
        self.subscribers.retain(|subscriber| !subscriber.is_gone());
        let told =
            self.subscribers.iter_mut().map(|subscriber| subscriber.tell(self.stage.replica()));
        told.fold(due, |due, told| if told.is_some() { due } else { due.min(soon) })
    }

    fn advance_stage(&mut self, context: &mut Context) -> Time {
        if matches!(&self.stage, Stage::Running(replica) if replica.applying.has_backlog()) {
            self.desk.commands.await_machine(context.now, context.after_timeouts(1));
        }
        let timeout = match &self.stage {
            Stage::Running(_) if context.journal.is_full() => Reason::DiskFull,
            Stage::Running(replica) if !replica.awaits_founders() => Reason::TimedOut,
            Stage::Seeking { seeker, .. } => {
                seeker.moved_to(context).cloned().map_or(Reason::NotFound, Reason::Moved)
            }
            _ => Reason::NotFound,
        };
        let has_expired = self.desk.commands.expire(context.now, &timeout)
            | self.desk.reads.expire(context.now, &timeout);
        let (mut due, mut may_end) = (NEVER, true);
        match &mut self.stage {
            Stage::Seeking { machine, seeker } => match seeker.advance(context, self.desk.id) {
                Some(enrolment) => {
                    let machine = machine.clone();
                    self.enrol(context, machine, enrolment);
                }
                None => due = seeker.deadline(),
            },
            Stage::Running(replica) => {
                if has_expired {
                    replica.steering.doubt_membership();
                }
                if self.leaves_at.is_some() {
                    replica.leave();
                }
                let result = replica.advance(context, &mut self.desk);
                due = replica.deadline(context, &self.desk);
                may_end = replica.has_handed_over()
                    && self.desk.is_idle()
                    && !replica.applying.is_within_entry();
                self.end_on_failure(context, result);
            }
            Stage::Loading { .. } | Stage::Enrolling { .. } => {}
            Stage::Deleting(_) | Stage::Importing(_) | Stage::Salvaging(_) | Stage::Ending(_) => {
                return NEVER;
            }
        }
        if let Some(leaves_at) = self.leaves_at {
            if may_end || leaves_at <= context.now {
                self.end_on_failure(context, Err(Reason::Stopped));
            }
            due = due.min(leaves_at);
        }
        due.min(self.desk.commands.expires_at()).min(self.desk.reads.expires_at())
    }

    /// Stores the logs before the snapshot. The snapshot makes this host a member, whose logs must then say that they
    /// began empty.
    fn enrol(&mut self, context: &mut Context, machine: Rc<dyn Machine>, enrolment: Enrolment) {
        for log in enrolment.header.charter.logs(self.desk.id) {
            context.journal.begin_log(log, Term::ZERO, Index::ZERO, Some(enrolment.doubt));
        }
        self.desk.flush(context);
        self.stage = Stage::Enrolling { machine, enrolment: Box::new(enrolment) };
    }

    fn end_on_failure(&mut self, context: &mut Context, result: Result<(), Reason>) {
        let Err(reason) = result else { return };
        if matches!(self.stage, Stage::Ending(_)) {
            return;
        }
        if !matches!(reason, Reason::Stopped) {
            tracing::error!(node = %context.node(), group = %self.desk.id, "stopping: {reason}");
        }
        if let Stage::Running(replica) = &self.stage {
            replica.say_goodbye(context);
        }
        self.close(&reason);
        self.desk.flush(context);
    }

    /// Fails all calls, and gives up the jobs.
    fn close(&mut self, reason: &Reason) {
        self.desk.wanted = Rc::default();
        self.desk.commands.fail_all(reason);
        self.desk.reads.fail_all(reason);
        match std::mem::replace(&mut self.stage, Stage::Ending(reason.clone())) {
            // Told last, so that it can start the group again at once.
            Stage::Loading { started, .. } => {
                let error = Error::Rejected(reason.clone());
                self.watchers.push(Box::new(|_| started(Err(error))));
            }
            Stage::Running(replica) => replica.close(reason),
            _ => {}
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Ending(_)) && self.desk.outstanding == 0
    }

    pub(super) fn finish(self) {
        let Stage::Ending(reason) = self.stage else { unreachable!("it has ended") };
        let reason = self.ended.get_or_init(|| reason);
        for done in self.watchers {
            done(ending(reason));
        }
    }

    /// Ends at once, because the host does.
    pub(super) fn abandon(mut self, reason: &Reason) {
        self.close(reason);
        self.finish();
    }

    fn status(&self, context: &Context) -> Status {
        let (members, unreachable) = match &self.stage {
            Stage::Running(replica) => return replica.status(context),
            Stage::Seeking { seeker, .. } => seeker.founders(context.node()),
            _ => (Members::default(), Vec::new()),
        };
        Status {
            node: context.node(),
            group: self.desk.id,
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
