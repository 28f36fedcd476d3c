//! The interfaces through which a node backs up or exports its own cluster. Dependent crates implement them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sunstar_acl::Users;
use sunstar_base::restore::COMPLETE_RUN_SETTING;
use sunstar_base::{ClusterId, NodeId, WallTime};
use sunstar_client::Credentials;
use sunstar_tls::ClientTls;

/// A function that opens the backup stores for one batch of scheduled tasks.
pub type OpenStoresFn = fn() -> Box<dyn BackupStoreOperations>;

/// The blocking operations needed for scheduled backups. Their errors state cause and remedy.
#[expect(clippy::missing_errors_doc, reason = "each fails if the cluster or the store does")]
pub trait BackupStoreOperations {
    /// Whether a restore into the cluster is unfinished.
    fn is_restoring(&self, source: &BackupSource) -> Result<bool, String>;
    /// Returns a location for a new backup under `root`.
    fn name(&mut self, root: &str) -> Result<String, String>;
    /// Writes a backup of `source` to `location`. If `source` has a key file, the backup is encrypted, and that file
    /// must also have the key of the `earlier` backup.
    fn take(
        &mut self,
        source: BackupSource,
        location: &str,
        earlier: Option<&str>,
    ) -> Result<BackupTimeAndSize, String>;
    /// Reads the whole backup at `location`. Returns the defect if it is not a valid backup of `source`. A
    /// missing key is an error, and so is a plain backup unless `allows_plain` is set.
    fn verify(
        &mut self,
        source: BackupSource,
        location: &str,
        allows_plain: bool,
    ) -> Result<Option<String>, String>;
    /// Returns the total bytes of the backup parts at `location`, or 0 if there are none.
    fn size(&mut self, location: &str) -> Result<u64, String>;
    /// Deletes the backup at a location, if there is one.
    fn delete(&mut self, location: &str) -> Result<(), String>;
}

/// The point in time that a backup captures, and its size in bytes.
type BackupTimeAndSize = (WallTime, u64);

/// The addresses, credentials and metadata with which a node reads its own cluster.
pub struct BackupSource {
    /// The cluster's identity, which every connection checks.
    pub cluster: ClusterId,
    /// Each node's client address.
    pub client_addresses: Vec<(NodeId, String)>,
    /// The credentials with which one node logs in to another.
    pub credentials: Credentials,
    /// The TLS settings for connections to other nodes, as of the last reload.
    pub tls: Option<ClientTls>,
    /// The cluster's users and settings.
    pub users_and_settings: UsersAndSettings,
    /// Bytes per second of a scheduled backup, or 0 for no limit. The default grows with the cluster.
    pub backup_rate: Option<u64>,
    /// The file with the keys of scheduled backups.
    pub backup_key_file: Option<PathBuf>,
}

/// Where an export keeps its temporary files.
#[derive(Debug)]
pub struct ExportSpace {
    /// The directory of the files, which have no names there.
    pub directory: PathBuf,
    /// The free bytes that the files must leave on that volume, because a node's log and snapshots need them.
    pub reserved_bytes: u64,
}

impl Default for ExportSpace {
    /// All of the temporary directory.
    fn default() -> Self {
        Self { directory: std::env::temp_dir(), reserved_bytes: 0 }
    }
}

/// A cluster's users and settings, as returned by `GET /users` and stored in backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsersAndSettings {
    /// The lines of `ACL LIST`.
    pub users: Vec<String>,
    /// The settings that the cluster stores. None in a backup from before cluster version 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<BTreeMap<String, String>>,
}

impl UsersAndSettings {
    /// Extracts the users and settings from a user table.
    pub fn from_user_table(users: &Users) -> Self {
        let settings = users.settings().iter().filter(|(name, _)| *name != COMPLETE_RUN_SETTING);
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let lines = users.iter().map(|user| String::from_utf8_lossy(&user.to_line()).into());
        Self { users: lines.collect(), settings: Some(settings.collect()) }
    }
}
