//! The commands that the gateway executes itself, by family. A handler may use every topic.

mod acl;
mod acl_log;
mod client;
mod client_list;
mod cluster;
mod command;
mod config;
mod connection;
mod databases;
mod eval;
mod function;
mod get_keys;
mod graph;
mod handlers;
mod help;
mod info;
mod keyspace;
mod latency;
mod memory;
mod once;
mod pubsub;
mod script;
mod server;
mod slow_log;
mod synopsis;
mod tracking;
mod transaction;
mod watch;

pub(crate) use eval::write_queued_script;
pub(crate) use handlers::{Handler, Run, run_of};
