//! Transfers a value to a command's destination key: from the gateway, or in parts from another slot.

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_store::collection::ValueDiffCursor;
use sunstar_store::table::records::temp_txn_value_record_name;
use sunstar_store::table::{Entry, entry_cost};
use sunstar_txn::rehearsal::Cue;

use super::format::{EncodedValue, PREPARE_PIECE_TAG, QUERY_LOAD_UPLOADED_VALUE, ValuePiece};
use super::participants::{RESTART_RUN_ERROR, push_query};
use super::run::{RehearsalRun, run_unmetered};
use crate::calls::keyspace::DatabaseKey;
use crate::calls::{Args, Outcome};
use crate::commands::cross::transfers::{
    REMOVE_KEY_REQUEST, STORE_VALUE_REQUEST, UPLOADED_VALUE_ENCODING,
};

const OK_REPLY: &[u8] = b"+OK\r\n";

pub(super) enum ValueLocation<'a> {
    /// The value is held at the gateway. Also carries the current time on the clock that the value's expiries use.
    Local(Option<Entry>, u64),
    /// The value is not at the gateway, but in the temporary copies of keys that a slot keeps for this transaction. The
    /// fields are a key that identifies the slot, and the value's database and key.
    Remote(&'a [u8], DatabaseKey<'a>),
}

/// Encodes the value of the key `source` for storing at the key `target`. One that the run has stored itself is not fetched back.
pub(super) fn encode_key_for_destination(
    run: &mut RehearsalRun,
    source: DatabaseKey<'_>,
    target: &[u8],
) -> Outcome<Rc<EncodedValue>> {
    // An upload serves only its own slot, and only once.
    if let Some(value) =
        run.replaced_value(source).filter(|it| it.encoding != UPLOADED_VALUE_ENCODING)
    {
        sunstar_meter::charge_bytes(0, value.value.len());
        return Ok(value);
    }
    let location = match run.remote_key_bytes(source.key) {
        Some(_) => ValueLocation::Remote(source.key, source),
        None => ValueLocation::Local(
            run.local_entry(source.database, source.key),
            run.execution_context(source.key).slot_time_ms(),
        ),
    };
    encode_for_destination(run, &location, target)
}

/// Encodes a value for storing at the key `target`. A large value is uploaded to that key's slot in pieces, so that the
/// gateway never holds all of it.
pub(super) fn encode_for_destination(
    run: &mut RehearsalRun,
    source: &ValueLocation<'_>,
    target: &[u8],
) -> Outcome<Rc<EncodedValue>> {
    let (slot, mut at) = (run.groups.slot_of(target), Some(ValueDiffCursor::default()));
    let number = run.groups.participant(slot).uploaded_value_count;
    let mut encoded = EncodedValue::default();
    loop {
        let is_first = !encoded.exists();
        let (part, now_ms) = match source {
            ValueLocation::Local(entry, now_ms) => {
                let remaining = entry.as_ref().zip(at);
                let found = remaining.map(|(it, at)| run_unmetered(|| ValuePiece::new(it, at)));
                at = found.as_ref().and_then(|it| it.1);
                (found.map(|it| it.0).zip(entry.as_ref().map(|it| entry_cost(it).bytes)), *now_ms)
            }
            ValueLocation::Remote(key, name) => (
                run.fetch_value_piece(key, *name, is_first)?,
                run.execution_context(key).slot_time_ms(),
            ),
        };
        let Some((ValuePiece { expiry, flags, is_last, bytes }, cost)) = part else {
            return Ok(encoded.into());
        };
        sunstar_meter::charge_bytes(0, bytes.len());
        (encoded.source_time_and_expiry, encoded.total_bytes) =
            ([now_ms, expiry], encoded.total_bytes + bytes.len() as u64);
        encoded.is_remote = matches!(source, ValueLocation::Remote(..));
        if is_first && is_last {
            return Ok(EncodedValue { encoding: vec![flags], value: bytes, ..encoded }.into());
        }
        let mut head = number.to_le_bytes().to_vec();
        if is_first && run.groups.config.rules.announces_staged_cost() {
            head.extend(cost.to_le_bytes());
        }
        let body = call_of([PREPARE_PIECE_TAG, &head, &[flags], &bytes]);
        if !run.groups.await_round_trip(Cue::Stage(slot, body))?.is_empty() {
            run.groups.must_restart_run = true;
            return Err(RESTART_RUN_ERROR);
        }
        encoded.encoding = UPLOADED_VALUE_ENCODING.to_vec();
        if is_last {
            run.groups.participant(slot).uploaded_value_count += 1;
            let value = temp_txn_value_record_name(run.groups.config.nonce, number);
            return Ok(EncodedValue { value, ..encoded }.into());
        }
    }
}

/// Stores a transferred value in its destination key, on behalf of the client's command `args`.
pub(super) fn store_value(
    run: &mut RehearsalRun,
    target: DatabaseKey<'_>,
    encoded: &Rc<EncodedValue>,
    args: Args<'_>,
) -> Outcome {
    let EncodedValue { source_time_and_expiry, ref encoding, ref value, total_bytes, is_remote } =
        **encoded;
    if encoding == UPLOADED_VALUE_ENCODING {
        let slot = run.groups.slot_of(target.key);
        let key_loads = &mut run.groups.participant(slot).pending_key_loads;
        push_query(key_loads, &[QUERY_LOAD_UPLOADED_VALUE, value]);
    }
    if is_remote
        || encoding == UPLOADED_VALUE_ENCODING
        || run.remote_key_bytes(target.key).is_some()
    {
        run.drop_local_key_copy(target.key, total_bytes);
    }
    let source_time_and_expiry = source_time_and_expiry.map(u64::to_le_bytes);
    let request =
        [STORE_VALUE_REQUEST, target.key, source_time_and_expiry.as_flattened(), encoding, value];
    replace_value(run, target, encoded.clone(), &request, args)
}

pub(super) fn remove_source(
    run: &mut RehearsalRun,
    source: DatabaseKey<'_>,
    args: Args<'_>,
) -> Outcome {
    replace_value(run, source, Rc::default(), &[REMOVE_KEY_REQUEST, source.key], args)
}

/// Queues the write `head` to run when the transaction commits, which leaves `target` with `value`. It always replies `OK`,
/// so the key's group is not asked now.
fn replace_value(
    run: &mut RehearsalRun,
    target: DatabaseKey<'_>,
    value: Rc<EncodedValue>,
    head: &[&[u8]],
    args: Args<'_>,
) -> Outcome {
    let request = Scope::of(target.database).call_of(head.iter().chain(args.all));
    if run.remote_key_bytes(target.key).is_some() {
        run.set_replaced_value(target, value);
        run.record_write(&[target.key], &request, OK_REPLY, false)
    } else {
        run.execute_locally(&[target.key], &request, true).map(drop)
    }
}
