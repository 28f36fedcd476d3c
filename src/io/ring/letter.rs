//! The messages that one core sends another over the mesh.

use std::sync::Arc;

use sunstar_acl::{Edit, EditAnswer};
use sunstar_admin::Detail;
use sunstar_base::{GroupId, NodeId, PeerCore};
use sunstar_client::Credentials;
use sunstar_metrics::CoreReport;
use sunstar_peering::News;
use sunstar_reactor::{AdminAnswer, CoreMessage, GroupOperation};
use sunstar_resp::Message;
use sunstar_wire::client::LocalReply;

use super::socket::Handed;
use crate::security::Security;

pub(super) enum Letter {
    /// A message from one core's reactor to another's.
    Core(CoreMessage),
    /// A client's socket, its handshake read, for the core that owns its group.
    Client(Handed, Option<Box<Credentials>>),
    /// A Redis client's socket, just accepted.
    RespClient(Handed),
    /// A peer's socket, its handshake done, for the core it named.
    Link(Handed, PeerCore),
    /// From core 0: news of other nodes.
    News(News),
    /// A message from one Redis gateway to another.
    Resp(Box<Message>),
    /// From core 0: settings that were read again.
    Security(Arc<Security>),
    /// To core 0: a gateway's edit of the users, and its author.
    EditUsers { ticket: u64, request: Box<(String, Edit)> },
    /// From core 0: the result of an edit of the users.
    UsersEdited { ticket: u64, answer: EditAnswer },
    /// From core 0: the nodes in the zone that is to lead.
    LeaderZone(Vec<NodeId>),
    /// Core 0 asks for a report.
    StatusRequest { ticket: u64, detail: Detail },
    /// To core 0: a core's report for the status.
    Status { ticket: u64, report: Box<CoreReport> },
    /// Core 0 passes a question to the group's home core.
    Administer { ticket: u64, group: GroupId, operation: GroupOperation },
    /// To core 0: the answer to an administrator's question.
    AdminAnswer(Box<AdminAnswer>),
    /// To core 0: the question with this ticket gets no answer.
    AdminUnanswered(u64),
}

impl Letter {
    /// The bytes of clients' requests or replies that the letter carries.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Core(CoreMessage::Request { frame, .. }) => frame.len(),
            Self::Core(CoreMessage::Reply { bytes, .. }) => bytes.len(),
            Self::Core(CoreMessage::LocalReplies(it)) => {
                it.replies.iter().map(LocalReply::size).sum()
            }
            _ => 0,
        }
    }
}
