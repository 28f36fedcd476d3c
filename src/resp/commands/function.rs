//! `FUNCTION`, and this core's cache of the cluster's function libraries.
//!
//! `FCALL` must never run a function that was replaced before the command was sent. So a linearizable read first checks
//! that the cache is current. One read covers all commands that the connection had sent before it.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_lua::Library;
use sunstar_rdb::payload;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::protocol::{Args, EarlyExit, Handled, Verdict, WriteFields, patterns};
use crate::routing::{REGISTRY_READ_COMMAND, REGISTRY_WRITE_COMMAND};
use crate::scripts::{Libraries, LibrarySnapshot, LoadedLibrary, ScriptOrFunction};

pub(super) fn function_by_name(
    gateway: &mut Gateway,
    state: &mut Connection,
    name: &[u8],
) -> Result<ScriptOrFunction, EarlyExit> {
    let program =
        current_libraries(gateway, state)?.functions.get(&name.to_ascii_lowercase()).cloned();
    Ok(program.ok_or("ERR Function not found")?)
}

fn current_libraries(
    gateway: &mut Gateway,
    state: &mut Connection,
) -> Result<Rc<Libraries>, EarlyExit> {
    let mut known = state.libraries.take().unwrap_or_default();
    if state.prefetched_data.is_none() && !known.are_current {
        known.libraries = gateway.scripts.libraries.clone();
    }
    let was_idle = state.batch.in_flight == 0;
    let outcome = if state.prefetched_data.is_none() && known.are_current {
        Ok(None)
    } else {
        let words = [REGISTRY_READ_COMMAND, b"LIBRARIES", &known.libraries.version_tag];
        gateway.router.query_script_registry(&mut gateway.cx, state, &words)
    };
    match outcome {
        Ok(None) => {}
        Ok(Some(record)) => known.libraries = refresh_library_cache(gateway, state, &record)?,
        Err(it @ (EarlyExit::Failed(_) | EarlyExit::Answered(_))) => return Err(it),
        Err(EarlyExit::Wait) => {
            state.libraries = Some(LibrarySnapshot { are_current: was_idle, ..known });
            return Err(EarlyExit::Wait);
        }
    }
    Ok(state.libraries.insert(known).libraries.clone())
}

fn refresh_library_cache(
    gateway: &mut Gateway,
    state: &mut Connection,
    record: &[u8],
) -> Result<Rc<Libraries>, EarlyExit> {
    let parts = arguments_of(record).unwrap_or_else(|| vec![b""]);
    if parts[0] != gateway.scripts.libraries.version_tag {
        let sources = parts[1..].iter().filter_map(|it| arguments_of(it)?.get(1).copied());
        let all = load_libraries(gateway, state, &sources.collect::<Vec<_>>())?;
        gateway.scripts.libraries = Rc::new(Libraries::new(parts[0], all));
    }
    Ok(gateway.scripts.libraries.clone())
}

/// Whether the client is a cluster client, which sends the same change to every node and expects each to succeed.
fn client_sends_to_all(cx: &Context, state: &Connection) -> bool {
    !state.mode().proxies() && cx.topology.map.nodes.len() > 1
}

/// Stores the libraries of these sources in the cluster's registry. `verb` is `LOAD` or `RESTORE`.
fn store_libraries(
    gateway: &mut Gateway,
    state: &mut Connection,
    verb: &[u8],
    policy: &str,
    sources: &[Vec<u8>],
) -> Handled {
    let encode = |(library, source): &LoadedLibrary| {
        let names = library.functions.iter().map(|function| function.name.as_bytes());
        call_of([library.name.as_bytes(), source].into_iter().chain(names))
    };
    let sources: Vec<_> = sources.iter().map(Vec::as_slice).collect();
    let libraries: Vec<_> = load_libraries(gateway, state, &sources)?.iter().map(encode).collect();
    let is_repeated = policy == "APPEND" && client_sends_to_all(&gateway.cx, state);
    let policy = if is_repeated { "ENSURE" } else { policy };
    let mut words = vec![REGISTRY_WRITE_COMMAND, verb, policy.as_bytes()];
    words.extend(libraries.iter().map(Vec::as_slice));
    state.libraries = None;
    Ok(gateway.router.forward_to_script_registry(&mut gateway.cx, state, &words))
}

pub(super) fn load(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let last = args.len() - 1;
    if let Some(at) = (2..last).find(|&at| !args.is_word(at, "replace")) {
        return Err(format!("ERR Unknown option given: {}", args.text(at)).into());
    }
    let policy = if last > 2 { "REPLACE" } else { "APPEND" };
    store_libraries(gateway, state, b"LOAD", policy, &[args.at(last).to_vec()])
}

pub(super) fn restore(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(4)?;
    let error = "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
    let mut policies = ["APPEND", "FLUSH", "REPLACE"].into_iter();
    let policy = policies.find(|it| args.len() == 3 || args.is_word(3, it)).ok_or(error)?;
    let sources = payload::read_functions(args.at(2))
        .map_err(|_| "ERR DUMP payload version or checksum are wrong")?;
    store_libraries(gateway, state, b"RESTORE", policy, &sources)
}

pub(super) fn delete(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.libraries = None;
    let verb: &[u8] = if client_sends_to_all(&gateway.cx, state) { b"DISCARD" } else { b"DELETE" };
    let words = [REGISTRY_WRITE_COMMAND, verb, args.at(2)];
    gateway.router.forward_to_script_registry(&mut gateway.cx, state, &words)
}

pub(super) fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(3)?;
    if args.len() == 3 && !args.is_word(2, "sync") && !args.is_word(2, "async") {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
    }
    // Without libraries, a flush needs no write, and so works under any cluster version.
    if current_libraries(gateway, state)?.loaded.is_empty() {
        return Ok(state.reply_ok());
    }
    store_libraries(gateway, state, b"RESTORE", "FLUSH", &[])
}

pub(super) fn dump(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Handled {
    let libraries = current_libraries(gateway, state)?;
    let sources = libraries.loaded.iter().map(|(_, source)| &source[..]);
    Ok(state.reply(|writer| writer.bulk(&payload::dump_functions(sources))))
}

pub(super) fn stats(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Handled {
    let libraries = current_libraries(gateway, state)?;
    Ok(state.reply(|writer| {
        writer.map(2);
        writer.field("running_script").null();
        writer.field("engines").map(1);
        writer.field("LUA").map(2);
        writer.field("libraries_count").amount(libraries.loaded.len());
        writer.field("functions_count").amount(libraries.functions.len());
    }))
}

pub(super) fn function_list(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Handled {
    let (mut words, mut pattern, mut with_code) = (args.iter_from(2), None, false);
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"withcode") && !with_code {
            with_code = true;
        } else if !word.eq_ignore_ascii_case(b"libraryname") || pattern.is_some() {
            return Err(format!("ERR Unknown argument {}", String::from_utf8_lossy(word)).into());
        } else if let Some(given) = words.next() {
            pattern = Some(given);
        } else {
            return Err("ERR library name argument was not given".into());
        }
    }
    let libraries = current_libraries(gateway, state)?;
    let pattern = pattern.unwrap_or(b"*");
    let listed = patterns::filter_by_patterns([pattern], &libraries.loaded, |&(it, _)| &it.name)?;
    Ok(state.reply(|writer| {
        writer.list(listed, |(library, source), writer| {
            describe_library(library, with_code.then_some(source), writer);
        });
    }))
}

fn describe_library(library: &Library, source: Option<&[u8]>, writer: &mut Writer<'_>) {
    writer.map(3 + usize::from(source.is_some()));
    writer.text_field("library_name", &library.name);
    writer.text_field("engine", "LUA");
    writer.field("functions").array(library.functions.len());
    for function in &library.functions {
        writer.map(3);
        writer.text_field("name", &function.name);
        writer.text("description");
        match &function.description {
            Some(description) => writer.bulk(description),
            None => writer.null(),
        }
        writer.field("flags").simple_set(&function.flags.names());
    }
    if let Some(source) = source {
        writer.text_field("library_code", source);
    }
}

/// Loads the libraries of these sources, or returns the first error. Libraries cached on this core are not run again.
fn load_libraries(
    gateway: &mut Gateway,
    state: &mut Connection,
    sources: &[&[u8]],
) -> Result<Vec<LoadedLibrary>, EarlyExit> {
    let libraries = gateway.scripts.libraries.clone();
    let known: BTreeMap<&[u8], _> = libraries.loaded.iter().map(|it| (&it.1[..], it)).collect();
    let new = || sources.iter().copied().filter(|source| !known.contains_key(source));
    let describing = &mut gateway.scripts.loader;
    if new().any(|source| !describing.results.contains_key(source)) {
        if !describing.is_busy() {
            describing.begin(new().map(Rc::from).collect());
        }
        if describing.is_busy() {
            gateway.cx.postpone_current_command(state);
            return Err(EarlyExit::Wait);
        }
    }
    let described = |source: &&[u8]| {
        if let Some(&known) = known.get(source) {
            return Ok(known.clone());
        }
        let (source, library) = describing.results.get_key_value(*source).expect("it ran");
        Ok((library.clone()?, source.clone()))
    };
    sources.iter().map(described).collect()
}
