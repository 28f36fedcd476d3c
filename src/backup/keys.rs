//! The keys that encrypt backups, and the text of a key file. A key's bytes never leave this module.

use std::fmt::{self, Debug, Display};

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use ring::aead::{AES_256_GCM, LessSafeKey};
use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};

/// A secret of 256 bits. Its `Debug` output is its ID.
#[derive(Clone)]
pub struct BackupKey([u8; 32]);

/// The public name of a key, by which a reader tells a wrong key from damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub(crate) [u8; 8]);

/// Why a key file is rejected. No variant quotes the file, because a malformed line may be most of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFileError {
    /// The file has only blank lines and comments.
    #[error("it holds no key")]
    Empty,
    /// The line with this number, from 1, is malformed.
    #[error("line {0} is not a key of 32 bytes in hexadecimal or base64")]
    BadLine(usize),
}

impl BackupKey {
    /// Returns the keys of a key file, in order. There is at least one.
    ///
    /// # Errors
    /// If there is none, or any line is malformed. Skipping that line could make a retired key the one that encrypts.
    pub fn parse_file(file: &[u8]) -> Result<Vec<Self>, KeyFileError> {
        let mut keys = Vec::new();
        for (line, number) in decode_text(file).replace("\r\n", "\n").split(['\r', '\n']).zip(1..) {
            let line = line.split_once('#').map_or(line, |(key, _)| key);
            // Files that were concatenated have byte order marks on later lines too.
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() {
                keys.push(Self::parse(line).ok_or(KeyFileError::BadLine(number))?);
            }
        }
        if keys.is_empty() { Err(KeyFileError::Empty) } else { Ok(keys) }
    }

    fn parse(text: &str) -> Option<Self> {
        // Hexadecimal digits are also valid base64, as which a truncated key must not pass.
        let bytes = if text.bytes().all(|it| it.is_ascii_hexdigit()) {
            base16ct::mixed::decode(text, &mut [0; 32]).ok()?.to_vec()
        } else {
            let text = text.trim_end_matches('=');
            let standard = BASE64_STANDARD_NO_PAD.decode(text);
            standard.or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text)).ok()?
        };
        bytes.try_into().ok().map(Self)
    }

    /// Returns the key's public name.
    #[expect(clippy::missing_panics_doc, reason = "the lengths are constant")]
    pub fn id(&self) -> KeyId {
        let hash = digest(&SHA256, &[&b"sunstar backup key id"[..], &self.0].concat());
        KeyId(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// Derives the cipher of the one part that has this salt.
    pub(crate) fn part_cipher(&self, salt: &[u8]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let expanded = extracted.expand(&[b"sunstar backup part"], &AES_256_GCM);
        LessSafeKey::new(expanded.expect("HKDF yields 32 bytes").into())
    }
}

impl Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupKey({})", self.id())
    }
}

impl Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// Decodes UTF-8, or the UTF-16 that Windows' shell writes. Invalid characters do no harm in a comment.
fn decode_text(file: &[u8]) -> String {
    let unit = match file {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(file).into_owned(),
    };
    String::from_utf16_lossy(&file.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(file: impl AsRef<[u8]>) -> Result<Vec<[u8; 32]>, KeyFileError> {
        Ok(BackupKey::parse_file(file.as_ref())?.iter().map(|it| it.0).collect())
    }

    #[test]
    fn key_files_are_understood_as_people_save_them() {
        let (hex, base64) = ("fb".repeat(32), "+/v7".repeat(10) + "+/s=");
        let url_safe = "-_v7".repeat(10) + "-_s";
        let (old, both) = ("01".repeat(32), Ok(vec![[0xfb; 32], [1; 32]]));
        for new in [&hex, &hex.to_uppercase(), &base64, &url_safe] {
            assert_eq!(parse(new), Ok(vec![[0xfb; 32]]));
            for end in ["\n", "\r\n", "\r"] {
                let text = format!("\u{feff}# März{end}{end} \t{new} # new{end}\u{feff}{old}{end}");
                assert_eq!(parse(&text), both);
                for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                    assert_eq!(parse(text.encode_utf16().flat_map(unit).collect::<Vec<_>>()), both);
                }
            }
        }
        assert_eq!(parse([b"# M\xe4rz\n", old.as_bytes()].concat()), Ok(vec![[1; 32]]));
    }

    #[test]
    fn a_line_that_is_no_key_is_named_and_never_skipped() {
        assert_eq!(parse("\n# to do\n"), Err(KeyFileError::Empty));
        assert_eq!(parse([0x9c; 32]), Err(KeyFileError::BadLine(1)));
        let wrong_lengths = [32, 43, 62, 63, 65, 128].map(|digits| "0".repeat(digits));
        for line in wrong_lengths.into_iter().chain(["a passphrase".to_owned()]) {
            let text = format!("\r\n{line}\r\n{}", "01".repeat(32));
            assert_eq!(parse(text), Err(KeyFileError::BadLine(2)), "{line}");
        }
    }
}
