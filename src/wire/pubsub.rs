//! The Pub/Sub messages that the cores' brokers exchange with each other and with their gateways. Format:
//! `schema/pubsub.md`.

use std::collections::BTreeSet;

use sunstar_base::call::push_argument as push_blob;
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS, SPREAD_EVENTS};
use sunstar_base::{CoreId, GroupId, Micros};

use super::WireError;
use super::backup::FieldReader;

/// The maximum bytes of names in one acknowledgement: enough for the `CLIENT LIST` lines of about 25,000 clients.
pub const NAME_LIST_REPLY_BYTES_MAX: usize = 8 << 20;

/// The maximum bytes of a batch, not counting a [long message](Batch::long_message). It easily fits a peer frame.
pub const BATCH_BYTES_MAX: usize = 6 << 20;

/// The kind of a subscription. Each kind has its own namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A channel of `SUBSCRIBE`.
    Channel,
    /// A pattern of `PSUBSCRIBE`.
    Pattern,
    /// A shard channel of `SSUBSCRIBE`.
    Shard,
}

impl Kind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// A timestamped value of `notify-keyspace-events`. Of two values, the one that was set later wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyspaceEventsConfig {
    /// When the value was set, in microseconds since 1970; zero if never.
    pub set_at: u64,
    /// The enabled event classes, as a bit set indexed by the ASCII codes of their letters.
    pub classes: u128,
    /// Whether keyspace notifications go to all nodes, not only to the leader of the key's group.
    pub to_all_nodes: bool,
}

impl KeyspaceEventsConfig {
    /// Reads `notify-keyspace-events` from the cluster's stored settings, if set. It overrides every unstored value.
    pub fn from_settings(version: u64, settings: &ClusterSettings) -> Option<Self> {
        let letters = settings.get(KEYSPACE_EVENTS)?.bytes().filter(u8::is_ascii);
        Some(Self {
            set_at: 1 << 63 | version,
            classes: letters.fold(0, |letters, letter| letters | 1 << letter),
            to_all_nodes: settings.get(SPREAD_EVENTS) == Some("yes"),
        })
    }

    /// Whether the event class with this ASCII letter is enabled.
    pub const fn has_class(&self, letter: u8) -> bool {
        self.classes >> letter & 1 == 1
    }
}

/// One request to a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Deliver a message to a channel, and count the receivers. The fields are the kind, the channel and the message.
    Publish(Kind, &'a [u8], &'a [u8]),
    /// Count this channel's subscribers.
    CountSubscribers(Kind, &'a [u8]),
    /// List the names that have subscribers and match this pattern.
    ListChannels(Kind, &'a [u8]),
    /// Adopt this value of `notify-keyspace-events`.
    Configure(KeyspaceEventsConfig),
    /// Reports that requests were dropped. Holds the age of the last dropped request.
    MessagesLost(Micros),
    /// Announces a Pub/Sub message of the given length that will be sent in pieces. The pieces follow only if the
    /// receiver reports a subscriber to the channel.
    BeginLongMessage(BatchId, Kind, &'a [u8], u32),
    /// A piece of a long message, at this offset. After the last piece, deliver the message and count the receivers.
    Piece(BatchId, u32, &'a [u8]),
    /// Execute a forwarded command, such as `CLIENT KILL`. The fields are its sender's client ID and its RESP bytes.
    Command(u64, &'a [u8]),
    /// For the brokers of one node: whether this core needs published messages from now on.
    SetListening(CoreId, bool),
}

/// Encoded requests, known to be well-formed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    bytes: Vec<u8>,
    count: usize,
}

/// The answer to one request, of one gateway or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PubSubReply {
    /// The number of receivers or subscribers.
    pub subscribers: u32,
    /// The channel names for [`Request::ListChannels`], or the output of a forwarded command such as `CLIENT LIST`.
    pub names: BTreeSet<Vec<u8>>,
    /// Whether names were omitted because they exceed [`NAME_LIST_REPLY_BYTES_MAX`].
    pub is_partial: bool,
}

/// The ID of a Pub/Sub batch, unique per pair of sending and receiving cores. A long message's is globally unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId {
    /// An ID that changes whenever the sender restarts.
    pub run_id: u64,
    /// A sequence number, which increases while `run_id` stays the same.
    pub number: u64,
}

/// A message from one broker to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A batch of requests.
    Batch(BatchId, Batch),
    /// The responses to a batch, in order. Missing ones count as empty.
    Ack(BatchId, Vec<PubSubReply>),
}

/// Which nodes receive a batch of Pub/Sub requests. The sender's own node is always included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipients {
    /// Only the submitter's node.
    LocalNode,
    /// The members of this group.
    GroupMembers(GroupId),
    /// All nodes of the cluster.
    Cluster,
}

/// A message from a gateway to its core's broker.
#[derive(Debug)]
pub enum ToBroker {
    /// Sends a batch of requests to these nodes' gateways. The number is a ticket, which the response echoes.
    Submit(u64, Recipients, Batch),
    /// The answers to [`ToGateway::RequestBatch`].
    BatchReplies(BatchId, Vec<PubSubReply>),
}

/// A message from a broker to its core's gateway.
#[derive(Debug)]
pub enum ToGateway {
    /// Requests for the gateway to serve. No more follow until they are answered.
    RequestBatch(BatchId, Batch),
    /// The result of the batch with this ticket: for each request, the merged responses of all gateways.
    BatchDone(u64, Vec<PubSubReply>),
}

impl ToGateway {
    /// The answer of a core that has no gateway.
    pub const fn empty_response(&self) -> Option<ToBroker> {
        match self {
            Self::RequestBatch(id, _) => Some(ToBroker::BatchReplies(*id, Vec::new())),
            Self::BatchDone(..) => None,
        }
    }
}

impl Batch {
    /// Adds a request.
    pub fn push(&mut self, request: Request<'_>) {
        let out = &mut self.bytes;
        let mut named = |tag: u8, kind: Kind, blobs: &[&[u8]]| {
            out.reserve(blobs.iter().fold(2, |sum, blob| sum + size_of::<u32>() + blob.len()));
            out.extend([tag, kind as u8]);
            for blob in blobs {
                push_blob(out, blob);
            }
        };
        match request {
            Request::Publish(kind, channel, message) => named(0, kind, &[channel, message]),
            Request::CountSubscribers(kind, channel) => named(1, kind, &[channel]),
            Request::ListChannels(kind, pattern) => named(2, kind, &[pattern]),
            Request::Configure(KeyspaceEventsConfig { set_at, classes, to_all_nodes }) => {
                out.extend([3, to_all_nodes.into()]);
                out.extend(set_at.to_le_bytes());
                out.extend(classes.to_le_bytes());
            }
            Request::MessagesLost(age) => {
                out.push(4);
                out.extend(age.0.to_le_bytes());
            }
            Request::BeginLongMessage(id, kind, channel, length) => {
                named(5, kind, &[channel]);
                id.write(out);
                out.extend(length.to_le_bytes());
            }
            Request::Piece(id, offset, bytes) => {
                out.push(6);
                id.write(out);
                out.extend(offset.to_le_bytes());
                push_blob(out, bytes);
            }
            Request::Command(caller, command) => {
                out.push(7);
                out.extend(caller.to_le_bytes());
                push_blob(out, command);
            }
            Request::SetListening(core, is_listening) => {
                out.push(8);
                out.extend(core.0.to_le_bytes());
                out.push(is_listening.into());
            }
        }
        self.count += 1;
    }

    /// Appends all requests of another batch.
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// The number of requests.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// The encoded size of the requests in bytes.
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the kind, channel and payload, if the batch is a single message that must be sent in pieces.
    pub fn long_message(&self) -> Option<(Kind, &[u8], &[u8])> {
        if self.count != 1 || self.size() <= VALUE_MAX {
            return None;
        }
        match self.requests().next()? {
            Request::Publish(kind, channel, message) if message.len() > VALUE_MAX => {
                Some((kind, channel, message))
            }
            _ => None,
        }
    }

    /// The requests, in order.
    pub fn requests(&self) -> impl Iterator<Item = Request<'_>> {
        let mut fields = FieldReader(&self.bytes);
        (0..self.count).map_while(move |_| read_request(&mut fields).ok())
    }
}

impl<'a> FromIterator<Request<'a>> for Batch {
    fn from_iter<I: IntoIterator<Item = Request<'a>>>(requests: I) -> Self {
        let mut batch = Self::default();
        requests.into_iter().for_each(|request| batch.push(request));
        batch
    }
}

impl From<Request<'_>> for Batch {
    fn from(request: Request<'_>) -> Self {
        Self::from_iter([request])
    }
}

impl BatchId {
    fn write(self, out: &mut Vec<u8>) {
        out.extend([self.run_id, self.number].into_iter().flat_map(u64::to_le_bytes));
    }

    fn read(fields: &mut FieldReader<'_>) -> Result<Self, WireError> {
        Ok(Self { run_id: fields.u64()?, number: fields.u64()? })
    }
}

impl PubSubReply {
    /// Adds another gateway's answer to the same request.
    pub fn merge(&mut self, other: Self) {
        self.subscribers = self.subscribers.saturating_add(other.subscribers);
        self.names.extend(other.names);
        self.is_partial |= other.is_partial;
    }

    /// Encodes the response. Its names are omitted if they exceed the `remaining` bytes.
    fn write(&self, remaining: &mut usize, out: &mut Vec<u8>) {
        let size = self.names.iter().map(|name| size_of::<u32>() + name.len()).sum();
        let left = remaining.checked_sub(size).filter(|_| !self.is_partial);
        out.extend(self.subscribers.to_le_bytes());
        let Some(left) = left else { return out.extend(u32::MAX.to_le_bytes()) };
        *remaining = left;
        out.extend(u32::try_from(self.names.len()).expect("they fit the room").to_le_bytes());
        self.names.iter().for_each(|name| push_blob(out, name));
    }

    fn read(fields: &mut FieldReader<'_>) -> Result<Self, WireError> {
        let (subscribers, names) = (fields.u32()?, fields.u32()?);
        let is_partial = names == u32::MAX;
        let names = (0..if is_partial { 0 } else { names }).map(|_| fields.blob().map(Vec::from));
        Ok(Self { subscribers, names: names.collect::<Result<_, _>>()?, is_partial })
    }
}

impl Packet {
    /// Encodes the packet.
    pub fn encode(&self) -> Vec<u8> {
        let (Self::Batch(id, _) | Self::Ack(id, _)) = self;
        let mut out = vec![matches!(self, Self::Ack(..)).into()];
        id.write(&mut out);
        let mut remaining = NAME_LIST_REPLY_BYTES_MAX;
        match self {
            Self::Batch(_, batch) => out.extend_from_slice(&batch.bytes),
            Self::Ack(_, answers) => {
                for answer in answers {
                    answer.write(&mut remaining, &mut out);
                }
            }
        }
        out
    }

    /// Parses an encoded packet.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = FieldReader(bytes);
        let (tag, id) = (fields.u8()?, BatchId::read(&mut fields)?);
        match tag {
            0 => Ok(Self::Batch(id, read_all(fields, read_request)?)),
            1 => Ok(Self::Ack(id, read_all(fields, PubSubReply::read)?)),
            _ => Err(unknown_tag("packet", tag)),
        }
    }
}

fn read_all<'a, T, C: FromIterator<T>>(
    mut fields: FieldReader<'a>,
    read: impl Fn(&mut FieldReader<'a>) -> Result<T, WireError>,
) -> Result<C, WireError> {
    std::iter::from_fn(|| (!fields.0.is_empty()).then(|| read(&mut fields))).collect()
}

fn read_request<'a>(fields: &mut FieldReader<'a>) -> Result<Request<'a>, WireError> {
    let kind =
        |tag| Kind::ALL.get(usize::from(tag)).copied().ok_or_else(|| unknown_tag("kind", tag));
    Ok(match fields.u8()? {
        0 => Request::Publish(kind(fields.u8()?)?, fields.blob()?, fields.blob()?),
        1 => Request::CountSubscribers(kind(fields.u8()?)?, fields.blob()?),
        2 => Request::ListChannels(kind(fields.u8()?)?, fields.blob()?),
        3 => Request::Configure(KeyspaceEventsConfig {
            to_all_nodes: fields.u8()? != 0,
            set_at: fields.u64()?,
            classes: u128::from(fields.u64()?) | u128::from(fields.u64()?) << 64,
        }),
        4 => Request::MessagesLost(Micros(fields.u64()?)),
        5 => {
            let (kind, channel) = (kind(fields.u8()?)?, fields.blob()?);
            Request::BeginLongMessage(BatchId::read(fields)?, kind, channel, fields.u32()?)
        }
        6 => Request::Piece(BatchId::read(fields)?, fields.u32()?, fields.blob()?),
        7 => Request::Command(fields.u64()?, fields.blob()?),
        8 => {
            let core = CoreId(u16::from_le_bytes([fields.u8()?, fields.u8()?]));
            Request::SetListening(core, fields.u8()? != 0)
        }
        tag => return Err(unknown_tag("request", tag)),
    })
}

fn unknown_tag(what: &str, tag: u8) -> WireError {
    WireError::Malformed(format!("Pub/Sub {what} {tag} is not known here").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_BATCH_ID: BatchId = BatchId { run_id: 1, number: 2 };

    #[test]
    fn requests_round_trip_unless_truncated() {
        let classes = 1 << b'$' | 1 << b'x';
        for request in [
            Request::Publish(Kind::Shard, b"", b"message"),
            Request::CountSubscribers(Kind::Channel, b"news"),
            Request::ListChannels(Kind::Pattern, b"*"),
            Request::Configure(KeyspaceEventsConfig { set_at: 3, classes, to_all_nodes: true }),
            Request::MessagesLost(Micros(4)),
            Request::BeginLongMessage(SAMPLE_BATCH_ID, Kind::Channel, b"news", 5 << 20),
            Request::Piece(SAMPLE_BATCH_ID, 1 << 20, b"bytes"),
            Request::Command(5, b"command"),
            Request::SetListening(CoreId(300), true),
        ] {
            assert!(Batch::from(request).requests().eq([request]));
            let packet = Packet::Batch(SAMPLE_BATCH_ID, request.into());
            let bytes = packet.encode();
            assert_eq!(Packet::parse(&bytes), Ok(packet));
            assert!((18..bytes.len()).all(|length| Packet::parse(&bytes[..length]).is_err()));
        }
    }

    #[test]
    fn an_acknowledgement_says_which_names_did_not_fit() {
        let answer =
            |size| PubSubReply { subscribers: 7, names: [vec![0; size]].into(), is_partial: false };
        let half = || answer(NAME_LIST_REPLY_BYTES_MAX / 2);
        let bytes = Packet::Ack(SAMPLE_BATCH_ID, vec![half(), half(), answer(1)]).encode();
        let partial = PubSubReply { subscribers: 7, is_partial: true, ..PubSubReply::default() };
        let expected = Packet::Ack(SAMPLE_BATCH_ID, vec![half(), partial, answer(1)]);
        assert!(Packet::parse(&bytes) == Ok(expected), "they differ, and are too long to show");
    }
}
