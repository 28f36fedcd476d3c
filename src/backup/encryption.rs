//! Format 3: a backup file that is compressed, and then sealed with AES-256-GCM.
//!
//! Each file has a key of its own, derived from a random salt, so the nonce is constant. The part's number cannot
//! serve as a nonce: a backup that is resumed, or copied and continued twice, has different parts of one number.
//!
//! The checksum covers the sealed bytes and is tested first, so that a flipped bit never looks like a matter of keys.

use ring::aead::{Aad, NONCE_LEN, Nonce};
use sunstar_base::ClusterId;
use sunstar_base::checksum::crc32c;

use crate::compression::{compress_frame, decompress_file, decompress_frame};
use crate::files::{BackupIds, Envelope, FileError, MAGIC, POSITION_FIELDS};
use crate::keys::{BackupKey, KeyId};

const FORMAT_VERSION: u32 = 3;

const HEADER_BYTES: usize = 76;

/// The length of the authentication tag and the checksum.
const TRAILER_BYTES: usize = 20;

/// The keys with which a backup is written and read. The default has none, and reads only plain files.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    keys: Vec<BackupKey>,
    /// Whether plain files are read although there are keys. Anybody who can write to the store can make such files.
    allows_plain: bool,
}

/// Why a file does not go with the keys at hand. This says nothing about whether the backup is intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The file needs this key, and there are no keys.
    #[error("is encrypted with key {0}, and no key was given")]
    Missing(KeyId),
    /// The file needs this key, and there are only others.
    #[error("is encrypted with key {0}, which is not in the key file")]
    Wrong(KeyId),
    /// The file is plain, and there are keys.
    #[error("is not encrypted, although a key was given")]
    Plain,
}

/// What an encrypted file tells without its key. Only [`Keyring::unpack`] authenticates it.
#[derive(Clone, Copy, Debug)]
pub struct EncryptedHeader {
    /// The backup and its cluster.
    pub backup_ids: BackupIds,
    /// The key that decrypts the file.
    pub key_id: KeyId,
    number: u64,
    salt: [u8; 32],
}

/// Compresses and encrypts a part. `salt` must come from the system's random generator, anew for each call.
///
/// # Panics
/// If `part` lacks its header.
pub fn encrypt_file(part: &[u8], key: &BackupKey, salt: [u8; 32]) -> Vec<u8> {
    let (frame, format) = (compress_frame(part), FORMAT_VERSION.to_le_bytes());
    let mut file = Vec::with_capacity(HEADER_BYTES + frame.len() + TRAILER_BYTES);
    for field in [&MAGIC[..], &format, &part[POSITION_FIELDS], &key.id().0, &salt, &frame] {
        file.extend_from_slice(field);
    }
    assert_eq!(file.len(), HEADER_BYTES + frame.len());
    let (header, body) = file.split_at_mut(HEADER_BYTES);
    let tag = key.part_cipher(&salt).seal_in_place_separate_tag(nonce(), Aad::from(header), body);
    file.extend(tag.expect("a part is far below the cipher's limit").as_ref());
    file.extend(crc32c(&file).to_le_bytes());
    file
}

impl Keyring {
    /// Creates a keyring in which the first key encrypts, and all keys decrypt.
    pub const fn new(keys: Vec<BackupKey>, allows_plain: bool) -> Self {
        Self { keys, allows_plain }
    }

    /// Returns the key for new files, or `None` if they are to be plain.
    pub fn encryption_key(&self) -> Option<&BackupKey> {
        self.keys.first()
    }

    /// Returns the IDs of the keys, in order.
    pub fn key_ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().map(BackupKey::id)
    }

    /// Decrypts and decompresses the file with this number. A [`Verifier`](crate::Verifier) checks the result.
    ///
    /// # Errors
    /// [`FileError::Key`] if the keys do not go with the file. Any other error is about the file itself.
    pub fn unpack(&self, number: u64, mut file: Vec<u8>) -> Result<UnpackedFile, FileError> {
        let Some(header) = EncryptedHeader::parse(&file)? else {
            if self.keys.is_empty() || self.allows_plain {
                return Ok(UnpackedFile { part: decompress_file(file)?, key_id: None });
            }
            return Err(match Envelope::verify(&file)?.format {
                1 | 2 => KeyError::Plain.into(),
                format => FileError::UnknownFormat(format),
            });
        };
        let cipher = self.find(header.key_id)?.part_cipher(&header.salt);
        file.truncate(file.len() - size_of::<u32>());
        let (clear, sealed) = file.split_at_mut(HEADER_BYTES);
        let frame = cipher.open_in_place(nonce(), Aad::from(clear), sealed);
        let frame = frame.or(Err(FileError::NotAuthentic))?;
        if header.number != number {
            return Err(FileError::OutOfSequence);
        }
        Ok(UnpackedFile { part: decompress_frame(frame)?, key_id: Some(header.key_id) })
    }

    fn find(&self, id: KeyId) -> Result<&BackupKey, KeyError> {
        let error = if self.keys.is_empty() { KeyError::Missing(id) } else { KeyError::Wrong(id) };
        self.keys.iter().find(|key| key.id() == id).ok_or(error)
    }
}

/// A backup file after decryption and decompression.
#[derive(Debug, PartialEq, Eq)]
pub struct UnpackedFile {
    /// The content, in format 1.
    pub part: Vec<u8>,
    /// The key that sealed the file, or `None` if it was plain.
    pub key_id: Option<KeyId>,
}

impl EncryptedHeader {
    /// Returns the header of an encrypted file, or `None` for any other file.
    ///
    /// # Errors
    /// If the file is encrypted and damaged.
    pub fn parse(file: &[u8]) -> Result<Option<Self>, FileError> {
        let format = file.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk);
        if format != Some(&FORMAT_VERSION.to_le_bytes()) {
            return Ok(None);
        }
        let mut fields = Envelope::verify(file)?.fields;
        let backup_ids = BackupIds { backup_id: fields.u64()?, cluster: ClusterId(fields.u64()?) };
        let (number, key_id) = (fields.u64()?, KeyId(fields.u64()?.to_le_bytes()));
        let salt = *fields.0.first_chunk().ok_or(FileError::BadRecord)?;
        Ok(Some(Self { backup_ids, key_id, number, salt }))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use sunstar_base::hex_dump;

    use super::*;
    use crate::tests::backup_files;
    use crate::{Verifier, compress_file};

    const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    fn keyring(text: &str) -> Keyring {
        Keyring::new(BackupKey::parse_file(text.as_bytes()).unwrap(), false)
    }

    fn encrypt(part: &[u8], salt: u8) -> Vec<u8> {
        encrypt_file(part, &keyring(KEY).keys[0], [salt; 32])
    }

    fn with_checksum(body: &[u8]) -> Vec<u8> {
        [body, &crc32c(body).to_le_bytes()].concat()
    }

    #[test]
    fn the_encrypted_format_is_the_documented_one() {
        let [part, _] = backup_files(0xb1);
        let file = encrypt(&part, 0x5a);
        expect_test::expect_file!["../../schema/backup-encrypted.hex"]
            .assert_eq(&hex_dump::of(&file));
        assert_eq!(keyring(KEY).unpack(0, file).unwrap().part, part);
        assert_eq!(format!("{:?}", keyring(KEY).keys), "[BackupKey(0d7b29c4c8181155)]");
    }

    #[test]
    fn nothing_after_the_key_id_repeats_the_part_or_another_encryption_of_it() {
        let [part, _] = backup_files(1);
        let known = [compress_file(&part), encrypt(&part, 2), part.clone()].concat();
        for bytes in encrypt(&part, 1)[44..].windows(4) {
            assert!(!known.windows(4).any(|it| it == bytes), "{bytes:?}");
        }
    }

    #[test]
    fn a_missing_key_a_wrong_key_and_a_plain_file_are_told_apart() {
        let ([part, _], other, id) = (backup_files(1), "ab".repeat(32), keyring(KEY).keys[0].id());
        let unpack = |keys: Keyring| keys.unpack(0, encrypt(&part, 1)).map(|it| it.key_id);
        assert_eq!(unpack(Keyring::default()), Err(KeyError::Missing(id).into()));
        assert_eq!(unpack(keyring(&other)), Err(KeyError::Wrong(id).into()));
        assert_eq!(unpack(keyring(&format!("{other}\n{KEY}"))), Ok(Some(id)));
        for plain in [compress_file(&part), part.clone()] {
            assert_eq!(keyring(KEY).unpack(0, plain.clone()), Err(KeyError::Plain.into()));
            let lenient = Keyring { allows_plain: true, ..keyring(KEY) };
            assert_eq!(lenient.unpack(0, plain).unwrap().part, part);
        }
    }

    #[test]
    fn every_changed_bit_is_damage_and_no_new_checksum_hides_it() {
        let (file, keys) = (encrypt(&backup_files(1)[0], 1), keyring(KEY));
        for bit in 0..8 * file.len() {
            let (at, mut changed) = (bit / 8, file.clone());
            changed[at] ^= 1 << (bit % 8);
            let forged = keys.unpack(0, with_checksum(&changed[..file.len() - 4]));
            let damage = if at < 8 { FileError::BadMagic } else { FileError::BadChecksum };
            assert_eq!(keys.unpack(0, changed), Err(damage), "bit {bit}");
            match at {
                _ if at >= file.len() - 4 => continue,
                0..12 | 36..44 => assert!(forged.is_err(), "bit {bit}"),
                _ => assert_eq!(forged, Err(FileError::NotAuthentic), "bit {bit}"),
            }
            assert!(keys.unpack(0, with_checksum(&file[..at])).is_err(), "truncated at {at}");
        }
    }

    #[test]
    fn an_authentic_part_is_refused_in_another_place() {
        let ([first, second], keys) = (backup_files(1).map(|it| encrypt(&it, 1)), keyring(KEY));
        assert_eq!(keys.unpack(0, second), Err(FileError::OutOfSequence));
        let mut chain = Verifier::default();
        chain.read(&keys.unpack(0, first).unwrap().part).unwrap();
        let foreign = keys.unpack(1, encrypt(&backup_files(2)[1], 2)).unwrap();
        assert_eq!(chain.read(&foreign.part).err(), Some(FileError::OutOfSequence));
    }
}
