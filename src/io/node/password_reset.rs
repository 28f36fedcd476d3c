//! Gives the default user a new password and all permissions, on a stopped node. The other nodes fetch the user table
//! when this node starts.

use sunstar_acl::{DEFAULT_USER, Digest, Edit, Users};
use sunstar_base::UserTable;
use sunstar_resp::has_subcommands;

use crate::config::NodeConfig;
use crate::data_dir::{DataDir, read_users, write_users};

/// The amount by which a password reset raises the user table's version, to supersede changes the node missed.
const USER_TABLE_VERSION_JUMP: u64 = 1 << 32;

/// Resets the default user in the node's stored table.
///
/// # Errors
/// If the node runs, has no table, or its disk fails.
pub fn reset_default_user(
    config: &NodeConfig,
    password: Digest,
) -> Result<(), Box<dyn std::error::Error>> {
    let stored = read_users(&config.data_dir, config.cluster)?;
    let users = Users::decode(stored.version, &stored.bytes).filter(Users::is_stored).ok_or(
        "this node has stored no users: check --data-dir, or use a node that has. If the cluster has no password, \
         just start it with --password-file",
    )?;
    let _lock = DataDir::open_formatted(config)?;
    let rules = format!("reset on ~* &* +@all #{}", password.to_hex().escape_ascii());
    let edit = Edit::Set(DEFAULT_USER.to_vec(), rules.split(' ').map(Vec::from).collect());
    // The zeros stand in for the secret of node-to-node logins. They are unused, as the stored table has one.
    let (bytes, _) = users.apply(&edit, has_subcommands, [0; 32])?;
    let table = UserTable { version: stored.version + USER_TABLE_VERSION_JUMP, bytes };
    Ok(write_users(&config.data_dir, config.cluster, &table)?)
}
