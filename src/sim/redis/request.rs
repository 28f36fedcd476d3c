//! Operations of the history as Redis commands, and what their replies mean.

use sunstar_base::{Slot, Time};
use sunstar_client::Reply;
use sunstar_history::{Answer, Begun, Operation, Place, Status};
use sunstar_wire::resp::{Protocol, Writer};

/// Operations on one slot that are sent, and retried, together.
#[derive(Debug)]
pub(super) struct Request {
    /// One, except in a transaction.
    pub(super) commands: Vec<Begun>,
    pub(super) form: Form,
    /// It is not sent before this.
    pub(super) due: Time,
    pub(super) attempts: u32,
    /// An earlier attempt may have run, or may still run.
    pub(super) is_in_doubt: bool,
}

/// How a request is sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    /// With this session and sequence number.
    Once(Vec<u8>, u64),
    /// Between `MULTI` and `EXEC`.
    Transaction,
    /// The first half of a compare-and-set: `WATCH` and `GET`.
    Watch,
    /// Its second half, a transaction on the same connection.
    Watched,
}

/// The codes of errors which say that the command did not run.
const REFUSALS: [&str; 9] = [
    "MOVED",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "LOADING",
    "OOM",
    "MISCONF",
    "EXECABORT",
    "SESSION_EXPIRED",
    "ERR the group holds as many client sessions",
];

impl Request {
    pub(super) fn slot(&self) -> Slot {
        Slot::of_key(&self.commands[0].key)
    }

    pub(super) fn is_read(&self) -> bool {
        self.commands[0].operation.is_read()
    }

    /// Appends its commands to `out`, and returns their number.
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> usize {
        let first = &self.commands[0];
        match &self.form {
            Form::Plain => encode_operation(&[], first, out),
            Form::Once(session, sequence) => {
                encode_operation(
                    &[b"ONCE", &first.key, session, sequence.to_string().as_bytes()],
                    first,
                    out,
                );
            }
            Form::Watch => {
                encode(&[b"WATCH", &first.key], out);
                encode(&[b"GET", &first.key], out);
                return 2;
            }
            Form::Transaction | Form::Watched => {
                encode(&[b"MULTI"], out);
                for command in &self.commands {
                    encode_operation(&[], command, out);
                }
                encode(&[b"EXEC"], out);
                return self.commands.len() + 2;
            }
        }
        1
    }

    /// The answers in its last reply; `None` if that does not fit the commands.
    pub(super) fn answers(&self, reply: &Reply) -> Option<Vec<Answer>> {
        let replies = match (&self.form, reply) {
            (Form::Transaction | Form::Watched, Reply::Array(replies)) => replies,
            (Form::Plain | Form::Once(..), reply) => std::slice::from_ref(reply),
            _ => return None,
        };
        if replies.len() != self.commands.len() {
            return None;
        }
        self.commands.iter().zip(replies).map(|(it, reply)| answer(&it.operation, reply)).collect()
    }
}

pub(crate) fn is_refusal(error: &str) -> bool {
    REFUSALS.iter().any(|code| error.starts_with(code))
}

pub(super) fn encode(arguments: &[&[u8]], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out, Protocol::default());
    writer.array(arguments.len());
    for argument in arguments {
        writer.bulk(argument);
    }
}

fn encode_operation(prefix: &[&[u8]], Begun { key, operation, .. }: &Begun, out: &mut Vec<u8>) {
    let mut put = |arguments: &[&[u8]]| encode(&[prefix, arguments].concat(), out);
    match operation {
        Operation::Get => put(&[b"GET", key]),
        Operation::Put { value } | Operation::CompareAndSet { value, .. } => {
            put(&[b"SET", key, value]);
        }
        Operation::Append { value } => put(&[b"APPEND", key, value]),
        Operation::Delete => put(&[b"DEL", key]),
        Operation::Increment { delta } => put(&[b"INCRBY", key, delta.to_string().as_bytes()]),
        Operation::Compare { .. } => unreachable!("Redis has no such command"),
    }
}

fn answer(operation: &Operation, reply: &Reply) -> Option<Answer> {
    let (status, number, value) = match (operation, reply) {
        (Operation::Get, Reply::Bulk(value)) => (Status::Done, 0, Some(value.clone())),
        (Operation::Get, Reply::Null) | (Operation::Delete, Reply::Integer(0)) => {
            (Status::NotFound, 0, None)
        }
        (Operation::Put { .. } | Operation::CompareAndSet { .. }, Reply::Simple(ok))
            if ok == "OK" =>
        {
            (Status::Done, 0, None)
        }
        (
            Operation::Append { .. } | Operation::Increment { .. } | Operation::Delete,
            Reply::Integer(number),
        ) => (Status::Done, *number, None),
        _ => return None,
    };
    Some(Answer { status, number, value, place: Place::default() })
}
