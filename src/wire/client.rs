//! The native protocol between clients and servers. Format: `schema/client.fbs`.
//!
//! A frame carries a batch: fixed-size structs beside one blob of bytes, so that thousands of
//! commands cost one check of offsets and one pass over their lengths, and no allocation.

mod answer;
mod local;
mod reply;
mod request;
mod request_builder;
mod voucher;

pub use answer::{Answer, Outcome, Status};
pub use local::{LOCAL_CONNECTION_ID_BIT, LocalReply, VOUCHER_CONNECTION, is_local_connection};
pub use reply::{
    AnswerIter, OwnedReply, REPLY_VALUES_MAX, ReplyBuilder, ReplyHead, ReplyView, parse_reply,
};
pub use request::{
    FLAG_BY_SLOT, FLAG_EXPECT_ABSENT, FLAG_LONG_VALUE, FLAG_MAY_PASS_LOCK_WAITERS, FLAG_ORDERED,
    Operation, OperationKind, Operations, ReadBatch, Request, WriteBatch, operation_kinds,
    parse_request, peek_first_read_call, peek_id_and_group,
};
pub use request_builder::{
    RequestBuilder, SealedRequest, encode_close_session, encode_map_request,
    encode_open_owned_session, encode_open_session,
};
pub use voucher::Voucher;

#[cfg(test)]
mod tests;
