//! Opens a directory: checks that it is this node's and whole, and reads its log. Nothing in it changes before that.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use sunstar_base::NodeId;
use sunstar_wal::{BLOCK, BatchNumber, EndMark, LogError, Recovered, Recovery, SegmentId};

use super::contents::Contents;
use super::directory::{Directory, Listing, damaged, failed, lacks_room, unusable};
use super::end_mark::{self, EndMarkFile};
use super::marker::Marker;
use super::options::Options;
use super::worker::Worker;
use crate::parts::StorageError;

/// A directory that is sound, locked and tidy.
pub(super) struct Found {
    pub directory: Arc<Directory>,
    pub marker: Marker,
    pub end_mark: Option<EndMarkFile>,
    pub contents: Contents,
    pub log: sunstar_wal::Log,
}

pub(super) async fn recover(
    worker: &Worker<()>,
    path: &Path,
    node: NodeId,
    options: Options,
) -> Result<Found, StorageError> {
    let path = path.to_owned();
    let (directory, listing, marker) = worker.run(move |()| claim(&path, node, options)).await?;
    let directory = Arc::new(directory);
    let recovered = read_log(worker, &directory, &marker, &listing.segments).await?;
    let (held, config) = (Arc::clone(&directory), marker.log_config());
    let mark = worker.run(move |()| end_mark::read(&held, config)).await?;
    check_end(&directory, recovered.end(), &mark)?;
    let Recovered { groups, state, .. } = recovered;
    let contents = Contents::recover(groups).map_err(|it| unusable(directory.path(), it))?;
    let held = Arc::clone(&directory);
    let end_mark = worker.run(move |()| EndMarkFile::open(&held, mark)).await?;
    let held = Arc::clone(&directory);
    let marker = worker.run(move |()| tidy(&held, listing, marker)).await?;
    let mut log = sunstar_wal::Log::resume(marker.log_config(), state);
    log.forget_retired();
    Ok(Found { directory, marker, end_mark, contents, log })
}

/// Locks the directory, and reads its marker or makes its first.
fn claim(
    path: &Path,
    node: NodeId,
    options: Options,
) -> Result<(Directory, Listing, Marker), StorageError> {
    let directory = Directory::lock(path, options.lock_timeout)?;
    let listing = directory.list()?;
    if !listing.has_marker {
        check_empty(&directory, &listing)?;
        let marker = Marker::new(node, options.segment_bytes)?;
        directory.prepare();
        marker.store(&directory)?;
        return Ok((directory, listing, marker));
    }
    let marker = Marker::load(&directory)?;
    if marker.node != node {
        let detail = format!(
            "it belongs to node {}, and this host is node {}. Correct the node ID, or give this host its own directory",
            marker.node.0, node.0
        );
        return Err(unusable(directory.path(), detail));
    }
    let is_missing = |segment: &&SegmentId| listing.segments.binary_search(segment).is_err();
    match marker.segments.iter().find(is_missing) {
        Some(&segment) => Err(damaged(&directory.segment(segment), "it is missing")),
        None => Ok((directory, listing, marker)),
    }
}

/// The marker is a directory's first file, so a directory without one must have nothing else.
fn check_empty(directory: &Directory, listing: &Listing) -> Result<(), StorageError> {
    if listing.has_snapshots || listing.has_end_mark || !listing.segments.is_empty() {
        return Err(damaged(&directory.marker(), "it is missing"));
    }
    let cause = match listing.foreign.first() {
        None => return Ok(()),
        Some(_) if listing.foreign.iter().any(|name| name == "superblock") => {
            "it is the data directory of a Sunstar server".to_owned()
        }
        Some(name) => format!("it holds other files, such as {name:?}"),
    };
    Err(unusable(directory.path(), format!("{cause}. Give this host a new or empty directory")))
}

async fn read_log(
    worker: &Worker<()>,
    directory: &Arc<Directory>,
    marker: &Marker,
    segments: &[SegmentId],
) -> Result<Recovered, StorageError> {
    let config = marker.log_config();
    let read = |segment, count| {
        let path = directory.segment(segment);
        worker.run(move |()| read_segment(&path, config.segment_bytes, count))
    };
    let mut recovery = Recovery::new(config);
    let mut ordered = Vec::new();
    // A segment with a batch and no header. If the log lacks something, it is most likely there.
    let mut headless = None;
    for &segment in segments {
        let head = read(segment, 2 * BLOCK as u64).await?;
        let order =
            recovery.inspect_head(segment, &head).map_err(|it| explain(directory, &it, None))?;
        if order.is_none() && head.iter().any(|&byte| byte != 0) {
            headless = Some(segment);
        }
        ordered.push((order, segment));
    }
    ordered.sort_unstable();
    for (_, segment) in ordered {
        let bytes = read(segment, config.segment_bytes).await?;
        recovery.feed(segment, &bytes).map_err(|it| explain(directory, &it, None))?;
    }
    let recovered = recovery.finish().map_err(|it| explain(directory, &it, headless))?;
    if let Some(damage) = recovered.damage.first() {
        let detail = format!("batch {} at offset {} cannot be read", damage.first, damage.offset);
        return Err(damaged(&directory.segment(damage.segment), detail));
    }
    let (end, (closed_at, segment)) = (recovered.end(), marker.closed_at);
    if end < closed_at {
        let detail = format!("the log ends at batch {end}, but was closed at batch {closed_at}");
        return Err(damaged(&directory.segment(segment), detail));
    }
    Ok(recovered)
}

/// Refuses a log that seems whole, but ends before its mark.
fn check_end(directory: &Directory, end: BatchNumber, mark: &EndMark) -> Result<(), StorageError> {
    let (durable, file) = (mark.batch(), EndMark::FILE);
    if end < durable {
        let detail = format!(
            "the log ends at batch {end}, but `{file}` says that batch {durable} was durable"
        );
        return Err(damaged(directory.path(), detail));
    }
    Ok(())
}

/// Reads the first `count` bytes of a segment, which must have `length`.
fn read_segment(path: &Path, length: u64, count: u64) -> Result<Vec<u8>, StorageError> {
    let file = File::open(path).map_err(failed("open", path))?;
    let found = file.metadata().map_err(failed("read", path))?.len();
    if found != length {
        return Err(damaged(path, format!("it has {found} bytes instead of {length}")));
    }
    // The host will rely on what it reads, which a process that was killed may have left in a cache.
    file.sync_data().map_err(failed("sync", path))?;
    let mut bytes = Vec::with_capacity(usize::try_from(count).expect("a segment fits memory"));
    (&file).take(count).read_to_end(&mut bytes).map_err(failed("read", path))?;
    // Each direct write would have to evict cached pages.
    _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(bytes)
}

fn explain(directory: &Directory, error: &LogError, headless: Option<SegmentId>) -> StorageError {
    let (segment, detail) = match (error, headless) {
        (LogError::Missing { .. } | LogError::Corrupt { .. }, Some(segment)) => {
            (segment, "its header is blank".to_owned())
        }
        (LogError::Missing { start }, None) => {
            return damaged(directory.path(), format!("no segment begins with batch {start}"));
        }
        (&LogError::Corrupt { segment, offset, batch, .. }, None) => {
            (segment, format!("batch {batch} at offset {offset} cannot be read"))
        }
        // The marker has the directory's format version, so another one in a segment is damage.
        (&(LogError::DamagedHeader { segment } | LogError::Version { segment, .. }), _) => {
            (segment, "its header is invalid".to_owned())
        }
        (&LogError::Stranger { segment, .. }, _) => {
            (segment, "it comes from another directory".to_owned())
        }
        (
            &(LogError::Length { segment, .. }
            | LogError::Twice { segment, .. }
            | LogError::Nonsense { segment, .. }),
            _,
        ) => (segment, error.to_string()),
    };
    damaged(&directory.segment(segment), detail)
}

/// Finishes or undoes what a crash has interrupted.
fn tidy(
    directory: &Directory,
    listing: Listing,
    mut marker: Marker,
) -> Result<Marker, StorageError> {
    for path in &listing.temporaries {
        directory.remove(path)?;
    }
    // A process that was killed may have renamed a file without making that durable.
    directory.sync()?;
    if marker.segments.len() < listing.segments.len() {
        marker.segments.extend(listing.segments);
        match marker.store(directory) {
            // Each start reads the segments that are not listed, and the marker's next write lists them.
            Err(error) if lacks_room(&error) => tracing::warn!("a segment stays unlisted: {error}"),
            stored => stored?,
        }
    }
    Ok(marker)
}
