//! Format 2: a part, compressed by Zstandard. Each file says which it is, so a backup of format 1 can be continued.

use sunstar_base::checksum::crc32c;

use crate::chain::{Damage, MAGIC, PART_BYTES_MAX};

const FORMAT: [u8; 4] = 2_u32.to_le_bytes();

/// One thread keeps up with several nodes at the default rate. From level 4 on, Zstandard may want a strategy that
/// `.cargo/config.toml` leaves out of the build.
const LEVEL: i32 = 3;

/// The file that holds a part.
///
/// # Panics
/// If there is no memory.
pub fn pack(part: &[u8]) -> Vec<u8> {
    let frame = zstd::bulk::compress(part, LEVEL).expect("any bytes can be compressed");
    let mut file = [&MAGIC[..], &FORMAT, &frame].concat();
    file.extend(crc32c(&file).to_le_bytes());
    file
}

/// The part in a file. Any file of another format is given back, for [`Chain`](crate::Chain) to judge.
///
/// # Errors
/// If it is damaged.
pub fn unpack(file: Vec<u8>) -> Result<Vec<u8>, Damage> {
    let Some((body, checksum)) = file.split_last_chunk() else { return Ok(file) };
    let Some(frame) = body.strip_prefix(MAGIC).and_then(|it| it.strip_prefix(&FORMAT)) else {
        return Ok(file);
    };
    if crc32c(body) != u32::from_le_bytes(*checksum) {
        return Err(Damage::Checksum);
    }
    let length = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    let length = length.filter(|&it| it <= PART_BYTES_MAX).and_then(|it| usize::try_from(it).ok());
    zstd::bulk::decompress(frame, length.ok_or(Damage::Record)?).or(Err(Damage::Record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_shrinks_and_comes_back_and_no_flipped_byte_gives_another() {
        let part = b"key and value ".repeat(1_000);
        let file = pack(&part);
        assert!(file.len() < 100);
        assert_eq!(unpack(file.clone()), Ok(part));
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            let read = unpack(flipped).and_then(|it| crate::Chain::default().read(&it).map(drop));
            assert!(read.is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_part_that_would_be_too_long_is_refused_before_it_is_unpacked() {
        assert_eq!(unpack(pack(&vec![0; (16 << 20) + 1])), Err(Damage::Record));
    }
}
