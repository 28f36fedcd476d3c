//! Snapshots and slots fill their link.
