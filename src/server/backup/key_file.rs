//! Reads key files, and explains what to do when the keys do not go with a backup.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use sunstar_backup::{BackupKey, KeyError};
use sunstar_cli::failure::Failure;

use super::store::Store;

/// Enough for thousands of keys. The limit stops the read of a device or a large file that was named by mistake.
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a node's key file.
///
/// # Errors
/// If it is malformed, unreadable, or not a regular file. The message shows nothing of a key.
pub fn read_node_key_file(path: &Path) -> Result<Vec<BackupKey>, Failure> {
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return Err(Failure::usage(format!(
            "the key file {} is not a regular file; name one, because a node reads it for each backup",
            path.display()
        )));
    }
    read_key_file(path)
}

/// Reads a key file. It may be a pipe, so a command calls this only once.
pub(super) fn read_key_file(path: &Path) -> Result<Vec<BackupKey>, Failure> {
    let (name, mut text) = (path.display(), Vec::new());
    let read =
        File::open(path).and_then(|it| it.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut text));
    let cause = match read {
        // The path is not repeated, because it may be a key that was given in place of its file.
        Err(error) => {
            return Err(Failure::usage(format!(
                "cannot read the key file for backups: {error}; give the path of a file that this user can read"
            )));
        }
        Ok(length) if length as u64 > KEY_FILE_BYTES_MAX => "it is larger than 1 MiB".to_owned(),
        Ok(_) => match BackupKey::parse_file(&text) {
            Ok(keys) => return Ok(keys),
            Err(error) => error.to_string(),
        },
    };
    Err(Failure::usage(format!(
        "{name} is not a key file: {cause}; write one key on each line, as `openssl rand -hex 32` prints it"
    )))
}

/// Returns the failure for part `number`. It never suggests an earlier cut or backup, since this one may be intact.
pub(super) fn key_failure(store: &Store, number: u64, error: KeyError) -> Failure {
    let remedy = match error {
        KeyError::Missing(_) => {
            "name the key file with --key-file, or on a node with --backup-key-file".to_owned()
        }
        KeyError::Wrong(_) => {
            let ids: Vec<_> = store.keyring.key_ids().map(|it| it.to_string()).collect();
            format!("add that key as a line of the file, which has only {}", ids.join(", "))
        }
        KeyError::Plain => {
            "if the backup was taken with a key, this part was replaced. If not, read it with \
                            --allow-plain, and take encrypted backups to a new location"
                .to_owned()
        }
    };
    Failure::general(format!("{} {error}; {remedy}", store.file_path(number)))
}
