//! The structs that make up a replica's state. Their logic is in the parent directory's corresponding modules.

pub(super) mod applying;
pub(super) mod membership;
pub(super) mod snapshots;
pub(super) mod trail;
pub(super) mod transfers;
