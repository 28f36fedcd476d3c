//! Commands that wait for an element, such as `BLPOP`. The group keeps the line and the timeout.
//!
//! ```text
//! START ─▶ +WAITING ─▶ RENEW ─▶ +WAITING ─▶ … ─▶ the reply
//!               ├── CLIENT UNBLOCK, the node stops ─▶ CANCEL ─▶ +CANCELLED, or the reply
//!               └── the client's input ends, CLIENT KILL ─▶ `returns`
//! ```
//!
//! The client core holds each `+WAITING` back until it is time to renew, or replaces it with the reply.
//!
//! Workers exit on errors that they do not know, so a wait outlasts an outage: a step that found no majority is taken
//! again, and one in doubt stays under way. A wait that cannot go on ends with its connection, which every client survives.

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::unscoped;
use sunstar_base::{ConnectionId, Micros, Slot, Time};
use sunstar_client::{self as client, Applied, Outcome, Rejection};

use super::answers::{Pending, Shape, refusal, write_encoded};
use super::connection::{Connection, Way};
use super::gateway::Gateway;
use super::returns::Parcel;
use super::table::{Command, Verdict};

/// How long past its own timeout a command waits for a majority.
pub(super) const OUTAGE_MAX: Micros = Micros::from_secs(30);

/// What a blocking command is told that has waited in vain for a majority, and did not run.
pub(super) const NO_MAJORITY: &str =
    "LOADING this node reaches no majority: wait at another one, or later";

/// The reply of a pop that has timed out.
pub(super) const NOTHING: &[u8] = b"*-1\r\n";

/// A full group refuses whole frames, so a renewal may be refused for the sake of other clients' writes.
const REFUSALS_MAX: u32 = 16;

const DENIED: &str = "NOPERM No permissions to access a key, or to run the command, any longer";
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// Libraries send a command again after `LOADING`.
const STOPPING: &str = "LOADING the node is being stopped: wait at another one";

/// A wait, as its group knows it.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) slot: Slot,
    pub(super) id: String,
    /// The command as a call.
    pub(super) command: Vec<u8>,
}

/// A connection's command that may wait.
#[derive(Debug)]
pub(super) struct Blocked {
    pub(super) wait: Wait,
    /// That of the step under way.
    ticket: usize,
    /// Whether the group has said that it waits.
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
}

/// The outcome of a step.
pub(super) enum Progress {
    Waiting,
    Cancelled,
    Replied {
        reply: Vec<u8>,
        is_kept: bool,
    },
    /// The group has no record of the wait any more.
    Forgotten,
    Rejected(Rejection),
    Unknown,
}

impl Progress {
    pub(super) fn of(outcome: &Outcome<'_>) -> Self {
        match *outcome {
            Outcome::Applied(it) if it.value.starts_with(b"+WAITING") => Self::Waiting,
            Outcome::Applied(it) if it.value.starts_with(b"+CANCELLED") => Self::Cancelled,
            Outcome::Applied(it) if it.value.starts_with(b"-UNCERTAIN the wait ") => {
                Self::Forgotten
            }
            Outcome::Applied(it) => {
                Self::Replied { reply: it.value.to_vec(), is_kept: it.number == Applied::SERVED }
            }
            Outcome::Rejected(rejection) => Self::Rejected(rejection),
            Outcome::Unknown(_) => Self::Unknown,
        }
    }
}

impl Wait {
    pub(super) fn call(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.command].concat()
    }

    /// The command's own timeout, unless it waits for ever.
    fn timeout(&self) -> Option<Micros> {
        let call = arguments_of(&self.command)?;
        let ([b"ONCE", _, _, _, args @ ..] | args) = unscoped(&call);
        let (text, unit) = match args {
            [b"BLMPOP" | b"BZMPOP", seconds, ..] => (seconds, 1e6),
            [b"XREAD", ..] => {
                (&args.windows(2).find(|it| it[0].eq_ignore_ascii_case(b"BLOCK"))?[1], 1e3)
            }
            _ => (args.last()?, 1e6),
        };
        let micros = str::from_utf8(text).ok()?.parse::<f64>().ok()? * unit;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        (micros > 0.0).then_some(Micros(micros as u64))
    }
}

impl Blocked {
    /// Notes a step's outcome, and returns whether another step follows.
    const fn goes_on(&mut self, progress: &Progress) -> bool {
        match progress {
            Progress::Waiting => (self.has_waited, self.refusals) = (true, 0),
            Progress::Rejected(Rejection::MemoryFull) => self.refusals += 1,
            Progress::Rejected(rejection) if rejection.is_outage() => {
                return match self.ending {
                    None => true,
                    Some(ending) => self.has_waited && !matches!(ending, Ending::Stopping),
                };
            }
            _ => return false,
        }
        self.refusals <= REFUSALS_MAX
    }
}

impl Connection {
    /// Whether its command has found no element, and waits for one.
    pub(super) fn awaits_element(&self) -> bool {
        self.blocked.as_ref().is_some_and(|it| it.has_waited)
            || self.prelude.as_ref().is_some_and(|it| it.has_waited)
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
        let wait = Wait { slot, id, command: call };
        let mut blocked = Blocked { wait, ticket: 0, has_waited: false, refusals: 0, ending };
        if let Err(error) = self.submit_step(&mut blocked, state.has_ended) {
            return self.reject(state, command, &format!("ERR {error}"));
        }
        let pending = Pending::begin(state, command, (Way::Node.into(), Shape::Ok), self.now);
        self.put_under_way(blocked.ticket, pending);
        state.blocked = Some(Box::new(blocked));
        Verdict::Begun
    }

    /// `has_ended`: the client's input has, so that it may have an element that is there, but not wait for one.
    fn submit_step(
        &mut self,
        blocked: &mut Blocked,
        has_ended: bool,
    ) -> Result<(), client::CommandError> {
        let call = blocked.wait.call(match blocked.ending {
            _ if !blocked.has_waited => "START",
            Some(_) => "CANCEL",
            None => "RENEW",
        });
        let slot = blocked.wait.slot;
        let native = client::Command::CallSlot { slot, call: &call, reads: false };
        blocked.ticket = self.submit(native, Some(slot))?;
        self.core.hurry(blocked.ticket as u64, has_ended || blocked.ending.is_some());
        Ok(())
    }

    /// A step has its outcome.
    pub(super) fn advance_blocked(&mut self, pending: Pending, progress: Progress) {
        let mut state =
            self.connections.take_out(pending.connection).expect("it has a command under way");
        let mut blocked = state.blocked.take().expect("the step is its own");
        self.core.hurry(blocked.ticket as u64, false);
        if blocked.goes_on(&progress) && !(state.has_ended && blocked.has_waited) {
            self.submit_step(&mut blocked, state.has_ended)
                .expect("a call of this size was accepted before");
            self.put_under_way(blocked.ticket, pending);
            state.blocked = Some(blocked);
            // The end of its input is noticed only if it is read.
            self.ready.extend(state.is_paused.then_some(state.id));
            return self.connections.put_back(state);
        }
        // Time spent waiting is neither latency nor idleness.
        let is_prompt =
            matches!(progress, Progress::Replied { is_kept: false, .. } | Progress::Rejected(_));
        let took =
            self.now.since(if is_prompt && !blocked.has_waited { pending.began } else { self.now });
        state.heard = self.now;
        self.answer_blocked(&mut state, pending, *blocked, progress);
        if state.prelude.is_none() {
            self.books.settled(
                &mut state,
                pending.place,
                pending.command.into(),
                (self.wall_time(), took),
            );
        }
        let is_probed = state.under_way > 0;
        self.connections.put_back(state);
        if is_probed {
            // An invalidation would land within the reply.
            self.end_tracking(pending.connection);
        }
        self.go_on(pending.connection);
    }

    fn answer_blocked(
        &mut self,
        state: &mut Connection,
        pending: Pending,
        Blocked { wait, has_waited, ending, .. }: Blocked,
        progress: Progress,
    ) {
        let mut parcel = Parcel { wait, reply: Vec::new(), is_kept: true };
        let error = match (progress, ending) {
            (Progress::Replied { reply, is_kept }, _) => {
                (parcel.reply, parcel.is_kept) = (reply, is_kept);
                return self.reply_to_blocked(state, pending, parcel);
            }
            (Progress::Rejected(rejection), _) if !has_waited && !rejection.is_outage() => {
                Some(refusal(rejection))
            }
            (Progress::Rejected(_), _) if has_waited => {
                return self.break_off_wait(state, pending, parcel);
            }
            (Progress::Waiting | Progress::Unknown | Progress::Forgotten, _) => {
                return self.break_off_wait(state, pending, parcel);
            }
            (_, Some(Ending::Timeout)) => None,
            (_, Some(Ending::Error)) => Some(UNBLOCKED.to_owned()),
            (_, Some(Ending::Denied)) => Some(DENIED.to_owned()),
            (_, Some(Ending::Stopping) | None) => self
                .moved(state, parcel.wait.slot, Way::Write)
                .or_else(|| Some(STOPPING.to_owned())),
        };
        if let Some(prelude) = &mut state.prelude {
            prelude.is_answered = true;
        }
        state.settle(pending.place, pending.silent, |writer| match error {
            Some(error) => writer.error(&error),
            None => writer.null_array(),
        });
    }

    fn reply_to_blocked(&mut self, state: &mut Connection, pending: Pending, parcel: Parcel) {
        if state.has_ended && parcel.is_kept {
            return self.break_off_wait(state, pending, parcel);
        }
        let is_nothing = parcel.reply == NOTHING;
        // A pop on keys of several groups whose element was gone goes on looking.
        let looks_on = is_nothing && state.prelude.is_some();
        if let Some(prelude) = &mut state.prelude {
            prelude.is_answered = !looks_on;
        }
        if pending.silent || is_nothing || parcel.reply.starts_with(b"-") {
            state.settle(pending.place, pending.silent || looks_on, |it| {
                write_encoded(&parcel.reply, it);
            });
            self.release_record(&parcel);
        } else {
            self.hand_over(state, parcel, pending);
        }
    }

    /// Ends a wait without a reply, and its connection with it. As in Redis, the commands behind it do not run.
    fn break_off_wait(&mut self, state: &mut Connection, pending: Pending, parcel: Parcel) {
        state.settle(pending.place, true, |_| {});
        state.is_closing = true;
        self.give_back(parcel, pending);
    }

    /// Cancels a connection's wait; returns whether it had one. What was popped for it before is still delivered.
    pub(super) fn unblock(&mut self, connection: ConnectionId, ending: Ending) -> bool {
        let blocked = self.connections.get_mut(connection).and_then(|it| it.blocked.as_mut());
        let Some(blocked) = blocked.filter(|it| it.ending.is_none()) else { return false };
        blocked.ending = Some(ending);
        self.core.hurry(blocked.ticket as u64, true);
        true
    }

    /// A client's input has ended. It does not wait any longer, but its command may still find an element at once.
    pub(super) fn end_wait(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get(connection) else { return };
        let Some(ticket) = state.blocked.as_ref().map(|it| it.ticket) else { return };
        let awaits_element = state.awaits_element();
        match self.core.withdraw(ticket as u64) {
            false if !awaits_element => self.core.hurry(ticket as u64, true),
            is_withdrawn => self.detach_wait(connection, is_withdrawn),
        }
    }

    /// Closes a connection without a reply to its blocking command, if it has one.
    pub(super) fn abandon_wait(&mut self, connection: ConnectionId) {
        if let Some(blocked) = self.connections.get(connection).and_then(|it| it.blocked.as_ref()) {
            let is_withdrawn = self.core.withdraw(blocked.ticket as u64);
            self.detach_wait(connection, is_withdrawn);
        }
    }

    /// `is_withdrawn`: no step is under way. Then the next one leaves before any push that comes later.
    fn detach_wait(&mut self, connection: ConnectionId, is_withdrawn: bool) {
        let at = self.wall_time();
        let state = self.connections.get_mut(connection).expect("found by the caller");
        let Blocked { wait, ticket, has_waited, .. } = *state.blocked.take().expect("it waits");
        let pending = self.pending[ticket].expect("it has a step");
        state.settle(pending.place, true, |_| {});
        state.is_closing = true;
        self.books.settled(state, pending.place, pending.command.into(), (at, Micros(0)));
        self.touched.push(connection);
        let parcel = Parcel { wait, reply: Vec::new(), is_kept: has_waited || is_withdrawn };
        if is_withdrawn {
            self.pending[ticket] = None;
            self.free_tickets.push(ticket);
            self.give_back(parcel, pending);
        } else {
            self.give_back_after(ticket, parcel, pending);
        }
    }

    /// Abandons the waits that an outage has kept far beyond their timeouts, or beyond the end of their clients' input.
    pub(super) fn abandon_overdue_waits(&mut self) {
        let is_overdue = |state: &&Connection| {
            let Some(blocked) = &state.blocked else { return false };
            let waited = self.now.since(self.began(blocked));
            let beyond = Micros(waited.0.saturating_sub(OUTAGE_MAX.0));
            state.has_ended && waited > self.settings.patience
                || beyond.0 > 0 && blocked.wait.timeout().is_some_and(|timeout| beyond > timeout)
        };
        let overdue: Vec<_> = self.connections.iter().filter(is_overdue).map(|it| it.id).collect();
        for connection in overdue {
            self.abandon_wait(connection);
        }
    }

    fn began(&self, blocked: &Blocked) -> Time {
        self.pending[blocked.ticket].map_or(self.now, |pending| pending.began)
    }

    /// Cancels the wait of the client with this ID, or of all; returns how many there were.
    pub(super) fn unblock_clients(&mut self, client: Option<u64>, ending: Ending) -> usize {
        let meant = self.connections.iter().filter(|it| client.is_none_or(|id| id == it.client));
        let meant: Vec<ConnectionId> = meant.map(|it| it.id).collect();
        meant.into_iter().filter(|&connection| self.unblock(connection, ending)).count()
    }
}
