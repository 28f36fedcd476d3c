//! Lists of CPUs as the kernel writes them: `0-3,8`.

use sunstar_base::collections::ColdSort;

use crate::base::limits::CORES_MAX;
use crate::base::runs;

/// Parses a list such as `0-3,8` into ascending CPU numbers without duplicates.
///
/// # Errors
/// If `text` is malformed. The message describes the expected format.
pub(crate) fn parse(text: &str) -> Result<Vec<usize>, String> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (parse_cpu(first)?, parse_cpu(last)?);
        if last < first {
            return Err(format!("`{part}` runs backwards"));
        }
        cpus.extend(first..=last);
    }
    cpus.cold_sort();
    cpus.dedup();
    Ok(cpus)
}

fn parse_cpu(text: &str) -> Result<usize, String> {
    match text.trim().parse() {
        // Check the bound before a range is expanded into a list.
        Ok(cpu) if cpu < CPU_NUMBER_MAX => Ok(cpu),
        _ => Err(format!("`{text}` is not a CPU: write numbers and ranges such as 0-3,8")),
    }
}

/// Formats ascending CPU numbers as a list such as `0-3,8`.
pub(crate) fn format(cpus: &[usize]) -> String {
    let adjacent = cpus.chunk_by(|cpu, next| cpu + 1 == *next);
    let runs: Vec<_> = adjacent.map(|run| (run[0], run[run.len() - 1])).collect();
    runs::format(&runs)
}

/// The exclusive upper bound on CPU numbers. It is generous because large machines number CPUs with gaps.
const CPU_NUMBER_MAX: usize = 64 * CORES_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_lists_round_trip() {
        for (text, cpus) in
            [("0", vec![0]), ("0-3,8", vec![0, 1, 2, 3, 8]), ("2,4-5", vec![2, 4, 5])]
        {
            assert_eq!(parse(text), Ok(cpus.clone()));
            assert_eq!(format(&cpus), text);
        }
        assert_eq!(parse("3,1,1-2"), Ok(vec![1, 2, 3]));
    }

    #[test]
    fn malformed_lists_are_rejected() {
        for bad in ["", "a", "3-1", "1-", "-1", "0-99999999", "1,,2"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
