//! The code of the Raft core's page, run as tests with the dependencies that the page advises.

#[cfg(doctest)]
#[doc = include_str!("../../docs/raft-core.md")]
struct RaftPage;
