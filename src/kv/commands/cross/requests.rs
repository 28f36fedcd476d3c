//! Routes a command of a cross-group transaction to its key's slot: the slot that decides the commit, or another.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;

use crate::calls::failure::{Failure, owned_error};
use crate::calls::remote::request_digest;
use crate::calls::replay::ScriptRequest;
use crate::calls::reply_parsing::parse_int;
use crate::calls::{Keyspace, Outcome};

/// A command's reply, or `None` until its key's slot has run it in the prepare phase. A script then gets a guess.
pub(super) type MaybeReply = Option<Vec<u8>>;

/// Executes an internal step of a command in the slot of its key, `words[1]`.
pub(super) fn run_step(space: &mut Keyspace<'_>, words: &[&[u8]]) -> Outcome<MaybeReply> {
    run_step_in_slot_of(space, words[1], words)
}

/// Like [`run_step`], for a step that replies with an integer.
pub(super) fn fetch_integer(space: &mut Keyspace<'_>, words: &[&[u8]]) -> Outcome<Option<i64>> {
    Ok(run_step(space, words)?.as_deref().map(parse_int))
}

/// Executes an internal step in the slot of `key`. Its failure aborts the transaction, because the command's other steps
/// must not stand without it.
pub(super) fn run_step_in_slot_of(
    space: &mut Keyspace<'_>,
    key: &[u8],
    words: &[&[u8]],
) -> Outcome<MaybeReply> {
    run_for_client(space, key, words).map_err(|failure| match failure {
        Failure::Error(_) if !space.rules().aborts_on_failed_steps() => failure,
        // Only a single slot knows every internal request, so the coordinator begins again slot by slot.
        Failure::Error(_) if space.lock_state.group_txn_step.is_some() => {
            space.abort_group_txn_step()
        }
        _ => failure.into_step_error(),
    })
}

/// Executes, in the slot of `key`, a part of a command whose error is the client's, such as `WRONGTYPE`. No earlier part
/// of that command may have written.
pub(super) fn run_for_client(
    space: &mut Keyspace<'_>,
    key: &[u8],
    words: &[&[u8]],
) -> Outcome<MaybeReply> {
    let slot = Slot::of_key(key);
    if slot == space.slot || space.rehearsal_state.is_some() {
        return run_locally(space, words);
    }
    request_from_slot(space, slot, words)
}

fn run_locally(space: &mut Keyspace<'_>, words: &[&[u8]]) -> Outcome<MaybeReply> {
    let mut reply = space.new_nested_reply(Vec::new());
    space.run_command(words, &mut reply)?;
    Ok(Some(reply.into_bytes()))
}

/// Executes a request for another slot in the group that decides the transaction. The request needs no prepare phase,
/// because it runs in the same log entry as the commit.
fn run_in_home_group(space: &mut Keyspace<'_>, slot: Slot, words: &[&[u8]]) -> Outcome<MaybeReply> {
    if space.cross_slot_requests.as_ref().is_some_and(|remote| remote.is_dry_run) {
        return Ok(None);
    }
    if !space.tables().serves_slot(slot) {
        return Err(space.abort_group_txn_step());
    }
    let remote = space.cross_slot_requests.take();
    let response =
        space.in_scope(slot, Scope::of(space.scope.database), |space| run_locally(space, words));
    space.cross_slot_requests = remote;
    response
}

/// Issues a request to a slot other than the home slot.
pub(super) fn request_from_slot(
    space: &mut Keyspace<'_>,
    slot: Slot,
    words: &[&[u8]],
) -> Outcome<MaybeReply> {
    let response = request_allowing_error_reply(space, slot, words)?;
    if let Some([b'-', text @ .., b'\r', b'\n']) = response.as_deref() {
        return Err(owned_error(String::from_utf8_lossy(text).into_owned()));
    }
    Ok(response)
}

/// Like [`request_from_slot`], but returns an error reply as a normal response.
pub(super) fn request_allowing_error_reply(
    space: &mut Keyspace<'_>,
    slot: Slot,
    args: &[&[u8]],
) -> Outcome<MaybeReply> {
    let remote = space.cross_slot_requests.as_ref();
    let slot = match remote.and_then(|remote| remote.keepers.as_ref()) {
        None => slot,
        Some(keepers) => match keepers.keeper_of(slot) {
            None => return Err(space.abort_group_txn_step()),
            Some(keeper) if keeper == keepers.home() => {
                return run_in_home_group(space, slot, args);
            }
            Some(keeper) => keeper,
        },
    };
    let bytes = args.iter().map(|word| size_of::<u32>() + word.len()).sum();
    space.cross_slot_requests.iter_mut().for_each(|remote| remote.request_bytes += bytes);
    space.check_working_memory(0)?;
    let mut request = Vec::new();
    Scope::of(space.scope.database).write(&mut request);
    request.reserve(bytes);
    for word in args {
        push_argument(&mut request, word);
    }
    let remote =
        space.cross_slot_requests.as_mut().expect("only a transaction across groups comes here");
    if !space.is_in_script {
        return Ok(remote.request(slot, &request)?.map(<[u8]>::to_vec));
    }
    remote.check_guessed_reply_limit()?;
    let response = remote.request(slot, &request)?.map(<[u8]>::to_vec);
    if response.as_ref().is_some_and(|it| it.starts_with(b"-")) {
        return Ok(response);
    }
    let script_request =
        ScriptRequest { database: space.scope.database, args, digest: request_digest(&request) };
    let response = response.or_else(|| remote.guess_from_last_attempt(slot, script_request.digest));
    if let Some(reply) = &response {
        script_request.predict_later_replies(reply, &mut remote.reply_predictor);
    }
    Ok(response.or_else(|| script_request.predict_reply(&mut remote.reply_predictor)))
}
