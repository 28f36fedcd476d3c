//! Tests that the correct model database passes, and that each planted bug is detected and classified.

use std::collections::BTreeSet;

use super::{anomaly_kinds, build_history, is_serializable};
use crate::Workload::{Counters, Lists, Mixed, Registers, Transfers};
use crate::{Config, Kind, PlantedDatabaseBug, Workload, check, generate};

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
    use PlantedDatabaseBug::*;
    let planted: [(PlantedDatabaseBug, Workload, &[Kind]); 17] = [
        (NonAtomicAcrossKeys, Lists, &[PartlyApplied, ReadSkew]),
        (NonAtomicAcrossKeys, Registers, &[PartlyApplied]),
        (NonAtomicAcrossKeys, Transfers, &[WrongTotal]),
        (
            InterleavesTransactions,
            Lists,
            &[WriteCycle, IntermediateRead, CircularFlow, Inconsistent],
        ),
        (InterleavesTransactions, Registers, &[IntermediateRead, CircularFlow]),
        (SnapshotIsolation, Lists, &[WriteSkew]),
        (SnapshotIsolation, Registers, &[WriteSkew]),
        (NoWriteConflictCheck, Lists, &[LostUpdate, DivergentList]),
        (NoWriteConflictCheck, Registers, &[LostUpdate]),
        (NoWriteConflictCheck, Counters, &[LostUpdate]),
        (StaleReplica, Lists, &[StaleRead]),
        (StaleReplica, Registers, &[StaleRead]),
        (ExecutesTwice, Lists, &[Duplicate]),
        (ExecutesTwice, Counters, &[WrongCount]),
        (LosesLastOperation, Lists, &[PartlyApplied]),
        (LosesLastOperation, Transfers, &[WrongTotal]),
        (NoRollback, Lists, &[AbortedRead]),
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
    let found = detected_anomalies(PlantedDatabaseBug::StaleReplica, Lists);
    assert_eq!(found, BTreeSet::from([Kind::StaleRead]));
    let found = detected_anomalies(PlantedDatabaseBug::SnapshotIsolation, Lists);
    assert!(found.is_subset(&BTreeSet::from([Kind::WriteSkew, Kind::StaleRead])), "{found:?}");
}

/// Returns the anomaly kinds from many short runs. In a long run, the checker would stop at its first failing stage and
/// miss the other kinds.
fn detected_anomalies(flaw: PlantedDatabaseBug, workload: Workload) -> BTreeSet<Kind> {
    let config = |seed| Config {
        planted_bug: Some(flaw),
        failed_per_mille: 50,
        ..Config::new(workload, 20, seed)
    };
    let verdicts = (0..300).map(|seed| check(&build_history(generate(&config(seed)))));
    verdicts.flat_map(|verdict| anomaly_kinds(&verdict)).collect()
}
