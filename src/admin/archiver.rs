//! What a node needs in order to read its own cluster for a backup or an export. The code for that lies above this crate.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_acl::Users;
use sunstar_base::{ClusterId, NodeId, WallTime};
use sunstar_client::Credentials;
use sunstar_tls::ClientTls;

/// Opens the stores for one round of chores.
pub type Archiver = fn() -> Box<dyn Stores>;

/// The operations on backups that a node's schedule needs. They block, and their errors give cause and remedy.
#[expect(clippy::missing_errors_doc, reason = "each fails if the cluster or the store does")]
pub trait Stores {
    /// Whether a restore into the cluster is unfinished.
    fn is_restoring(&self, source: &Source) -> Result<bool, String>;
    /// Names the location of a new backup below a root.
    fn name(&mut self, root: &str) -> Result<String, String>;
    /// Takes a backup to a location.
    fn take(&mut self, source: Source, location: &str) -> Result<Taken, String>;
    /// Reads the backup at a location back whole. Returns why it is no sound backup of `cluster`, if it is none.
    fn verify(&mut self, cluster: ClusterId, location: &str) -> Result<Option<String>, String>;
    /// The bytes of the parts at a location; 0 if there are none.
    fn size(&mut self, location: &str) -> Result<u64, String>;
    /// Deletes the backup at a location, if there is one.
    fn delete(&mut self, location: &str) -> Result<(), String>;
}

/// The moment of a backup's cut, and its bytes.
type Taken = (WallTime, u64);

/// A cluster, as one of its nodes reaches it.
pub struct Source {
    /// The cluster's identity, which every connection checks.
    pub cluster: ClusterId,
    /// Each node's client address.
    pub nodes: Vec<(NodeId, String)>,
    /// The credentials with which one node logs in to another.
    pub credentials: Credentials,
    /// The TLS of the node's connections to other nodes, as of its last reload.
    pub tls: Option<ClientTls>,
    /// What the cluster holds besides its keys.
    pub roster: Roster,
    /// Bytes per second of a scheduled backup, or 0 for no limit. The default grows with the cluster.
    pub backup_rate: Option<u64>,
}

/// A cluster's users and settings: the answer to `GET /users`, and a record of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    /// The lines of `ACL LIST`.
    pub users: Vec<String>,
    /// The settings that the cluster stores. None before cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<BTreeMap<String, String>>,
}

impl Roster {
    /// The roster of a table of users. `has_settings`: the cluster's version stores settings.
    pub fn of(users: &Users, has_settings: bool) -> Self {
        let settings =
            users.settings().iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            users: users.iter().map(|user| String::from_utf8_lossy(&user.line()).into()).collect(),
            settings: has_settings.then(|| settings.collect()),
        }
    }
}
