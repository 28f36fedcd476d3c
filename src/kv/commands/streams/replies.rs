//! Writes stream IDs and entries to replies.

use sunstar_rdb::StreamId;
use sunstar_store::collection::EntryFields;

use crate::calls::{Outcome, Reply};

pub(super) fn write_id(id: StreamId, reply: &mut Reply) {
    reply.bulk(id.write_text(&mut [0; StreamId::TEXT_MAX]));
}

/// Writes an entry. Its fields are null if it was deleted while its ID was pending.
pub(super) fn write_entry(
    id: StreamId,
    fields: Option<EntryFields<'_>>,
    reply: &mut Reply,
) -> Outcome {
    reply.array(2);
    write_id(id, reply);
    write_fields(fields, reply)
}

pub(super) fn write_fields(fields: Option<EntryFields<'_>>, reply: &mut Reply) -> Outcome {
    let Some(fields) = fields else {
        reply.null_array();
        return reply.check_size();
    };
    let start = reply.len();
    reply.array(2 * fields.count());
    fields.pairs().try_for_each(|[name, value]| {
        reply.bulk_within_size_limit(name)?;
        reply.bulk_within_size_limit(value)
    })?;
    if fields.is_packed() {
        let plain = size_of::<StreamId>() + reply.len() - start;
        sunstar_meter::add_unpacked_bytes(plain.saturating_sub(fields.stored_size()));
    }
    Ok(())
}

/// Writes an unsigned count or time as a signed integer, as Redis does.
pub(super) fn write_number(number: u64, reply: &mut Reply) {
    reply.integer(number.cast_signed());
}
