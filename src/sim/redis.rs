//! Redis clients, which behave like cluster libraries: they pipeline, follow `MOVED` and retry after retryable errors.
//!
//! | promise | check |
//! |---|---|
//! | commands are linearizable and run at most once | the history |
//! | an error that invites a retry means that the command did not run | all attempts are one command of the history |
//! | `ONCE` makes any retry safe | the same, across broken connections and `UNCERTAIN` |
//! | `EXEC` is atomic, and aborts if a watched key changed | a batch or a compare-and-set of the history |
//! | pipelined commands on one slot run in order | `order` |
//! | with forwarding, so do those on any slots | `pipelines` |
//! | work across groups is atomic | `bank` |
//! | concurrent transactions' locks change no command's result | `fuzzers` |
//! | a feed has every change once and in order | `feeds` |
//! | a cached value is invalidated | `cache` |
//! | every command gets a reply | clients have no timeout, and the run waits for them |
//! | a client that leaves loses no job, and one that half-closes loses no reply | `half_close` |
//!
//! They use keys of their own, because RESP replies lack the log positions that the replay of a key needs.

mod bank;
mod cache;
mod client;
mod collections;
mod connection;
mod feeds;
mod fuzzers;
mod half_close;
mod observations;
mod order;
mod pipelines;
mod request;
mod scripts;
mod sender;
mod tour;

pub(super) use bank::BankWorkload;
pub(super) use client::RedisClient;
pub(super) use collections::CollectionClients;
pub(super) use connection::parse_reply;
pub(super) use feeds::FeedClients;
pub(super) use fuzzers::Fuzzers;
pub(super) use half_close::HalfCloseClients;
pub(super) use observations::Observations;
pub(super) use pipelines::PipelineChecker;
pub(super) use request::{encode_command, is_refusal};
pub(super) use scripts::ScriptClient;
pub(super) use tour::TourClients;
