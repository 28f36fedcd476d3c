//! `WATCH` and `UNWATCH`: keys whose change fails the next `EXEC`.
//!
//! What tells whether a key has changed is its *sign*, of which only the groups know what it means. A key that is
//! not there has none until somebody asks for one, in an entry of its slot's log:
//!
//! ```text
//! WATCH a b ──VERSION a b──▶ sign, null ──WATCH b──▶ sign ──▶ +OK
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::{iter, mem};

use sunstar_base::call::call_of;
use sunstar_base::{ConnectionId, Slot};
use sunstar_client::{self as client, Reply};
use sunstar_wire::resp::Writer;

use super::answers::{Pending, Shape, UNREADABLE};
use super::connection::{Connection, Way};
use super::errand::{Errand, Step, Steps};
use super::gateway::Gateway;
use super::keys::{self, Unfit};
use super::table::{Args, Verdict, find};

/// A key that a client watches.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    database: u8,
    pub(super) key: Vec<u8>,
    /// As of the `WATCH`.
    pub(super) sign: Vec<u8>,
}

/// Bytes of keys that one client watches, with their signs, at most.
pub(super) const WATCHED_MAX: usize = 192 << 10;

/// What a sign takes, and what is around it and its key.
const SIGN_BYTES: usize = 48;

/// In the sign of a key that is not there, and in no other.
const MARKED: u8 = b'.';

/// A connection that no client ever has.
const NOBODY: ConnectionId = ConnectionId(u64::MAX);

/// The calls of a `WATCH`.
const LOOK: u32 = 0;
const MARK: u32 = 1;

pub(super) fn unwatch(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.let_go(&mem::take(&mut state.watched));
    state.ok();
    Verdict::Done
}

pub(super) fn watch(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if state.transaction.is_some() {
        return gateway.refuse(state, "ERR WATCH inside MULTI is not allowed");
    }
    // It is alone: what is read behind it must not be older than the signs.
    if !state.is_settled() {
        return Verdict::Wait;
    }
    let command = find(b"watch").expect("of the table");
    let watched = state.watched.iter().map(|watched| &watched.key[..]);
    let refusal = match keys::slot_of(watched.chain(args.from(1))) {
        Ok(found) => gateway.moved(state, found.expect("there is one at least").1, Way::Write),
        Err(Unfit::CrossSlot) if gateway.settings.forward => None,
        Err(unfit) => Some(unfit.text().into_owned()),
    };
    if let Some(refusal) = refusal {
        return gateway.reject(state, command, &refusal);
    }
    // What is watched already is watched since then.
    let mut known: BTreeSet<_> =
        state.watched.iter().map(|it| (it.database, &it.key[..])).collect();
    let mut new = BTreeMap::<Slot, Signs>::new();
    for key in args.from(1).filter(|key| known.insert((state.database, key))) {
        new.entry(Slot::of_key(key)).or_default().push((key.to_vec(), None));
    }
    if known.iter().map(|(_, key)| key.len() + SIGN_BYTES).sum::<usize>() > WATCHED_MAX {
        return gateway.reject(state, command, "ERR too many keys are watched");
    }
    if new.is_empty() {
        state.ok();
        return Verdict::Done;
    }
    let watching = Watching { signs: new.clone(), error: None };
    gateway.send_out(state, (command, Way::Node), watching, |steps| {
        for (slot, signs) in new {
            let keys = signs.iter().map(|(key, _)| &key[..]);
            steps.read(Step { slot, part: LOOK }, iter::once(&b"VERSION"[..]).chain(keys));
        }
    })
}

impl Gateway {
    /// Says where these keys are that no `EXEC` will come. Nobody waits for that, and should it not arrive, the marks
    /// go by themselves in time.
    pub(super) fn let_go(&mut self, watched: &[Watched]) {
        for Watched { key, sign, .. } in watched.iter().filter(|it| it.sign.contains(&MARKED)) {
            self.send_unawaited(Slot::of_key(key), &call_of([&b"UNWATCH"[..], key, sign]));
        }
    }

    /// Sends a write whose outcome concerns nobody.
    pub(super) fn send_unawaited(&mut self, slot: Slot, call: &[u8]) {
        let native = client::Command::CallSlot { slot, call, reads: false };
        let Ok(ticket) = self.submit(native, Some(slot)) else { return };
        let pending = Pending {
            connection: NOBODY,
            place: 0,
            silent: true,
            shape: Shape::Ok,
            command: find(b"unwatch").expect("of the table"),
            reach: Way::Write.on(slot),
            offset: 0,
            began: self.now,
        };
        self.put_under_way(ticket, pending);
    }
}

/// Each key with its sign, once that is told.
type Signs = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A `WATCH` under way.
#[derive(Debug)]
struct Watching {
    signs: BTreeMap<Slot, Signs>,
    error: Option<String>,
}

impl Errand for Watching {
    fn take(&mut self, step: Step, outcome: Result<Reply, String>, steps: &mut Steps<'_>) {
        let told = match outcome {
            Ok(Reply::Array(told)) => told,
            Ok(_) => Vec::new(),
            Err(error) => return self.error = Some(error),
        };
        let signs = self.signs.get_mut(&step.slot).expect("it was asked");
        let unknown = signs.iter_mut().filter(|(_, sign)| sign.is_none());
        for ((_, sign), told) in unknown.zip(told) {
            *sign = match told {
                Reply::Bulk(sign) => Some(sign),
                // Groups of the first cluster version tell numbers.
                Reply::Integer(version) => Some(version.to_string().into_bytes()),
                _ => None,
            };
        }
        let unknown = signs.iter().filter(|(_, sign)| sign.is_none());
        let mut unknown = unknown.map(|(key, _)| &key[..]).peekable();
        if unknown.peek().is_none() {
            return;
        }
        if step.part == MARK {
            return self.error = Some(UNREADABLE.to_owned());
        }
        steps.write(Step { part: MARK, ..step }, iter::once(&b"WATCH"[..]).chain(unknown));
    }

    fn leave_with(&mut self, state: &mut Connection) {
        if self.error.is_none() {
            let (told, database) =
                (mem::take(&mut self.signs).into_values().flatten(), state.database);
            state.watched.extend(
                told.filter_map(|(key, sign)| Some(Watched { database, key, sign: sign? })),
            );
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.error {
            Some(error) => writer.error(error),
            None => writer.ok(),
        }
    }
}
