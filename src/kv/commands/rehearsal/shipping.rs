//! Takes a value to the key that a command stores it in: from the gateway, or part by part from another slot.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_store::collection::Progress;
use sunstar_store::table::records::staged_value_name;
use sunstar_store::table::{Entry, cost_of};
use sunstar_txn::rehearsal::Cue;

use super::format::{PUT, Part, STAGED};
use super::groups::{STALE, push_query};
use super::run::{Run, carrying};
use crate::calls::failure::Failure;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::{Args, Outcome};
use crate::commands::cross::transfers::{INSTALL, IS_STAGED, VACATE};

const OK: &[u8] = b"+OK\r\n";

/// Where a value is.
pub(super) enum Source<'a> {
    /// The value is at the gateway. The number is the time by which its deadlines go.
    Here(Option<Entry>, u64),
    /// The value is in the scratch copy of the first key's slot, under this database and key.
    There(&'a [u8], DatabaseKey<'a>),
}

/// A value as it is sent to its new slot.
#[derive(Default)]
pub(super) struct Parcel {
    /// The time of the slot that the value has come from, and its expiry there.
    times: [u64; 2],
    form: Vec<u8>,
    value: Vec<u8>,
    /// The bytes of all the value's parts.
    bytes: u64,
}

/// Packs a value for the slot of `target`. A large one is staged there, so the gateway has only one part at a time.
pub(super) fn ship(run: &mut Run, source: &Source<'_>, target: &[u8]) -> Result<Parcel, Failure> {
    let (slot, mut at) = (run.groups.slot_of(target), Some(Progress::default()));
    let (number, mut parcel) = (run.groups.participant(slot).staged, Parcel::default());
    loop {
        let is_first = parcel.form.is_empty();
        let (part, now_ms) = match source {
            Source::Here(entry, now_ms) => {
                let found = entry.as_ref().zip(at).map(|(it, at)| carrying(|| Part::of(it, at)));
                at = found.as_ref().and_then(|it| it.1);
                (found.map(|it| it.0).zip(entry.as_ref().map(|it| cost_of(it).actual)), *now_ms)
            }
            Source::There(key, name) => {
                (run.next_part(key, *name, is_first)?, run.context(key).now_ms())
            }
        };
        let Some((Part { expiry, flags, is_last, bytes }, cost)) = part else { return Ok(parcel) };
        sunstar_meter::charge_bytes(0, bytes.len());
        (parcel.times, parcel.bytes) = ([now_ms, expiry], parcel.bytes + bytes.len() as u64);
        if is_first && is_last {
            return Ok(Parcel { form: vec![flags], value: bytes, ..parcel });
        }
        let mut head = number.to_le_bytes().to_vec();
        if is_first && run.groups.setting.rules.announces_staged_cost() {
            head.extend(cost.to_le_bytes());
        }
        let body = call_of([PUT, &head, &[flags], &bytes]);
        if !run.groups.wait(Cue::Stage(slot, body))?.is_empty() {
            run.groups.is_stale = true;
            return Err(STALE);
        }
        parcel.form = IS_STAGED.to_vec();
        if is_last {
            run.groups.participant(slot).staged += 1;
            return Ok(Parcel {
                value: staged_value_name(run.groups.setting.nonce, number),
                ..parcel
            });
        }
    }
}

/// Sets a key to the value, as the client's command does.
pub(super) fn install(
    run: &mut Run,
    target: DatabaseKey<'_>,
    Parcel { times, form, value, bytes }: Parcel,
    args: Args<'_>,
) -> Outcome {
    if form == IS_STAGED {
        let slot = run.groups.slot_of(target.key);
        push_query(&mut run.groups.participant(slot).loads, &[STAGED, &value]);
    }
    if form == IS_STAGED || run.distant_cost(target.key).is_some() {
        run.send_away(target.key, bytes);
    }
    let times = times.map(u64::to_le_bytes);
    write(run, target, &[INSTALL, target.key, times.as_flattened(), &form, &value], args)
}

/// Removes the source of a rename.
pub(super) fn vacate(run: &mut Run, source: DatabaseKey<'_>, args: Args<'_>) -> Outcome {
    write(run, source, &[VACATE, source.key], args)
}

/// Adds a request to the plan. Its reply is known, so a key without a copy at the gateway costs no round.
fn write(run: &mut Run, target: DatabaseKey<'_>, head: &[&[u8]], args: Args<'_>) -> Outcome {
    let request = Scope::of(target.database).around(&call_of(head.iter().chain(args.all)));
    if run.distant_cost(target.key).is_some() {
        run.record(&[target.key], &request, OK, false)
    } else {
        run.execute_here(&[target.key], &request, true).map(drop)
    }
}
