//! Directories as `.tar.zst` files. Log segments are mostly zeros, so they are stored and unpacked sparse.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};
use ruzstd::decoding::StreamingDecoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

/// The smallest hole, in bytes.
const BLOCK: usize = 4096;

/// Unpacks `archive` into `directory`.
pub(crate) fn unpack(archive: &Path, directory: &Path) -> io::Result<()> {
    let mut decoder = StreamingDecoder::new(File::open(archive)?).map_err(io::Error::other)?;
    let mut entries = Vec::new();
    decoder.read_to_end(&mut entries)?;
    if decoder.decoder.get_checksum_from_data() != decoder.decoder.get_calculated_checksum() {
        return Err(io::Error::other("the archive is damaged"));
    }
    tar::Archive::new(entries.as_slice()).unpack(directory)
}

/// Writes the folders called `names` in `directory` into a new `archive`.
pub(crate) fn pack(directory: &Path, names: &[String], archive: &Path) -> io::Result<()> {
    pack_with("zstd", directory, names, archive)
}

/// The program's window of 128 MiB spans the files of all replicas, which are nearly the same. Where it is not
/// installed the archive holds the same, and is several times as large.
fn pack_with(zstd: &str, directory: &Path, names: &[String], archive: &Path) -> io::Result<()> {
    let plain = tempfile::NamedTempFile::new()?;
    let mut builder = tar::Builder::new(plain.as_file());
    builder.mode(tar::HeaderMode::Deterministic);
    for name in names {
        dig_holes(&directory.join(name))?;
        builder.append_dir_all(name, directory.join(name))?;
    }
    builder.finish()?;
    let mut command = Command::new(zstd);
    command.args(["-q", "-19", "--long=27"]).stdin(plain.reopen()?).stdout(File::create(archive)?);
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(io::Error::other(format!("{zstd}: {status}"))),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            println!("{zstd} is not installed, so the archive will be larger");
            fs::write(archive, compress_to_vec(plain.reopen()?, CompressionLevel::Fastest))
        }
        Err(error) => Err(error),
    }
}

/// Frees the blocks of zeros in all files under `path`: an archive leaves out only what is a hole already.
fn dig_holes(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| dig_holes(&entry?.path()));
    }
    let (bytes, file) = (fs::read(path)?, File::options().write(true).open(path)?);
    let is_blank: Vec<bool> = bytes.chunks(BLOCK).map(|block| block == [0; BLOCK]).collect();
    let mut offset = 0;
    for run in is_blank.chunk_by(bool::eq) {
        let length = (run.len() * BLOCK) as u64;
        if run[0] {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&file, flags, offset, length)?;
        }
        offset += length;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_file_comes_back_with_holes_for_its_zeros_and_damage_is_noticed() {
        let place = tempfile::tempdir().unwrap();
        let [from, to, archive] = ["from", "to", "a.tar.zst"].map(|name| place.path().join(name));
        let mut bytes = vec![0; 4 << 20];
        (0..30).for_each(|number| bytes[number * 100_000] = 7);
        fs::create_dir_all(from.join("n1")).unwrap();
        fs::write(from.join("n1/segment"), &bytes).unwrap();
        pack_with("/no/zstd", &from, &["n1".to_owned()], &archive).unwrap();
        unpack(&archive, &to).unwrap();
        assert!(fs::read(to.join("n1/segment")).unwrap() == bytes);
        assert!(fs::metadata(to.join("n1/segment")).unwrap().blocks() * 512 < 1 << 20);

        let mut packed = fs::read(&archive).unwrap();
        *packed.last_mut().unwrap() ^= 1;
        fs::write(&archive, packed).unwrap();
        assert!(unpack(&archive, &to).is_err());
    }
}
