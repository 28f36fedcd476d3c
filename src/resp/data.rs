//! Commands on keys: to the group that owns them, by the command of the native protocol that does the
//! same, or as a call of their arguments.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
pub(super) use sunstar_base::decimal::read as integer;
use sunstar_base::scope::Scope;
use sunstar_client::{self as client, CommandError};

use super::answers::{Pending, Shape};
use super::connection::{Connection, Way};
use super::gateway::Gateway;
use super::keys::{self, Unfit};
use super::reach::Reach;
use super::table::{Args, Command, Native, Verdict, find};

pub(super) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

impl Gateway {
    /// Puts a command on keys under way, or says who has them.
    pub(super) fn keyed(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        native: Native,
        args: Args<'_>,
    ) -> Verdict {
        let way = if command.reads() { Way::Read } else { Way::Write };
        let (key, slot) = match keys::slot_of(keys::of(command, args)) {
            Ok(Some(found)) => found,
            _ if !state.takes(way) => return Verdict::Wait,
            // Its count of keys is wrong. Any group can say how.
            Ok(None) => {
                return self.begin_keyed(state, (command, native), way.into(), args.at(0), args);
            }
            Err(Unfit::CrossSlot) if self.settings.forward => {
                return self.spread_command(state, (command, native), args);
            }
            Err(unfit) => return self.reject(state, command, &unfit.text()),
        };
        if let Some(moved) = self.moved(state, slot, way) {
            return self.reject(state, command, &moved);
        }
        if native == Native::Blocking && may_wait(command, args) {
            let mut call = Vec::new();
            write_call(Scope::of(state.database), command, args, &mut call);
            return self.block(state, command, slot, call);
        }
        let Some(reach) = self.admit(state, command, way, slot) else { return Verdict::Wait };
        let native = if reach.way == Way::LoggedRead { Native::Call } else { native };
        self.begin_keyed(state, (command, native), reach, key, args)
    }

    /// Puts a command under way whose keys share the slot of `key`.
    fn begin_keyed(
        &mut self,
        state: &mut Connection,
        (command, native): (&'static Command, Native),
        reach: Reach,
        key: &[u8],
        args: Args<'_>,
    ) -> Verdict {
        match self.submit_keyed((command, native), (reach, state.database), key, args) {
            Ok((ticket, shape)) => {
                self.put_under_way(
                    ticket,
                    Pending::begin(state, command, (reach, shape), self.now),
                );
                Verdict::Begun
            }
            Err(error) => self.reject(state, command, &error),
        }
    }

    /// Gives such a command to the client core. Returns its ticket and the shape of its reply, or the error to reply with.
    pub(super) fn submit_keyed(
        &mut self,
        (command, native): (&Command, Native),
        (reach, database): (Reach, u8),
        key: &[u8],
        args: Args<'_>,
    ) -> Result<(usize, Shape), String> {
        let native = if database == 0 { native } else { Native::Call };
        let (ticket, shape) = if let Some((native, shape)) = native_command(native, key, args)? {
            (self.submit(native, reach.slot), shape)
        } else {
            let mut call = std::mem::take(&mut self.call);
            write_call(self.scope_of(command, database), command, args, &mut call);
            let reads = reach.way == Way::Read;
            let ticket = self.submit(client::Command::Call { key, call: &call, reads }, reach.slot);
            self.call = call;
            (ticket, Shape::Reply)
        };
        Ok((ticket.map_err(|error| format!("ERR {error}"))?, shape))
    }

    /// The scope of a command whose named keys share a slot. The patterns of `SORT` may name others.
    pub(super) fn scope_of(&self, command: &Command, database: u8) -> Scope {
        Scope { database, is_across: self.settings.forward && command.name.starts_with("sort") }
    }

    /// Puts a subcommand (`OBJECT ENCODING`) under way, whose key is the argument behind both names.
    pub(super) fn call_word(
        &mut self,
        state: &mut Connection,
        way: Way,
        args: Args<'_>,
    ) -> Verdict {
        if !state.takes(way) {
            return Verdict::Wait;
        }
        let command = find(args.at(0)).expect("it was found by its name");
        let (key, slot) = match keys::slot_of(std::iter::once(args.at(2))) {
            Ok(found) => found.expect("there is one"),
            Err(unfit) => return self.reject(state, command, &unfit.text()),
        };
        match self.moved(state, slot, way) {
            Some(moved) => self.reject(state, command, &moved),
            None => self.begin_keyed(state, (command, Native::Call), way.on(slot), key, args),
        }
    }

    /// What to say if the slot is served elsewhere and its clients are to go there.
    ///
    /// It is said of all commands on the slot that came together, whoever leads by the time of the last: were that
    /// one carried out here, a client that sends the others again would have them happen behind it.
    pub(super) fn moved(&self, state: &mut Connection, slot: Slot, way: Way) -> Option<String> {
        if self.settings.forward || state.read_only && way == Way::Read {
            return None;
        }
        if let Some(said) = state.moved.get(&slot) {
            return Some(said.clone());
        }
        let (host, port) = self.view.elsewhere(slot, state.door)?;
        let said = format!("MOVED {slot} {host}:{port}");
        state.moved.insert(slot, said.clone());
        Some(said)
    }

    /// Gives a command to the client core; its outcome will be answered in its turn.
    pub(super) fn begin(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        (reach, shape): (impl Into<Reach>, Shape),
        native: client::Command<'_>,
    ) -> Verdict {
        let ticket = match self.submit(native, None) {
            Ok(ticket) => ticket,
            Err(error) => return self.reject(state, command, &format!("ERR {error}")),
        };
        let pending = Pending::begin(state, command, (reach.into(), shape), self.now);
        self.put_under_way(ticket, pending);
        Verdict::Begun
    }

    /// Gives a command to the client core; the ticket that its outcome will come with. `slot`, if known,
    /// saves hashing the key again.
    pub(super) fn submit(
        &mut self,
        native: client::Command<'_>,
        slot: Option<Slot>,
    ) -> Result<usize, CommandError> {
        let ticket = self.free_tickets.pop().unwrap_or(self.pending.len());
        let taken = self.core.submit_with_slot(self.now, ticket as u64, native, slot);
        if taken.is_err() && ticket < self.pending.len() {
            self.free_tickets.push(ticket);
        }
        taken.map(|()| ticket)
    }

    /// Remembers whose outcome comes with a ticket.
    pub(super) fn put_under_way(&mut self, ticket: usize, pending: Pending) {
        if ticket == self.pending.len() {
            self.pending.push(Some(pending));
        } else {
            self.pending[ticket] = Some(pending);
        }
    }
}

/// Whether a blocking command may wait. `XREAD` without `BLOCK` is a plain read, and needs no log entry.
pub(super) fn may_wait(command: &Command, args: Args<'_>) -> bool {
    !command.reads() || (1..args.len()).any(|at| args.is(at, "BLOCK"))
}

/// A command as a call: its name in upper case, and its arguments as they are.
pub(super) fn write_call(scope: Scope, command: &Command, args: Args<'_>, call: &mut Vec<u8>) {
    call.clear();
    scope.write(call);
    push_argument(call, command.name.as_bytes());
    let name = call.len() - command.name.len();
    call[name..].make_ascii_uppercase();
    args.from(1).for_each(|argument| push_argument(call, argument));
}

/// The command of the native protocol that does the same, if one does, and what becomes of its answer.
fn native_command<'a>(
    native: Native,
    key: &'a [u8],
    args: Args<'a>,
) -> Result<Option<(client::Command<'a>, Shape)>, &'static str> {
    Ok(Some(match native {
        Native::Get => (client::Command::Get { key }, Shape::Value),
        Native::Set if args.len() == 3 => {
            (client::Command::Put { key, value: args.at(2) }, Shape::Ok)
        }
        Native::Append => (client::Command::Append { key, value: args.at(2) }, Shape::Number),
        Native::Increment(delta) => (client::Command::Increment { key, delta }, Shape::Number),
        Native::IncrementBy(sign) => {
            let by = integer(args.at(2)).ok_or(NOT_AN_INTEGER)?;
            let delta = by.checked_mul(sign).ok_or("ERR decrement would overflow")?;
            (client::Command::Increment { key, delta }, Shape::Number)
        }
        Native::Delete if args.len() == 2 => (client::Command::Delete { key }, Shape::Number),
        Native::Set | Native::Delete | Native::Call | Native::Blocking => return Ok(None),
    }))
}
