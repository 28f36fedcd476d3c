//! `SCRIPT`, and the scripts that this core has seen.

use std::rc::Rc;

use sunstar_base::collections::Map;

use super::registry::{READ, TOO_OLD, WRITE};
use super::{Halt, Program};
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::inquiry::Question;
use crate::table::{Args, Verdict, Word};

/// Past so many bytes the cache begins anew. The registry still has the scripts.
const BYTES_MAX: usize = 16 << 20;
const SCRIPT_OVERHEAD: usize = 256;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

pub(crate) static SCRIPT: &[Word] = &[
    Word::new("debug", 3, "noscript", "3.2.0", "Accepts only NO: there is no debugger.", debug),
    Word::new("exists", -3, "noscript", "2.6.0", "Says which scripts the cluster has.", exists),
    Word::new("flush", -2, "noscript", "2.6.0", "Removes all scripts.", flush),
    Word::new(
        "kill",
        2,
        "noscript allow_busy",
        "2.6.0",
        "Fails: scripts end at their limits.",
        kill,
    ),
    Word::new("load", 3, "noscript stale", "2.6.0", "Stores a script for the whole cluster.", load),
    Word::help("5.0.0"),
];

type Sha = [u8; 40];

#[derive(Debug, Default)]
pub(crate) struct Cache {
    by_sha: Map<Sha, Program>,
    /// Saves `EVAL` the SHA-1.
    by_source: Map<Rc<[u8]>, Program>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn len(&self) -> usize {
        self.by_sha.len()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn add(&mut self, source: &[u8]) -> Result<(), String> {
        self.insert(source).map(drop)
    }

    fn insert(&mut self, source: &[u8]) -> Result<Program, String> {
        sunstar_lua::check(source)?;
        if self.bytes > BYTES_MAX {
            self.clear();
        }
        let program = Program {
            source: source.into(),
            function: None,
            flags: sunstar_lua::flags_of(source)?,
        };
        let sha = sunstar_lua::sha1_hex(source).as_bytes().try_into().expect("forty digits");
        self.bytes += source.len() + SCRIPT_OVERHEAD;
        self.by_sha.insert(sha, program.clone());
        self.by_source.insert(program.source.clone(), program.clone());
        Ok(program)
    }
}

impl Gateway {
    pub(super) fn script_by_sha(
        &mut self,
        state: &mut Connection,
        sha: &[u8],
    ) -> Result<Program, Halt> {
        let mut sha = Sha::try_from(sha).map_err(|_| NO_SCRIPT)?;
        sha.make_ascii_lowercase();
        if let Some(program) = self.scripting.cache.by_sha.get(&sha) {
            return Ok(program.clone());
        }
        let source = self.consult_registry(state, &[READ, b"SOURCE", &sha])?.ok_or(NO_SCRIPT)?;
        Ok(self.scripting.cache.insert(&source)?)
    }

    /// A new script is registered first, so that `EVALSHA` finds it on any node afterwards.
    pub(super) fn script_by_source(
        &mut self,
        state: &mut Connection,
        source: &[u8],
    ) -> Result<Program, Halt> {
        if let Some(program) = self.scripting.cache.by_source.get(source) {
            return Ok(program.clone());
        }
        sunstar_lua::check(source)?;
        match self.consult_registry(state, &[WRITE, b"CACHE", source]) {
            // The script does not need the registry's group to be available.
            Err(Halt::Error(error)) if error != TOO_OLD => {}
            outcome => _ = outcome?,
        }
        Ok(self.scripting.cache.insert(source)?)
    }
}

fn load(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match gateway.scripting.cache.add(args.at(2)) {
        Ok(()) => gateway.pass_to_registry(state, &[WRITE, b"KEEP", args.at(2)]),
        Err(error) => gateway.refuse(state, &error),
    }
}

fn exists(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let words: Vec<&[u8]> = [READ, b"EXISTS"].into_iter().chain(args.from(2)).collect();
    gateway.pass_to_registry(state, &words)
}

fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 || args.len() == 3 && !args.is(2, "sync") && !args.is(2, "async") {
        return gateway.refuse(state, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
    match gateway.consult_registry(state, &[WRITE, b"FORGET"]) {
        Ok(_) => gateway.ask(state, Question::ForgetScripts, |_, _, writer| writer.ok()),
        Err(halt) => gateway.halt(state, halt),
    }
}

pub(super) fn kill(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.refuse(state, "NOTBUSY No scripts in execution right now.")
}

fn debug(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !args.is(2, "no") {
        return gateway.refuse(
            state,
            "ERR there is no debugger, since scripts run on all replicas: use redis.log",
        );
    }
    state.ok();
    Verdict::Done
}
