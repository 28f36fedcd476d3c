//! Runs the code of `docs/raft-core.md` as doctests, with the dependencies that the page recommends.

#[cfg(doctest)]
#[doc = include_str!("../../docs/raft-core.md")]
struct RaftPage;
