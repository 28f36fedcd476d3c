//! The messages exchanged between the cores of a node.

use std::sync::Arc;

use sunstar_acl::{Edit, EditAnswer};
use sunstar_admin::StatusDetail;
use sunstar_base::{GroupId, NodeId};
use sunstar_client::Credentials;
use sunstar_metrics::CoreReport;
use sunstar_peering::{InboundLink, PeerEvent};
use sunstar_reactor::{AdminAnswer, CoreMessage, GroupOperation};
use sunstar_resp::Message;
use sunstar_wire::client::LocalReply;

use super::socket::DetachedSocket;
use crate::security::Security;

pub(super) enum MeshMessage {
    ToReactor(CoreMessage),
    /// A native client's socket after its handshake, sent to the core that owns its group.
    ClientSocket(DetachedSocket, Option<Box<Credentials>>),
    /// A Redis client's socket, just accepted.
    RespClient(DetachedSocket),
    /// A peer's socket after its handshake, sent to the core that the peer requested.
    PeerSocket(DetachedSocket, InboundLink),
    /// From core 0: a change in the state of other nodes.
    PeerUpdate(PeerEvent),
    ToGateway(Box<Message>),
    /// From core 0: reloaded security settings.
    SecurityUpdate(Arc<Security>),
    /// To core 0: a gateway's change to the user table, with the requesting user.
    EditUsers {
        request_id: u64,
        request: Box<(String, Edit)>,
    },
    /// From core 0: the result of a change to the user table.
    UsersEdited {
        request_id: u64,
        answer: EditAnswer,
    },
    /// From core 0: the nodes in the preferred zone for leaders.
    LeaderZoneNodes(Vec<NodeId>),
    /// From core 0: a request for this core's status report.
    StatusRequest {
        request_id: u64,
        detail: StatusDetail,
    },
    /// To core 0: a core's report for the status.
    StatusReport {
        request_id: u64,
        report: Box<CoreReport>,
    },
    /// From core 0: an admin operation, sent to the core that hosts the group.
    AdminRequest {
        request_id: u64,
        group: GroupId,
        operation: GroupOperation,
    },
    /// To core 0: the response to an admin query.
    AdminAnswer(Box<AdminAnswer>),
    /// To core 0: the admin query with this request ID will never be answered.
    AdminQueryDropped(u64),
}

impl MeshMessage {
    /// Returns the size of the client requests or replies in this message.
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::ToReactor(CoreMessage::Request { frame, .. }) => frame.len(),
            Self::ToReactor(CoreMessage::Reply { bytes, .. }) => bytes.len(),
            Self::ToReactor(CoreMessage::RepliesForGateway(it)) => {
                it.replies.iter().map(LocalReply::size).sum()
            }
            _ => 0,
        }
    }
}
