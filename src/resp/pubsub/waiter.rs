//! Requests that await a response from the Pub/Sub broker, and how each response becomes a client's reply.

use sunstar_wire::pubsub::PubSubReply;
use sunstar_wire::resp::Writer;

use crate::connection::DeferredReply;
use crate::node_wide::Broadcast;
use crate::protocol::WriteFields;

const TOO_MANY_NAMES: &str = "ERR a node has more than 8 MiB of matching names, or matching takes too long: use a \
                        narrower or simpler pattern, or INFO";

const CLIENT_LIST_TOO_LONG: &str =
    "ERR the lines of a node's clients exceed 8 MiB: add a filter, such as TYPE, USER or NAME";

/// The party that waits for the broker's response.
#[derive(Debug)]
pub(crate) enum ResponseWaiter {
    ClientCommand(DeferredReply, ReplyFormat),
    Broadcast(Box<Broadcast>),
    /// The response is saved in the connection's `Prefetch`, and the command that needed it is then run again.
    RerunCommand(DeferredReply),
    SubscribeAck(Box<SubscribeAck>),
    NoClient,
}

/// The replies to a `SUBSCRIBE`, held until all the node's Pub/Sub brokers know to send this core messages.
#[derive(Debug)]
pub(crate) struct SubscribeAck {
    pub(super) reply: DeferredReply,
    pub(super) confirmations: Vec<u8>,
}

#[derive(Debug)]
pub(crate) enum ReplyFormat {
    Count,
    LongMessageReceiverCount,
    Names,
    NameCount,
    SubscriberCounts(Vec<Vec<u8>>),
    /// The lines of `CLIENT LIST`. Each name in the answer is a client's ID in eight big-endian bytes, then its line.
    ClientList,
    /// The reply to `CLIENT KILL address`: `+OK` if a client was found.
    ClientKillByAddress,
}

impl ResponseWaiter {
    pub(super) const fn awaits_long_message(&self) -> bool {
        matches!(self, Self::ClientCommand(_, ReplyFormat::LongMessageReceiverCount))
    }
}

impl ReplyFormat {
    pub(crate) fn write(&self, answers: &[PubSubReply], writer: &mut Writer<'_>) {
        let count = || answers[0].subscribers;
        match self {
            Self::SubscriberCounts(channels) => {
                writer.array(2 * channels.len());
                for (channel, answer) in channels.iter().zip(answers) {
                    writer.bulk(channel);
                    writer.integer(answer.subscribers.into());
                }
            }
            Self::Count | Self::LongMessageReceiverCount => writer.integer(count().into()),
            Self::ClientKillByAddress if count() == 0 => writer.error("ERR No such client"),
            Self::ClientKillByAddress => writer.ok(),
            Self::ClientList if answers[0].is_partial => writer.error(CLIENT_LIST_TOO_LONG),
            Self::ClientList => {
                let lines = answers[0].names.iter().filter_map(|it| it.get(size_of::<u64>()..));
                writer.verbatim_as(*b"txt", &lines.collect::<Vec<_>>().concat());
            }
            _ if answers[0].is_partial => writer.error(TOO_MANY_NAMES),
            Self::NameCount => writer.amount(answers[0].names.len()),
            Self::Names => writer.texts(&answers[0].names),
        }
    }
}
