//! What only entries of cluster version 4 do. They replay as they ran.

pub(super) mod claims;
