//! Commands on positions.

use super::commands::Row;

/// By name.
pub(super) const ROWS: &[Row] = &[];
