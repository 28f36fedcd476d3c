//! The code of the Raft library's page, run as tests with the dependencies that the page advises.

#[cfg(doctest)]
#[doc = include_str!("../../docs/raft.md")]
struct RaftPage;
