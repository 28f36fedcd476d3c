//! Commands on estimates of distinct elements.

use super::commands::Row;

/// By name.
pub(super) const ROWS: &[Row] = &[];
