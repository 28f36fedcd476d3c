//! `PUBLISH`, `SPUBLISH` and `PUBSUB`: commands that the broker takes to other gateways.

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::pubsub::{Answer, Audience, Batch, Kind, Request, ToBroker, ToGateway};
use sunstar_wire::resp::Writer;

use crate::burst::too_many;
use crate::connection::{BURST_MAX, Connection, ReplyMode, Way};
use crate::gateway::{Gateway, Output};
use crate::inquiry::Inquiry;
use crate::table::{Args, Called, Verdict};

/// Bytes that a core's clients may have with the broker. Beyond that they wait.
const SUBMITTED_MAX: usize = 8 << 20;
/// What a submitted command costs besides its bytes, about.
const COMMAND_OVERHEAD: usize = 512;

const TOO_OLD: &str = "ERR Pub/Sub needs cluster version 3: finish the upgrade of all nodes";
const TOO_MANY: &str = "ERR a node has more than 2 MiB of matching names, or matching takes too long: use a \
                        narrower or simpler pattern, or INFO";

/// What waits for the broker.
#[derive(Debug)]
pub(super) enum Waiter {
    Command(Submitted),
    Inquiry(Box<Inquiry>),
}

#[derive(Debug)]
pub(super) struct Submitted {
    connection: ConnectionId,
    place: u64,
    silent: bool,
    called: Called,
    began: Time,
    shape: Shape,
}

/// How answers become a reply.
#[derive(Debug)]
enum Shape {
    Receivers,
    Names,
    NumberOfNames,
    SubscribersOf(Vec<Vec<u8>>),
}

pub(crate) fn publish(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    // A subscriber must find what the publisher wrote before.
    if !state.is_settled() && !state.is_alone() {
        return Verdict::Wait;
    }
    let (kind, audience) = if args.is(0, "publish") {
        (Kind::Channel, Audience::Cluster)
    } else {
        match gateway.route_shard_channels(state, args.from(1).take(1)) {
            Ok(audience) => (Kind::Shard, audience),
            Err(verdict) => return verdict,
        }
    };
    let request = Request::Publish(kind, args.at(1), args.at(2));
    gateway.submit_command(state, audience, request.into(), Shape::Receivers)
}

pub(crate) fn channels(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 {
        return gateway.refuse(state, &too_many(args));
    }
    let kind = if args.is(1, "channels") { Kind::Channel } else { Kind::Shard };
    gateway.survey(state, Request::List(kind, args.get(2).unwrap_or(b"*")).into(), Shape::Names)
}

pub(crate) fn numpat(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.survey(state, Request::List(Kind::Pattern, b"*").into(), Shape::NumberOfNames)
}

pub(crate) fn numsub(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = if args.is(1, "numsub") { Kind::Channel } else { Kind::Shard };
    let batch = args.from(2).map(|channel| Request::Count(kind, channel)).collect();
    gateway.survey(state, batch, Shape::SubscribersOf(args.from(2).map(Vec::from).collect()))
}

impl Connection {
    /// Whether this command may join those under way although they are alone: the broker keeps messages in order.
    pub(crate) fn goes_on_publishing(&self, args: Args<'_>) -> bool {
        self.under_way < BURST_MAX
            && self.last.is_some_and(|last| last.publishes() && last.command.is_called(args.at(0)))
    }
}

impl Gateway {
    /// Takes a message of this core's broker.
    pub fn brokered(&mut self, message: ToGateway, now: Time) {
        self.now = self.now.max(now);
        match message {
            ToGateway::Serve(id, batch) => {
                let answers = self.serve_batch(&batch);
                self.outputs.push_back(Output::PubSub(ToBroker::Served(id, answers)));
            }
            ToGateway::Done(ticket, answers) => self.complete(ticket, Some(&answers)),
            ToGateway::Refused(ticket) => self.complete(ticket, None),
        }
    }

    pub(super) fn submit_to_broker(&mut self, audience: Audience, batch: Batch, waiter: Waiter) {
        let size = batch.size() + COMMAND_OVERHEAD;
        self.tickets += 1;
        self.pubsub.submitted.insert(self.tickets, (waiter, size));
        self.pubsub.submitted_bytes += size;
        self.outputs.push_back(Output::PubSub(ToBroker::Submit(self.tickets, audience, batch)));
    }

    /// Clients of Redis Cluster ask every node and add up.
    fn survey(&mut self, state: &mut Connection, batch: Batch, shape: Shape) -> Verdict {
        let audience = if self.settings.forward { Audience::Cluster } else { Audience::Node };
        self.submit_command(state, audience, batch, shape)
    }

    fn submit_command(
        &mut self,
        state: &mut Connection,
        audience: Audience,
        batch: Batch,
        shape: Shape,
    ) -> Verdict {
        if self.pubsub.submitted_bytes > SUBMITTED_MAX {
            return self.postpone(state);
        }
        let submitted = Submitted {
            connection: state.id,
            place: state.begin(Way::Node),
            silent: state.reply_mode != ReplyMode::On,
            called: state.last.expect("it is being carried out"),
            began: self.now,
            shape,
        };
        self.submit_to_broker(audience, batch, Waiter::Command(submitted));
        Verdict::Begun
    }

    fn complete(&mut self, ticket: u64, answers: Option<&[Answer]>) {
        let (waiter, size) = self.pubsub.submitted.remove(&ticket).expect("an outcome comes once");
        if self.pubsub.submitted_bytes > SUBMITTED_MAX {
            self.release_postponed();
        }
        self.pubsub.submitted_bytes -= size;
        let Submitted { connection, place, silent, called, began, shape } = match waiter {
            Waiter::Command(submitted) => submitted,
            Waiter::Inquiry(inquiry) => return self.asked.push_back(*inquiry),
        };
        let when = (self.wall_time(), self.now.since(began));
        let Some(state) = self.connections.get_mut(connection) else { return };
        state.settle(place, silent, |writer| match answers {
            Some(answers) => shape.write(answers, writer),
            None => writer.error(TOO_OLD),
        });
        self.books.settled(state, place, called, when);
        self.go_on(connection);
    }
}

impl Shape {
    fn write(&self, answers: &[Answer], writer: &mut Writer<'_>) {
        match self {
            Self::SubscribersOf(channels) => {
                writer.array(2 * channels.len());
                for (channel, answer) in channels.iter().zip(answers) {
                    writer.bulk(channel);
                    writer.integer(answer.count.into());
                }
            }
            Self::Receivers => writer.integer(answers[0].count.into()),
            _ if answers[0].is_partial => writer.error(TOO_MANY),
            Self::NumberOfNames => writer.amount(answers[0].names.len()),
            Self::Names => {
                writer.array(answers[0].names.len());
                answers[0].names.iter().for_each(|name| writer.bulk(name));
            }
        }
    }
}
