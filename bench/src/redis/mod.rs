//! The programs of Redis and Valkey: their server and their load generator.

pub(crate) mod benchmark;
pub(crate) mod server;
