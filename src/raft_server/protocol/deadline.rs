//! The deadline of work that waits for no time.

use sunstar_base::Time;

/// A deadline that never comes.
pub(crate) const NEVER: Time = Time(u64::MAX);
