//! `OPERATIONS`: an atomic batch of native operations that is too large for a frame (`schema/values.md`).

use sunstar_base::signal::batch_aborted;
use sunstar_base::stage::{self, RAW, operations_of};
use sunstar_meter as meter;
use sunstar_store::indexes::LockMode;

use super::execute::execute;
use crate::api::command::Operation;
use crate::calls::failure::{MALFORMED, limit_error};
use crate::calls::{Keyspace, Outcome, Reply, atomicity};

/// The base cost of one operation in metered instructions, excluding the per-byte cost.
const OPERATION_BASE_COST: u64 = 60;

pub(crate) fn run(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.push_raw(&[RAW]);
    for (position, fields) in operations_of(args).ok_or(MALFORMED)?.into_iter().enumerate() {
        // Report bad input as an exceeded limit, because that kind of error also undoes the batch's earlier operations.
        let operation =
            decode_operation(fields).ok_or_else(|| limit_error(MALFORMED.message().to_owned()))?;
        space.check_key(fields.key).map_err(|failure| limit_error(failure.message().to_owned()))?;
        space.check_key_lock(fields.key, LockMode::Exclusive)?;
        space.adds_data |= operation.key_value_bytes() > fields.key.len();
        meter::charge_bytes(OPERATION_BASE_COST, fields.key.len() + fields.expected.len());
        let (status, number) = execute(space.tables_mut(), &operation);
        if !status.is_success() {
            return Err(limit_error(batch_aborted(position, status.code())));
        }
        reply.push_raw(&[status.code()]);
        reply.push_raw(&number.to_le_bytes());
        atomicity::check_call_limits(space, reply.len())?;
    }
    Ok(())
}

/// Decodes an operation by the numbers of `OperationKind` in `schema/client.fbs`.
fn decode_operation(fields: stage::Operation<'_>) -> Option<Operation<'_>> {
    let stage::Operation { kind, flags, key, value, expected, .. } = fields;
    let expected = (flags & 1 == 0).then_some(expected);
    Some(match kind {
        1 => Operation::Put { key, value },
        2 => Operation::Append { key, value },
        3 => Operation::Delete { key },
        4 => Operation::CompareAndSet { key, expected, value },
        5 => Operation::Increment { key, delta: i64::from_le_bytes(value.try_into().ok()?) },
        6 => Operation::Compare { key, expected },
        _ => return None,
    })
}
