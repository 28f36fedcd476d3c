//! Nodes whose clocks differ: libfaketime between them and the kernel's wall clock.

use std::collections::BTreeMap;

use sunstar_disks::programs::faketime_library;

use super::Shape;
use crate::error::BenchError;

/// The environment of this node.
///
/// # Errors
/// If libfaketime is missing.
pub(super) fn environment(
    shape: Shape,
    node: usize,
) -> Result<BTreeMap<String, String>, BenchError> {
    let library = faketime_library().map_err(|error| {
        BenchError::Missing(format!("{error}; or leave clocks alone with --skew-ms 0"))
    })?;
    let gaps = u32::try_from(shape.nodes.max(2) - 1).expect("few nodes");
    let ahead = shape.skew / gaps * u32::try_from(node).expect("few nodes");
    let variables = [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", format!("+{}", ahead.as_secs_f64())),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    Ok(variables.map(|(name, value)| (name.to_owned(), value)).into())
}
