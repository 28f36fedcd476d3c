//! One interface for the four connection types of redis-rs.

use std::time::Duration;

use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use redis::{
    Client, Cmd, Connection, ConnectionLike, FromRedisValue, Pipeline, RedisResult, cluster_async,
};
use tokio::runtime::{Builder, Runtime};

/// A connection type of redis-rs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Sync,
    Async,
    Cluster,
    ClusterAsync,
}

/// A connection to a server or a cluster.
pub(crate) struct Endpoint {
    pub(crate) way: Way,
    pub(crate) address: String,
    connection: Kind,
}

enum Kind {
    /// This connection type does not reconnect by itself.
    Sync(Client, Connection),
    Async(Runtime, ConnectionManager),
    /// This connection type does not notice a dead node, and keeps trying it.
    Cluster(ClusterClient, ClusterConnection),
    ClusterAsync(Runtime, cluster_async::ClusterConnection),
}

/// The library's default timeout of half a second is too short, because a server holds commands during an
/// election.
const PATIENCE: Duration = Duration::from_secs(10);

impl Way {
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        match name {
            "sync" => Ok(Self::Sync),
            "async" => Ok(Self::Async),
            "cluster" => Ok(Self::Cluster),
            "cluster-async" => Ok(Self::ClusterAsync),
            _ => Err(format!("no way to connect is called {name}")),
        }
    }

    pub(crate) const fn is_cluster(self) -> bool {
        matches!(self, Self::Cluster | Self::ClusterAsync)
    }
}

impl Endpoint {
    pub(crate) fn open(way: Way, address: &str) -> RedisResult<Self> {
        let url = match std::env::var_os("RESTRICTED") {
            Some(_) => format!("rediss://app:app-secret@{address}"),
            None => format!("redis://{address}"),
        };
        let connection = match way {
            Way::Sync => {
                let client = Client::open(url)?;
                let connection = client.get_connection()?;
                Kind::Sync(client, connection)
            }
            Way::Async => {
                let config = ConnectionManagerConfig::new().set_response_timeout(Some(PATIENCE));
                let client = Client::open(url)?;
                let runtime = runtime();
                let manager = ConnectionManager::new_with_config(client, config);
                let manager = runtime.block_on(manager)?;
                Kind::Async(runtime, manager)
            }
            Way::Cluster => {
                let client = cluster(url)?;
                let connection = client.get_connection()?;
                Kind::Cluster(client, connection)
            }
            Way::ClusterAsync => {
                let runtime = runtime();
                let connection = runtime.block_on(cluster(url)?.get_async_connection())?;
                Kind::ClusterAsync(runtime, connection)
            }
        };
        Ok(Self { way, address: address.to_owned(), connection })
    }

    /// The same library's connection to one node alone.
    pub(crate) fn node(&self, address: &str) -> RedisResult<Self> {
        let is_async = matches!(self.way, Way::Async | Way::ClusterAsync);
        Self::open(if is_async { Way::Async } else { Way::Sync }, address)
    }

    pub(crate) fn ask<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<T> {
        match &mut self.connection {
            Kind::Sync(client, connection) => {
                if !connection.is_open() {
                    *connection = client.get_connection()?;
                }
                command.query(connection)
            }
            Kind::Async(runtime, connection) => runtime.block_on(command.query_async(connection)),
            Kind::Cluster(client, connection) => {
                let answer = command.query(connection);
                renewing(client, connection, answer)
            }
            Kind::ClusterAsync(runtime, connection) => {
                runtime.block_on(command.query_async(connection))
            }
        }
    }

    /// Sends commands on keys of one slot at once; a transaction through any but [`Way::Cluster`].
    pub(crate) fn ask_all<T: FromRedisValue>(&mut self, commands: &Pipeline) -> RedisResult<T> {
        match &mut self.connection {
            Kind::Sync(client, connection) => {
                if !connection.is_open() {
                    *connection = client.get_connection()?;
                }
                commands.query(connection)
            }
            Kind::Async(runtime, connection) => runtime.block_on(commands.query_async(connection)),
            Kind::Cluster(client, connection) => {
                let mut all = cluster_pipe();
                for command in commands.cmd_iter() {
                    all.add_command(command.clone());
                }
                let answer = all.query(connection);
                renewing(client, connection, answer)
            }
            Kind::ClusterAsync(runtime, connection) => {
                runtime.block_on(commands.query_async(connection))
            }
        }
    }
}

/// Takes a new connection to the cluster after one that broke.
fn renewing<T>(
    client: &ClusterClient,
    connection: &mut ClusterConnection,
    answer: RedisResult<T>,
) -> RedisResult<T> {
    if answer.as_ref().is_err_and(|error| error.is_io_error())
        && let Ok(new) = client.get_connection()
    {
        *connection = new;
    }
    answer
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a thread of our own")
}

fn cluster(url: String) -> RedisResult<ClusterClient> {
    ClusterClient::builder([url]).response_timeout(PATIENCE).build()
}
