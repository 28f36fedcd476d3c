//! Tests the checker against a brute-force search, against a database with planted bugs, and on examples.

mod agreement;
mod examples;
mod flaws;
mod input;
mod scale;

use crate::{History, Kind, Transaction, Verdict};

fn build_history(transactions: impl IntoIterator<Item = Transaction>) -> History {
    let mut history = History::default();
    for transaction in transactions {
        history.push(transaction).expect("valid input");
    }
    history
}

fn anomaly_kinds(verdict: &Verdict) -> Vec<Kind> {
    match verdict {
        Verdict::Violated { anomalies, .. } => anomalies.iter().map(|it| it.kind).collect(),
        _ => Vec::new(),
    }
}

fn is_serializable(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Serializable { .. })
}
