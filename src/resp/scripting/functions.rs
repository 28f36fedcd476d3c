//! `FUNCTION`, and this core's copy of the cluster's libraries.
//!
//! A call must never run a function that was replaced before the call was sent. So the copy is confirmed by a linearizable
//! read, once for all commands that a connection had sent by then.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_lua::Library;
use sunstar_rdb::payload;
use sunstar_wire::resp::Writer;

use super::cache::kill;
use super::describing::Described;
use super::registry::{READ, TOO_OLD, WRITE};
use super::{Halt, Program};
use crate::burst::too_many;
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::patterns;
use crate::table::{Args, Verdict, Word};

const GROWS: &str = "write denyoom noscript";

pub(crate) static FUNCTION: &[Word] = &[
    Word::new("delete", 3, "write noscript", "7.0.0", "Deletes a library.", delete),
    Word::new("dump", 2, "noscript", "7.0.0", "Serializes all libraries.", dump),
    Word::new(
        "flush",
        -2,
        "write noscript",
        "7.0.0",
        "Deletes all libraries and functions.",
        flush,
    ),
    Word::new(
        "kill",
        2,
        "noscript allow_busy",
        "7.0.0",
        "Fails: functions end at their limits.",
        kill,
    ),
    Word::new("list", -2, "noscript", "7.0.0", "Returns information about all libraries.", list),
    Word::new("load", -3, GROWS, "7.0.0", "Stores a library for the whole cluster.", load),
    Word::new("restore", -3, GROWS, "7.0.0", "Stores the libraries of a dump.", restore),
    Word::new("stats", 2, "noscript allow_busy", "7.0.0", "Counts libraries and functions.", stats),
    Word::help("7.0.0"),
];

/// One state of the cluster's libraries.
#[derive(Debug, Default)]
pub(crate) struct Libraries {
    /// Names this state in the registry.
    tag: Vec<u8>,
    all: Vec<Described>,
    /// By their names in lower case.
    functions: BTreeMap<Vec<u8>, Program>,
}

/// The libraries as one connection knows them. Replies may arrive out of order, so the core's copy will not do.
#[derive(Debug, Default)]
pub(crate) struct KnownLibraries {
    libraries: Rc<Libraries>,
    /// The client has sent nothing, and changed no library, since the registry was asked.
    pub(crate) are_current: bool,
}

impl Libraries {
    /// How many libraries and functions there are.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.all.len(), self.functions.len())
    }

    pub(super) fn all(&self) -> &[Described] {
        &self.all
    }

    fn new(tag: &[u8], all: Vec<Described>) -> Self {
        let mut libraries = Self { tag: tag.to_vec(), ..Self::default() };
        for (library, source) in all {
            for it in &library.functions {
                let program = Program {
                    source: source.clone(),
                    function: Some(it.name[..].into()),
                    flags: it.flags,
                };
                libraries.functions.insert(it.name.as_bytes().to_ascii_lowercase(), program);
            }
            libraries.all.push((library, source));
        }
        libraries
    }
}

impl Gateway {
    pub(super) fn function(
        &mut self,
        state: &mut Connection,
        name: &[u8],
    ) -> Result<Program, Halt> {
        let program = self.libraries(state)?.functions.get(&name.to_ascii_lowercase()).cloned();
        Ok(program.ok_or("ERR Function not found")?)
    }

    fn libraries(&mut self, state: &mut Connection) -> Result<Rc<Libraries>, Halt> {
        let mut known = state.libraries.take().unwrap_or_default();
        if state.prelude.is_none() && !known.are_current {
            known.libraries = self.scripting.libraries.clone();
        }
        let was_idle = state.under_way == 0;
        let outcome = if state.prelude.is_none() && known.are_current {
            Ok(None)
        } else {
            self.consult_registry(state, &[READ, b"LIBRARIES", &known.libraries.tag])
        };
        match outcome {
            Ok(None) => {}
            Ok(Some(record)) => known.libraries = self.adopt_libraries(state, &record)?,
            Err(Halt::Error(error)) if error == TOO_OLD => {}
            Err(Halt::Error(error)) => return Err(error.into()),
            Err(Halt::Wait) => {
                state.libraries = Some(KnownLibraries { are_current: was_idle, ..known });
                return Err(Halt::Wait);
            }
        }
        Ok(state.libraries.insert(known).libraries.clone())
    }

    fn adopt_libraries(
        &mut self,
        state: &mut Connection,
        record: &[u8],
    ) -> Result<Rc<Libraries>, Halt> {
        let parts = arguments_of(record).unwrap_or_else(|| vec![b""]);
        if parts[0] != self.scripting.libraries.tag {
            let sources = parts[1..].iter().filter_map(|it| arguments_of(it)?.get(1).copied());
            let all = self.describe(state, &sources.collect::<Vec<_>>())?;
            self.scripting.libraries = Rc::new(Libraries::new(parts[0], all));
        }
        Ok(self.scripting.libraries.clone())
    }

    fn tell_libraries(
        &mut self,
        state: &mut Connection,
        tell: impl FnOnce(&Libraries, &mut Writer<'_>),
    ) -> Verdict {
        match self.libraries(state) {
            Ok(libraries) => state.reply(|writer| tell(&libraries, writer)),
            Err(halt) => return self.halt(state, halt),
        }
        Verdict::Done
    }

    /// Cluster clients send the same change to every node, and expect each to succeed.
    fn is_asked_with_others(&self) -> bool {
        !self.settings.forward && self.view.map.nodes.len() > 1
    }

    /// `how`: `LOAD` or `RESTORE`.
    fn store_libraries(
        &mut self,
        state: &mut Connection,
        how: &[u8],
        policy: &str,
        sources: &[Vec<u8>],
    ) -> Verdict {
        let encode = |(library, source): &Described| {
            let names = library.functions.iter().map(|function| function.name.as_bytes());
            call_of([library.name.as_bytes(), source].into_iter().chain(names))
        };
        let sources: Vec<_> = sources.iter().map(Vec::as_slice).collect();
        let libraries: Vec<_> = match self.describe(state, &sources) {
            Ok(libraries) => libraries.iter().map(encode).collect(),
            Err(halt) => return self.halt(state, halt),
        };
        let policy =
            if policy == "APPEND" && self.is_asked_with_others() { "ENSURE" } else { policy };
        let words =
            [WRITE, how, policy.as_bytes()].into_iter().chain(libraries.iter().map(Vec::as_slice));
        state.libraries = None;
        self.pass_to_registry(state, &words.collect::<Vec<_>>())
    }
}

fn load(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let last = args.len() - 1;
    if let Some(at) = (2..last).find(|&at| !args.is(at, "replace")) {
        return gateway.refuse(state, &format!("ERR Unknown option given: {}", args.text(at)));
    }
    let policy = if last > 2 { "REPLACE" } else { "APPEND" };
    gateway.store_libraries(state, b"LOAD", policy, &[args.at(last).to_vec()])
}

fn restore(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 4 {
        return gateway.refuse(state, &too_many(args));
    }
    let policy =
        ["APPEND", "FLUSH", "REPLACE"].into_iter().find(|it| args.len() == 3 || args.is(3, it));
    let error = match (policy, payload::read_functions(args.at(2))) {
        (Some(policy), Ok(sources)) => {
            return gateway.store_libraries(state, b"RESTORE", policy, &sources);
        }
        (None, _) => {
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        }
        (_, Err(_)) => "ERR DUMP payload version or checksum are wrong",
    };
    gateway.refuse(state, error)
}

fn delete(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.libraries = None;
    let how: &[u8] = if gateway.is_asked_with_others() { b"DISCARD" } else { b"DELETE" };
    gateway.pass_to_registry(state, &[WRITE, how, args.at(2)])
}

fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 {
        return gateway.refuse(state, &too_many(args));
    }
    if args.len() == 3 && !args.is(2, "sync") && !args.is(2, "async") {
        return gateway.refuse(state, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    }
    // Without libraries it needs no write, and so works under any cluster version.
    match gateway.libraries(state) {
        Ok(libraries) if libraries.all.is_empty() => state.ok(),
        Ok(_) => return gateway.store_libraries(state, b"RESTORE", "FLUSH", &[]),
        Err(halt) => return gateway.halt(state, halt),
    }
    Verdict::Done
}

fn dump(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.tell_libraries(state, |libraries, writer| {
        writer.bulk(&payload::of_functions(libraries.all.iter().map(|(_, source)| &source[..])));
    })
}

fn stats(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.tell_libraries(state, |libraries, writer| {
        writer.map(2);
        writer.text("running_script");
        writer.null();
        writer.text("engines");
        writer.map(1);
        writer.text("LUA");
        writer.map(2);
        writer.text("libraries_count");
        writer.amount(libraries.all.len());
        writer.text("functions_count");
        writer.amount(libraries.functions.len());
    })
}

fn list(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let (mut words, mut pattern, mut with_code) = (args.from(2), None, false);
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"withcode") && !with_code {
            with_code = true;
        } else if !word.eq_ignore_ascii_case(b"libraryname") || pattern.is_some() {
            return gateway
                .refuse(state, &format!("ERR Unknown argument {}", String::from_utf8_lossy(word)));
        } else if let Some(given) = words.next() {
            pattern = Some(given);
        } else {
            return gateway.refuse(state, "ERR library name argument was not given");
        }
    }
    let libraries = match gateway.libraries(state) {
        Ok(libraries) => libraries,
        Err(halt) => return gateway.halt(state, halt),
    };
    let pattern = pattern.unwrap_or(b"*");
    match patterns::select([pattern], &libraries.all, |&(it, _)| &it.name) {
        Ok(listed) => state.reply(|writer| {
            writer.array(listed.len());
            for (library, source) in listed {
                describe(library, with_code.then_some(source), writer);
            }
        }),
        Err(error) => return gateway.refuse(state, error),
    }
    Verdict::Done
}

fn describe(library: &Library, source: Option<&[u8]>, writer: &mut Writer<'_>) {
    writer.map(3 + usize::from(source.is_some()));
    for text in ["library_name", &library.name, "engine", "LUA", "functions"] {
        writer.text(text);
    }
    writer.array(library.functions.len());
    for function in &library.functions {
        writer.map(3);
        for text in ["name", &function.name, "description"] {
            writer.text(text);
        }
        match &function.description {
            Some(description) => writer.bulk(description),
            None => writer.null(),
        }
        writer.text("flags");
        writer.simple_set(&function.flags.names());
    }
    if let Some(source) = source {
        writer.text("library_code");
        writer.bulk(source);
    }
}
