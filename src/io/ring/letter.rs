//! What one core sends another.

use super::socket::Handed;
use crate::base::{GroupId, PeerCore};
use crate::io::admin::CoreReport;
use crate::peering::News;
use crate::reactor::{AdminAnswer, CoreMessage, GroupOperation};
use crate::resp::Message;

pub(super) enum Letter {
    /// From reactor to reactor.
    Core(CoreMessage),
    /// A client's socket, its handshake read, for the core that owns its group.
    Client(Handed),
    /// A peer's socket, its handshake done, for the core it named.
    Link(Handed, PeerCore),
    /// From core 0, about other nodes.
    News(News),
    /// From one gateway for clients of Redis to another's.
    Resp(Box<Message>),
    /// Core 0 asks for a report.
    StatusRequest { ticket: u64, with_hash: bool },
    /// The report.
    Status { ticket: u64, report: Box<CoreReport> },
    /// Core 0 passes a question to the group's home core.
    Administer { ticket: u64, group: GroupId, operation: GroupOperation },
    /// The answer.
    AdminAnswer(Box<AdminAnswer>),
}

impl Letter {
    /// Bytes of clients' that it carries.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Core(CoreMessage::Request { frame, .. }) => frame.len(),
            Self::Core(CoreMessage::Reply { bytes, .. }) => bytes.len(),
            _ => 0,
        }
    }
}
