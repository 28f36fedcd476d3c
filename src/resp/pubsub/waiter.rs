//! What waits for the broker, and how its answers become a reply.

use sunstar_wire::pubsub::{Answer, Interest};
use sunstar_wire::resp::Writer;

use crate::connection::Awaited;
use crate::node_wide::Inquiry;
use crate::protocol::WriteFields;

const TOO_MANY: &str = "ERR a node has more than 8 MiB of matching names, or matching takes too long: use a \
                        narrower or simpler pattern, or INFO";

const TOO_MANY_CLIENTS: &str =
    "ERR the lines of a node's clients exceed 8 MiB: add a filter, such as TYPE, USER or NAME";

/// The command or inquiry that waits for the broker's answers.
#[derive(Debug)]
pub(crate) enum Waiter {
    Command(Awaited, Format),
    Inquiry(Box<Inquiry>),
    /// A command that is executed again, and then finds the answer in its `Prefetch`.
    Prefetch(Awaited),
    Subscription(Box<Confirmation>),
    Nobody,
}

/// The replies to a `SUBSCRIBE`, which wait until all brokers of the node have `interest`.
#[derive(Debug)]
pub(crate) struct Confirmation {
    pub(super) awaited: Awaited,
    pub(super) replies: Vec<u8>,
    pub(super) interest: Interest,
}

/// How the broker's answers become a reply.
#[derive(Debug)]
pub(crate) enum Format {
    Receivers,
    ReceiversOfLong,
    Names,
    NumberOfNames,
    SubscribersOf(Vec<Vec<u8>>),
    /// The lines of `CLIENT LIST`. Each name in the answer is a client's ID in eight big-endian bytes, then its line.
    Clients,
    /// The reply to `CLIENT KILL address`: `+OK` if a client was found.
    Killed,
}

impl Format {
    pub(crate) fn write(&self, answers: &[Answer], writer: &mut Writer<'_>) {
        match self {
            Self::SubscribersOf(channels) => {
                writer.array(2 * channels.len());
                for (channel, answer) in channels.iter().zip(answers) {
                    writer.bulk(channel);
                    writer.integer(answer.count.into());
                }
            }
            Self::Receivers | Self::ReceiversOfLong => writer.integer(answers[0].count.into()),
            Self::Killed if answers[0].count == 0 => writer.error("ERR No such client"),
            Self::Killed => writer.ok(),
            Self::Clients if answers[0].is_partial => writer.error(TOO_MANY_CLIENTS),
            Self::Clients => {
                let lines = answers[0].names.iter().filter_map(|it| it.get(size_of::<u64>()..));
                writer.verbatim_as(*b"txt", &lines.collect::<Vec<_>>().concat());
            }
            _ if answers[0].is_partial => writer.error(TOO_MANY),
            Self::NumberOfNames => writer.amount(answers[0].names.len()),
            Self::Names => writer.texts(&answers[0].names),
        }
    }
}
