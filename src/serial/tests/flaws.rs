//! Tests that the correct model database passes, and that each planted bug is detected and classified.

use std::collections::BTreeSet;

use super::{anomaly_kinds, build_history, is_serializable};
use crate::Workload::{Counters, Lists, Mixed, Registers, Transfers};
use crate::{Config, Flaw, Kind, Workload, check, generate};

#[test]
fn a_correct_database_passes() {
    for workload in [Lists, Registers, Counters, Transfers, Mixed] {
        for seed in 0..20 {
            let config = Config {
                client_count: if workload == Mixed { 4 } else { 8 },
                key_count: 6,
                unknown_per_mille: if matches!(workload, Lists | Registers) { 200 } else { 10 },
                failed_per_mille: 50,
                ..Config::new(workload, 300, seed)
            };
            let verdict = check(&build_history(generate(&config)));
            assert!(is_serializable(&verdict), "{config:?}: {verdict:?}");
        }
    }
}

#[test]
fn each_flaw_is_found_and_named() {
    use Kind::*;
    let planted: [(Flaw, Workload, &[Kind]); 17] = [
        (Flaw::SplitByKey, Lists, &[PartlyApplied, ReadSkew]),
        (Flaw::SplitByKey, Registers, &[PartlyApplied]),
        (Flaw::SplitByKey, Transfers, &[WrongTotal]),
        (
            Flaw::SplitByOperation,
            Lists,
            &[WriteCycle, IntermediateRead, CircularFlow, Inconsistent],
        ),
        (Flaw::SplitByOperation, Registers, &[IntermediateRead, CircularFlow]),
        (Flaw::SnapshotIsolation, Lists, &[WriteSkew]),
        (Flaw::SnapshotIsolation, Registers, &[WriteSkew]),
        (Flaw::UncheckedSnapshot, Lists, &[LostUpdate, DivergentList]),
        (Flaw::UncheckedSnapshot, Registers, &[LostUpdate]),
        (Flaw::UncheckedSnapshot, Counters, &[LostUpdate]),
        (Flaw::StaleReplica, Lists, &[StaleRead]),
        (Flaw::StaleReplica, Registers, &[StaleRead]),
        (Flaw::ExecutesTwice, Lists, &[Duplicate]),
        (Flaw::ExecutesTwice, Counters, &[WrongCount]),
        (Flaw::LosesLastOperation, Lists, &[PartlyApplied]),
        (Flaw::LosesLastOperation, Transfers, &[WrongTotal]),
        (Flaw::NoRollback, Lists, &[AbortedRead]),
    ];
    for (flaw, workload, expected) in planted {
        let found = detected_anomalies(flaw, workload);
        let missing: Vec<_> = expected.iter().filter(|kind| !found.contains(kind)).collect();
        assert!(missing.is_empty(), "{flaw:?} with {workload:?}: no {missing:?} in {found:?}");
    }
}

/// A model database with weaker isolation must yield only the anomalies that its isolation level permits.
#[test]
fn weaker_isolation_yields_only_its_own_anomalies() {
    assert_eq!(detected_anomalies(Flaw::StaleReplica, Lists), BTreeSet::from([Kind::StaleRead]));
    let found = detected_anomalies(Flaw::SnapshotIsolation, Lists);
    assert!(found.is_subset(&BTreeSet::from([Kind::WriteSkew, Kind::StaleRead])), "{found:?}");
}

/// Returns the anomaly kinds from many short runs. In a long run, the checker would stop at its first failing stage and
/// miss the other kinds.
fn detected_anomalies(flaw: Flaw, workload: Workload) -> BTreeSet<Kind> {
    let config =
        |seed| Config { flaw: Some(flaw), failed_per_mille: 50, ..Config::new(workload, 20, seed) };
    (0..300)
        .flat_map(|seed| anomaly_kinds(&check(&build_history(generate(&config(seed))))))
        .collect()
}
