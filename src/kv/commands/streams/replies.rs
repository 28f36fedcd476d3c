//! IDs and entries in replies.

use sunstar_base::call::arguments_of;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, Element};

use crate::calls::Outcome;
use crate::calls::reply::Reply;

pub(super) fn id(id: StreamId, reply: &mut Reply) {
    reply.bulk(id.write_text(&mut [0; StreamId::TEXT_MAX]));
}

pub(super) fn entry(entry: Element<'_>, reply: &mut Reply) -> Outcome {
    reply.array(2);
    id(entry.id(), reply);
    fields(Some(entry.value), reply)
}

/// The entry of a pending ID, which may have been deleted.
pub(super) fn entry_of(stream: &Collection<'_>, pending: StreamId, reply: &mut Reply) -> Outcome {
    reply.array(2);
    id(pending, reply);
    fields(stream.entry(pending), reply)
}

pub(super) fn fields(stored: Option<&[u8]>, reply: &mut Reply) -> Outcome {
    let Some(stored) = stored else {
        reply.null_array();
        return reply.check();
    };
    let fields = arguments_of(stored).expect("checked when it was stored");
    reply.array(fields.len());
    fields.into_iter().try_for_each(|text| reply.element(text))
}

/// A count or a time, which Redis keeps in 64 bits and reports with a sign.
pub(super) fn number(number: u64, reply: &mut Reply) {
    reply.integer(number.cast_signed());
}
