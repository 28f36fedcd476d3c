//! Programs that speak the Redis protocol: the server and load generator of Redis or Valkey, and BullMQ.

pub(crate) mod benchmark;
pub(crate) mod bullmq;
pub(crate) mod server;
