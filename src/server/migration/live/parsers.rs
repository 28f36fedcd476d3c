//! Exposes the live import's parsers for fuzzing; see `server/parsers.rs`.

use sunstar_base::SlotSet;
use sunstar_base::limits::VALUE_MAX;
use sunstar_client::Reply;

use super::endpoint::Endpoint;
use super::key_positions::fixed_key_positions;
use super::replies::ReplyReader;
use super::topology::Topology;
use crate::options::Options;

/// Parses a Redis URL and returns its `host:port`.
///
/// # Errors
/// If `text` is not a valid Redis URL.
pub fn parse_redis_url(text: &str) -> Result<String, String> {
    let endpoint = Endpoint::parse(text, &Options::default());
    endpoint.map(|(endpoint, _)| endpoint.to_string()).map_err(|failure| failure.text)
}

/// The slots of each primary in a reply to `CLUSTER NODES`.
pub fn parse_cluster_nodes(text: &str) -> Option<Vec<SlotSet>> {
    let seed = Endpoint { host: "seed".into(), port: 1, credentials: Vec::new(), tls: None };
    let shards = Topology::from_cluster_nodes(text, &seed).ok()?.shards;
    Some(shards.into_iter().map(|shard| shard.slots).collect())
}

/// Parses the replies at the start of `bytes`. Returns each with its end offset and, for a `COMMAND INFO` reply, the
/// key positions in a command with `arguments` arguments.
pub fn parse_redis_replies(bytes: &[u8], arguments: usize) -> Vec<(Reply, u64, Vec<usize>)> {
    let mut replies = ReplyReader { input: bytes, bytes_read: 0 };
    let next = || {
        let reply = replies.read_value(super::connection::REPLY_DEPTH_MAX, VALUE_MAX).ok()?;
        let keys = fixed_key_positions(&reply)
            .into_iter()
            .flat_map(|keys| keys.positions(arguments, |_| b""));
        let keys = keys.collect();
        Some((reply, replies.bytes_read, keys))
    };
    std::iter::from_fn(next).collect()
}
