//! The parts of a replica's state. The files of the same names beside `replica` work on them.

pub(super) mod applying;
pub(super) mod snapshots;
pub(super) mod spills;
pub(super) mod steering;
pub(super) mod transfers;
