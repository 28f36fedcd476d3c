//! Data that a command fetches before it can be executed.

use sunstar_base::Time;
use sunstar_wire::pubsub::PubSubReply;

use super::pop_reply::PopReply;
use crate::protocol::Failure;

/// The data fetched for a command that returned `Verdict::Wait`. The command uses it when it runs again.
#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// Whether the command was already answered while its data was fetched.
    pub(crate) is_answered: bool,
    /// A blocking pop that is in flight as a transaction. Its reply stays empty if the outcome is unknown.
    pub(crate) pop_reply: Option<PopReply>,
    /// The gateways' merged response to the command's query.
    pub(crate) query_response: Option<PubSubReply>,
    /// The time of the command's first execution, if it queries the gateways repeatedly.
    pub(crate) started_at: Option<Time>,
}
