//! The cluster's scripts and function libraries, where gateways look them up.
//!
//! They are records of one slot, so they are replicated, moved and backed up with it. Nothing here runs Lua.

use std::collections::BTreeSet;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::VALUE_MAX;
use sunstar_store::collection::{Collection, Form, Kind};
use sunstar_store::encoding::content_hash;
use sunstar_store::table::records::LIBRARIES;

use crate::calls::failure::{Failure, SYNTAX, fixed, fixed_limit, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};

/// The records that map SHA-1 to source: one for `SCRIPT LOAD`, and one for `EVAL`.
const LOADED: &[u8] = b"$loaded";
const EVALUATED: &[u8] = b"$evaluated";

/// The most scripts that are cached for `EVAL`, as in Redis 7.4. Programs that put their data into the source must not fill the memory.
const EVALUATED_MAX: usize = 500;
const EVALUATED_BYTES_MAX: usize = 16 << 20;

/// A function library: its name, its source, then the names of its functions.
type Library<'a> = Vec<&'a [u8]>;

/// Whether a backup's record belongs to the registry.
pub(crate) fn is_record(name: &[u8], form: Form) -> bool {
    match form {
        Form::String => name == LIBRARIES,
        Form::Packed(kind) | Form::FirstPart(kind) | Form::NextPart(kind) => {
            kind == Kind::Hash && matches!(name, LOADED | EVALUATED)
        }
        Form::FirstBlocks | Form::NextBlocks => false,
    }
}

/// `REGISTRY_RO …`.
pub(crate) fn read(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let scripts: Vec<_> = [LOADED, EVALUATED]
        .into_iter()
        .filter_map(|name| space.record(name)?.collection())
        .collect();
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
            let stored = stored_libraries(space);
            let tag = arguments_of(stored).map_or(&[][..], |parts| parts[0]);
            reply.maybe_bulk((tag != known).then_some(stored));
        }
        _ => return Err(SYNTAX),
    }
    reply.check()
}

/// `REGISTRY …`.
pub(crate) fn write(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args[1..] {
        [b"KEEP", source] => return keep(space, LOADED, source, reply),
        [b"CACHE", source] => return keep(space, EVALUATED, source, reply),
        [b"FORGET"] => {
            space.record_cursor(LOADED).remove();
            space.record_cursor(EVALUATED).remove();
        }
        [how @ (b"DELETE" | b"DISCARD"), name] => edit_libraries(space, &[], |all| {
            let removed = all.extract_if(.., |library| library[0] == name).count();
            if removed > 0 || how == b"DISCARD" {
                Ok(())
            } else {
                Err(fixed("ERR Library not found"))
            }
        })?,
        [b"LOAD", policy, library] => {
            let library = library_of(library)?;
            reply.bulk(library[0]);
            return add_libraries(space, policy, &[library], "'");
        }
        [b"RESTORE", policy, ref libraries @ ..] => {
            let libraries: Result<Vec<_>, _> = libraries.iter().copied().map(library_of).collect();
            add_libraries(space, policy, &libraries?, "")?;
        }
        _ => return Err(SYNTAX),
    }
    reply.ok();
    Ok(())
}

fn keep(space: &mut Keyspace<'_>, record: &[u8], source: &[u8], reply: &mut Reply) -> Outcome {
    if source.len() > VALUE_MAX {
        return Err(Failure::TooLarge);
    }
    let (sha, chance) = (sunstar_lua::sha1_hex(source), space.draw(usize::MAX));
    let is_full =
        |it: &Collection<'_>| it.len() >= EVALUATED_MAX || it.size() > EVALUATED_BYTES_MAX;
    space.record_cursor(record).edit(Kind::Hash, |scripts| {
        if scripts.contains(sha.as_bytes()) {
            return;
        }
        while record == EVALUATED && is_full(scripts) {
            let victim = scripts.at(chance % scripts.len()).name.to_vec();
            scripts.remove(&victim);
        }
        scripts.put(sha.as_bytes(), source);
    });
    reply.bulk(sha.as_bytes());
    Ok(())
}

/// Adds libraries under a policy of `FUNCTION RESTORE`. `quote` is there because Redis words the same error in two ways.
fn add_libraries(
    space: &mut Keyspace<'_>,
    policy: &[u8],
    new: &[Library<'_>],
    quote: &str,
) -> Outcome {
    space.brings_data = true;
    let (new_names, new_ones): (BTreeSet<_>, BTreeSet<_>) =
        new.iter().map(|library| (library[0], library)).unzip();
    edit_libraries(space, new, |all| {
        all.retain(|old| match policy {
            b"FLUSH" => false,
            b"REPLACE" => !new_names.contains(old[0]),
            b"ENSURE" => !new_ones.contains(old),
            _ => true,
        });
        let (mut names, mut functions) = (BTreeSet::new(), BTreeSet::new());
        for library in all.iter().chain(new) {
            if !names.insert(library[0]) {
                return Err(worded(format!(
                    "ERR Library {quote}{}{quote} already exists",
                    shown(library[0])
                )));
            }
            if let Some(name) =
                library[2..].iter().find(|it| !functions.insert(it.to_ascii_lowercase()))
            {
                return Err(worded(format!("ERR Function {} already exists", shown(name))));
            }
        }
        Ok(())
    })
}

/// Stores what `edit` leaves of the libraries, and the `new` ones.
fn edit_libraries(
    space: &mut Keyspace<'_>,
    new: &[Library<'_>],
    edit: impl FnOnce(&mut Vec<Library<'_>>) -> Outcome,
) -> Outcome {
    sunstar_meter::charge(stored_libraries(space).len() as u64);
    let stored = arguments_of(stored_libraries(space)).unwrap_or_default();
    let mut all = stored.into_iter().skip(1).flat_map(library_of).collect();
    edit(&mut all)?;
    let libraries = call_of(all.iter().chain(new).map(call_of));
    let record =
        [&call_of([content_hash::of_bytes(0, &libraries).to_le_bytes()])[..], &libraries].concat();
    if record.len() > VALUE_MAX {
        return Err(fixed_limit(
            "ERR all function libraries together would exceed 1 MiB: delete or shorten one",
        ));
    }
    let mut cursor = space.record_cursor(LIBRARIES);
    if libraries.is_empty() {
        cursor.remove();
    } else {
        cursor.put(&record);
    }
    Ok(())
}

fn stored_libraries<'a>(space: &'a Keyspace<'_>) -> &'a [u8] {
    space.record(LIBRARIES).map_or(&[], |record| record.value())
}

fn library_of(bytes: &[u8]) -> Result<Library<'_>, Failure> {
    arguments_of(bytes).filter(|parts| parts.len() > 2).ok_or(SYNTAX)
}

fn shown(name: &[u8]) -> String {
    name.escape_ascii().take(128).map(char::from).collect()
}
