//! The CPU time of all commands beside Valkey's, as `wide` measures it.

use std::num::NonZeroUsize;

use super::page::Findings;
use crate::error::BenchError;
use crate::markdown::{figure, table};
use crate::rig::Rig;
use crate::wide::{self, Programs, Summary, Work};

pub(super) fn measure(rig: &Rig) -> Result<Findings, BenchError> {
    let programs =
        Programs { sunstar: &rig.sunstar, valkey: &rig.options.valkey, dir: &rig.options.dir };
    let (mut rows, mut headlines) = (Vec::new(), Vec::new());
    for (name, groups) in [("One group", None), ("Four groups", NonZeroUsize::new(4))] {
        let work = Work { groups, ..Work::default() };
        let Summary { rows: count, geometric_mean, above_2, worst, .. } =
            wide::measure(&work, programs, rig.options.rounds, &rig.interrupt, |_| ())?;
        let worst = worst.first().map(|it| format!("`{}`: {}", it.row, figure(it.ratio)));
        let (mean, worst) = (figure(geometric_mean), worst.unwrap_or_default());
        if groups.is_none() {
            headlines.push(format!("All commands, on one node |  |  | {mean}× Valkey's CPU time"));
        }
        rows.push(format!("{name} | {count} | {mean} | {above_2} | {worst}"));
    }
    let tables = table("Keys in | Rows | Geometric mean | Rows above 2 | The worst", rows);
    Ok(Findings { tables, headlines, ..Findings::default() })
}
