//! `OPERATIONS`: native operations that no frame takes as they are, all or none of them (`schema/values.md`).

use sunstar_base::signal::batch_aborted;
use sunstar_base::stage::{self, RAW, operations_of};
use sunstar_meter as meter;
use sunstar_store::indexes::LockMode;

use super::execute::execute;
use crate::api::command::Operation;
use crate::calls::failure::{MALFORMED, limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Outcome, whole};

/// Instructions of one operation, beside its bytes.
const OPERATION_WORK: u64 = 60;

pub(crate) fn run(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.encoded(&[RAW]);
    for (position, fields) in operations_of(args).ok_or(MALFORMED)?.into_iter().enumerate() {
        // The failure is a limit, so that it undoes the operations before it.
        let operation = operation_of(fields).ok_or_else(|| limit(MALFORMED.text().to_owned()))?;
        space.check_key(fields.key).map_err(|failure| limit(failure.text().to_owned()))?;
        space.use_key(fields.key, LockMode::Exclusive)?;
        space.brings_data |= operation.size() > fields.key.len();
        meter::charge_bytes(OPERATION_WORK, fields.key.len() + fields.expected.len());
        let (status, number) = execute(space.tables_mut(), &operation);
        if !status.is_done() {
            return Err(limit(batch_aborted(position, status.code())));
        }
        reply.encoded(&[status.code()]);
        reply.encoded(&number.to_le_bytes());
        whole::check_running(space, reply.len())?;
    }
    Ok(())
}

/// Decodes an operation by the numbers of `OperationKind` in `schema/client.fbs`.
fn operation_of(fields: stage::Operation<'_>) -> Option<Operation<'_>> {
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
