//! The final checks of a run: its histories, and the states of all replicas.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use sunstar_history::{CHECKS, CheckFn, History, RecordsByKey};
use sunstar_serial::Verdict;
use sunstar_testbed::status::SHARD_MASTER;

use crate::cluster::Cluster;
use crate::control::{NodeAnswer, replicas};
use crate::map::Map;
use crate::owners::{Epochs, check_owners};
use crate::pace::Pace;
use crate::trouble::{Result, Trouble, at};

/// The result of one check of the history.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Checked {
    check: &'static str,
    /// Whether the check finished and found no violation.
    pub(crate) ok: bool,
    answers: u64,
    undecided: u64,
    pub(crate) seconds: f64,
    /// The finding, for people.
    #[serde(skip)]
    pub(crate) text: String,
}

impl Checked {
    /// Builds the result of a check that counts the operations for which `claim` holds. A count of zero fails.
    pub(crate) fn counted(check: &'static str, found: Result<u64, String>, claim: &str) -> Self {
        let (answers, text) = match found {
            Ok(0) => (0, format!("{check}: none succeeded, so nothing was checked")),
            Ok(count) => (count, format!("{check}: {count} {claim}")),
            Err(why) => (0, format!("{check}: {why}")),
        };
        Self { check, ok: answers > 0, answers, undecided: 0, seconds: 0.0, text }
    }
}

/// Makes every check on the history at `path`; `epochs`: the maps that were in force.
///
/// # Errors
/// If it cannot be read.
pub(crate) fn check_history(path: &Path, epochs: &Epochs, pace: &Pace) -> Result<Vec<Checked>> {
    let file = BufReader::new(File::open(path).map_err(at("open", path))?);
    let history = History::read(file);
    let history = history.map_err(|error| Trouble::Broken(format!("the history: {error}")))?;
    let keys = RecordsByKey::from_records(&history.records);
    let check = |check: &CheckFn| {
        let start = pace.now();
        let finding = check(&keys);
        Checked {
            check: finding.name,
            ok: finding.is_clean(),
            answers: finding.checked,
            undecided: finding.undecided_answers,
            seconds: pace.now().saturating_sub(start).as_secs_f64(),
            text: finding.to_string(),
        }
    };
    let mut checked: Vec<_> = CHECKS.iter().map(check).collect();
    let start = pace.now();
    let found = check_owners(&history.records, epochs);
    let (ok, seconds) = (found.is_ok(), pace.now().saturating_sub(start).as_secs_f64());
    let claim = "answers, each of the one group that had the slot";
    checked.push(Checked { ok, seconds, ..Checked::counted("owners", found, claim) });
    Ok(checked)
}

/// Checks that transactions across groups were strictly serializable, and that there were some.
pub(crate) fn check_transactions(history: &sunstar_serial::History, pace: &Pace) -> Checked {
    let (start, summary) = (pace.now(), history.summary());
    let verdict = sunstar_serial::check(history);
    let text = match &verdict {
        Verdict::Serializable { .. } => format!(
            "{} strictly serializable, of which {} failed and {} have an unknown outcome",
            summary.transactions, summary.failed, summary.unknown
        ),
        Verdict::Violated { anomalies, .. } => {
            anomalies.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        }
        other => format!("{other:?}"),
    };
    Checked {
        check: "transactions",
        // The final reads always succeed, but are far too few to reach this threshold alone.
        ok: matches!(verdict, Verdict::Serializable { .. })
            && summary.ok > summary.transactions / 20,
        answers: summary.ok as u64,
        undecided: 0,
        seconds: pace.now().saturating_sub(start).as_secs_f64(),
        text: format!("transactions: {text}"),
    }
}

/// Waits until each group is on exactly the nodes that `map` names, with equal applied indices. Then checks
/// that its replicas have equal states and serve the assigned slots. Returns the number of replicas. No load
/// or change may be in progress.
///
/// # Errors
/// If replicas differ, or do not converge in time.
pub(crate) fn compare_replicas(cluster: &mut Cluster, map: &Map, pace: &Pace) -> Result<usize> {
    let positions = cluster.positions();
    let mut last = String::new();
    let compared = pace.wait_for("all replicas of each group apply the same", AGREED_MAX, || {
        cluster.check_alive()?;
        let answers = cluster.control.status(&positions, true)?;
        last = format!("{answers:?}");
        compare(&answers, map)
    });
    compared.map_err(|trouble| trouble.with(&last))
}

/// Returns the number of equal replicas, or `None` if they have not converged yet.
fn compare(answers: &[NodeAnswer], map: &Map) -> Result<Option<usize>> {
    let divergences: u64 = answers.iter().map(NodeAnswer::divergences).sum();
    if divergences > 0 {
        return Err(Trouble::Broken(format!("replicas differed from their majority: {answers:?}")));
    }
    let found = replicas(answers);
    let wanted = map.all_groups().map(|info| info.group);
    if !found.keys().copied().eq(wanted) {
        return Ok(None);
    }
    for info in map.all_groups() {
        let views = &found[&info.group];
        let Some(first) = views.values().next() else { return Ok(None) };
        let is_settled = views.keys().eq(&info.members)
            && views.values().all(|view| {
                view.applied_index == first.applied_index
                    && view.is_settled()
                    && (info.group == SHARD_MASTER || view.epoch == map.epoch)
                    && view.arriving + view.leaving == 0
            });
        if !is_settled {
            return Ok(None);
        }
    }
    for info in map.all_groups() {
        let views = &found[&info.group];
        let first = views.values().next().expect("looked at above");
        if views.values().any(|view| view.state_hash != first.state_hash) {
            return Err(Trouble::Broken(format!("equal places, different states: {views:?}")));
        }
        if views.values().any(|view| view.slots != info.slot_count) {
            let (group, count) = (info.group, info.slot_count);
            let text = format!("g{group} is to serve {count} slots, nothing moves: {views:?}");
            return Err(Trouble::Broken(text));
        }
    }
    Ok(Some(found.values().map(BTreeMap::len).sum()))
}

const AGREED_MAX: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::map::tests::map;

    /// Three nodes with a replica each of the shard master's group, and of one that has all slots.
    fn healthy() -> Value {
        let group = |group: u32, slots: u32| {
            json!({"group": group, "leader": 1, "applied_index": 9, "slots": slots, "epoch": 4,
                "arriving": 0, "leaving": 0, "state_hash": "ab", "role": "follower", "term": 1,
                "commit_index": 9, "snapshot_index": 0})
        };
        let node = |node: u64| {
            let core = json!({"divergences": 0, "groups": [group(0, 0), group(1, 16_384)],
                "state_bytes": 0, "memory_max": 0, "disk_full": false, "log_reads": 0,
                "entries_in_memory_bytes": 0, "client_buffers_bytes": 0, "client_buffers_max": 0});
            json!({"ready": true, "status": {"node": node, "cores": [core], "refused": []}})
        };
        json!([node(1), node(2), node(3)])
    }

    fn verdict(answers: Value) -> Result<Option<usize>> {
        let answers: Vec<NodeAnswer> = serde_json::from_value(answers).expect("as nodes answer");
        compare(&answers, &map(4, &[(1, &[1, 2, 3], &[(0, 16_383)])]))
    }

    /// Returns the verdict after changing one field of the last node's replica of `group`.
    fn with(group: usize, field: &str, value: Value) -> Result<Option<usize>> {
        let mut answers = healthy();
        answers[2]["status"]["cores"][0]["groups"][group][field] = value;
        verdict(answers)
    }

    #[test]
    fn equal_replicas_where_the_map_says_are_well() {
        assert_eq!(verdict(healthy()).expect("well"), Some(6));
    }

    #[test]
    fn what_is_not_as_the_map_says_is_waited_for() {
        for (field, value) in [
            ("applied_index", json!(8)),
            ("epoch", json!(3)),
            ("arriving", json!(1)),
            ("leaving", json!(1)),
            ("leader", Value::Null),
            ("doubt", json!("votes")),
            ("group", json!(2)),
        ] {
            assert_eq!(with(1, field, value).expect("not yet"), None, "{field}");
        }
        let mut without = healthy();
        without.as_array_mut().expect("three").pop();
        assert_eq!(verdict(without).expect("not yet"), None);
    }

    #[test]
    fn what_must_not_be_is_found() {
        for (field, value) in [("state_hash", json!("cd")), ("slots", json!(16_383))] {
            assert!(with(1, field, value).is_err(), "{field}");
        }
        // A slot that two groups serve is the only defect here.
        assert!(with(0, "slots", json!(1)).is_err());
        let mut diverged = healthy();
        diverged[0]["status"]["cores"][0]["divergences"] = json!(1);
        assert!(verdict(diverged).is_err());
    }
}
