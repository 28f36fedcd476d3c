//! Logs and snapshots in a directory.
