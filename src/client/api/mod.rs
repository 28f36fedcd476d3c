//! The request and result types shared by all drivers. They are independent of connections and sessions.

mod access;
mod answer;
pub mod collections;
mod command;
mod history_records;
mod multi;
mod options;
mod outcome;
mod reply;
mod seed;
pub(crate) mod transaction;

pub use access::{Access, Credentials};
pub use answer::{Answer, At, ClientError};
pub(crate) use command::OPERATION_OVERHEAD_BYTES;
pub use command::{Command, CommandError};
pub use multi::{Multi, MultiAnswer};
pub use options::Options;
pub use outcome::{Applied, Completion, Doubt, Effect, Evidence, Outcome, Place, Rejection};
pub use reply::Reply;
pub(crate) use seed::ensure_seed;
