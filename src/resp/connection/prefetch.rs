//! What a command fetches before it can be executed.

use sunstar_base::Time;

/// A command may begin steps and still return [`Verdict::Wait`]. It is then looked at again, and finds this.
#[derive(Debug, Default)]
pub(crate) struct Prefetch {
    pub(crate) outcome: Option<Result<Vec<u8>, String>>,
    /// When the command was first looked at, if it has a timeout.
    pub(crate) began: Option<Time>,
    /// A step has written the command's reply.
    pub(crate) is_answered: bool,
    /// The command has looked for an element in vain.
    pub(crate) has_waited: bool,
}
