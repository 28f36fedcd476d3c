//! Pub/Sub: what the brokers of cores exchange with each other and with their gateways. Format: `schema/pubsub.md`.

use std::collections::BTreeSet;

use sunstar_base::call::push_argument as push_blob;
use sunstar_base::checksum::crc32c;
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS, SPREAD_EVENTS};
use sunstar_base::{CoreId, GroupId, Micros};

use super::WireError;
use super::backup::Fields;

/// Bytes of names in one acknowledgement, at most: the lines of some 25,000 clients.
pub const NAMES_MAX: usize = 8 << 20;

/// Bytes of a batch, at most, apart from a [long message](Batch::long_message): well within a frame between nodes.
pub const BATCH_MAX: usize = 6 << 20;

/// What a client subscribes to. Each kind has its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `SUBSCRIBE`.
    Channel,
    /// `PSUBSCRIBE`.
    Pattern,
    /// `SSUBSCRIBE`.
    Shard,
}

impl Kind {
    /// In the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// The value of `notify-keyspace-events`. The greater of two values wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notifications {
    /// When it was set, in microseconds since 1970; zero if never.
    pub stamp: u64,
    /// For each of its letters, the bit with that ASCII code.
    pub letters: u128,
    /// Events go to all nodes, not only to the one that leads their group.
    pub spread: bool,
}

impl Notifications {
    /// What this version of the cluster's settings says, if anything. It wins over every value that was not stored.
    pub fn stored(version: u64, settings: &ClusterSettings) -> Option<Self> {
        let letters = settings.get(KEYSPACE_EVENTS)?.bytes().filter(u8::is_ascii);
        Some(Self {
            stamp: 1 << 63 | version,
            letters: letters.fold(0, |letters, letter| letters | 1 << letter),
            spread: settings.get(SPREAD_EVENTS) == Some("yes"),
        })
    }

    /// Whether it has this ASCII letter.
    pub const fn has(&self, letter: u8) -> bool {
        self.letters >> letter & 1 == 1
    }
}

/// A summary of a core's subscriptions: one bit for all patterns, and one for each hash of a channel's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interest(pub [u8; Interest::BYTES]);

impl Interest {
    /// Its size. A core with a hundred channels gets one in forty of the other messages.
    pub const BYTES: usize = 512;
    /// Matches no message.
    pub const NONE: Self = Self([0; Self::BYTES]);
    /// Matches every message.
    pub const ALL: Self = Self([u8::MAX; Self::BYTES]);

    /// The bit of a subscription.
    pub fn bit_of(kind: Kind, name: &[u8]) -> usize {
        if kind == Kind::Pattern { 0 } else { 1 + crc32c(name) as usize % (8 * Self::BYTES - 1) }
    }

    /// Sets a bit.
    pub const fn insert(&mut self, bit: usize) {
        self.0[bit / 8] |= 1 << (bit % 8);
    }

    /// Whether a bit is set.
    pub const fn contains(&self, bit: usize) -> bool {
        self.0[bit / 8] >> (bit % 8) & 1 == 1
    }
}

/// One request to a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Deliver to this channel this message, and count the receivers.
    Publish(Kind, &'a [u8], &'a [u8]),
    /// Count this channel's subscribers.
    Count(Kind, &'a [u8]),
    /// List the names that have subscribers and match this pattern.
    List(Kind, &'a [u8]),
    /// Adopt this setting.
    Configure(Notifications),
    /// Requests were dropped, the last of which was made this long ago.
    Lost(Micros),
    /// A message of so many bytes follows for this channel. Count its subscribers: without any, nothing follows.
    Begin(BatchId, Kind, &'a [u8], u32),
    /// Its bytes from this offset on. With the last ones, deliver it and count the receivers.
    Piece(BatchId, u32, &'a [u8]),
    /// Do to your clients what this `CLIENT` command does, which the client with this ID has sent as these bytes.
    Clients(u64, &'a [u8]),
    /// For the brokers of one node: from now on, this core needs only the messages that match this [`Interest`].
    Listen(CoreId, &'a [u8; Interest::BYTES]),
}

/// Encoded requests, known to be well-formed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    bytes: Vec<u8>,
    count: usize,
}

/// The answer to one request, of one gateway or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Receivers or subscribers.
    pub count: u32,
    /// The result of [`Request::List`], or the lines of [`Request::Clients`].
    pub names: BTreeSet<Vec<u8>>,
    /// Names were left out, for [`NAMES_MAX`].
    pub is_partial: bool,
}

/// Identifies a batch among those that one core sends to another, or a long message among all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId {
    /// Differs for each start of the sender.
    pub run: u64,
    /// Ascends within a run.
    pub number: u64,
}

/// From one broker to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// Requests.
    Batch(BatchId, Batch),
    /// Their answers, in order. Missing ones are empty.
    Ack(BatchId, Vec<Answer>),
}

/// Which nodes' gateways get a batch. The submitter's node always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// No other.
    Node,
    /// The members of this group.
    Group(GroupId),
    /// All.
    Cluster,
}

/// From a gateway to its core's broker.
#[derive(Debug)]
pub enum ToBroker {
    /// Requests, under a ticket that comes back with their outcome.
    Submit(u64, Audience, Batch),
    /// The answers to [`ToGateway::Serve`].
    Served(BatchId, Vec<Answer>),
}

/// From a broker to its core's gateway.
#[derive(Debug)]
pub enum ToGateway {
    /// Requests. No more follow until they are answered.
    Serve(BatchId, Batch),
    /// The sums of all answers for this ticket, one for each request.
    Done(u64, Vec<Answer>),
    /// Nothing was done for this ticket: the cluster version is too old.
    Refused(u64),
}

impl ToGateway {
    /// The answer of a core that has no gateway.
    pub const fn unserved(&self) -> Option<ToBroker> {
        match self {
            Self::Serve(id, _) => Some(ToBroker::Served(*id, Vec::new())),
            _ => None,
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
            Request::Count(kind, channel) => named(1, kind, &[channel]),
            Request::List(kind, pattern) => named(2, kind, &[pattern]),
            Request::Configure(Notifications { stamp, letters, spread }) => {
                out.extend([3, spread.into()]);
                out.extend(stamp.to_le_bytes());
                out.extend(letters.to_le_bytes());
            }
            Request::Lost(age) => {
                out.push(4);
                out.extend(age.0.to_le_bytes());
            }
            Request::Begin(id, kind, channel, length) => {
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
            Request::Clients(asker, command) => {
                out.push(7);
                out.extend(asker.to_le_bytes());
                push_blob(out, command);
            }
            Request::Listen(core, interest) => {
                out.push(8);
                out.extend(core.0.to_le_bytes());
                push_blob(out, interest);
            }
        }
        self.count += 1;
    }

    /// Adds all of another batch.
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// The number of requests.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Their size in bytes.
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Kind, channel and message, if the batch is one message that must travel in pieces.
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
        let mut fields = Fields(&self.bytes);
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
        out.extend([self.run, self.number].into_iter().flat_map(u64::to_le_bytes));
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, WireError> {
        Ok(Self { run: fields.u64()?, number: fields.u64()? })
    }
}

impl Answer {
    /// Adds another gateway's answer to the same request.
    pub fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.names.extend(other.names);
        self.is_partial |= other.is_partial;
    }

    /// Writes it, without its names if they exceed `room`.
    fn write(&self, room: &mut usize, out: &mut Vec<u8>) {
        let size = self.names.iter().map(|name| size_of::<u32>() + name.len()).sum();
        let left = room.checked_sub(size).filter(|_| !self.is_partial);
        out.extend(self.count.to_le_bytes());
        let Some(left) = left else { return out.extend(u32::MAX.to_le_bytes()) };
        *room = left;
        out.extend(u32::try_from(self.names.len()).expect("they fit the room").to_le_bytes());
        self.names.iter().for_each(|name| push_blob(out, name));
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, WireError> {
        let (count, names) = (fields.u32()?, fields.u32()?);
        let is_partial = names == u32::MAX;
        let names = (0..if is_partial { 0 } else { names }).map(|_| fields.blob().map(Vec::from));
        Ok(Self { count, names: names.collect::<Result<_, _>>()?, is_partial })
    }
}

impl Packet {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let (Self::Batch(id, _) | Self::Ack(id, _)) = self;
        let mut out = vec![matches!(self, Self::Ack(..)).into()];
        id.write(&mut out);
        let mut room = NAMES_MAX;
        match self {
            Self::Batch(_, batch) => out.extend_from_slice(&batch.bytes),
            Self::Ack(_, answers) => answers.iter().for_each(|it| it.write(&mut room, &mut out)),
        }
        out
    }

    /// Reads those bytes.
    ///
    /// # Errors
    /// If they are malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = Fields(bytes);
        let (tag, id) = (fields.u8()?, BatchId::read(&mut fields)?);
        match tag {
            0 => Ok(Self::Batch(id, read_all(fields, read_request)?)),
            1 => Ok(Self::Ack(id, read_all(fields, Answer::read)?)),
            _ => Err(unknown("packet", tag)),
        }
    }
}

fn read_all<'a, T, C: FromIterator<T>>(
    mut fields: Fields<'a>,
    read: impl Fn(&mut Fields<'a>) -> Result<T, WireError>,
) -> Result<C, WireError> {
    std::iter::from_fn(|| (!fields.0.is_empty()).then(|| read(&mut fields))).collect()
}

fn read_request<'a>(fields: &mut Fields<'a>) -> Result<Request<'a>, WireError> {
    let kind = |tag| Kind::ALL.get(usize::from(tag)).copied().ok_or_else(|| unknown("kind", tag));
    Ok(match fields.u8()? {
        0 => Request::Publish(kind(fields.u8()?)?, fields.blob()?, fields.blob()?),
        1 => Request::Count(kind(fields.u8()?)?, fields.blob()?),
        2 => Request::List(kind(fields.u8()?)?, fields.blob()?),
        3 => Request::Configure(Notifications {
            spread: fields.u8()? != 0,
            stamp: fields.u64()?,
            letters: u128::from(fields.u64()?) | u128::from(fields.u64()?) << 64,
        }),
        4 => Request::Lost(Micros(fields.u64()?)),
        5 => {
            let (kind, channel) = (kind(fields.u8()?)?, fields.blob()?);
            Request::Begin(BatchId::read(fields)?, kind, channel, fields.u32()?)
        }
        6 => Request::Piece(BatchId::read(fields)?, fields.u32()?, fields.blob()?),
        7 => Request::Clients(fields.u64()?, fields.blob()?),
        8 => {
            let core = CoreId(u16::from_le_bytes([fields.u8()?, fields.u8()?]));
            Request::Listen(
                core,
                fields.blob()?.try_into().map_err(|_| unknown("form of request", 8))?,
            )
        }
        tag => return Err(unknown("request", tag)),
    })
}

fn unknown(what: &str, tag: u8) -> WireError {
    WireError::Structure(format!("Pub/Sub {what} {tag} is not known here").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: BatchId = BatchId { run: 1, number: 2 };

    #[test]
    fn requests_come_back_unless_truncated() {
        for request in [
            Request::Publish(Kind::Shard, b"", b"message"),
            Request::Count(Kind::Channel, b"news"),
            Request::List(Kind::Pattern, b"*"),
            Request::Configure(Notifications {
                stamp: 3,
                letters: 1 << b'$' | 1 << b'x',
                spread: true,
            }),
            Request::Lost(Micros(4)),
            Request::Begin(ID, Kind::Channel, b"news", 5 << 20),
            Request::Piece(ID, 1 << 20, b"bytes"),
            Request::Clients(5, b"command"),
            Request::Listen(CoreId(300), &Interest::ALL.0),
        ] {
            assert!(Batch::from(request).requests().eq([request]));
            let packet = Packet::Batch(ID, request.into());
            let bytes = packet.encode();
            assert_eq!(Packet::parse(&bytes), Ok(packet));
            assert!((18..bytes.len()).all(|length| Packet::parse(&bytes[..length]).is_err()));
        }
    }

    #[test]
    fn an_acknowledgement_says_which_names_did_not_fit() {
        let answer = |size| Answer { count: 7, names: [vec![0; size]].into(), is_partial: false };
        let half = || answer(NAMES_MAX / 2);
        let bytes = Packet::Ack(ID, vec![half(), half(), answer(1)]).encode();
        let partial = Answer { count: 7, is_partial: true, ..Answer::default() };
        assert!(Packet::parse(&bytes) == Ok(Packet::Ack(ID, vec![half(), partial, answer(1)])));
    }
}
