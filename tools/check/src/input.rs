//! Opens history files, and detects their format from the first line.

use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read as _};
use std::path::Path;

use sunstar_serial::Header;

/// An open file. It is read only once, so it may be a pipe.
pub(crate) struct Input {
    pub(crate) name: String,
    pub(crate) has_transactions: bool,
    /// The file's contents, including the first line.
    pub(crate) reader: Box<dyn BufRead>,
}

impl Input {
    pub(crate) fn open(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| format!("cannot open {name}: {error}"))?;
        let (mut reader, mut first) = (BufReader::with_capacity(1 << 20, file), Vec::new());
        reader
            .read_until(b'\n', &mut first)
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        let has_transactions = Header::is_transaction_file(&String::from_utf8_lossy(&first));
        Ok(Self { name, has_transactions, reader: Box::new(Cursor::new(first).chain(reader)) })
    }

    /// Refuses a file that is not in the format of the first one.
    pub(crate) fn expect_transactions(self, expected: bool) -> Result<Self, String> {
        if self.has_transactions == expected {
            return Ok(self);
        }
        let (name, kind) = (self.name, if expected { "transactions" } else { "single commands" });
        Err(format!(
            "{name} cannot be joined: the first file is a history of {kind}, and this one does not \
             begin like one: give all files the same header, or check them separately"
        ))
    }
}
