//! Writes a group's state to a caller's stream, and reads it from one. The caller's thread or task does that I/O.

use std::future::poll_fn;
use std::io::{self, Read, Write};

use futures_channel::mpsc;
use futures_lite::future::block_on;
use futures_lite::io::AssertAsync;
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, StreamExt};
use sunstar_base::checksum::crc32c_append;

use super::handle::{Handle, HostHandle};
use crate::api::config::{Bootstrap, GroupConfig};
use crate::api::error::{ConfigError, Error};
use crate::api::machine::Replicated;
use crate::parts::{CHUNK_BYTES_MAX, FRAME_BYTES_MAX, StorageError};
use crate::protocol::calls::{ExportRequest, GroupRequest, Request};
use crate::protocol::export::{ExportPreamble, ImportRequest};

const MAGIC: &[u8; 8] = b"SUNSREXP";
const VERSION: u32 = 1;

/// Selects which state an export contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExportMode {
    /// Exports an up-to-date state, with every command acknowledged so far, as for a backup. Requires a quorum.
    Current,
    /// Exports everything that this member has stored, for a group that has lost its majority. It may lack acknowledged
    /// commands, and have others that were never committed. Take the survivor with the highest
    /// [`Status::recency`](crate::Status::recency).
    Salvage,
}

impl<M: Replicated> Handle<M> {
    /// Writes the state to `out`, for [`HostHandle::import`], while commands go on. It blocks this thread, which must not
    /// be the host's. It flushes `out`; syncing a file is up to you.
    ///
    /// # Errors
    /// If `out` or the snapshot fails, the server stops, or the mode needs a majority that does not answer.
    pub fn export(&self, mode: ExportMode, out: impl Write) -> Result<(), Error> {
        block_on(self.export_async(mode, AssertAsync::new(out)))
    }

    /// As [`export`](Self::export), on any runtime and any thread.
    ///
    /// # Errors
    /// As for [`export`](Self::export).
    pub async fn export_async(
        &self,
        mode: ExportMode,
        mut out: impl AsyncWrite + Unpin,
    ) -> Result<(), Error> {
        let includes_unapplied = mode == ExportMode::Salvage;
        if !includes_unapplied {
            self.read_barrier().await?;
        }
        let (chunk_sender, mut taken) = mpsc::channel(1);
        let exported = self.call(move |on_done| {
            let request = ExportRequest { includes_unapplied, chunk_sender, on_done };
            GroupRequest::Export(request)
        });
        let writing = async {
            out.write_all(&[&MAGIC[..], &VERSION.to_le_bytes()].concat()).await?;
            let mut checksum = 0;
            while let Some(part) = taken.next().await {
                let length = u32::try_from(part.len()).expect("a part is smaller than a frame");
                let length = length.to_le_bytes();
                checksum = crc32c_append(crc32c_append(checksum, &length), &part);
                out.write_all(&[length, checksum.to_le_bytes()].concat()).await?;
                out.write_all(&part).await?;
            }
            out.flush().await
        };
        writing.await.map_err(|error| StorageError::io("write the export", error))?;
        exported.await
    }
}

impl HostHandle {
    /// Stores an export as the first state of a new group. Call it on one of the founders, before that host starts the
    /// group. Then start the group on all of them with the same `config`. It takes calls once they have their copies.
    ///
    /// It blocks this thread, which must not be the host's.
    ///
    /// # Errors
    /// If `config` does not name this host as a founder, the host has data of the group, or `input` is no whole export.
    pub fn import(&self, config: GroupConfig, input: impl Read) -> Result<(), Error> {
        block_on(self.import_async(config, AssertAsync::new(input)))
    }

    /// As [`import`](Self::import), on any runtime and any thread.
    ///
    /// # Errors
    /// As for [`import`](Self::import).
    pub async fn import_async(
        &self,
        config: GroupConfig,
        input: impl AsyncRead + Unpin,
    ) -> Result<(), Error> {
        config.check()?;
        let GroupConfig { group, bootstrap: Bootstrap::Create(initial_config) } = config else {
            let setting = "the configuration of an import";
            let rule = "one with founders, not contacts";
            return Err(ConfigError::Setting { setting, rule }.into());
        };
        let mut parts = ExportReader { input, running_checksum: 0 };
        let (preamble, (mut sender, chunks)) = (parts.read_preamble().await?, mpsc::channel(1));
        let import = Box::new(ImportRequest { group, initial_config, preamble, chunks });
        let imported = self.request(|done| Request::ImportGroup(import, done));
        let sending = async move {
            // If the host stops accepting chunks, its response carries the reason.
            while poll_fn(|context| sender.poll_ready(context)).await.is_ok() {
                let chunk = parts.read_chunk(CHUNK_BYTES_MAX).await?;
                if chunk.is_empty() | sender.start_send(chunk).is_err() {
                    break;
                }
            }
            Ok(())
        };
        let sent: Result<(), Error> = sending.await;
        sent.and(imported.await)
    }
}

struct ExportReader<R> {
    input: R,
    /// The CRC32C of all parts read so far, which also reveals a part that is missing or out of order.
    running_checksum: u32,
}

impl<R: AsyncRead + Unpin> ExportReader<R> {
    async fn read_preamble(&mut self) -> Result<ExportPreamble, StorageError> {
        if self.read_bytes(MAGIC.len()).await? != MAGIC {
            return Err(invalid_export_error("it does not begin as an export does"));
        }
        let version = self.read_u32().await?;
        if version != VERSION {
            let detail =
                format!("it has format version {version}, and this program reads {VERSION}");
            return Err(invalid_export_error(detail));
        }
        let head = self.read_chunk(CHUNK_BYTES_MAX).await?;
        let (mut preamble, count) =
            ExportPreamble::decode_header(&head).map_err(invalid_export_error)?;
        for _ in 0..count {
            let entry = self.read_chunk(FRAME_BYTES_MAX).await?;
            preamble.push_entry(&entry).map_err(invalid_export_error)?;
        }
        Ok(preamble)
    }

    async fn read_chunk(&mut self, bytes_max: usize) -> Result<Vec<u8>, StorageError> {
        let (length, checksum) = (self.read_u32().await?, self.read_u32().await?);
        if length as usize > bytes_max {
            return Err(invalid_export_error("a part is too long"));
        }
        let part = self.read_bytes(length as usize).await?;
        self.running_checksum =
            crc32c_append(crc32c_append(self.running_checksum, &length.to_le_bytes()), &part);
        let is_intact = checksum == self.running_checksum;
        if is_intact { Ok(part) } else { Err(invalid_export_error("a checksum is wrong")) }
    }

    async fn read_u32(&mut self) -> Result<u32, StorageError> {
        Ok(u32::from_le_bytes(self.read_bytes(4).await?.try_into().expect("four were read")))
    }

    async fn read_bytes(&mut self, count: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; count];
        match self.input.read_exact(&mut bytes).await {
            Ok(()) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(invalid_export_error("it ends early"))
            }
            Err(error) => Err(StorageError::io("read the export", error)),
        }
    }
}

fn invalid_export_error(reason: impl std::fmt::Display) -> StorageError {
    let detail = format!("{reason}. Take another copy, or export again");
    StorageError::Unusable { what: "the export".to_owned(), detail }
}
