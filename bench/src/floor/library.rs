//! A map on `sunstar-raft-server`, as three processes with default settings. The first one serves the floor's client.
//!
//! Each process prints one JSON line once its groups have a leader: the port for clients.

use std::error::Error;
use std::path::{Path, PathBuf};

use futures_lite::{AsyncReadExt, AsyncWriteExt};
use sunstar::base::collections::Map;
use sunstar_raft_server::glommio::net::{TcpListener, TcpStream};
use sunstar_raft_server::glommio::{self, LocalExecutorBuilder};
use sunstar_raft_server::{
    BoxError, GroupConfig, GroupId, Host, HostConfig, Members, NodeId, Position, Server,
    StateMachine,
};
use sunstar_testbed::free_address;

use super::protocol::REQUEST;
use crate::child::Driver;
use crate::error::BenchError;

/// Bytes of a key, and of a value.
const KEY: usize = 16;

/// Which member to be.
#[derive(Debug, clap::Args)]
pub(crate) struct Member {
    #[arg(long)]
    node: u64,
    #[arg(long)]
    members: Members,
    #[arg(long)]
    dir: PathBuf,
    /// Groups to run. Clients write to the first, which the first member leads.
    #[arg(long)]
    groups: u32,
    #[arg(long)]
    keys: u64,
}

/// Three members that run.
pub(crate) struct Trio {
    processes: Vec<Driver>,
    pub(super) port: u16,
}

impl Trio {
    /// Returns once every group has a leader.
    ///
    /// # Errors
    /// If a member does not start.
    pub(crate) fn start(directory: &Path, groups: u32, keys: u64) -> Result<Self, BenchError> {
        let members = Members::new([1, 2, 3].map(|node| (NodeId(node), free_address())));
        let start = |(node, _): (NodeId, _)| {
            Driver::start([
                "library-member".to_owned(),
                format!("--node={}", node.0),
                format!("--members={members}"),
                format!("--dir={}", directory.join(format!("library-{node}")).display()),
                format!("--groups={groups}"),
                format!("--keys={keys}"),
            ])
        };
        let mut processes = members.all().map(start).collect::<Result<Vec<_>, _>>()?;
        let ports = processes.iter_mut().map(Driver::result).collect::<Result<Vec<u16>, _>>()?;
        Ok(Self { processes, port: ports[0] })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Driver::pid).collect()
    }
}

impl Member {
    /// Serves until it is killed.
    ///
    /// # Errors
    /// If the host or a group does not start.
    pub(crate) fn run(&self) -> Result<(), BenchError> {
        let failed = |error: Box<dyn Error>| BenchError::Failed(format!("a member: {error}"));
        let executor = LocalExecutorBuilder::default().make().map_err(|it| failed(it.into()))?;
        executor.run(self.serve()).map_err(failed)
    }

    async fn serve(&self) -> Result<(), Box<dyn Error>> {
        let node = NodeId(self.node);
        let address = self.members.address(node).ok_or("--members does not list --node")?;
        let host = Host::open(HostConfig::new(node, address), &self.dir).await?;
        let start =
            |id| host.start(GroupConfig::new(GroupId(id), self.members.clone()), Table::default);
        let mut servers = Vec::new();
        for started in (0..self.groups).map(start).collect::<Vec<_>>() {
            servers.push(started.await?);
        }
        for server in &servers {
            server.ready().await?;
        }
        let listener = TcpListener::bind("127.0.0.1:0")?;
        println!("{}", listener.local_addr()?.port());
        loop {
            let (client, server, keys) = (listener.accept().await?, servers[0].clone(), self.keys);
            glommio::spawn_local(async move {
                if let Err(error) = answer(client, &server, keys).await {
                    eprintln!("a client of the library: {error}");
                }
            })
            .detach();
        }
    }
}

/// Writes a random key for each request, and repeats the request once that is done.
async fn answer(
    mut client: TcpStream,
    server: &Server<Table>,
    keys: u64,
) -> Result<(), Box<dyn Error>> {
    client.set_nodelay(true)?;
    let (mut buffer, mut filled, mut random) = (vec![0; 64 << 10], 0, fastrand::Rng::new());
    while let count @ 1.. = client.read(&mut buffer[filled..]).await? {
        filled += count;
        let whole = filled / REQUEST * REQUEST;
        let put = |request: &[u8]| {
            let key: [u8; KEY] = u128::from(random.u64(..keys)).to_le_bytes();
            server.submit([&key, &request[..KEY]].concat())
        };
        for write in buffer[..whole].chunks(REQUEST).map(put).collect::<Vec<_>>() {
            write.await?;
        }
        client.write_all(&buffer[..whole]).await?;
        buffer.copy_within(whole..filled, 0);
        filled -= whole;
    }
    Ok(())
}

/// A command, and a record of a snapshot, is a key and then its value.
#[derive(Default)]
struct Table(Map<[u8; KEY], Vec<u8>>);

impl StateMachine for Table {
    type Output = ();

    fn apply(&mut self, command: &[u8], _: Position) {
        if let Some((key, value)) = command.split_first_chunk() {
            value.clone_into(self.0.entry(*key).or_default());
        }
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        self.0.clone().into_iter().map(|(key, value)| [&key[..], &value].concat())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.apply(record, Position::default());
        Ok(())
    }
}
