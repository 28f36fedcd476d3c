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
    pub(crate) is_command_answered: bool,
    /// The reply of a blocking pop that is running as a transaction. It stays empty if the outcome is unknown.
    pub(crate) blocking_pop_reply: Option<PopReply>,
    /// The combined response of all gateways, for a command that first has to query the whole cluster.
    pub(crate) pubsub_query_response: Option<PubSubReply>,
    /// The time of the command's first execution, if it queries the gateways repeatedly.
    pub(crate) started_at: Option<Time>,
}
