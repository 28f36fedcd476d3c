//! Commands that wait for an element, such as `BLPOP`. The group keeps the line and the timeout.
//!
//! ```text
//! START ─▶ +WAITING ─▶ RENEW ─▶ +WAITING ─▶ … ─▶ the reply
//!               └── the client left, CLIENT UNBLOCK, the node stops ─▶ CANCEL ─▶ +CANCELLED, or the reply
//! ```
//!
//! The client core holds each `+WAITING` back until it is time to renew, or replaces it with the reply.

use sunstar_base::call::call_of;
use sunstar_base::{ConnectionId, Slot};
use sunstar_client::{self as client, Applied, Outcome, Rejection};

use super::answers::{Pending, Shape, UNCERTAIN, refusal, write_encoded};
use super::connection::{Connection, Way};
use super::gateway::Gateway;
use super::table::{Command, Verdict};

/// A full group refuses whole frames, so a renewal may be refused for the sake of other clients' writes.
const REFUSALS_MAX: u32 = 16;

const DENIED: &str = "NOPERM No permissions to access a key, or to run the command, any longer";
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// Libraries send a command again after `LOADING`.
const STOPPING: &str = "LOADING the node is being stopped: wait at another one";

/// A connection's command that may wait.
#[derive(Debug)]
pub(super) struct Blocked {
    slot: Slot,
    id: String,
    /// The command as a call.
    pub(super) command: Vec<u8>,
    /// That of the step under way.
    ticket: usize,
    /// Whether the group has said that it waits. From then on a failure leaves the outcome unknown.
    has_waited: bool,
    /// Steps refused in a row.
    refusals: u32,
    ending: Option<Ending>,
}

/// Why a wait is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Timeout,
    Error,
    Denied,
    Stopping,
    Closing,
}

/// The outcome of a step.
pub(super) enum Progress {
    Waiting,
    Cancelled,
    Replied { reply: Vec<u8>, is_kept: bool },
    Rejected(Rejection),
    Unknown,
}

impl Progress {
    pub(super) fn of(outcome: &Outcome<'_>) -> Self {
        match *outcome {
            Outcome::Applied(it) if it.value.starts_with(b"+WAITING") => Self::Waiting,
            Outcome::Applied(it) if it.value.starts_with(b"+CANCELLED") => Self::Cancelled,
            Outcome::Applied(it) => {
                Self::Replied { reply: it.value.to_vec(), is_kept: it.number == Applied::SERVED }
            }
            Outcome::Rejected(rejection) => Self::Rejected(rejection),
            Outcome::Unknown(_) => Self::Unknown,
        }
    }
}

impl Blocked {
    fn call(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.command].concat()
    }

    /// Notes a step's outcome, and returns whether another step follows.
    const fn goes_on(&mut self, progress: &Progress) -> bool {
        match progress {
            Progress::Waiting => (self.has_waited, self.refusals) = (true, 0),
            Progress::Rejected(Rejection::MemoryFull) => self.refusals += 1,
            _ => return false,
        }
        self.refusals <= REFUSALS_MAX
    }

    /// Whether the group may still have a record of it after the last step.
    const fn leaves_record(&self, last: &Progress) -> bool {
        match last {
            Progress::Replied { is_kept, .. } => *is_kept,
            Progress::Rejected(_) => self.has_waited,
            Progress::Cancelled => false,
            Progress::Waiting | Progress::Unknown => true,
        }
    }
}

impl Gateway {
    /// Puts a blocking command under way, alone. `call` is that command, perhaps inside `ONCE`.
    pub(super) fn block(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        slot: Slot,
        call: Vec<u8>,
    ) -> Verdict {
        if !state.takes(Way::Node) {
            return Verdict::Wait;
        }
        let id = format!("{:.16}-{:x}-{:x}", self.settings.run, state.client, self.random.u64(..));
        let ending = self.is_stopping.then_some(Ending::Stopping);
        let mut blocked =
            Blocked { slot, id, command: call, ticket: 0, has_waited: false, refusals: 0, ending };
        if let Err(error) = self.submit_step(&mut blocked) {
            return self.reject(state, command, &format!("ERR {error}"));
        }
        let pending = Pending::begin(state, command, (Way::Node.into(), Shape::Ok), self.now);
        self.put_under_way(blocked.ticket, pending);
        state.blocked = Some(Box::new(blocked));
        Verdict::Begun
    }

    fn submit_step(&mut self, blocked: &mut Blocked) -> Result<(), client::CommandError> {
        let call = blocked.call(match blocked.ending {
            _ if !blocked.has_waited => "START",
            Some(_) => "CANCEL",
            None => "RENEW",
        });
        let native = client::Command::CallSlot { slot: blocked.slot, call: &call, reads: false };
        blocked.ticket = self.submit(native, Some(blocked.slot))?;
        self.core.hurry(blocked.ticket as u64, blocked.ending.is_some());
        Ok(())
    }

    /// A step has its outcome.
    pub(super) fn advance_blocked(&mut self, pending: Pending, progress: &Progress) {
        let mut state =
            self.connections.take_out(pending.connection).expect("it has a command under way");
        let mut blocked = state.blocked.take().expect("the step is its own");
        self.core.hurry(blocked.ticket as u64, false);
        if blocked.goes_on(progress) {
            self.submit_step(&mut blocked).expect("a call of this size was accepted before");
            self.put_under_way(blocked.ticket, pending);
            state.blocked = Some(blocked);
            return self.connections.put_back(state);
        }
        if blocked.leaves_record(progress) {
            self.send_unawaited(blocked.slot, &blocked.call("CANCEL"));
        }
        self.answer_blocked(&mut state, pending, &blocked, progress);
        self.connections.put_back(state);
        self.go_on(pending.connection);
    }

    fn answer_blocked(
        &mut self,
        state: &mut Connection,
        pending: Pending,
        blocked: &Blocked,
        progress: &Progress,
    ) {
        let is_stopping = blocked.ending == Some(Ending::Stopping);
        let moved = is_stopping.then(|| self.moved(state, blocked.slot, Way::Write)).flatten();
        state.settle(pending.place, pending.silent, |writer| match (progress, blocked.ending) {
            (Progress::Replied { reply, .. }, _) => write_encoded(reply, writer),
            (Progress::Cancelled, Some(Ending::Timeout)) => writer.null_array(),
            (Progress::Cancelled, Some(Ending::Error)) => writer.error(UNBLOCKED),
            (Progress::Cancelled, Some(Ending::Denied)) => writer.error(DENIED),
            (Progress::Cancelled, Some(Ending::Closing)) => {}
            (Progress::Cancelled, _) => writer.error(moved.as_deref().unwrap_or(STOPPING)),
            (Progress::Rejected(rejection), _) if !blocked.has_waited => {
                writer.error(&refusal(*rejection));
            }
            _ => writer.error(UNCERTAIN),
        });
        // Time spent waiting is neither latency nor idleness.
        let has_waited = blocked.has_waited || blocked.leaves_record(progress);
        let took = self.now.since(if has_waited { self.now } else { pending.began });
        state.heard = self.now;
        self.books.settled(state, pending.place, pending.command.into(), (self.wall_time(), took));
    }

    /// Cancels a connection's wait; returns whether it had one. What was popped for it before is still delivered.
    pub(super) fn unblock(&mut self, connection: ConnectionId, ending: Ending) -> bool {
        let blocked = self.connections.get_mut(connection).and_then(|it| it.blocked.as_mut());
        let Some(blocked) = blocked.filter(|it| it.ending.is_none()) else { return false };
        blocked.ending = Some(ending);
        self.core.hurry(blocked.ticket as u64, true);
        true
    }

    /// The same for a client that has left. The cancellation does not wait for the step under way, so that no push
    /// that comes later can overtake it.
    pub(super) fn abandon_wait(&mut self, connection: ConnectionId) {
        if let Some(blocked) = self.connections.get(connection).and_then(|it| it.blocked.as_ref()) {
            self.send_unawaited(blocked.slot, &blocked.call("CANCEL"));
            self.unblock(connection, Ending::Closing);
        }
    }

    /// Cancels the wait of the client with this ID, or of all; returns how many there were.
    pub(super) fn unblock_clients(&mut self, client: Option<u64>, ending: Ending) -> usize {
        let meant = self.connections.iter().filter(|it| client.is_none_or(|id| id == it.client));
        let meant: Vec<ConnectionId> = meant.map(|it| it.id).collect();
        meant.into_iter().filter(|&connection| self.unblock(connection, ending)).count()
    }
}
