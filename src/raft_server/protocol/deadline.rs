//! A sentinel for the absence of a deadline.

use sunstar_base::Time;

/// A deadline that never comes.
pub(crate) const NEVER: Time = Time(u64::MAX);
