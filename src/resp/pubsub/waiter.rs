//! The waiters for the broker's responses, and how those responses become replies.

use sunstar_wire::pubsub::{ChannelFilter, PubSubReply};
use sunstar_wire::resp::Writer;

use crate::connection::DeferredReply;
use crate::node_wide::Broadcast;
use crate::protocol::WriteFields;

const TOO_MANY_NAMES: &str = "ERR a node has more than 8 MiB of matching names, or matching takes too long: use a \
                        narrower or simpler pattern, or INFO";

const TOO_MANY_CLIENTS: &str =
    "ERR the lines of a node's clients exceed 8 MiB: add a filter, such as TYPE, USER or NAME";

/// The party that waits for the broker's response.
#[derive(Debug)]
pub(crate) enum ResponseWaiter {
    Command(DeferredReply, ReplyFormat),
    Broadcast(Box<Broadcast>),
    /// A command that is executed again once the response is stored in its connection's `Prefetch`.
    RerunCommand(DeferredReply),
    Subscription(Box<SubscribeAck>),
    NoClient,
}

/// The replies to a `SUBSCRIBE`, held until all brokers of the node have received the filter `awaited_filter`.
#[derive(Debug)]
pub(crate) struct SubscribeAck {
    pub(super) reply: DeferredReply,
    pub(super) replies: Vec<u8>,
    pub(super) awaited_filter: ChannelFilter,
}

#[derive(Debug)]
pub(crate) enum ReplyFormat {
    Count,
    LongMessageCount,
    Names,
    NumberOfNames,
    SubscriberCounts(Vec<Vec<u8>>),
    /// The lines of `CLIENT LIST`. Each name in the answer is a client's ID in eight big-endian bytes, then its line.
    ClientList,
    /// The reply to `CLIENT KILL address`: `+OK` if a client was found.
    ClientKill,
}

impl ReplyFormat {
    pub(crate) fn write(&self, answers: &[PubSubReply], writer: &mut Writer<'_>) {
        match self {
            Self::SubscriberCounts(channels) => {
                writer.array(2 * channels.len());
                for (channel, answer) in channels.iter().zip(answers) {
                    writer.bulk(channel);
                    writer.integer(answer.match_count.into());
                }
            }
            Self::Count | Self::LongMessageCount => writer.integer(answers[0].match_count.into()),
            Self::ClientKill if answers[0].match_count == 0 => writer.error("ERR No such client"),
            Self::ClientKill => writer.ok(),
            Self::ClientList if answers[0].is_partial => writer.error(TOO_MANY_CLIENTS),
            Self::ClientList => {
                let lines = answers[0].names.iter().filter_map(|it| it.get(size_of::<u64>()..));
                writer.verbatim_as(*b"txt", &lines.collect::<Vec<_>>().concat());
            }
            _ if answers[0].is_partial => writer.error(TOO_MANY_NAMES),
            Self::NumberOfNames => writer.amount(answers[0].names.len()),
            Self::Names => writer.texts(&answers[0].names),
        }
    }
}
