//! `WATCH` and `UNWATCH`: keys whose change fails the next `EXEC`.
//!
//! A key's *sign* shows whether it has changed. Only groups know what it means. A missing key has none until a
//! log entry in its slot creates one:
//!
//! ```text
//! WATCH a b ──VERSION a b──▶ sign, null ──WATCH b──▶ sign ──▶ +OK
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::{iter, mem};

use sunstar_base::Slot;
use sunstar_client::Reply;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{AccessMode, ExecReply, StepId, Steps, WATCHED_BYTES_MAX, WatchedKey, Watchlist};
use crate::protocol::{
    Args, BAD_REPLY, CallResult, KeyError, OOM_ERROR, StepResult, Verdict, keys,
};
use crate::routing::MultiStepJob;

/// The maximum bytes of watched keys that are exempt from the pool's long part.
const UNCHARGED_WATCHED_KEY_BYTES: usize = 192 << 10;

/// The tags of the two requests of `WATCH`: reading the keys' signs, and storing placeholders for missing keys.
const READ_SIGNS_TAG: u32 = 0;

const WATCH_MISSING_KEYS_TAG: u32 = 1;

pub(super) fn unwatch(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.cx.unwatch(&mem::take(&mut state.multi.watched));
    state.reply_ok()
}

pub(super) fn watch(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if state.multi.queued.is_some() {
        return state.fail("ERR WATCH inside MULTI is not allowed");
    }
    // Run `WATCH` with no other command in flight, so that no later read sees data older than the watched signs.
    if !state.all_answered() {
        return Verdict::Wait;
    }
    let command = state.command().container();
    // On a cluster listener, all watched keys must share a slot.
    let watched = state.multi.watched.first().into_iter().map(|watched| &watched.key[..]);
    let error = match keys::first_key_and_slot(watched.chain(args.iter_from(1))) {
        Ok(found) => gateway.cx.moved_error(
            state,
            found.expect("there is one at least").1,
            AccessMode::Write,
        ),
        Err(KeyError::CrossSlot) if state.mode().proxies() => None,
        Err(key_error) => Some(key_error.text().into_owned()),
    };
    if let Some(error) = error {
        return gateway.cx.reject(state, command, &error);
    }
    // A key that is watched already keeps its first sign.
    let (watched, database) = (&mut state.multi.watched, state.client_modes.database);
    let (mut new, mut named, mut bytes) = (BTreeMap::<Slot, Signs>::new(), BTreeSet::new(), 0);
    let requested = args.iter_from(1);
    for key in requested.filter(|key| !watched.contains(database, key) && named.insert(*key)) {
        bytes += Watchlist::watched_key_bytes(key);
        if watched.bytes + bytes > WATCHED_BYTES_MAX {
            return gateway.cx.reject(state, command, "ERR too many keys are watched");
        }
        new.entry(Slot::of_key(key)).or_default().push((key.to_vec(), None));
    }
    if watched.bytes + bytes > UNCHARGED_WATCHED_KEY_BYTES {
        if !gateway.cx.pool.can_fit(2 * bytes) {
            return gateway.cx.reject(state, command, OOM_ERROR);
        }
        watched.charge_memory(bytes, &gateway.cx.pool);
    }
    if new.is_empty() {
        return state.reply_ok();
    }
    let watching = PendingWatch { signs_by_slot: new.clone() };
    gateway.begin_multi_step_command(state, AccessMode::Exclusive, watching, |steps| {
        for (slot, signs) in new {
            let keys = signs.iter().map(|(key, _)| &key[..]);
            let words = iter::once(&b"VERSION"[..]).chain(keys);
            steps.queue_read(StepId { slot, tag: READ_SIGNS_TAG }, words);
        }
    })
}

/// Watched keys, each with its sign once the group has returned it.
type Signs = Vec<(Vec<u8>, Option<Vec<u8>>)>;

#[derive(Debug)]
struct PendingWatch {
    signs_by_slot: BTreeMap<Slot, Signs>,
}

impl MultiStepJob for PendingWatch {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let Some(Reply::Array(found)) = Reply::read(&outcome?) else { return Err(BAD_REPLY) };
        let signs = self.signs_by_slot.get_mut(&step.slot).expect("it was asked");
        let unknown = signs.iter_mut().filter(|(_, sign)| sign.is_none());
        for ((_, sign), found) in unknown.zip(found) {
            *sign = match found {
                Reply::Bulk(sign) => Some(sign),
                _ => None,
            };
        }
        let unknown = signs.iter().filter(|(_, sign)| sign.is_none());
        let mut unknown = unknown.map(|(key, _)| &key[..]).peekable();
        match unknown.peek() {
            Some(_) if step.tag == WATCH_MISSING_KEYS_TAG => return Err(BAD_REPLY),
            Some(_) => {
                let words = iter::once(&b"WATCH"[..]).chain(unknown);
                steps.queue_write(StepId { tag: WATCH_MISSING_KEYS_TAG, ..step }, words);
            }
            None => {}
        }
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let database = state.client_modes.database;
        for (key, sign) in mem::take(&mut self.signs_by_slot).into_values().flatten() {
            let sign = sign.expect("no step has failed");
            state.multi.watched.add(WatchedKey { database, key, sign });
        }
        Some(ExecReply::ok())
    }
}
