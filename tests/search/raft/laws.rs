//! What must hold in every state of a group. The laws count majorities by themselves, not with the code that they check.

use sunstar_base::{Bytes, Index, NodeId, Term};
use sunstar_raft::{Configuration, Entry, EntryKind, Message, MessageBody, Outcome};

use super::Group;
use super::disk::{Entries, position};
use super::events::{describe, describe_members};
use super::host::{Host, leads};
use super::server::command_of;
use crate::scope::Turn;

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Sorted.
    leaders: Vec<(Term, NodeId)>,
    /// The entries that any replica has taken for committed.
    pub(super) committed: Entries,
    /// The term of the replica that first did so, for each of them.
    commit_terms: Vec<Term>,
    /// The configurations of the replica that committed the last of them, before and after that step.
    deciders: [Configuration; 2],
    /// The commands whose callers were told that they will never be applied.
    rejected: Vec<Bytes>,
    /// How often time has passed.
    pub(super) time: u64,
}

/// Checks what a step has made of a replica, and records it.
pub(super) fn observe(group: &Group, before: &Host, host: &Host, turn: &mut Turn<Group>) {
    let (node, raft, history) = (host.id(), &host.raft, &mut turn.history);
    let (term, members) = (raft.term(), raft.configuration());
    let mut record =
        |text: String| turn.notes.push(format!("{node} {text}{}", joint_suffix(before)));
    if leads(host) {
        match history.leaders.binary_search_by_key(&term, |it| it.0) {
            Ok(at) => {
                let other = history.leaders[at].1;
                assert!(other == node, "term {term} has two leaders: {other} and {node}");
                assert!(
                    leads(before) && before.raft.term() == term,
                    "{node} leads term {term} twice"
                );
            }
            Err(at) => {
                history.leaders.insert(at, (term, node));
                record(format!("leads term {term}"));
            }
        }
    }
    let committed = &host.log.0[..position(raft.commit_index())];
    for (what, own) in [("applies", &host.applied.0[..]), ("commits", committed)] {
        let agrees = own.iter().zip(&history.committed.0).all(|(one, other)| one == other);
        assert!(
            agrees,
            "{node} {what} {}, but {:?} is committed",
            describe(own),
            history.committed
        );
    }
    for entry in committed.iter().skip(history.committed.0.len()) {
        let is_new = |it: &Entry| {
            it.kind != EntryKind::Command || command_of(&it.payload) != command_of(&entry.payload)
        };
        assert!(history.committed.0.iter().all(is_new), "{:?} is committed twice", entry.payload);
        history.committed.0.push(entry.clone());
        history.commit_terms.push(term);
        history.deciders = [before.raft.configuration().clone(), members.clone()];
        record(format!("commits {}/{}", entry.index, entry.term));
    }
    let is_rejected = |it: &&Entry| history.rejected.contains(&it.payload);
    assert_eq!(history.committed.0.iter().find(is_rejected), None, "it was reported as rejected");
    let logged = host.disk.members_after(group, &host.log.0);
    let texts = [members, &logged].map(describe_members);
    assert!(*members == logged, "{node} acts on {}, but its log says {}", texts[0], texts[1]);

    if !host.log.0.starts_with(&before.log.0) {
        record("loses entries".to_owned());
    }
    if host.applied.0.len() > before.applied.0.len() {
        record("applies".to_owned());
    }
    if members != before.raft.configuration() {
        record(format!("takes up {}.", texts[0]));
    }
    if before.raft.doubt().is_some() && raft.doubt().is_none() {
        record("recovers".to_owned());
    }
    if raft.role() != before.raft.role() {
        record(format!("turns {:?}", raft.role()));
    }
}

/// Checks a read that began when the entries up to `committed` were, and is to be served at `index`.
pub(super) fn answer_read(
    host: &Host,
    kind: &str,
    committed: u64,
    index: Index,
    turn: &mut Turn<Group>,
) {
    let node = host.id();
    assert!(
        index.0 >= committed,
        "{node} serves a stale read: at {index}, after commit {committed}"
    );
    let is_deposed = turn.history.leaders.last().is_some_and(|it| it.0 > host.raft.term());
    let when = if is_deposed { " of a deposed leader" } else { joint_suffix(host) };
    turn.notes.push(format!("{node} answers {kind}{when}"));
}

/// Checks what the caller of a command is told.
pub(super) fn report(host: &Host, command: Bytes, outcome: Outcome, turn: &mut Turn<Group>) {
    let word = match outcome {
        Outcome::Done { index, .. } => {
            let applied = host.applied.0.get(position(index) - 1).map(|it| &it.payload);
            assert_eq!(applied, Some(&command), "it is reported as applied at {index}");
            "done"
        }
        Outcome::Rejected(_) => {
            turn.history.rejected.push(command);
            "rejected"
        }
        Outcome::Unknown => "unknown",
    };
    turn.notes.push(format!("{} reports {word}", host.id()));
}

/// Checks that an append has no gap, and that a vote or an acknowledgement has no term that a crash could take back.
pub(super) fn send(host: &Host, Message { term, body, .. }: &Message) {
    use MessageBody::{Append, AppendReject, AppendResponse, Vote, VoteResponse};
    if let Append { previous_index, entries, .. } = body {
        let mut places = entries.iter().zip(previous_index.0 + 1..);
        let is_whole = places.all(|(it, index)| it.index.0 == index && it.term <= *term);
        assert!(is_whole, "{} sends {} after {previous_index}", host.id(), describe(entries));
    }
    let is_promise = matches!(
        body,
        Vote { .. } | VoteResponse { .. } | AppendResponse { .. } | AppendReject { .. }
    );
    let is_durable = *term <= host.disk.hard_state.term;
    assert!(
        is_durable || !is_promise,
        "{} sends {body:?} before term {term} is durable",
        host.id()
    );
}

fn joint_suffix(host: &Host) -> &'static str {
    if host.raft.configuration().is_joint() { " in a joint configuration" } else { "" }
}

pub(super) fn check(hosts: &[&Host], history: &History) {
    let host_of = |node: &NodeId| hosts[position(Index(node.0 - 1))];
    let has_stored = |node: &NodeId| {
        let Host { disk, has_lost_data, .. } = host_of(node);
        *has_lost_data || disk.log.0.starts_with(&history.committed.0)
    };
    let is_stored = history.deciders.iter().any(|it| is_quorum(it, has_stored));
    assert!(
        is_stored || history.committed.0.is_empty(),
        "no quorum has stored {:?}",
        history.committed
    );
    for (at, host) in hosts.iter().enumerate() {
        hosts[..at].iter().for_each(|other| check_logs_match(host, other));
        if leads(host) {
            let earlier = history.commit_terms.iter().take_while(|&&it| it <= host.raft.term());
            let needed = &history.committed.0[..earlier.count()];
            assert!(
                host.log.0.starts_with(needed),
                "{} leads without {}",
                host.id(),
                describe(needed)
            );
        }
        for (log, members) in
            logs_of(host).filter(|(log, _)| !log.starts_with(&history.committed.0))
        {
            let may_vote =
                |node: &NodeId| logs_of(host_of(node)).any(|(own, _)| end_of(own) <= end_of(log));
            assert!(
                !is_quorum(members, may_vote),
                "{} could be elected with {}, but {:?} is committed",
                host.id(),
                describe(log),
                history.committed
            );
        }
    }
}

/// Two logs that share an index and a term are equal up to there.
fn check_logs_match(one: &Host, other: &Host) {
    let pairs = one.log.0.iter().zip(&other.log.0);
    let differs = pairs.skip_while(|(one, other)| one == other).any(|(a, b)| a.term == b.term);
    assert!(!differs, "{} has {:?}, and {} has {:?}", one.id(), one.log, other.id(), other.log);
}

/// Returns the logs with which a node can vote or stand: now, and after a crash.
fn logs_of(host: &Host) -> impl Iterator<Item = (&[Entry], &Configuration)> {
    let now = host.raft.doubt().is_none().then(|| (&host.log.0[..], host.raft.configuration()));
    now.into_iter()
        .chain(host.disk.doubt.is_none().then(|| (&host.disk.log.0[..], &host.disk.members)))
}

fn end_of(log: &[Entry]) -> Option<(Term, Index)> {
    log.last().map(|it| (it.term, it.index))
}

fn is_quorum(members: &Configuration, counts: impl Fn(&NodeId) -> bool) -> bool {
    let is_majority = |set: &[NodeId]| 2 * set.iter().filter(|it| counts(it)).count() > set.len();
    is_majority(&members.voters) && (members.outgoing.is_empty() || is_majority(&members.outgoing))
}
