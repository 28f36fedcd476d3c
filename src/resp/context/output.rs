//! What a gateway asks of its driver.

use std::collections::VecDeque;

use sunstar_acl::Edit;
use sunstar_base::{ConnectionId, Time};
use sunstar_client::core::Action;
use sunstar_wire::pubsub::ToBroker;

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
    /// Messages whose bursts have run, for the broker.
    pub(crate) messages: VecDeque<HeldMessage>,
    /// Empty buffers for replies, from `recycle`.
    pub(crate) spare_buffers: Vec<Vec<u8>>,
}

impl Outbox {
    pub(crate) fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }
}

/// What is to be done.
#[derive(Debug)]
pub enum Output {
    /// As the client core has it: `core_unsent` has the bytes to send.
    Core(Action),
    /// Bytes for a client.
    Send {
        /// Which.
        connection: ConnectionId,
        /// Replies, or a part of a long one.
        bytes: Vec<u8>,
    },
    /// The same, and `written` is to follow when the socket has taken the last byte. If `closed` comes first, what the
    /// last reply has popped goes back.
    Deliver {
        /// Which.
        connection: ConnectionId,
        /// Replies.
        bytes: Vec<u8>,
    },
    /// A client's socket is not to be read until `Resume`.
    Pause {
        /// Which.
        connection: ConnectionId,
    },
    /// It is to be read again, to its end.
    Resume {
        /// Which.
        connection: ConnectionId,
    },
    /// A client's connection is to be closed when all was sent; `closed` is to follow.
    Close {
        /// Which.
        connection: ConnectionId,
    },
    /// The same, at once.
    Cut {
        /// Which.
        connection: ConnectionId,
        /// Why.
        reason: &'static str,
    },
    /// So many bytes are held here for a client, beside those that were sent.
    Hold {
        /// Which.
        connection: ConnectionId,
        /// More or less.
        bytes: usize,
    },
    /// For the gateway of another core of this node, which is to be told by `heard`.
    Tell {
        /// Which.
        core: u16,
        /// What.
        message: Message,
    },
    /// The users are to be edited; `users_edited` has the answer.
    EditUsers {
        /// To be given back.
        ticket: u64,
        /// Who asks, and for what.
        request: Box<(String, Edit)>,
    },
    /// One moment of the cluster is to be sent to a client, as `SYNC` does; `exported` is to follow.
    Export {
        /// To be given back.
        ticket: u64,
        /// Which.
        connection: ConnectionId,
    },
    /// This core is to give its free memory back to the system.
    Purge,
    /// For this core's reactor (`Input::PubSub`), which answers by `brokered`.
    PubSub(ToBroker),
    /// Clients are paused, so this core's reactor is to remove no keys by itself (`Input::KeepData`).
    KeepData {
        /// When the pause ends. It replaces the end that was told before.
        until: Time,
    },
    /// This core's reactor is to tell what changes, or no longer (`Input::TellChanges`); `changed` has it.
    TellChanges {
        /// Whether it is.
        wanted: bool,
    },
}
