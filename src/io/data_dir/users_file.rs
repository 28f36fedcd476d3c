//! `<data>/users`: the newest table of users, with the same file framing as the shard map (`schema/users.md`).

use std::fs;
use std::path::Path;

use sunstar_acl::Users;
use sunstar_base::{ClusterId, UserTable};
use sunstar_wal::ShardMapFile;

use super::error::DataDirError;
use super::files::{read_if_exists, replace_file};

const FILE_NAME: &str = "users";

pub(crate) fn read_users(data_dir: &Path, cluster: ClusterId) -> Result<UserTable, DataDirError> {
    let path = data_dir.join(FILE_NAME);
    let Some(bytes) = read_if_exists(&path, fs::read)? else { return Ok(UserTable::default()) };
    let cause = match ShardMapFile::decode(&bytes) {
        Err(error) => error.to_string(),
        Ok(file) if file.cluster != cluster => "they belong to another cluster".to_owned(),
        Ok(file) if Users::decode(file.epoch, &file.map).is_none() => {
            "their format is unknown".to_owned()
        }
        Ok(file) => return Ok(UserTable { version: file.epoch, bytes: file.map }),
    };
    Err(DataDirError::InvalidUserTable { path, cause })
}

/// Returns whether the directory holds users that keep strangers from administering the cluster.
pub fn stores_closed_users(data_dir: &Path) -> bool {
    let file =
        fs::read(data_dir.join(FILE_NAME)).ok().and_then(|it| ShardMapFile::decode(&it).ok());
    file.and_then(|it| Users::decode(it.epoch, &it.map)).is_some_and(|it| !it.is_open())
}

pub(crate) fn write_users(
    data_dir: &Path,
    cluster: ClusterId,
    table: &UserTable,
) -> Result<(), DataDirError> {
    let file = ShardMapFile { cluster, epoch: table.version, map: table.bytes.clone() };
    replace_file(data_dir, FILE_NAME, &file.encode())
}
