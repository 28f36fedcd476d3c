//! What only clusters of version 4 ask for, and the Rust client between slots. Such entries replay as they ran.

pub(super) mod claims;
pub(super) mod guests;
pub(super) mod values;
