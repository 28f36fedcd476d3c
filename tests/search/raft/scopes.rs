//! The scopes of Raft. Each begins near its subject, and allows only the steps that bear on it.

use sunstar_base::{Incarnation, Micros, NodeId, Time};
use sunstar_raft::{Lease, Raft, RaftConfig, Stored};

use super::{Group, Special, members};
use crate::scope::{ANY, Scope};

/// `n1` leads term 1, and every member knows that entry 1 is committed.
const LED: &str = "n1 campaigns; settle; n1 times out; settle";

/// Each copy of a read that its follower does not vouch for begins another round, so those need a bound.
const ONE_ROUND: (&str, u8) = ("ReadIndex in", 1);

pub(crate) fn all() -> Vec<Scope<Group>> {
    [
        elections(),
        logs(),
        changes(),
        transfers(),
        snapshots(),
        resets(),
        five_voters(),
        batches(),
        submissions(),
        reads(),
        leases(),
        losses(),
        forwarding(),
        wide(),
    ]
    .concat()
}

fn three() -> Group {
    Group::of(&[1, 2, 3])
}

fn sole_voter() -> Group {
    Group { founders: members(&[1], &[2, 3]), ..three() }
}

/// The settings that a host has by default.
fn with_pre_vote(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.pre_vote = true;
    config.check_quorum = true;
    Raft::with_life(now, config, stored, life)
}

fn with_short_appends(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.message_entries_max = 1;
    Raft::with_life(now, config, stored, life)
}

fn counting_everywhere(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.counts_everywhere = true;
    Raft::with_life(now, config, stored, life)
}

fn with_leases(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.lease = Some(Lease { drift_percent: 50 });
    Raft::with_life(now, config, stored, life)
}

fn elections() -> Vec<Scope<Group>> {
    vec![
        Scope::new("election-pre-vote", Group { start: with_pre_vote, ..three() })
            .allow(&[("n1 campaigns", 2), ("n2 campaigns", 1)])
            .reach(&["n1 turns PreCandidate", "n1 leads term 1", "n2 leads term 2", "commits 2/2"]),
        Scope::new("election-check-quorum", Group { start: with_pre_vote, ..three() })
            .after(LED)
            .allow(&[("n1 times out", 2), ("n2 times out", 1), ("n3 times out", 1)])
            .reach(&["n1 turns Follower", "n2 leads term 2", "n3 leads term 2"]),
        Scope::new("election-voter-crashes", Group { slow_disks: &[3], ..three() })
            .allow(&[("n1 campaigns", 1), ("n2 campaigns", 1), ("n3 crashes", 1), ("syncs", ANY)])
            .reach(&["n1 leads term 1", "n2 leads term 1", "leads term 2"]),
        Scope::new("election-candidate-crashes", Group { slow_disks: &[2], ..three() })
            .after("n1 campaigns; settle n1 n3; lose; n1 proposes; settle n1 n3; lose")
            .allow(&[("n2 campaigns", 2), ("n2 crashes", 1), ("n1 times out", 1), ("syncs", ANY)])
            .reach(&["n2 leads term 2"]),
        Scope::new("election-of-one", Group { slow_disks: &[1], ..sole_voter() })
            .allow(&[("n1 campaigns", 3), ("n1 crashes", 1), ("n1 reads", 1), ("syncs", ANY)])
            .reach(&["n1 leads term 2", "n1 commits 2/2", "n1 answers a read"]),
        Scope::new("election-of-five", five())
            .allow(&[("n1 campaigns", 1), ("n2 campaigns", 1), ("Append", 0)])
            .reach(&["n1 leads term 1", "n2 leads term 1"]),
    ]
}

fn logs() -> Vec<Scope<Group>> {
    vec![
        Scope::new("log-two-commands", Group { slow_disks: &[1, 2], ..three() })
            .after(LED)
            .allow(&[("n1 proposes", 2), ("crashes", 1), ("syncs", ANY)])
            .reach(&["commits 3/1", "n1 loses entries", "n2 loses entries"]),
        Scope::new("log-new-leader", three())
            .after(LED)
            .after("n1 proposes")
            .allow(&[("n2 campaigns", 1), ("n3 campaigns", 1)])
            .reach(&["n1 loses entries", "n2 commits 2/1", "commits 2/2"]),
        // Figure 8 of the paper. n1 has 2/1 and n3 has 2/2, and neither has sent it.
        Scope::new("log-diverging", Group { start: with_short_appends, ..three() })
            .after(LED)
            .after("n1 proposes; lose; n3 campaigns; n1 gets n3; n2 gets n3; n3 gets n2; lose")
            .allow(&[("n1 campaigns", 1), ("n3 campaigns", 1)])
            .reach(&["n1 commits 2/1", "n3 commits 2/2", "n1 loses entries", "n2 loses entries"]),
        // n1's entries of term 1 are overwritten, and then it leads again, while their completions are still reported.
        Scope::new("log-late-writes", Group { slow_disks: &[1], ..three() })
            .after(LED)
            .after("n1 proposes; n1 proposes; n1 syncs; n1 syncs; lose n2 n3; n3 campaigns; settle n2 n3")
            .allow(&[("n1 campaigns", 1), ("syncs", ANY)])
            .reach(&["n1 loses entries", "n1 commits 3/3"]),
        Scope::new("log-leader-crashes", Group { slow_disks: &[1], ..three() })
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n1 crashes", 1), ("n1 campaigns", 1), ("syncs", ANY)])
            .reach(&["n1 commits 2/2", "n2 loses entries"]),
        Scope::new("log-followers-count", Group { start: counting_everywhere, ..three() })
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n3 campaigns", 1), ("n1 reads", 1)])
            .reach(&["n2 commits 2/1", "n1 answers a read", "commits 2/2"]),
    ]
}

fn changes() -> Vec<Scope<Group>> {
    let to = |targets: &[&[u64]], group: Group| Group {
        targets: targets.iter().map(|voters| members(voters, &[])).collect(),
        ..group
    };
    let of_four = Group { node_count: 4, ..three() };
    let with_learner = Group { founders: members(&[1, 2], &[3]), ..three() };
    vec![
        Scope::new("joint-shrinking", to(&[&[3]], three()))
            .after(LED)
            .allow(&[("n1 changes", 1), ("n2 campaigns", 1)])
            .reach(&["n2 leads term 2 in a joint", "n1 takes up {3}.", "n3 leads"]),
        Scope::new("joint-rolled-back", to(&[&[1]], three()))
            .after(LED)
            .allow(&[("n1 changes", 1), ("n2 campaigns", 1), ("n1 campaigns", 1)])
            .reach(&["n1 loses entries in a joint", "n1 takes up {1}."]),
        Scope::new("joint-replacing", to(&[&[2, 3, 4]], of_four))
            .after(LED)
            .after("n1 changes; n2 gets n1")
            .allow(&[("n2 campaigns", 1), ("n4 gets n1", 0)])
            .reach(&["n2 leads term 2 in a joint", "n4 takes up {2 3 4}."]),
        Scope::new("joint-two-changes", to(&[&[1], &[2]], three()))
            .after(LED)
            .allow(&[("n1 changes to {1}", 2), ("n2 changes to {2}", 1), ("n2 campaigns", 1)])
            .reach(&["n1 takes up {1}.", "n2 takes up {2}."]),
        Scope::new("joint-growing", to(&[&[2, 3]], Group { slow_disks: &[1], ..sole_voter() }))
            .after(LED)
            .allow(&[("n1 changes", 1), ("n1 crashes", 1), ("syncs", ANY)])
            .reach(&["n1 takes up {2 3}.", "n2 leads term 2"]),
        // n1 has entries that the others lack, and hears next to nothing until they have removed it.
        Scope::new("joint-removes-old-leader", to(&[&[2, 3], &[1, 2, 3]], three()))
            .after(LED)
            .after(&"n1 proposes;".repeat(5))
            .after("lose; n2 campaigns; settle n2 n3")
            .allow(&[("n2 changes", 2), ("n1 gets", 2)])
            .reach(&["n2 takes up {2 3}.", "n2 takes up {1 2 3}.", "n1 loses entries"]),
        Scope::new(
            "learner-promoted",
            to(&[&[1, 2, 3]], Group { node_count: 3, ..Group::of(&[1, 2]) }),
        )
        .after(LED)
        .allow(&[("n1 stages", 1), ("n2 campaigns|n3 campaigns", 1)])
        .reach(&["n3 takes up {1 2} and {3}", "n2 takes up {1 2 3}.", "n3 leads term 2"]),
        Scope::new("learner-not-counted", with_learner)
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n2 campaigns|n3 campaigns", 1)])
            .reach(&["n1 commits 2/1", "n2 leads term 2"]),
        Scope::new(
            "learner-reads",
            Group { founders: members(&[1, 2, 3], &[4]), node_count: 4, ..three() },
        )
        .after(LED)
        .allow(&[("n2 campaigns", 1), ("n4 reads|n4 forwards|n1 reads", 1), ONE_ROUND])
        .reach(&["n4 answers a read", "n2 commits 2/2"]),
    ]
}

fn transfers() -> Vec<Scope<Group>> {
    vec![
        Scope::new("transfer-with-pre-vote", Group { start: with_pre_vote, ..three() })
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n1 transfers to n2", 1), ("n1 times out", 1)])
            .reach(&["n2 leads term 2", "n2 commits 3/2"]),
        Scope::new("transfer-given-up", three())
            .after(LED)
            .after("n1 transfers to n2; n1 times out; n1 times out")
            .allow(&[("n1 proposes", 1), ("n1 transfers to n3", 1)])
            .reach(&["n1 commits 2/1", "n2 leads term 2", "n3 leads term 2"]),
        Scope::new(
            "transfer-during-change",
            Group { node_count: 4, targets: vec![members(&[1, 4], &[])], ..three() },
        )
        .after(LED)
        .after("n1 changes; n1 transfers to n4")
        .allow(&[("n1 times out", 2), ("n3 gets", 0), ("TimeoutNow", 0)])
        .reach(&["n1 takes up {1 4}."]),
        Scope::new("transfer-against-election", three())
            .after(LED)
            .allow(&[("n1 transfers to n2", 1), ("n3 campaigns", 1), ("n1 reads", 1)])
            .reach(&["n2 leads term 2", "n3 leads term 2", "n1 answers a read"]),
    ]
}

fn snapshots() -> Vec<Scope<Group>> {
    let changing = Group { targets: vec![members(&[1, 2], &[3])], ..three() };
    let n3_is_probed =
        "n1 proposes; settle n1 n2; lose; n1 compacts; n1 reconnects to n3; n3 gets n1 Append";
    vec![
        Scope::new("snapshot-before-change", changing.clone())
            .after(LED)
            .after("n1 proposes; n1 changes; n2 gets n1; n1 gets n2")
            .allow(&[("n1 compacts", 1), ("n1 reconnects to n3", 1)])
            .reach(&["n3 installs a snapshot"]),
        Scope::new("snapshot-during-change", changing)
            .after(LED)
            .after(n3_is_probed)
            .allow(&[("n1 changes", 1), ("n2 gets", 0)])
            .reach(&["n3 installs a snapshot"]),
        Scope::new("snapshot-of-an-old-term", three())
            .after(LED)
            .after(n3_is_probed)
            .after("n1 gets n3")
            .allow(&[("n1 campaigns", 1), ("n3 campaigns", 1), ("n1 times out", 1)])
            .allow(&[("n2 gets n1 Append|n2 gets n3", 0)])
            .reach(&["n3 refuses a snapshot", "n1 commits 3/3"]),
        Scope::new("snapshot-against-appends", Group { slow_disks: &[3], ..three() })
            .after(LED)
            .after("n1 proposes; settle n1 n2")
            .allow(&[
                ("n1 compacts", 1),
                ("n1 proposes", 1),
                ("n1 reconnects to n3", 1),
                ("n3 crashes", 1),
                ("syncs", ANY),
            ])
            .reach(&["n3 installs a snapshot", "n3 refuses a snapshot"]),
        // n1 has two entries that the snapshot replaces, and has missed a change of members.
        Scope::new(
            "snapshot-over-old-entries",
            Group { targets: vec![members(&[2, 3], &[1])], ..three() },
        )
        .after(LED)
        .after("n1 proposes; n1 proposes; n1 proposes; n1 proposes; lose")
        .after("n2 campaigns; settle n2 n3; n2 changes; settle n2 n3; lose")
        .allow(&[
            ("n2 compacts", 1),
            ("n2 times out", 1),
            ("n2 fails a snapshot", 1),
            ("n3 campaigns", 1),
            ("n1 crashes", 1),
        ])
        .reach(&["n1 installs a snapshot", "n1 takes up {2 3} and {1}."]),
    ]
}

fn resets() -> Vec<Scope<Group>> {
    let resetting = Group { slow_disks: &[3], special: Some((3, Special::Resets)), ..three() };
    let always = [("syncs|finishes", ANY), ("n3 crashes", 1)];
    vec![
        // Entry 2 is committed without n3. The appends of entries 2 and 3, which do not say so, are on their way to it.
        Scope::new("reset-of-a-matching-log", resetting.clone())
            .after(LED)
            .after("n1 proposes; n1 proposes; n2 gets n1; n1 gets n2; lose n2; n1 compacts")
            .allow(&always)
            .allow(&[("n1 reconnects to n3", 1)])
            .reach(&["n3 installs a snapshot", "a snapshot, which its log has", "n1 commits 3/1"]),
        // The snapshot ends amid entries that n3 has appended as a leader, or is still writing.
        Scope::new("reset-of-a-diverging-log", resetting)
            .after("n3 campaigns; settle; n3 proposes; n3 proposes; n3 proposes; n3 syncs; lose")
            .after("n1 campaigns; settle n1 n2; n1 proposes; settle n1 n2; lose; n1 compacts")
            .allow(&always)
            .allow(&[("n1 reconnects to n3", 1), ("n1 proposes", 1), ("n2 gets", 0)])
            .reach(&["n3 installs a snapshot", "n3 loses entries", "n1 commits 4/2"]),
    ]
}

fn five() -> Group {
    Group::of(&[1, 2, 3, 4, 5])
}

/// Among three voters, a leader and any follower are a majority. Among five they are not.
fn five_voters() -> Vec<Scope<Group>> {
    let split = "n4 gets n1|n5 gets n1|n1 gets n5";
    vec![
        // Only n2 and n3 hear both leaders.
        Scope::new("five-commit", five())
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n5 campaigns", 1), (split, 0)])
            .reach(&["n1 commits 2/1", "n5 commits 2/2", "n3 loses entries"]),
        Scope::new("five-read", five())
            .after(LED)
            .allow(&[("n1 reads|n2 forwards", 1), ("n5 campaigns", 1), (split, 0)])
            .reach(&["n1 answers a read of a deposed leader", "n5 commits 2/2"]),
    ]
}

fn with_appends_of_two(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.message_entries_max = 2;
    Raft::with_life(now, config, stored, life)
}

fn batches() -> Vec<Scope<Group>> {
    let batching =
        Group { special: Some((1, Special::Batches)), start: with_appends_of_two, ..three() };
    vec![
        Scope::new("batch-of-commands", batching.clone())
            .after(LED)
            .allow(&[
                ("n1 proposes", 3),
                ("flushes", ANY),
                ("n1 reconnects to n2", 1),
                ("n3 gets", 0),
            ])
            .reach(&["n1 joins appends", "n1 commits 4/1"]),
        Scope::new("batch-against-election", batching)
            .after(LED)
            .allow(&[("n1 proposes", 2), ("flushes", ANY), ("n2 campaigns", 1)])
            .reach(&["n1 joins appends", "n1 commits 3/1", "n1 loses entries"]),
    ]
}

fn submissions() -> Vec<Scope<Group>> {
    let serving = Group { special: Some((3, Special::Serves)), ..three() };
    vec![
        // The snapshot holds n3's command, whose entry n3 has not seen.
        Scope::new("server-in-a-snapshot", serving.clone())
            .after(LED)
            .after("n3 submits; n1 gets n3; settle n1 n2; n1 compacts")
            .allow(&[("n1 reconnects to n3", 1), ("n2 campaigns", 1), ("n2 times out", 1)])
            .allow(&[("retries", 1), ("n1 gets n2", 0)])
            .reach(&["n3 installs a snapshot", "n3 gives a command up", "n3 answers a command"]),
        // The command may follow the snapshot, be in it, or be lost with its leader.
        Scope::new("server-beside-a-snapshot", serving)
            .after(LED)
            .after("n1 proposes; settle n1 n2; lose; n1 compacts; n1 reconnects to n3")
            .allow(&[("n3 submits", 1), ("n2 campaigns", 1), ("n2 times out", 1)])
            .allow(&[("retries", 1), ("n1 gets n2", 0)])
            .reach(&["n3 installs a snapshot", "n3 requeues a command", "n3 answers a command"]),
    ]
}

fn reads() -> Vec<Scope<Group>> {
    let joint = |voters: &[u64]| Group { targets: vec![members(voters, &[])], ..three() };
    vec![
        Scope::new("read-at-leader", three())
            .after(LED)
            .allow(&[("n1 reads", 2), ("n2 campaigns", 1)])
            .reach(&["n1 answers a read of a deposed leader", "n2 commits 2/2"]),
        Scope::new("read-at-new-leader", three())
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n2 campaigns", 1), ("n2 reads|n3 reads|n3 forwards", 1)])
            .reach(&["n2 answers a read", "n3 answers a read", "n2 answers a vouched read"]),
        Scope::new("read-at-follower", three())
            .after(LED)
            .allow(&[("n3 reads|n3 forwards", 2), ("n2 campaigns", 1), ("n3 crashes", 1)])
            .reach(&["n3 answers a read", "n1 answers a vouched read of a deposed leader"]),
        Scope::new("read-joint-to-one", joint(&[1]))
            .after(LED)
            .after("n1 changes")
            .allow(&[
                ("n1 reads|n3 reads|n3 forwards", 1),
                ("n2 campaigns", 1),
                ("n2 gets n1 Append", 0),
                ONE_ROUND,
            ])
            .reach(&["n1 answers a read in a joint", "n1 answers a vouched read in a joint"]),
        Scope::new("read-joint-to-other", joint(&[2]))
            .after(LED)
            .after("n1 changes; n2 gets n1")
            .allow(&[
                ("n1 reads|n3 reads|n3 forwards", 1),
                ("n2 campaigns", 1),
                ("n3 gets n1 Append", 0),
                ONE_ROUND,
            ])
            .reach(&["n1 answers a read in a joint", "n3 answers a read in a joint"]),
    ]
}

fn leases() -> Vec<Scope<Group>> {
    // A lease lasts two steps of the leader's clock, and a promise two of a fast voter's. The leader has measured the
    // voters' clocks once.
    let scope = |name, clock_rates, start| {
        let targets = vec![members(&[2], &[])];
        Scope::new(name, Group { targets, clock_rates, start, ..three() })
            .after("time passes; time passes; time passes; time passes; n1 campaigns; settle")
            .after("n1 reads; settle; time passes")
    };
    let at_the_limit: &[u64] = &[50, 100, 100];
    vec![
        scope("lease-expiring", at_the_limit, with_leases as fn(_, _, _, _) -> _)
            .allow(&[("n1 reads", 2), ("time passes", 3), ("n2 campaigns", 1), ("n2 gets n1", 0)])
            .reach(&["n1 reads under its lease", "n2 commits 2/2"]),
        scope("lease-through-the-candidate", at_the_limit, with_leases)
            .after("time passes; n1 reads; settle n1 n2; lose")
            .allow(&[("n1 reads", 1), ("time passes", 2), ("n2 campaigns", 1)])
            .reach(&["n1 reads under its lease", "n2 commits 2/2"]),
        scope("lease-with-change", at_the_limit, with_leases_but_on_n2)
            .after("n1 reads; settle n1 n3; lose; n1 changes")
            .allow(&[("n1 reads", 1), ("n2 campaigns", 1), ("n3 gets", 0), ONE_ROUND])
            .reach(&["n2 commits 4/2"]),
        scope("lease-with-restart", at_the_limit, with_leases)
            .after("n1 reads; settle n1 n3; lose")
            .allow(&[("n1 reads", 1), ("time passes", 2), ("n2 campaigns", 1), ("n3 crashes", 1)])
            .reach(&["n1 reads under its lease", "n2 commits 2/2"]),
        scope("lease-with-transfer", at_the_limit, with_leases)
            .after("n1 reads; settle")
            .allow(&[("n1 transfers to n2", 1), ("n1 reads|n3 reads", 1), ("time passes", 2)])
            .reach(&["n1 reads under its lease", "n2 commits 2/2"]),
        scope("lease-after-failed-transfer", &[100, 100, 100], with_leases)
            .after("n1 transfers to n2; time passes; time passes; n1 times out; settle n1 n3")
            .allow(&[("n1 reads", 2)])
            .reach(&["n1 answers a read", "n2 commits 2/2"]),
        scope("lease-beyond-the-drift", &[50, 200, 200], with_leases)
            .allow(&[("n1 reads", 2), ("time passes", 1), ("n2 campaigns", 1)])
            .reach(&["n1 answers a read", "n2 commits 2/2"]),
        Scope::new(
            "lease-shortened",
            Group { clock_rates: &[25, 50, 50], start: with_short_leases, ..three() },
        )
        .after(&"time passes;".repeat(8))
        .after("n1 campaigns; settle; n1 reads; settle; time passes")
        .allow(&[("n1 reads", 2), ("time passes", 2), ("n2 campaigns", 1), ("n3 crashes", 1)])
        .reach(&["n1 reads under its lease", "n2 commits 2/2"]),
    ]
}

fn with_leases_but_on_n2(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Raft {
    let start = if config.node == NodeId(2) { Raft::with_life } else { with_leases };
    start(now, config, stored, life)
}

fn with_short_leases(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Raft {
    let is_restart = stored.hard_state.term.0 > 0;
    with_leases(now, config, stored, life).with_lease_length(Micros(if is_restart {
        50
    } else {
        100
    }))
}

fn with_named_disk(now: Time, mut config: RaftConfig, stored: Stored, life: u64) -> Raft {
    config.incarnation = Some(Incarnation(1));
    Raft::with_life(now, config, stored, life)
}

fn losses() -> Vec<Scope<Group>> {
    let mut named = Group { start: with_named_disk, ..three() };
    named.founders.incarnations = named.node_ids().map(|it| (it, Incarnation(1))).collect();
    let targets = vec![members(&[2], &[]), members(&[1, 2], &[])];
    let replayed = Group { node_count: 2, targets, start: with_short_appends, ..Group::of(&[1]) };
    vec![
        Scope::new("loss-of-a-vote", three())
            .after("n1 campaigns; n3 gets n1")
            .allow(&[("n3 loses its disk", 1), ("n2 campaigns", 1)])
            .reach(&["n3 recovers", "n1 leads term 1"]),
        Scope::new("loss-of-an-entry", three())
            .after(LED)
            .after("n1 proposes")
            .allow(&[("n3 loses", 1), ("n2 campaigns", 1), ("n1 reconnects to n3", 1)])
            .reach(&["n3 recovers", "n1 commits 2/1"]),
        // Only the deposed n1 has kept its disk, so nobody may recover.
        Scope::new("loss-of-two-disks", three())
            .after(LED)
            .after("n2 campaigns; settle n2 n3; lose; n3 loses its disk; n2 loses its disk")
            .allow(&[("n1 reconnects to n3", 1), ("n2 gets n1", 0)])
            .reach(&["n3 applies"]),
        // The answers to n3's first survey are still on their way.
        Scope::new("loss-twice", three())
            .after(LED)
            .after("n3 loses its disk; n1 gets n3 Survey; n2 gets n3 Survey; n1 reconnects to n3")
            .allow(&[("n1 proposes", 1), ("n3 loses its disk", 1), ("n2 gets", 0)])
            .reach(&["n3 recovers", "n1 commits 2/1"]),
        // n2 was the only voter for a while, and now replays that time.
        Scope::new("loss-after-changes", replayed)
            .after("n1 campaigns; settle; n1 changes to {2}; settle; n2 changes to {1 2}; settle")
            .after("n2 transfers to n1; settle; n2 loses its disk")
            .allow(&[("n1 reconnects to n2", 1), ("n2 campaigns", 1)])
            .reach(&["n2 takes up {2}."]),
        // n3 has helped n2 to commit in term 2, which n1 does not know. Its new disk has the name of the old one.
        Scope::new("loss-of-a-term", named)
            .after(LED)
            .after("n2 campaigns; settle n2 n3; lose; n3 loses its disk")
            .allow(&[
                ("n1 proposes|n1 reads", 1),
                ("n3 reads|n3 forwards|n2 proposes", 1),
                ("reconnects to n3", 1),
                ONE_ROUND,
            ])
            .reach(&["n3 recovers"]),
    ]
}

/// Only `n2` goes without.
fn without_randomness(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Raft {
    if config.node == NodeId(2) {
        Raft::new(now, config, stored)
    } else {
        Raft::with_life(now, config, stored, life)
    }
}

fn forwarding() -> Vec<Scope<Group>> {
    vec![
        Scope::new("forward-a-command", three())
            .after(LED)
            .allow(&[("n3 submits", 1), ("n2 campaigns", 1), ("n2 proposes|n1 crashes", 1)])
            .reach(&["n3 reports done", "n3 reports rejected"]),
        // Without randomness, each message from the leader changes a replica, so their number needs a bound.
        Scope::new(
            "forward-across-restarts",
            Group { start: without_randomness, slow_disks: &[2], ..three() },
        )
        .after("n1 campaigns; settle; n1 times out; settle n1 n3; n2 crashes")
        .allow(&[("n2 reads", 2), ("n2 crashes", 1), ("n1 proposes", 1), ("syncs", ANY)])
        .allow(&[("n2 gets n1 Heartbeat", 2), ("n2 gets n1 Append", 1), ("ReadIndex in", 2)])
        .reach(&["n2 answers a read", "n1 commits 2/1"]),
    ]
}

/// Wider bounds and fewer cuts, for the bugs that nobody has thought of.
fn wide() -> Vec<Scope<Group>> {
    let changing = Group { targets: vec![members(&[2, 3], &[])], ..three() };
    vec![
        Scope::new("wide-elections", three())
            .allow(&[("n1 campaigns", 1), ("n2 campaigns", 1), ("n3 campaigns", 1), ("crashes", 1)])
            .reach(&["n3 leads term 3", "loses entries"]),
        Scope::new("wide-logs", three())
            .after(LED)
            .allow(&[("proposes", 2), ("n2 campaigns", 1), ("n3 campaigns", 1)])
            .reach(&["n2 commits 4/2", "n1 loses entries"]),
        Scope::new("wide-disks", Group { slow_disks: &[1, 2, 3], ..three() })
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n2 campaigns", 1), ("crashes", 2), ("syncs", ANY)])
            .reach(&["n2 commits 3/2", "n3 loses entries"]),
        Scope::new("wide-changes", changing)
            .after(LED)
            .allow(&[("changes", 1), ("proposes", 1), ("n2 campaigns", 1), ("crashes", 1)])
            .reach(&["n2 leads term 2 in a joint", "n3 takes up {2 3}."]),
        Scope::new("wide-snapshots", three())
            .after(LED)
            .after("n1 proposes; settle n1 n2")
            .allow(&[
                ("compacts", 2),
                ("proposes", 1),
                ("n1 reconnects to n3", 1),
                ("n2 campaigns", 1),
                ("n3 crashes", 1),
            ])
            .reach(&["n3 installs a snapshot", "n2 commits 3/2"]),
        Scope::new("wide-five", five())
            .after(LED)
            .allow(&[("n1 proposes", 1), ("n5 campaigns", 1)])
            .reach(&["n5 commits 3/2", "n1 loses entries", "n1 commits 2/1"]),
        Scope::new("wide-reads", three())
            .after(LED)
            .allow(&[
                ("reads|forwards", 2),
                ("n1 proposes", 1),
                ("n2 campaigns", 1),
                ("ReadIndex in", 2),
            ])
            .reach(&["n2 answers a read", "n1 answers a read of a deposed leader"]),
    ]
}
