//! Encodes the history's operations as Redis commands, and decodes their replies.

use sunstar_base::{Slot, Time};
use sunstar_client::Reply;
use sunstar_history::Operation::{
    self, Append, Compare, CompareAndSet, Delete, Get, Increment, Put,
};
use sunstar_history::{Answer, Begun, Place, Status};
use sunstar_wire::resp::{Protocol, Writer};

/// Operations on one slot that are sent, and retried, together.
#[derive(Debug)]
pub(super) struct Request {
    /// The request's operations; several only in a transaction.
    pub(super) commands: Vec<Begun>,
    pub(super) form: RequestForm,
    /// The earliest time to send the request.
    pub(super) due_at: Time,
    pub(super) attempts: u32,
    /// An earlier attempt may have run, or may still run.
    pub(super) may_have_run: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestForm {
    Plain,
    /// Wrapped in the exactly-once command `ONCE`, with this session token and sequence number.
    ExactlyOnce(Vec<u8>, u64),
    /// Wrapped in `MULTI` and `EXEC`.
    Transaction,
    /// The first half of a compare-and-set: `WATCH` and `GET`.
    Watch,
    /// The second half of a compare-and-set: a transaction on the connection that sent `WATCH`.
    ExecAfterWatch,
}

/// The codes of errors which say that the command did not run.
const REJECTION_CODES: [&str; 9] = [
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

    /// Appends the request's commands to `out`, and returns their number.
    pub(super) fn encode(&self, out: &mut Vec<u8>) -> usize {
        let first = &self.commands[0];
        match &self.form {
            RequestForm::Plain => encode_operation(&[], first, out),
            RequestForm::ExactlyOnce(session, sequence) => {
                let sequence = sequence.to_string();
                encode_operation(&[b"ONCE", &first.key, session, sequence.as_bytes()], first, out);
            }
            RequestForm::Watch => {
                encode_command(&[b"WATCH", &first.key], out);
                encode_command(&[b"GET", &first.key], out);
                return 2;
            }
            RequestForm::Transaction | RequestForm::ExecAfterWatch => {
                encode_command(&[b"MULTI"], out);
                for command in &self.commands {
                    encode_operation(&[], command, out);
                }
                encode_command(&[b"EXEC"], out);
                return self.commands.len() + 2;
            }
        }
        1
    }

    /// Decodes the request's final reply. Returns `None` if it does not match the commands.
    pub(super) fn decode_answers(&self, reply: &Reply) -> Option<Vec<Answer>> {
        use RequestForm::{ExactlyOnce, ExecAfterWatch, Plain, Transaction};
        let replies = match (&self.form, reply) {
            (Transaction | ExecAfterWatch, Reply::Array(replies)) => replies,
            (Plain | ExactlyOnce(..), reply) => std::slice::from_ref(reply),
            _ => return None,
        };
        if replies.len() != self.commands.len() {
            return None;
        }
        let answered = self.commands.iter().zip(replies);
        answered.map(|(it, reply)| decode_answer(&it.operation, reply)).collect()
    }
}

pub(crate) fn is_refusal(error: &str) -> bool {
    REJECTION_CODES.iter().any(|code| error.starts_with(code))
}

pub(crate) fn encode_command(arguments: &[&[u8]], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out, Protocol::default());
    writer.array(arguments.len());
    for argument in arguments {
        writer.bulk(argument);
    }
}

fn encode_operation(prefix: &[&[u8]], Begun { key, operation, .. }: &Begun, out: &mut Vec<u8>) {
    let mut put = |arguments: &[&[u8]]| encode_command(&[prefix, arguments].concat(), out);
    match operation {
        Get => put(&[b"GET", key]),
        Put { value } | CompareAndSet { value, .. } => put(&[b"SET", key, value]),
        Append { value } => put(&[b"APPEND", key, value]),
        Delete => put(&[b"DEL", key]),
        Increment { delta } => put(&[b"INCRBY", key, delta.to_string().as_bytes()]),
        Compare { .. } => unreachable!("Redis has no such command"),
    }
}

fn decode_answer(operation: &Operation, reply: &Reply) -> Option<Answer> {
    use Status::{Done, NotFound};
    let (status, number, value) = match (operation, reply) {
        (Get, Reply::Bulk(value)) => (Done, 0, Some(value.clone())),
        (Get, Reply::Null) | (Delete, Reply::Integer(0)) => (NotFound, 0, None),
        (Put { .. } | CompareAndSet { .. }, Reply::Simple(ok)) if ok == "OK" => (Done, 0, None),
        (Append { .. } | Increment { .. } | Delete, Reply::Integer(number)) => {
            (Done, *number, None)
        }
        _ => return None,
    };
    Some(Answer { status, number, value, place: Place::default() })
}
