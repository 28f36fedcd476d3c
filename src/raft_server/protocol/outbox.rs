//! Batches all groups' messages into one frame per peer and event-loop turn. `link` paces entries and snapshots.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_raft::{EntryKind, MessageBody};

use super::frame::{Frame, GroupMsg, HostMsg, PingInfo, SenderInfo};
use super::link::{DedupKey, Link, QueueId, QueuedMessage};
use crate::api::config::{COMMAND_BYTES_MAX, HostConfig};
use crate::api::members::Address;
use crate::parts::FRAME_BYTES_MAX;

/// The size at which a frame accepts no more messages.
const FRAME_FULL_BYTES: usize = 1 << 20;
const _: () = assert!(2 * FRAME_FULL_BYTES + COMMAND_BYTES_MAX < FRAME_BYTES_MAX);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recipient {
    Node(NodeId),
    /// Any host at this address. A server that is looking for its group may not know its contacts' IDs.
    Address(Address),
}

pub(super) struct Outbox {
    /// The time at the start of this event-loop turn.
    pub now: Time,
    /// This host's status, sent in pings. Its `sequence` is the counter that numbers both pings and queued messages.
    pub own_ping_info: PingInfo,
    election_timeout: Micros,
    frames: FrameBuffers,
    /// The flow control state for each peer that has answered a ping.
    links_by_peer: BTreeMap<NodeId, Link>,
}

struct FrameBuffers {
    node: NodeId,
    address: Address,
    boot_id: u64,
    /// The outgoing frame that is being filled with messages, for each recipient.
    unfinished_frames: BTreeMap<Recipient, Vec<u8>>,
    full_frames: Vec<(Recipient, Vec<u8>)>,
}

impl Outbox {
    pub(super) fn new(config: &HostConfig, boot_id: u64) -> Self {
        let (node, address) = (config.node, config.address.clone());
        let (unfinished_frames, full_frames) = (BTreeMap::new(), Vec::new());
        Self {
            now: Time(0),
            // Start at a random sequence number, so that a late pong from before a restart matches no ping.
            own_ping_info: PingInfo { sequence: boot_id / 2, ..PingInfo::default() },
            election_timeout: config.election_timeout.into(),
            frames: FrameBuffers { node, address, boot_id, unfinished_frames, full_frames },
            links_by_peer: BTreeMap::new(),
        }
    }

    pub(super) fn send(&mut self, to: NodeId, group: GroupId, message: &HostMsg<'_>) {
        let route = queue_for(group, message).zip(self.links_by_peer.get_mut(&to));
        let Some(((queue_id, dedup_key), link)) = route else {
            return message.encode(group, self.frames.frame_for(Recipient::Node(to)));
        };
        if dedup_key.is_some_and(|dedup_key| link.is_in_flight(self.now, dedup_key)) {
            return;
        }
        let frame = self.frames.frame_for(Recipient::Node(to));
        let start = frame.len();
        message.encode(group, frame);
        if !link.try_bypass_queue(frame.len() - start) {
            self.own_ping_info.sequence += 1;
            let bytes = frame.split_off(start);
            let message_id = self.own_ping_info.sequence;
            link.enqueue(QueuedMessage { message_id, queue_id, dedup_key, bytes });
            frame.shrink_to(2 * start);
        }
        if let Some(key) = dedup_key
            && may_be_probe(message)
        {
            link.await_response(self.now, key);
        }
    }

    pub(super) fn is_in_flight(&self, to: NodeId, subject: DedupKey) -> bool {
        self.links_by_peer.get(&to).is_some_and(|link| link.is_in_flight(self.now, subject))
    }

    pub(super) fn has_room_for_chunk(&self, to: NodeId, group: GroupId) -> bool {
        self.links_by_peer.get(&to).is_none_or(|link| link.is_running_dry(QueueId::Snapshot(group)))
    }

    pub(super) fn longest_round_trip(&self) -> Micros {
        self.links_by_peer.values().map(|link| link.round_trip.latest).max().unwrap_or_default()
    }

    pub(super) fn ping(&mut self, to: NodeId) {
        let mark = put_ping(&mut self.own_ping_info, self.frames.frame_for(Recipient::Node(to)));
        if let Some(link) = self.links_by_peer.get_mut(&to) {
            link.record_ping(self.now, mark, None);
            link.forget_delivered(self.now);
        }
    }

    pub(super) fn answer_ping(&mut self, to: NodeId, theirs: &PingInfo) {
        let info = PingInfo { sequence: theirs.sequence, ..self.own_ping_info.clone() };
        self.send(to, GroupId(0), &HostMsg::Pong(info));
    }

    pub(super) fn handle_pong(&mut self, from: NodeId, theirs: &PingInfo) {
        let link =
            self.links_by_peer.entry(from).or_insert_with(|| Link::new(self.election_timeout));
        link.acknowledge(self.now, theirs.sequence);
    }

    /// Drops the queued messages for a peer that is down. Raft resynchronizes the peer when it is back.
    pub(super) fn reset_link(&mut self, node: NodeId) {
        self.links_by_peer.entry(node).and_modify(|link| *link = Link::new(self.election_timeout));
    }

    pub(super) fn retain_links(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.links_by_peer.retain(|&node, _| is_kept(node));
    }

    pub(super) fn send_to_address(&mut self, to: &Address, group: GroupId, message: &HostMsg<'_>) {
        message.encode(group, self.frames.frame_for(Recipient::Address(to.clone())));
    }

    /// Sends a reply to the address in the sender's frame, even if the sender is not a known peer.
    pub(super) fn reply(&mut self, to: &SenderInfo<'_>, group: GroupId, message: &HostMsg<'_>) {
        message.encode(group, self.frames.frame_for(Recipient::Address(to.address.into())));
    }

    pub(super) fn take_frames(&mut self) -> impl Iterator<Item = (Recipient, Vec<u8>)> {
        let Self { now, own_ping_info, frames, links_by_peer, .. } = self;
        for (&node, link) in links_by_peer {
            while let Some(part) = link.take_next_sendable_fragment() {
                let frame = frames.frame_for(Recipient::Node(node));
                if let Some(message) = part.as_small_message() {
                    frame.extend_from_slice(message);
                } else {
                    HostMsg::Fragment(part.as_fragment()).encode(GroupId(0), frame);
                    link.record_ping(*now, put_ping(own_ping_info, frame), Some(part));
                    frames.finish_frame(&Recipient::Node(node));
                }
            }
            if link.needs_ping() {
                let number = put_ping(own_ping_info, frames.frame_for(Recipient::Node(node)));
                link.record_ping(*now, number, None);
            }
        }
        let unfinished = std::iter::from_fn(|| frames.unfinished_frames.pop_first());
        frames.full_frames.drain(..).chain(unfinished)
    }
}

impl FrameBuffers {
    /// Returns the frame for the next message to `to`, starting a new one if necessary.
    fn frame_for(&mut self, to: Recipient) -> &mut Vec<u8> {
        if self.unfinished_frames.get(&to).is_some_and(|frame| frame.len() >= FRAME_FULL_BYTES) {
            self.finish_frame(&to);
        }
        self.unfinished_frames.entry(to).or_insert_with_key(|to| {
            let address = self.address.as_str();
            let sender = SenderInfo { node: self.node, boot_id: self.boot_id, address };
            let node = if let Recipient::Node(id) = to { Some(*id) } else { None };
            let mut frame = Vec::with_capacity(256);
            Frame::encode_head(&sender, node, &mut frame);
            frame
        })
    }

    fn finish_frame(&mut self, to: &Recipient) {
        self.full_frames.extend(self.unfinished_frames.remove_entry(to));
    }
}

/// Appends a ping to a frame, and returns its sequence number.
fn put_ping(ping_info: &mut PingInfo, frame: &mut Vec<u8>) -> u64 {
    ping_info.sequence += 1;
    HostMsg::Ping(ping_info.clone()).encode(GroupId(0), frame);
    ping_info.sequence
}

/// Whether the message is an append to a follower that lags, or a new leader's first. Raft repeats such a probe after a
/// heartbeat interval, which on a long link is before the response can arrive.
fn may_be_probe(msg: &HostMsg<'_>) -> bool {
    let HostMsg::Group { body: GroupMsg::Raft { message, .. }, .. } = msg else { return false };
    let MessageBody::Append { commit_index, entries, .. } = &message.body else { return false };
    entries.first().is_some_and(|it| it.index <= *commit_index || it.kind == EntryKind::Noop)
}

/// Returns a message's send queue, or `None` if it bypasses flow control. Even an append without entries is queued: it
/// asks whether the earlier appends have arrived, so it must not overtake them.
fn queue_for(group: GroupId, msg: &HostMsg<'_>) -> Option<(QueueId, Option<DedupKey>)> {
    match *msg {
        HostMsg::Group { body: GroupMsg::SnapshotChunk { transfer_id, sequence, .. }, .. } => {
            let key = DedupKey::SnapshotChunk { transfer_id, sequence };
            Some((QueueId::Snapshot(group), Some(key)))
        }
        HostMsg::Group { body: GroupMsg::Raft { lane, ref message }, .. } => {
            let (log_id, term) = (group.with_lane(lane), message.term);
            match &message.body {
                MessageBody::Append { previous_index, entries, .. } if !entries.is_empty() => {
                    let key = DedupKey::AppendEntries { log_id, term, prev_index: *previous_index };
                    Some((QueueId::RaftLog(log_id), Some(key)))
                }
                MessageBody::Append { .. } | MessageBody::Propose { .. } => {
                    Some((QueueId::RaftLog(log_id), None))
                }
                _ => None,
            }
        }
        _ => None,
    }
}
