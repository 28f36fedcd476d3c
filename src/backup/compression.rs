//! Format 2: a backup file compressed with Zstandard. Each file names its format, so a format 1 backup can be continued.

use sunstar_base::checksum::crc32c;

use crate::files::{FILE_BYTES_MAX, FileError, MAGIC};

const FORMAT_VERSION: [u8; 4] = 2_u32.to_le_bytes();

/// The Zstandard level. Compression is the largest cost of a backup, and higher levels gain little on keys and values.
/// Levels from 4 on may need an algorithm that `.cargo/config.toml` leaves out of the build.
const ZSTD_LEVEL: i32 = 1;

/// Compresses the contents of a backup file.
pub fn compress_file(part: &[u8]) -> Vec<u8> {
    let mut file = [&MAGIC[..], &FORMAT_VERSION, &compress_frame(part), &[0; 4]].concat();
    let (body, checksum) = file.split_last_chunk_mut().expect("it has room for one");
    *checksum = crc32c(body).to_le_bytes();
    file
}

/// Decompresses a backup file. Returns other formats unchanged, for [`Verifier`](crate::Verifier) to check.
///
/// # Errors
/// If it is damaged.
pub fn decompress_file(file: Vec<u8>) -> Result<Vec<u8>, FileError> {
    let Some((body, checksum)) = file.split_last_chunk() else { return Ok(file) };
    let frame = body.strip_prefix(MAGIC).and_then(|it| it.strip_prefix(&FORMAT_VERSION));
    let Some(frame) = frame else { return Ok(file) };
    if crc32c(body) != u32::from_le_bytes(*checksum) {
        return Err(FileError::BadChecksum);
    }
    decompress_frame(frame)
}

pub(crate) fn compress_frame(part: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(part, ZSTD_LEVEL).expect("any bytes can be compressed")
}

pub(crate) fn decompress_frame(frame: &[u8]) -> Result<Vec<u8>, FileError> {
    let length = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    let length = length.filter(|&it| it <= FILE_BYTES_MAX).and_then(|it| usize::try_from(it).ok());
    zstd::bulk::decompress(frame, length.ok_or(FileError::BadRecord)?).or(Err(FileError::BadRecord))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_shrinks_round_trips_and_detects_flipped_bytes() {
        let part = b"key and value ".repeat(1_000);
        let file = compress_file(&part);
        assert!(file.len() < 100);
        assert_eq!(decompress_file(file.clone()), Ok(part));
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            let read = decompress_file(flipped)
                .and_then(|it| crate::Verifier::default().read(&it).map(drop));
            assert!(read.is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_part_that_would_be_too_long_is_refused_before_it_is_unpacked() {
        let file = compress_file(&vec![0; (16 << 20) + 1]);
        assert_eq!(decompress_file(file), Err(FileError::BadRecord));
    }
}
