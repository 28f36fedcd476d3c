//! The actions that a gateway requests from its I/O driver.

use std::collections::VecDeque;

use sunstar_acl::Edit;
use sunstar_base::{ConnectionId, Time};
use sunstar_client::core::Action;
use sunstar_pool::SpoolTask;
use sunstar_wire::pubsub::ToBroker;

use super::drop_reason::DropReason;
use super::messages::Message;
use crate::connection::DeferredPublish;

/// The gateway's queues of pending work and of outputs for its driver.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) outputs: VecDeque<Output>,
    /// The connections that are ready to execute their next commands.
    pub(crate) runnable: VecDeque<ConnectionId>,
    /// Connections that may have something to send or to close.
    pub(crate) connections_to_flush: Vec<ConnectionId>,
    /// A scratch list of the connections that were just answered; empty when not in use.
    pub(crate) answered_connections: Vec<ConnectionId>,
    /// Tracking connections whose writes have completed, and that now wait for their invalidations.
    pub(crate) awaiting_invalidations: Vec<ConnectionId>,
    /// Deferred `PUBLISH` messages whose preceding commands have completed, ready for the broker.
    pub(crate) ready_publishes: VecDeque<DeferredPublish>,
    /// Empty reply buffers that the driver has returned for reuse.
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
    /// An I/O action that the gateway's embedded native client requests, such as sending its buffered bytes.
    EmbeddedClientIo(Action),
    /// Send bytes to a client.
    Send {
        /// The client's connection.
        connection: ConnectionId,
        /// Replies, or a part of a long one.
        bytes: Vec<u8>,
    },
    /// Send bytes to a client, and call `on_reply_written` once the socket has accepted them all. They end with a
    /// blocking pop's reply: if `on_close` is called first, the popped elements are put back.
    SendAndReportWritten {
        /// The client's connection.
        connection: ConnectionId,
        /// Replies, of which the last holds popped elements.
        bytes: Vec<u8>,
    },
    /// Stop reading a client's socket until `ResumeReading`.
    PauseReading {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Resume reading a client's socket, until it is drained.
    ResumeReading {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Perform a task on a client's spool, and pass its result to `on_spool_done`.
    Spool(SpoolTask),
    /// Close a client's connection when all output was sent, then call `on_close`.
    Close {
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Close a client's connection at once, then call `on_close`.
    Disconnect {
        /// The client's connection.
        connection: ConnectionId,
        /// Why the connection is closed.
        reason: DropReason,
    },
    /// Pass a message to `on_message` of the gateway on another core of this node.
    ToCore {
        /// The receiving core.
        core: u16,
        /// The message to pass on.
        message: Message,
    },
    /// Edit the cluster's users, and answer by `on_users_edited`.
    EditUsers {
        /// The ticket to pass to `on_users_edited`.
        request_id: u64,
        /// The author of the edit, and the edit.
        request: Box<(String, Edit)>,
    },
    /// Send a snapshot of the cluster to a client, for `SYNC`, then call `on_rdb_exported`.
    ExportRdb {
        /// The ticket to pass to `on_rdb_exported`.
        request_id: u64,
        /// The client's connection.
        connection: ConnectionId,
    },
    /// Give this core's free memory back to the system.
    PurgeMemory,
    /// Pass a request to this core's reactor (`Input::PubSub`), and its response to `on_broker_message`.
    PubSub(ToBroker),
    /// Clients are paused, so this core's reactor must not expire or evict keys.
    PauseKeyRemoval {
        /// When the pause ends. This replaces any end that was reported before.
        until: Time,
    },
    /// Make this core's reactor start or stop reporting changed keys, which go to `on_keys_changed`.
    ReportKeyChanges {
        /// Whether changed keys are to be reported, for `CLIENT TRACKING`.
        enabled: bool,
    },
}
