//! What a gateway asks of its driver.

use std::collections::VecDeque;

use sunstar_acl::Edit;
use sunstar_base::{ConnectionId, Time};
use sunstar_client::core::Action;
use sunstar_wire::pubsub::ToBroker;

use super::cut::CutReason;
use super::messages::Message;
use crate::connection::HeldMessage;

/// What the gateway has yet to do, or to hand to its driver.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) outputs: VecDeque<Output>,
    /// Connections whose next commands need not wait any longer.
    pub(crate) ready: VecDeque<ConnectionId>,
    /// Connections that may have something to send or to close.
    pub(crate) touched: Vec<ConnectionId>,
    /// Connections that were just answered; empty between calls.
    pub(crate) answered: Vec<ConnectionId>,
    /// Caching connections whose barriers may be able to begin.
    pub(crate) at_barrier: Vec<ConnectionId>,
    /// The messages whose bursts have run, and which now go to the broker.
    pub(crate) messages: VecDeque<HeldMessage>,
    /// Empty buffers for replies, from `recycle`.
    pub(crate) spare_buffers: Vec<Vec<u8>>,
}

impl Outbox {
    pub(crate) fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }
}

/// An action that the gateway asks of its driver.
#[derive(Debug)]
pub enum Output {
    /// An action of the client core. `core_unsent` has the bytes to send.
    Core(Action),
    /// Send bytes to a client.
    Send {
        /// The client's connection.
        connection: ConnectionId,
        /// Replies, or a part of a long one.
        bytes: Vec<u8>,
    },
    /// Send bytes to a client, and call `written` when the socket has taken the last one. If `closed` comes first, the
    /// elements that the last reply has popped go back.
    Deliver {
        /// The client's connection.
        connection: ConnectionId,
        /// Replies, of which the last holds popped elements.
        bytes: Vec<u8>,
    },
    /// Stop reading a client's socket until `Resume`.
    Pause {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Read a client's socket again, to its end.
    Resume {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Close a client's connection when all output was sent, then call `closed`.
    Close {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Close a client's connection at once, then call `closed`.
    Cut {
        /// The client's connection.
        connection: ConnectionId,
        /// Why the connection is closed.
        reason: CutReason,
    },
    /// Reports how much memory the gateway holds for a client, beside the bytes that its socket was given.
    Hold {
        /// The client's connection.
        connection: ConnectionId,
        /// The approximate number of bytes.
        bytes: usize,
    },
    /// Pass a message to the gateway of another core of this node, by its `heard`.
    Tell {
        /// The receiving core.
        core: u16,
        /// The message to pass on.
        message: Message,
    },
    /// Edit the cluster's users, and answer by `users_edited`.
    EditUsers {
        /// The ticket to pass to `users_edited`.
        ticket: u64,
        /// The author of the edit, and the edit.
        request: Box<(String, Edit)>,
    },
    /// Send a snapshot of the cluster to a client, for `SYNC`, then call `exported`.
    Export {
        /// The ticket to pass to `exported`.
        ticket: u64,
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Give this core's free memory back to the system.
    Purge,
    /// Pass a request to this core's reactor (`Input::PubSub`), which answers by `brokered`.
    PubSub(ToBroker),
    /// Clients are paused, so this core's reactor is to remove no keys by itself (`Input::KeepData`).
    KeepData {
        /// When the pause ends. This replaces any end that was reported before.
        until: Time,
    },
    /// Have this core's reactor start or stop reporting changed keys (`Input::TellChanges`), which go to `changed`.
    TellChanges {
        /// Whether changes are to be reported.
        wanted: bool,
    },
}
