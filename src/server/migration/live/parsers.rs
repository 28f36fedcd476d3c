//! What an import reads from Redis: see `server/parsers.rs`.

use sunstar_base::SlotSet;
use sunstar_base::limits::VALUE_MAX;
use sunstar_client::Reply;

use super::endpoint::Endpoint;
use super::key_positions::fixed_positions;
use super::replies::Replies;
use super::topology::Topology;
use crate::options::Options;

/// The `host:port` of a URL, or the complaint about it.
///
/// # Errors
/// If it is no URL of Redis.
pub fn redis_url(text: &str) -> Result<String, String> {
    let endpoint = Endpoint::parse(text, &Options::default());
    endpoint.map(|(endpoint, _)| endpoint.to_string()).map_err(|failure| failure.text)
}

/// The slots of each primary in a reply to `CLUSTER NODES`.
pub fn cluster_nodes(text: &str) -> Option<Vec<SlotSet>> {
    let seed = Endpoint { host: "seed".into(), port: 1, credentials: Vec::new(), tls: None };
    let shards = Topology::of_cluster(text, &seed).ok()?.shards;
    Some(shards.into_iter().map(|shard| shard.slots).collect())
}

/// The replies that `bytes` begin with. Each comes with the offset behind it and, if it describes a command, with the
/// positions of the keys among `arguments`.
pub fn redis_replies(bytes: &[u8], arguments: usize) -> Vec<(Reply, u64, Vec<usize>)> {
    let mut replies = Replies { input: bytes, consumed: 0 };
    let next = || {
        let reply = replies.value(super::connection::DEPTH_MAX, VALUE_MAX).ok()?;
        let keys =
            fixed_positions(&reply).into_iter().flat_map(|keys| keys.find(arguments, |_| b""));
        let keys = keys.collect();
        Some((reply, replies.consumed, keys))
    };
    std::iter::from_fn(next).collect()
}
