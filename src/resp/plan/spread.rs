//! Work on keys of several slots, and how far it has come.

use std::cell::Cell;
use std::rc::Rc;

use super::reach::Reach;
use super::reply::ExecReply;
use super::split::{Split, Work};
use crate::protocol::Answered;

/// Work on several slots.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Spread {
    pub(crate) work: Work,
    /// What it may share a burst with.
    pub(crate) reach: Reach,
    /// One group seems to have all that it needs, and is asked first.
    pub(crate) is_local: bool,
    /// The commands behind it wait if it turns out to need other groups.
    pub(crate) stops_chain: bool,
    /// It happens at one moment, whichever groups have its keys.
    pub(crate) is_atomic: bool,
    /// It may share a transaction across groups with other clients' work.
    pub(crate) may_merge: bool,
    /// It does so with the other commands of its burst, and keeps its order with them.
    pub(crate) is_pipelined: bool,
    /// Whether it is split if the group turns out not to have all keys.
    pub(crate) falls_back: bool,
    /// The router's: set when a call across slots is answered.
    pub(crate) is_proven: Rc<Cell<bool>>,
    /// The transaction has commands without keys too, and the connection answers them all in order.
    pub(crate) is_queued: bool,
    /// Its reply is followed by the keys that its scripts have read.
    pub(crate) tells_reads: bool,
    /// It is long, and alone in its burst, so its parts need not all be sent at once.
    pub(crate) is_paced: bool,
    pub(crate) split: Option<Split>,
    /// Of the whole, or of the part with the watched keys, if that ends it.
    pub(crate) outcome: Option<Answered>,
    /// The reply, from when every step has its outcome until it is told.
    pub(crate) reply: Option<ExecReply>,
}
