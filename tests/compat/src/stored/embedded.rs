//! The directories of four hosts of `sunstar-raft-server` that replicated maps of strings.
//!
//! `hosts.tar.zst` has `data1` to `data4`. `expected.json` has each group's members, number of commands and values, as a
//! model of the commands gave them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::task::{Context, Poll};
use std::time::Duration;

use serde_json::{Value, json};
use sunstar_raft_server::glommio::LocalExecutorBuilder;
use sunstar_raft_server::io::{DiskStorage, SystemClock, TcpTransport};
use sunstar_raft_server::parts::{Arrival, Parts, TimeoutDetector, Transport};
use sunstar_raft_server::{
    Address, BoxError, GroupConfig, GroupId, Host, HostConfig, Members, NodeId, Position,
    StateMachine,
};

use crate::archive;
use crate::release::read_lines;

/// Each group, its lanes, and the number of hosts that have it. The first three founded it, and the fourth joined.
const GROUPS: [(GroupId, u16, usize); 3] =
    [(GroupId(1), 1, 4), (GroupId(2), 3, 4), (GroupId(3), 1, 3)];
const DELETED: GroupId = GroupId(4);

/// The IP address that the directories name, where other programs may have their ports.
const RECORDED_IP: &str = "127.0.0.1";
/// The IP address of `Hosts::One`, where the hosts really listen.
const OUR_IP: &str = "127.83.17.1";

/// Opens the directories twice; returns the faults.
pub(super) fn check(folder: &Path) -> io::Result<Vec<String>> {
    let mut expected = serde_json::from_str(&read_lines(&folder.join("expected.json"))?.concat())?;
    let place = tempfile::tempdir()?;
    archive::unpack(&folder.join("hosts.tar.zst"), place.path())?;
    let mut faults = Vec::new();
    LocalExecutorBuilder::default().io_memory(0).make()?.run(async {
        for turn in ["first start", "second start"] {
            if let Err(fault) = check_start(place.path(), &mut expected).await {
                return faults.push(format!("{turn}: {fault}"));
            }
        }
    });
    Ok(faults)
}

async fn check_start(place: &Path, expected: &mut Value) -> Result<(), BoxError> {
    let mut hosts = Vec::new();
    for node in 1..=4 {
        let host = open(place, node).await?;
        if host.salvage(DELETED, Map::default).await.is_ok() {
            return Err(format!("host {node} has the deleted group").into());
        }
        hosts.push(host);
    }
    for (group, lanes, count) in GROUPS {
        check_group(&hosts[..count], group, lanes, &mut expected[group.0.to_string()]).await?;
    }
    for host in hosts {
        host.stop().await?;
    }
    Ok(())
}

/// Compares each copy of a group. Then writes a key through each member, and adds that to `expected`.
async fn check_group(
    hosts: &[Host],
    group: GroupId,
    lanes: u16,
    expected: &mut Value,
) -> Result<(), BoxError> {
    let compare = |host: &Host, found: Value, expected: &Value| {
        let fault = format!("{group} on {} has {found}, not {expected}", host.node());
        (found == *expected).then_some(()).ok_or(fault)
    };
    let mut servers = Vec::new();
    for host in hosts {
        // Before its server starts, no other member can have repaired this copy.
        compare(host, json!(host.salvage(group, Map::default).await?.0), &expected["values"])?;
        let founders = Members::new((1..=3).map(|node| (NodeId(node), address(node))));
        let config = match host.node().0 {
            1..=3 => GroupConfig::with_lanes(group, founders, lanes),
            _ => GroupConfig::join(group, [address(1)]),
        };
        servers.push(host.start(config, Map::default).await?);
    }
    for server in &servers {
        let (values, status) = (server.read(|map| map.0.clone()).await?, server.status().await?);
        let found = json!({ "members": status.members.to_string(), "applied": status.applied, "values": values });
        compare(server.host(), found, expected)?;
    }
    for server in &servers {
        let applied = expected["applied"].as_u64().ok_or("`applied` is no number")? + 1;
        server.submit(format!("Pnew{applied} x")).await?;
        expected["values"][format!("new{applied}")] = "x".into();
        expected["applied"] = applied.into();
    }
    // The next start expects these writes in every directory.
    for server in &servers {
        server.read_barrier().await?;
        server.snapshot().await?;
    }
    Ok(())
}

async fn open(place: &Path, node: u64) -> Result<Host, BoxError> {
    let mut config = HostConfig::new(NodeId(node), address(node));
    config.request_timeout = Duration::from_mins(1);
    let ours = relocate(&config.address);
    let transport = Relocated(TcpTransport::bind(ours.as_str(), &ours).await?);
    let storage = DiskStorage::open(&place.join(format!("data{node}")), config.node).await?;
    let detector = TimeoutDetector::new(config.election_timeout);
    Ok(Host::open_with(config, Parts::new(storage, transport, detector, SystemClock))?)
}

fn address(node: u64) -> String {
    format!("{RECORDED_IP}:710{node}")
}

fn relocate(address: &Address) -> Address {
    address.as_str().replace(RECORDED_IP, OUR_IP).into()
}

/// TCP on [`OUR_IP`], for hosts that know each other by [`RECORDED_IP`].
struct Relocated(TcpTransport);

impl Transport for Relocated {
    fn send(&mut self, to: &Address, frame: Vec<u8>) {
        self.0.send(&relocate(to), frame);
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        self.0.poll_receive(context).map(|arrival| match arrival {
            Arrival::Disconnected(ours) => {
                Arrival::Disconnected(ours.as_str().replace(OUR_IP, RECORDED_IP).into())
            }
            other => other,
        })
    }

    async fn close(self) {
        self.0.close().await;
    }
}

/// The recorded state machine. A command or a snapshot's record is a verb's letter, a key, a space and a text.
#[derive(Default)]
struct Map(BTreeMap<String, String>);

impl StateMachine for Map {
    type Output = ();

    fn apply(&mut self, command: &[u8], _: Position) {
        self.restore(command).expect("a command as it was submitted");
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        self.0.clone().into_iter().map(|(key, text)| format!("P{key} {text}").into_bytes())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        let (head, text) = str::from_utf8(record)?.split_once(' ').ok_or("no space")?;
        match head.split_at_checked(1) {
            Some(("P", key)) => _ = self.0.insert(key.to_owned(), text.to_owned()),
            Some(("A", key)) => self.0.entry(key.to_owned()).or_default().push_str(text),
            Some(("D", key)) => _ = self.0.remove(key),
            _ => return Err("an unknown verb".into()),
        }
        Ok(())
    }
}
