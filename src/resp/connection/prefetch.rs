//! What a command fetches before it can be executed.

use sunstar_base::Time;
use sunstar_wire::pubsub::Answer;

use super::popped::Popped;
use crate::protocol::Failure;

/// What a command's steps have fetched after it returned [`Verdict::Wait`]. The command finds this when it runs again.
#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// A step has written the command's reply.
    pub(crate) is_answered: bool,
    /// A blocking pop that is in flight as a transaction. Its reply stays empty if the outcome is unknown.
    pub(crate) popped: Option<Popped>,
    /// What the gateways have answered to the command's query.
    pub(crate) answer: Option<Answer>,
    /// When a command that repeats its query was first executed.
    pub(crate) began: Option<Time>,
}
