//! Has one command of a transaction executed in the slot of its key, which may be the primary slot or another.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;

use crate::calls::failure::{Failure, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::legacy::Request;
use crate::calls::remote::digest_of;

/// The reply to a request, or `None` if the primary slot has no receipt for it yet. A script then gets a guess.
pub(super) type Response = Option<Vec<u8>>;

/// Has a command executed whose first argument is its only key.
pub(super) fn ask(space: &mut Keyspace<'_>, words: &[&[u8]]) -> Result<Response, Failure> {
    ask_at(space, words[1], words)
}

pub(super) fn ask_at(
    space: &mut Keyspace<'_>,
    key: &[u8],
    words: &[&[u8]],
) -> Result<Response, Failure> {
    let slot = Slot::of_key(key);
    if slot == space.slot || space.rehearsal.is_some() {
        return run_here(space, words);
    }
    request(space, slot, words)
}

fn run_here(space: &mut Keyspace<'_>, words: &[&[u8]]) -> Result<Response, Failure> {
    let mut reply = space.inner_reply(Vec::new());
    space.call(words, &mut reply)?;
    Ok(Some(reply.into_bytes()))
}

/// Executes a request in another slot of the primary's group. It needs no prepare, because it is in the entry that decides.
fn run_beside(space: &mut Keyspace<'_>, slot: Slot, words: &[&[u8]]) -> Result<Response, Failure> {
    if space.remote.as_ref().is_some_and(|remote| remote.is_draft) {
        return Ok(None);
    }
    if !space.tables().serves(slot) {
        return Err(space.stray());
    }
    let remote = space.remote.take();
    let response =
        space.within(slot, Scope::of(space.scope.database), |space| run_here(space, words));
    space.remote = remote;
    response
}

/// Makes a request of another slot than the primary.
pub(super) fn request(
    space: &mut Keyspace<'_>,
    slot: Slot,
    words: &[&[u8]],
) -> Result<Response, Failure> {
    let response = request_verbatim(space, slot, words)?;
    if let Some([b'-', text @ .., b'\r', b'\n']) = response.as_deref() {
        return Err(worded(String::from_utf8_lossy(text).into_owned()));
    }
    Ok(response)
}

/// Like [`request`], but an error in a receipt is a reply like any other.
pub(super) fn request_verbatim(
    space: &mut Keyspace<'_>,
    slot: Slot,
    words: &[&[u8]],
) -> Result<Response, Failure> {
    let slot = match space.remote.as_ref().and_then(|remote| remote.keepers.as_ref()) {
        None => slot,
        Some(keepers) => match keepers.keeper_of(slot) {
            None => return Err(space.stray()),
            Some(keeper) if keeper == keepers.primary() => return run_beside(space, slot, words),
            Some(keeper) => keeper,
        },
    };
    let bytes = words.iter().map(|word| size_of::<u32>() + word.len()).sum();
    space.remote.iter_mut().for_each(|remote| remote.request_bytes += bytes);
    space.check_working_memory(0)?;
    let mut request = Vec::new();
    Scope::of(space.scope.database).write(&mut request);
    request.reserve(bytes);
    for word in words {
        push_argument(&mut request, word);
    }
    let remote = space.remote.as_mut().expect("only a transaction across groups comes here");
    if !space.is_scripted {
        return Ok(remote.ask(slot, &request)?.map(<[u8]>::to_vec));
    }
    remote.check_guesses()?;
    let response = remote.ask(slot, &request)?.map(<[u8]>::to_vec);
    if response.as_ref().is_some_and(|it| it.starts_with(b"-")) {
        return Ok(response);
    }
    let asked = Request { database: space.scope.database, words, digest: digest_of(&request) };
    let response = response.or_else(|| remote.earlier_reply(slot, asked.digest));
    if let Some(reply) = &response {
        asked.learn(reply, &mut remote.hints);
    }
    Ok(response.or_else(|| asked.recall(&mut remote.hints)))
}
