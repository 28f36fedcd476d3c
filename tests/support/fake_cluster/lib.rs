//! An in-memory fake cluster and a socket server for it, used by the tests of the client, the Redis gateway
//! and the load engine.
#![expect(missing_docs, reason = "a test fixture")]

pub mod cluster;
pub mod serve;
