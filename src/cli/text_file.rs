//! Reads a small text file that a user has named, and that may therefore be a wrong one of any size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size limit, hundreds of times that of a configuration with every setting and its comment.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads the whole file, which may be a pipe.
///
/// # Errors
/// If it cannot be read, is too large, or is not UTF-8.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let cause = format!("it has more than {} MiB, so it is a wrong file", FILE_BYTES_MAX >> 20);
        return Err(io::Error::other(cause));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::other("it is not text in UTF-8"))
}
