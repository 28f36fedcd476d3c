//! `EVAL`, `EVALSHA`, `FCALL` and their read-only forms: finds the source, and sends it to the keys' group.
//!
//! ```text
//! EVALSHA ─▶ this core's cache ──┬──────────────────────────────────────────▶ RUN source keys args
//!                                └─ a miss ─▶ the registry in slot 0 ─▶ looked at again
//! ```
//!
//! A SHA-1 always means the same source, so the cache is never wrong. A function's name does not: `functions`.

mod cache;
mod describing;
mod functions;
mod registry;

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::scope::Scope;
use sunstar_client as client;
use sunstar_lua::Flags;

use self::cache::Cache;
pub(super) use self::cache::SCRIPT;
use self::describing::Describing;
use self::functions::Libraries;
pub(super) use self::functions::{FUNCTION, KnownLibraries};
use super::access::grants_of;
use super::answers::Shape;
use super::connection::{Connection, Way};
use super::data::{NOT_AN_INTEGER, integer};
use super::gateway::Gateway;
use super::keys::{self, Unfit};
use super::spread::Work;
use super::table::{Args, Command, Verdict};

/// What one core knows of scripts.
#[derive(Debug, Default)]
pub(super) struct Scripting {
    pub(super) cache: Cache,
    pub(super) libraries: Rc<Libraries>,
    pub(super) describing: Describing,
    /// By the name of a restricted user. Cleared when the users change.
    pub(super) grants: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Something to run.
#[derive(Clone, Debug)]
struct Program {
    source: Rc<[u8]>,
    /// Of a library.
    function: Option<Rc<str>>,
    flags: Flags,
}

/// Why a command cannot go on.
#[derive(Debug)]
pub(super) enum Halt {
    /// It is to be looked at again.
    Wait,
    Error(String),
}

impl<T: Into<String>> From<T> for Halt {
    fn from(error: T) -> Self {
        Self::Error(error.into())
    }
}

impl Command {
    pub(super) fn runs_script(&self) -> bool {
        self.group == "scripting" && !self.keys.is_empty()
    }
}

/// The keys that a script declares. Libraries pass an empty one for a key that they do not need.
pub(super) fn declared_keys<'a>(
    command: &Command,
    args: Args<'a>,
) -> impl Iterator<Item = &'a [u8]> + Clone {
    keys::of(command, args).filter(|key| !key.is_empty())
}

pub(super) fn run(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let command = state.last.expect("it is being carried out").command;
    let way = match gateway.write_script_call(state, state.database, command, args) {
        Ok(way) => way,
        Err(halt) => return gateway.halt(state, halt),
    };
    let slot = match keys::slot_of(declared_keys(command, args)) {
        Ok(Some((_, slot))) => match gateway.moved(state, slot, way) {
            Some(moved) => return gateway.reject(state, command, &moved),
            None => slot,
        },
        Ok(None) => gateway.any_slot(),
        Err(Unfit::CrossSlot) if gateway.settings.forward => {
            let slots = declared_keys(command, args).map(Slot::of_key).collect();
            return gateway.spread(
                state,
                command,
                Work::command(gateway.call.clone(), slots, way == Way::Read),
            );
        }
        Err(unfit) => return gateway.reject(state, command, &unfit.text()),
    };
    // Not only on its slot: it may use keys that it does not declare.
    if !state.takes(way) {
        return Verdict::Wait;
    }
    let call = std::mem::take(&mut gateway.call);
    let native = client::Command::CallSlot { slot, call: &call, reads: way == Way::Read };
    let verdict = gateway.begin(state, command, (way, Shape::Reply), native);
    gateway.call = call;
    verdict
}

impl Gateway {
    /// Writes the call for one of the six commands into `self.call`, and says whether it may write.
    pub(super) fn write_script_call(
        &mut self,
        state: &mut Connection,
        database: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Way, Halt> {
        let Program { source, function, flags } = self.program_of(state, command, args)?;
        if flags.no_cluster && !self.settings.forward {
            return Err("ERR Can not run script on cluster, 'no-cluster' flag is set.".into());
        }
        if command.reads() && !flags.no_writes && (flags.has_shebang || function.is_some()) {
            return Err("ERR Can not execute a script with write flag using *_ro command.".into());
        }
        let reads = command.reads() || flags.no_writes;
        let head: [&[u8]; _] = [
            if reads { b"RUN_RO" } else { b"RUN" },
            if flags.allow_oom { b"allow-oom" } else { b"" },
            self.scripting.grants_for(state),
            function.as_deref().unwrap_or_default().as_bytes(),
            &source,
        ];
        self.call.clear();
        Scope::of(database).write(&mut self.call);
        for argument in head {
            push_argument(&mut self.call, argument);
        }
        args.from(2).for_each(|argument| push_argument(&mut self.call, argument));
        Ok(if reads { Way::Read } else { Way::Write })
    }

    /// The same inside `MULTI`, where an error is to come with the reply to `EXEC`. `None`: the command has to wait.
    pub(super) fn write_queued_script(
        &mut self,
        state: &mut Connection,
        database: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Option<Way> {
        match self.write_script_call(state, database, command, args) {
            Ok(way) => Some(way),
            Err(Halt::Wait) => None,
            Err(Halt::Error(error)) => {
                let (grants, source) =
                    (self.scripting.grants_for(state), b"return {err = ARGV[1]}");
                self.call =
                    call_of([b"RUN_RO", &b""[..], grants, b"", source, b"0", error.as_bytes()]);
                Some(Way::Read)
            }
        }
    }

    pub(super) fn halt(&mut self, state: &mut Connection, halt: Halt) -> Verdict {
        match halt {
            Halt::Wait => Verdict::Wait,
            Halt::Error(error) => self.refuse(state, &error),
        }
    }

    fn program_of(
        &mut self,
        state: &mut Connection,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Program, Halt> {
        if command.name.starts_with("fcall") {
            let program = self.function(state, args.at(1))?;
            return check_key_count(args, "ERR Bad number of keys provided").map(|()| program);
        }
        check_key_count(args, NOT_AN_INTEGER)?;
        if command.name.starts_with("evalsha") {
            self.script_by_sha(state, args.at(1))
        } else {
            self.script_by_source(state, args.at(1))
        }
    }
}

impl Scripting {
    /// Nothing for a user who may do everything.
    fn grants_for(&mut self, state: &Connection) -> &[u8] {
        match state.login.as_ref().expect("scripts need a login") {
            login if login.user().has_all_rights() => &[],
            login => self
                .grants
                .entry(login.user().name().to_vec())
                .or_insert_with(|| grants_of(login.user())),
        }
    }
}

fn check_key_count(args: Args<'_>, no_number: &str) -> Result<(), Halt> {
    match usize::try_from(integer(args.at(2)).ok_or(no_number)?) {
        Ok(count) if count <= args.len() - 3 => Ok(()),
        Ok(_) => Err("ERR Number of keys can't be greater than number of args".into()),
        Err(_) => Err("ERR Number of keys can't be negative".into()),
    }
}
