//! What a slot remembers of one session of `ONCE`: which commands it has executed, and their replies.

use sunstar_base::signal::SEQUENCE_FORGOTTEN;
use sunstar_base::sources::Name;
use sunstar_base::{ReplayRules, Rules};
use sunstar_commands::{Command, Id};
use sunstar_store::encoding::{Reader, UnexpectedEnd, content_hash};
use sunstar_txn::envelope::Envelope;

use crate::calls::call::Call;
use crate::calls::failure::{Failure, static_error};
use crate::calls::{Args, Keyspace, Outcome, number};
use crate::state::sources::script_sha1;

/// The most replies that one exactly-once session keeps cached in one slot, to answer retries.
const CACHED_REPLIES_MAX: usize = 128;

/// The maximum total size of the replies cached for retries, per `ONCE` session and slot.
pub(super) const CACHED_REPLY_BYTES_MAX: usize = 64 << 10;

const RECORD_FORMAT: u8 = 1;

/// Set in a stored reply's length if a digest follows. No reply is that long, so version 9 takes the record for invalid.
const HAS_DIGEST: u32 = 1 << 31;
/// Set there if the hash of a user's name follows the digest.
const HAS_USER: u32 = 1 << 30;

const SESSION_CLOSED: Failure =
    static_error("SESSION_EXPIRED the session was closed; open another one");
const OTHER_COMMAND: Failure = static_error(
    "ERR another command has used this sequence number, so this one was not executed: count up",
);

/// The cached replies of one `ONCE` session in one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionReplyCache {
    /// The session was closed, so nothing is executed for it any more.
    pub(super) is_closed: bool,
    /// The highest sequence number whose cached reply was evicted. Commands at or below it are no longer executed.
    pub(super) sequence_floor: u64,
    /// The executed commands by ascending sequence number, each with its original reply.
    pub(super) replies: Vec<(CommandId, Vec<u8>)>,
}

/// A command's identity within its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandId {
    pub(super) sequence: u64,
    /// The command's [digest](digest_of). `None` if it was sent or stored before cluster version 10.
    digest: Option<u64>,
    /// Who sent it, by [`sequence_with_user`]. It is apart from the digest, in which a client could cancel it out.
    user: Option<u64>,
}

impl SessionReplyCache {
    pub(super) fn load(space: &Keyspace<'_>, token: &[u8]) -> Self {
        let Some(entry) = space.internal_record(token) else { return Self::default() };
        Self::decode(entry.short_value()).expect("a record is as it was written")
    }

    /// Returns the reply to the command's first execution, or `None` if it is new. Fails if it must not be executed.
    pub(super) fn first_reply(&self, id: CommandId) -> Outcome<Option<&[u8]>> {
        match self.replies.iter().find(|it| it.0.sequence == id.sequence) {
            _ if self.is_closed => Err(SESSION_CLOSED),
            Some((first, _)) if first.digest.zip(id.digest).is_some_and(|(a, b)| a != b) => {
                Err(OTHER_COMMAND)
            }
            Some((first, _)) if first.has_digest() && first.user != id.user => Err(OTHER_COMMAND),
            Some((_, reply)) => Ok(Some(reply)),
            None if id.sequence <= self.sequence_floor => Err(static_error(SEQUENCE_FORGOTTEN)),
            None => Ok(None),
        }
    }

    /// Caches a reply, evicting the lowest sequence numbers to stay within the limits.
    pub(super) fn insert(&mut self, rules: ReplayRules, mut id: CommandId, reply: &[u8]) {
        id.digest = id.digest.filter(|_| rules.identifies_repeats());
        id.user = id.digest.and(id.user);
        let at = self.replies.partition_point(|it| it.0.sequence < id.sequence);
        self.replies.insert(at, (id, reply.to_vec()));
        let bytes = |record: &Self| record.replies.iter().map(|it| it.1.len()).sum::<usize>();
        while self.replies.len() > CACHED_REPLIES_MAX || bytes(self) > CACHED_REPLY_BYTES_MAX {
            let (lowest, _) = self.replies.remove(0);
            self.sequence_floor = self.sequence_floor.max(lowest.sequence);
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![RECORD_FORMAT, u8::from(self.is_closed)];
        out.extend_from_slice(&self.sequence_floor.to_le_bytes());
        for (CommandId { sequence, digest, user }, reply) in &self.replies {
            let length = u32::try_from(reply.len()).expect("a cached reply is short");
            out.extend(sequence.to_le_bytes());
            let flags = digest.map_or(0, |_| HAS_DIGEST) | user.map_or(0, |_| HAS_USER);
            out.extend((length | flags).to_le_bytes());
            out.extend(digest.iter().chain(user).flat_map(|it| it.to_le_bytes()));
            out.extend_from_slice(reply);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, UnexpectedEnd> {
        let mut reader = Reader(bytes);
        let [_format, state] = reader.take_array()?;
        let (sequence_floor, mut replies) = (reader.u64()?, Vec::new());
        while !reader.0.is_empty() {
            let (sequence, length) = (reader.u64()?, u32::from_le_bytes(reader.take_array()?));
            let digest = (length & HAS_DIGEST != 0).then(|| reader.u64()).transpose()?;
            let flags = length & digest.map_or(0, |_| HAS_DIGEST | HAS_USER);
            let user = (flags & HAS_USER != 0).then(|| reader.u64()).transpose()?;
            let reply = reader.take((length ^ flags) as usize)?;
            replies.push((CommandId { sequence, digest, user }, reply.to_vec()));
        }
        Ok(Self { is_closed: state == 1, sequence_floor, replies })
    }
}

impl CommandId {
    /// Adds the digest of `call`, unless the gateway has brought one.
    pub(super) fn or_of_call(self, call: Call<'_>) -> Self {
        let digest = self.digest.unwrap_or_else(|| digest_of(call.scope.database, call.args));
        Self { digest: Some(digest), ..self }
    }

    pub(super) const fn has_digest(self) -> bool {
        self.digest.is_some()
    }

    /// Parses a sequence number, alone or as `sequence:digest?` or `sequence:[digest]:user?`.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let Some(all) = text.strip_suffix(b"?") else {
            return Some(Self { sequence: number::parse_u64(text)?, digest: None, user: None });
        };
        let (sequence, rest) = str::from_utf8(all).ok()?.split_once(':')?;
        let (digest, user) = match rest.split_once(':') {
            None => (Some(rest), None),
            Some((digest, user)) => (Some(digest).filter(|it| !it.is_empty()), Some(user)),
        };
        let [digest, user] = [digest, user].map(|it| it.map(str::parse).transpose().ok());
        Some(Self {
            sequence: number::parse_u64(sequence.as_bytes())?,
            digest: digest?,
            user: user?,
        })
    }
}

/// Returns `sequence::user?`, whose reply only that user gets. If the client has added fields of its own, no group takes it.
pub fn sequence_with_user(sequence: &[u8], user: &[u8]) -> Vec<u8> {
    let hash = u64::from_str_radix(&String::from_utf8_lossy(&script_sha1(user)[..16]), 16);
    [sequence, format!("::{}?", hash.expect("it is hexadecimal")).as_bytes()].concat()
}

/// Adds the digest to `sequence`, for a step that stands for `ONCE … sequence call` without bringing the whole call.
///
/// No client's sequence may end in `?`. So a group may accept these forms before it has taken up the gateway's `rules`.
pub fn sequence_with_digest(
    rules: Rules,
    sequence: &[u8],
    database: u8,
    call: &[&[u8]],
) -> Vec<u8> {
    if !rules.identifies_repeats() {
        return sequence.to_vec();
    }
    let digest = format!(":{}", digest_of(database, call));
    match sequence.windows(2).position(|it| it == b"::").filter(|_| sequence.ends_with(b"?")) {
        Some(at) => [&sequence[..at], digest.as_bytes(), &sequence[at + 1..]].concat(),
        None => [sequence, digest.as_bytes(), b"?"].concat(),
    }
}

/// Returns the position of the sequence number, if `args` are those of `ONCE`, alone or in a blocking wait.
pub fn sequence_position(args: &[&[u8]]) -> Option<usize> {
    let call = match Envelope::read(args) {
        Some(Envelope::BlockingWait { call, .. }) => call,
        _ => args,
    };
    let is_once = call.len() > 3 && Command::from_call(call)?.id == Id::CALL_ONCE;
    is_once.then_some(args.len() - call.len() + 3)
}

/// Hashes what a client has chosen of a call. It leaves out what a gateway may fill in differently for a retry.
fn digest_of(database: u8, call: &[&[u8]]) -> u64 {
    let (name, arguments) = match (Command::from_call(call).map(|it| it.id), call) {
        // A script's flags and permissions vary, and a function's library may have been replaced.
        (Some(Id::CALL_RUN | Id::CALL_RUN_RO), &[_, _, _, b"", source, ref rest @ ..]) => {
            (script_name(source).to_vec(), rest)
        }
        (Some(Id::CALL_RUN | Id::CALL_RUN_RO), &[_, _, _, function, _, ref rest @ ..]) => {
            (function.to_ascii_lowercase(), rest)
        }
        // The IDs follow the keys. A gateway replaces each `$` among them.
        (Some(Id::XREAD), [name, rest @ ..]) => {
            let ids = Args { command: Id::XREAD.command(), all: call }.keys().count();
            (name.to_ascii_uppercase(), &rest[..rest.len() - ids])
        }
        (_, [name, rest @ ..]) => (name.to_ascii_uppercase(), rest),
        (_, []) => (Vec::new(), call),
    };
    let seed = content_hash::of_bytes(content_hash::of_bytes(0, &[database]), &name);
    arguments.iter().fold(seed, |digest, argument| content_hash::of_bytes(digest, argument))
}

/// Returns the SHA-1 of a script that a call brings either whole or by that name.
fn script_name(source: &[u8]) -> Name {
    let name = Name::try_from(source).ok().filter(|it| it.iter().all(u8::is_ascii_hexdigit));
    name.unwrap_or_else(|| script_sha1(source))
}

/// Returns whether untrusted bytes are a valid `ONCE` record.
pub(crate) fn is_valid_reply_cache(rules: ReplayRules, bytes: &[u8]) -> bool {
    SessionReplyCache::decode(bytes).is_ok_and(|record| {
        rules.identifies_repeats() || record.replies.iter().all(|it| it.0.digest.is_none())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_bounded_and_round_trip() {
        let mut record = SessionReplyCache::default();
        let id = |sequence: u64| {
            let [digest, user] = [150, 170].map(|first| (sequence > first).then_some(!sequence));
            CommandId { sequence, digest, user }
        };
        for sequence in (1..=200).filter(|at| *at != 75).chain([50, 75]) {
            if sequence > record.sequence_floor {
                record.insert(ReplayRules::NEWEST, id(sequence), b":1\r\n");
            }
        }
        assert_eq!((record.replies.len(), record.sequence_floor), (CACHED_REPLIES_MAX, 72));
        // Number 75 came late but was above `sequence_floor`, so its reply replaced the cached one with the lowest number.
        assert!(record.replies.iter().all(|(id, _)| id.sequence > record.sequence_floor));
        assert_eq!(SessionReplyCache::decode(&record.encode()), Ok(record.clone()));
        assert!(!is_valid_reply_cache(ReplayRules::default(), &record.encode()));
        record.insert(ReplayRules::NEWEST, id(300), &vec![b'x'; CACHED_REPLY_BYTES_MAX]);
        assert_eq!((record.replies.len(), record.sequence_floor), (1, 200));
    }
}
