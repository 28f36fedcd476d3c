//! The cluster's scripts and function libraries, where gateways look them up.
//!
//! They are records of one slot, so they are replicated, moved and backed up with it. Nothing here runs Lua.

use std::collections::BTreeSet;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::VALUE_MAX;
use sunstar_store::collection::{Collection, Kind, ValueFormat};
use sunstar_store::encoding::content_hash;
use sunstar_store::table::records::LIBRARIES_RECORD_NAME;

use crate::calls::failure::{Failure, SYNTAX, owned_error, static_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The records that map SHA-1 to source: one for `SCRIPT LOAD`, and one for `EVAL`.
pub(crate) const LOADED_SCRIPTS_RECORD: &[u8] = b"$loaded";
const EVAL_SCRIPTS_RECORD: &[u8] = b"$evaluated";

/// The most scripts that are cached for `EVAL`, as in Redis 7.4. Programs that put their data into the source must not fill the memory.
const EVAL_SCRIPTS_MAX: usize = 500;
const EVAL_CACHE_BYTES_MAX: usize = 16 << 20;

/// A function library: its name, its source, then the names of its functions.
type Library<'a> = Vec<&'a [u8]>;

pub(crate) fn is_registry_record(name: &[u8], form: ValueFormat) -> bool {
    match form {
        ValueFormat::String => name == LIBRARIES_RECORD_NAME,
        ValueFormat::Packed(kind) | ValueFormat::FirstPart(kind) | ValueFormat::NextPart(kind) => {
            kind == Kind::Hash && matches!(name, LOADED_SCRIPTS_RECORD | EVAL_SCRIPTS_RECORD)
        }
        ValueFormat::FirstStringPart | ValueFormat::NextStringPart => false,
    }
}

/// Handles `REGISTRY_RO`, which looks up stored scripts and function libraries.
pub(crate) fn handle_read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let records = [LOADED_SCRIPTS_RECORD, EVAL_SCRIPTS_RECORD].into_iter();
    let scripts: Vec<_> =
        records.filter_map(|name| space.internal_record(name)?.collection()).collect();
    let source_of = |sha: &[u8]| scripts.iter().find_map(|it| it.get(&sha.to_ascii_lowercase()));
    match args[1..] {
        [b"SOURCE", sha] => reply.maybe_bulk(source_of(sha)),
        [b"EXISTS", ref shas @ ..] => {
            reply.array(shas.len());
            for sha in shas {
                reply.integer(source_of(sha).is_some().into());
            }
        }
        [b"LIBRARIES", known] => {
            let stored = encoded_libraries(space);
            let tag = arguments_of(stored).map_or(&[][..], |parts| parts[0]);
            reply.maybe_bulk((tag != known).then_some(stored));
        }
        _ => return Err(SYNTAX),
    }
    reply.check_size()
}

/// Handles `REGISTRY`, which stores and deletes scripts and function libraries.
pub(crate) fn handle_write(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args[1..] {
        [b"KEEP", source] => return store_script(space, LOADED_SCRIPTS_RECORD, source, reply),
        [b"CACHE", source] => return store_script(space, EVAL_SCRIPTS_RECORD, source, reply),
        [b"FORGET"] => {
            space.internal_record_cursor(LOADED_SCRIPTS_RECORD).remove();
            space.internal_record_cursor(EVAL_SCRIPTS_RECORD).remove();
        }
        [subcommand @ (b"DELETE" | b"DISCARD"), name] => edit_libraries(space, &[], |all| {
            let removed = all.extract_if(.., |library| library[0] == name).count();
            let is_done = removed > 0 || subcommand == b"DISCARD";
            if is_done { Ok(()) } else { Err(static_error("ERR Library not found")) }
        })?,
        [b"LOAD", policy, library] => {
            let library = decode_library(library)?;
            reply.bulk(library[0]);
            return add_libraries(space, policy, &[library], "'");
        }
        [b"RESTORE", policy, ref libraries @ ..] => {
            let libraries: Result<Vec<_>, _> =
                libraries.iter().copied().map(decode_library).collect();
            add_libraries(space, policy, &libraries?, "")?;
        }
        _ => return Err(SYNTAX),
    }
    reply.ok();
    Ok(())
}

fn store_script(
    space: &mut Keyspace<'_>,
    record: &[u8],
    source: &[u8],
    reply: &mut Reply,
) -> Outcome {
    if source.len() > VALUE_MAX {
        return Err(Failure::ValueTooLarge);
    }
    let (sha, chance) = (sunstar_lua::sha1_hex(source), space.random_below(usize::MAX));
    let is_full = |it: &Collection<'_>| {
        it.len() >= EVAL_SCRIPTS_MAX || it.data_bytes() > EVAL_CACHE_BYTES_MAX
    };
    space.internal_record_cursor(record).edit(Kind::Hash, |scripts| {
        if scripts.contains(sha.as_bytes()) {
            return;
        }
        while record == EVAL_SCRIPTS_RECORD && is_full(scripts) {
            let victim = scripts.at(chance % scripts.len()).name.to_vec();
            scripts.remove(&victim);
        }
        scripts.put(sha.as_bytes(), source);
    });
    reply.bulk(sha.as_bytes());
    Ok(())
}

/// Adds libraries under a `FUNCTION RESTORE` policy. `quote` selects between Redis' two spellings of an error.
fn add_libraries(
    space: &mut Keyspace<'_>,
    policy: &[u8],
    new: &[Library<'_>],
    quote: &str,
) -> Outcome {
    space.adds_data = true;
    let (new_names, new_libraries): (BTreeSet<_>, BTreeSet<_>) =
        new.iter().map(|library| (library[0], library)).unzip();
    edit_libraries(space, new, |all| {
        all.retain(|old| match policy {
            b"FLUSH" => false,
            b"REPLACE" => !new_names.contains(old[0]),
            b"ENSURE" => !new_libraries.contains(old),
            _ => true,
        });
        let (mut names, mut functions) = (BTreeSet::new(), BTreeSet::new());
        for library in all.iter().chain(new) {
            if !names.insert(library[0]) {
                let name = escape_name(library[0]);
                return Err(owned_error(format!(
                    "ERR Library {quote}{name}{quote} already exists"
                )));
            }
            if let Some(name) =
                library[2..].iter().find(|it| !functions.insert(it.to_ascii_lowercase()))
            {
                let name = escape_name(name);
                return Err(owned_error(format!("ERR Function {name} already exists")));
            }
        }
        Ok(())
    })
}

/// Applies `edit` to the stored libraries, appends the `new` ones, and stores the result.
fn edit_libraries(
    space: &mut Keyspace<'_>,
    new: &[Library<'_>],
    edit: impl FnOnce(&mut Vec<Library<'_>>) -> Outcome,
) -> Outcome {
    sunstar_meter::charge(encoded_libraries(space).len() as u64);
    let stored = arguments_of(encoded_libraries(space)).unwrap_or_default();
    let mut all = stored.into_iter().skip(1).flat_map(decode_library).collect();
    edit(&mut all)?;
    let libraries = call_of(all.iter().chain(new).map(call_of));
    let record =
        [&call_of([content_hash::of_bytes(0, &libraries).to_le_bytes()])[..], &libraries].concat();
    if record.len() > VALUE_MAX {
        return Err(static_limit_error(
            "ERR all function libraries together would exceed 1 MiB: delete or shorten one",
        ));
    }
    let mut cursor = space.internal_record_cursor(LIBRARIES_RECORD_NAME);
    if libraries.is_empty() {
        cursor.remove();
    } else {
        cursor.put(&record);
    }
    Ok(())
}

fn encoded_libraries<'a>(space: &'a Keyspace<'_>) -> &'a [u8] {
    space.internal_record(LIBRARIES_RECORD_NAME).map_or(&[], |record| record.short_value())
}

fn decode_library(bytes: &[u8]) -> Outcome<Library<'_>> {
    arguments_of(bytes).filter(|parts| parts.len() > 2).ok_or(SYNTAX)
}

fn escape_name(name: &[u8]) -> String {
    name.escape_ascii().take(128).map(char::from).collect()
}
