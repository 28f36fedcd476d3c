//! The commands that the gateway executes itself, by family. A handler may use every topic.

pub(crate) mod acl;
pub(crate) mod acl_log;
pub(crate) mod client;
pub(crate) mod client_list;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod databases;
pub(crate) mod eval;
pub(crate) mod function;
pub(crate) mod get_keys;
pub(crate) mod graph;
pub(crate) mod help;
pub(crate) mod info;
pub(crate) mod keyspace;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod object;
pub(crate) mod once;
pub(crate) mod pubsub;
pub(crate) mod script;
pub(crate) mod server;
pub(crate) mod slow_log;
pub(crate) mod tracking;
pub(crate) mod transaction;
pub(crate) mod watch;

pub(crate) use eval::write_queued_script;
