//! Gathers a turn's notes of all groups into one frame for each peer.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, NodeId};

use super::frame::{Frame, Note, Sender};
use crate::api::config::COMMAND_BYTES_MAX;
use crate::api::members::Address;
use crate::parts::FRAME_BYTES_MAX;

/// A frame of this many bytes takes no further note.
const FULL_BYTES: usize = 1 << 20;
const _: () = assert!(2 * FULL_BYTES + COMMAND_BYTES_MAX < FRAME_BYTES_MAX);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recipient {
    Node(NodeId),
    /// Whoever listens there. A server that seeks its group is no member yet, and may not know who its contacts are.
    Address(Address),
}

pub(super) struct Outbox {
    node: NodeId,
    address: Address,
    life: u64,
    /// The frames that take further notes.
    open: BTreeMap<Recipient, Vec<u8>>,
    full: Vec<(Recipient, Vec<u8>)>,
}

impl Outbox {
    pub(super) fn new(node: NodeId, address: Address, life: u64) -> Self {
        Self { node, address, life, open: BTreeMap::new(), full: Vec::new() }
    }

    pub(super) fn send(&mut self, to: NodeId, group: GroupId, note: &Note<'_>) {
        self.add(&Recipient::Node(to), group, note);
    }

    pub(super) fn send_to_address(&mut self, to: &Address, group: GroupId, note: &Note<'_>) {
        self.add(&Recipient::Address(to.clone()), group, note);
    }

    /// Answers at the address that the sender gave, whether or not it is a peer.
    pub(super) fn reply(&mut self, to: &Sender<'_>, group: GroupId, note: &Note<'_>) {
        self.add(&Recipient::Address(to.address.into()), group, note);
    }

    pub(super) fn take_frames(&mut self) -> impl Iterator<Item = (Recipient, Vec<u8>)> {
        self.full.drain(..).chain(std::mem::take(&mut self.open))
    }

    fn add(&mut self, to: &Recipient, group: GroupId, note: &Note<'_>) {
        let frame = self.open.entry(to.clone()).or_insert_with(|| {
            let sender =
                Sender { node: self.node, life: self.life, address: self.address.as_str() };
            let meant = if let Recipient::Node(id) = to { Some(*id) } else { None };
            let mut frame = Vec::with_capacity(256);
            Frame::encode_head(&sender, meant, &mut frame);
            frame
        });
        note.encode(group, frame);
        if frame.len() >= FULL_BYTES {
            self.full.extend(self.open.remove_entry(to));
        }
    }
}
