//! The public data types: settings, inputs, outputs, messages, persistent state and errors.

mod config;
mod configuration_bytes;
mod encoding;
mod entry;
mod error;
mod io;
mod message;
mod stored;

pub use config::{Configuration, Lease, RaftConfig};
pub use configuration_bytes::ConfigurationError;
pub use encoding::DecodeError;
pub(crate) use entry::ENTRY_OVERHEAD_BYTES;
pub use entry::{Entry, EntryKind};
pub use error::{ProposeError, ReadError, ReconfigureError, Refusal, TransferError};
pub use io::{
    EntriesRequest, Forwarded, Input, Outcome, Output, ReadState, RoleKind, SnapshotRequest,
    WaitFor,
};
pub(crate) use message::VOUCHED_REQUEST_BIT;
pub use message::{Message, MessageBody, Standing};
pub use stored::{Doubt, HardState, SnapshotMeta, Stored};
