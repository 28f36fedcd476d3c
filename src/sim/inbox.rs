//! The items in a simulated core's inbox.

use sunstar_base::CoreId;
use sunstar_peering::PeerEvent;
use sunstar_reactor::Input;
use sunstar_resp::Message;

use super::disk::DiskCompletion;
use super::network::WireId;

/// An input that waits for a core's next event-loop turn.
#[derive(Debug)]
pub(super) enum InboxItem {
    /// An input that is passed to the reactor unchanged.
    Input(Input<'static>),
    DiskCompletion(DiskCompletion),
    /// An update about other nodes, broadcast by core 0.
    PeerUpdate(PeerEvent),
    /// A message from another core's gateway.
    GatewayMessage(CoreId, Box<Message>),
    /// A socket that is handed over to this core.
    HandedOverSocket(WireId),
    /// A socket has input to read.
    Readable(WireId),
}
