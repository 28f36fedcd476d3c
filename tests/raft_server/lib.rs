//! A package needs a library for its tests to enable one of its own features.

// Without the counter, Cargo would warn in every build that this dependency is unused.
use sunstar_raft_server as _;
