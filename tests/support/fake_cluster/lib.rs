//! A cluster in one struct, and real sockets in front of it, for the tests of the client, the Redis gateway
//! and the load engine.
#![expect(missing_docs, reason = "a test fixture")]

pub mod cluster;
pub mod serve;
