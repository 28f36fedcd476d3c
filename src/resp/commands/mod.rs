//! The commands that the gateway executes itself, by family. A handler may use every topic.

mod acl;
mod acl_log;
mod client;
mod client_list;
mod cluster;
mod command;
mod config;
mod config_table;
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
mod saving;
mod script;
mod sentinel;
mod server;
mod slow_log;
mod synopsis;
mod tracking;
mod transaction;
mod watch;

pub(crate) use client_list::{part_of_clients, serve_clients};
pub(crate) use config::follow_settings;
pub(crate) use eval::write_queued_script;
pub(crate) use handlers::{Handler, Run, run_of};
pub(crate) use sentinel::announce_switches;
