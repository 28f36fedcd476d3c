//! What waits for a core's next turn.

use sunstar_base::CoreId;
use sunstar_peering::News;
use sunstar_reactor::Input;
use sunstar_resp::Message;

use super::disk::Done;
use super::network::Wire;

/// What waits for a core's next turn.
#[derive(Debug)]
pub(super) enum Letter {
    /// Something for the reactor as it is.
    Input(Input<'static>),
    /// The disk is done with something.
    Disk(Done),
    /// From the peering of core 0.
    News(News),
    /// From another core's gateway.
    Gateway(CoreId, Box<Message>),
    /// This socket is the core's from now on.
    Socket(Wire),
    /// Something has arrived on a socket.
    Readable(Wire),
}
