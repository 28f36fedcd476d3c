//! What can happen to a replica, and how scripts write it. An entry is `index/term`.

use std::fmt::{self, Display, Formatter};

use sunstar_base::{Index, NodeId, Term, WallTime};
use sunstar_raft::{Configuration, Entry, EntryKind, Message, MessageBody, SnapshotMeta};

pub(crate) struct Event {
    pub(super) node: NodeId,
    pub(super) happening: Happening,
}

pub(super) enum Happening {
    Message(Message),
    /// A snapshot arrives, with the entries that it stands for.
    Snapshot {
        from: NodeId,
        meta: SnapshotMeta,
        entries: Vec<Entry>,
    },
    /// A read arrives from a follower that vouches for `term`. It must see the entries up to `committed`.
    VouchedRead {
        from: NodeId,
        term: Term,
        committed: u64,
    },
    /// The completion of a write is reported again, to the process `life`.
    Appended {
        life: u64,
        term: Term,
        index: Index,
    },
    /// The oldest unfinished write becomes durable.
    Sync,
    /// The host sends the messages that it has kept.
    Flush,
    /// The host acts on the snapshot that it has stored.
    Install,
    /// The node restarts without its unfinished writes.
    Crash,
    /// The node restarts without its last entry too, and knows that.
    Damage,
    /// The node restarts with a blank disk.
    Wipe,
    Timeout,
    TimePasses,
    Campaign,
    Propose,
    /// A command for the leader, from any replica.
    Submit,
    /// The server sends a command again.
    Resubmit,
    Read,
    /// The host sends a whole read to the leader, as a gateway does.
    ForwardRead,
    Transfer(NodeId),
    Change(Configuration),
    /// A change in which new voters catch up first.
    Stage(Configuration),
    Compact,
    SnapshotFails(NodeId),
    Reset(NodeId),
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        use Happening as H;
        if !matches!(self.happening, H::TimePasses) {
            write!(f, "{} ", self.node)?;
        }
        match &self.happening {
            H::Message(message) => write!(f, "gets {} {}", message.from, describe_message(message)),
            H::Snapshot { from, meta, entries } => {
                let SnapshotMeta { index, term, timestamp: WallTime(time), configuration } = meta;
                let (members, entries) = (describe_members(configuration), describe(entries));
                write!(
                    f,
                    "gets {from} Snapshot at {index}/{term}, time {time}, of {members}: {entries}"
                )
            }
            H::VouchedRead { from, term, committed } => {
                write!(f, "gets {from} VouchedRead in term {term}, after commit {committed}")
            }
            H::Appended { life, term, index } => {
                write!(f, "hears again that {index}/{term} is durable, in life {life}")
            }
            H::Sync => write!(f, "syncs"),
            H::Flush => write!(f, "flushes"),
            H::Install => write!(f, "finishes a snapshot"),
            H::Resubmit => write!(f, "retries"),
            H::Crash => write!(f, "crashes"),
            H::Damage => write!(f, "loses its last entry"),
            H::Wipe => write!(f, "loses its disk"),
            H::Timeout => write!(f, "times out"),
            H::TimePasses => write!(f, "time passes"),
            H::Campaign => write!(f, "campaigns"),
            H::Propose => write!(f, "proposes"),
            H::Submit => write!(f, "submits"),
            H::Read => write!(f, "reads"),
            H::ForwardRead => write!(f, "forwards a read"),
            H::Transfer(to) => write!(f, "transfers to {to}"),
            H::Change(target) => write!(f, "changes to {}", describe_members(target)),
            H::Stage(target) => write!(f, "stages {}", describe_members(target)),
            H::Compact => write!(f, "compacts"),
            H::SnapshotFails(to) => write!(f, "fails a snapshot to {to}"),
            H::Reset(peer) => write!(f, "reconnects to {peer}"),
        }
    }
}

fn describe_message(Message { term, body, .. }: &Message) -> String {
    if let MessageBody::Append { previous_index, previous_term, commit_index, entries } = body {
        let (previous, entries) = (format!("{previous_index}/{previous_term}"), describe(entries));
        return format!("Append in term {term}: after {previous} {entries}, commit {commit_index}");
    }
    let noise =
        [", provisional: false", ", partial: false", "Index(", "Term(", "(", ")", " }", ":"];
    let text = noise.iter().fold(format!("{body:?}"), |text, it| text.replace(it, ""));
    match text.split_once(" { ") {
        Some((kind, fields)) => format!("{kind} in term {term}: {fields}"),
        None => format!("{text} in term {term}"),
    }
}

/// Writes all that tells entries apart. Wall clocks stand still, so a timestamp follows from its index.
pub(super) fn describe(entries: &[Entry]) -> String {
    let texts = entries.iter().map(|Entry { index, term, kind, payload, .. }| match kind {
        EntryKind::Noop => format!("{index}/{term}"),
        EntryKind::Command => format!("{index}/{term} {}", payload.escape_ascii()),
        EntryKind::Configuration => {
            let members = Configuration::decode(payload).expect("a leader has encoded it");
            format!("{index}/{term} {}", describe_members(&members))
        }
    });
    format!("[{}]", texts.collect::<Vec<_>>().join(", "))
}

/// Writes voters as `{1 2 4}`, with `was` the outgoing ones, `and` the learners, and `next` the future voters.
pub(super) fn describe_members(members: &Configuration) -> String {
    let Configuration { voters, outgoing, learners, voters_next, .. } = members;
    let sets = [("", voters), (" was ", outgoing), (" and ", learners), (" next ", voters_next)];
    let texts = sets.into_iter().filter(|(_, nodes)| !nodes.is_empty()).map(|(word, nodes)| {
        let numbers: Vec<_> = nodes.iter().map(|it| it.0.to_string()).collect();
        format!("{word}{{{}}}", numbers.join(" "))
    });
    texts.collect()
}
