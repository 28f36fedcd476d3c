//! CRC32C, the checksum of frames, log batches and snapshots.
//!
//! Source: RFC 3720, appendix B.4 (Castagnoli polynomial).

/// The CRC32C of `bytes`.
#[inline]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes)
}

/// Extends the checksum `crc` with `bytes`.
#[inline]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc, bytes)
}
