//! Gathers a turn's notes of all groups into one frame for each peer. Entries and snapshots pass through its `link`.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_raft::MessageBody;

use super::frame::{Frame, Note, Pulse, Sender, Word};
use super::link::{Link, Parcel, Queue, Subject};
use crate::api::config::{COMMAND_BYTES_MAX, HostConfig};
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
    /// The time of this turn.
    pub now: Time,
    /// What this host says of itself. The mark is the last number given to a ping or a parcel.
    pub pulse: Pulse,
    election_timeout: Micros,
    frames: Frames,
    /// For the peers that return marks.
    links: BTreeMap<NodeId, Link>,
}

struct Frames {
    node: NodeId,
    address: Address,
    life: u64,
    /// The frames that take further notes.
    open: BTreeMap<Recipient, Vec<u8>>,
    full: Vec<(Recipient, Vec<u8>)>,
}

impl Outbox {
    pub(super) fn new(config: &HostConfig, life: u64) -> Self {
        let (node, address) = (config.node, config.address.clone());
        Self {
            now: Time(0),
            // A late pong for an earlier life must match no mark.
            pulse: Pulse { mark: life / 2, ..Pulse::default() },
            election_timeout: config.election_timeout.into(),
            frames: Frames { node, address, life, open: BTreeMap::new(), full: Vec::new() },
            links: BTreeMap::new(),
        }
    }

    pub(super) fn send(&mut self, to: NodeId, group: GroupId, note: &Note<'_>) {
        let Some(((queue, subject), link)) = place_of(group, note).zip(self.links.get_mut(&to))
        else {
            return note.encode(group, self.frames.open(Recipient::Node(to)));
        };
        if subject.is_some_and(|subject| link.carries(self.now, subject)) {
            return;
        }
        let frame = self.frames.open(Recipient::Node(to));
        let start = frame.len();
        note.encode(group, frame);
        if !link.maybe_pass(frame.len() - start) {
            self.pulse.mark += 1;
            link.enqueue(Parcel {
                number: self.pulse.mark,
                queue,
                subject,
                bytes: frame.split_off(start),
            });
            frame.shrink_to(2 * start);
        }
    }

    pub(super) fn carries(&self, to: NodeId, subject: Subject) -> bool {
        self.links.get(&to).is_some_and(|link| link.carries(self.now, subject))
    }

    pub(super) fn ping(&mut self, to: NodeId) {
        let mark = put_ping(&mut self.pulse, self.frames.open(Recipient::Node(to)));
        if let Some(link) = self.links.get_mut(&to) {
            link.mark(self.now, mark, None);
            link.forget_delivered(self.now);
        }
    }

    pub(super) fn answer_ping(&mut self, to: NodeId, theirs: Option<&Pulse>) {
        let pulse = theirs.map(|theirs| Pulse { mark: theirs.mark, ..self.pulse.clone() });
        self.send(to, GroupId(0), &Note::Pong(pulse));
    }

    pub(super) fn take_pong(&mut self, from: NodeId, theirs: Option<&Pulse>) {
        if let Some(theirs) = theirs {
            let link = self.links.entry(from).or_insert_with(|| Link::new(self.election_timeout));
            link.acknowledge(self.now, theirs.mark);
        } else {
            self.links.remove(&from);
        }
    }

    /// Drops what waits for a peer that is down. Raft begins anew with it when it is back.
    pub(super) fn reset(&mut self, node: NodeId) {
        self.links.entry(node).and_modify(|link| *link = Link::new(self.election_timeout));
    }

    pub(super) fn keep_links(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.links.retain(|&node, _| is_kept(node));
    }

    pub(super) fn send_to_address(&mut self, to: &Address, group: GroupId, note: &Note<'_>) {
        note.encode(group, self.frames.open(Recipient::Address(to.clone())));
    }

    /// Answers at the address that the sender gave, whether or not it is a peer.
    pub(super) fn reply(&mut self, to: &Sender<'_>, group: GroupId, note: &Note<'_>) {
        note.encode(group, self.frames.open(Recipient::Address(to.address.into())));
    }

    pub(super) fn take_frames(&mut self) -> impl Iterator<Item = (Recipient, Vec<u8>)> {
        let Self { now, pulse, frames, links, .. } = self;
        for (&node, link) in links {
            while let Some(part) = link.take_part() {
                let frame = frames.open(Recipient::Node(node));
                if let Some(note) = part.as_note() {
                    frame.extend_from_slice(note);
                } else {
                    Note::Piece(part.as_piece()).encode(GroupId(0), frame);
                    link.mark(*now, put_ping(pulse, frame), Some(part));
                    frames.close(&Recipient::Node(node));
                }
            }
            if link.wants_mark() {
                link.mark(*now, put_ping(pulse, frames.open(Recipient::Node(node))), None);
            }
        }
        frames.full.drain(..).chain(std::iter::from_fn(|| frames.open.pop_first()))
    }
}

impl Frames {
    /// The frame that takes the next note.
    fn open(&mut self, to: Recipient) -> &mut Vec<u8> {
        if self.open.get(&to).is_some_and(|frame| frame.len() >= FULL_BYTES) {
            self.close(&to);
        }
        self.open.entry(to).or_insert_with_key(|to| {
            let sender =
                Sender { node: self.node, life: self.life, address: self.address.as_str() };
            let meant = if let Recipient::Node(id) = to { Some(*id) } else { None };
            let mut frame = Vec::with_capacity(256);
            Frame::encode_head(&sender, meant, &mut frame);
            frame
        })
    }

    fn close(&mut self, to: &Recipient) {
        self.full.extend(self.open.remove_entry(to));
    }
}

/// Appends a ping to a frame. Returns its mark.
fn put_ping(pulse: &mut Pulse, frame: &mut Vec<u8>) -> u64 {
    pulse.mark += 1;
    Note::Ping(Some(pulse.clone())).encode(GroupId(0), frame);
    pulse.mark
}

/// Where a note waits for the window, or `None` if it overtakes those that do. An empty append asks what became of the
/// ones before it, so it stays behind them.
fn place_of(group: GroupId, note: &Note<'_>) -> Option<(Queue, Option<Subject>)> {
    match *note {
        Note::Member { word: Word::Chunk { transfer, sequence, .. }, .. } => {
            Some((Queue::Snapshot(group), Some(Subject::Chunk { transfer, sequence })))
        }
        Note::Member { word: Word::Raft { lane, ref message }, .. } => {
            let (log, term) = (group.with_lane(lane), message.term);
            match &message.body {
                MessageBody::Append { previous_index, entries, .. } if !entries.is_empty() => Some(
                    (Queue::Log(log), Some(Subject::Entries { log, term, after: *previous_index })),
                ),
                MessageBody::Append { .. } | MessageBody::Propose { .. } => {
                    Some((Queue::Log(log), None))
                }
                _ => None,
            }
        }
        _ => None,
    }
}
