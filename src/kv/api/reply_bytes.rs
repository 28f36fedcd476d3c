//! The bytes of a reply that a session caches for retries.

use std::ops::Deref;
use std::rc::Rc;

const INLINE_BYTES_MAX: usize = 22;

/// Bytes that are cheap to clone. Most writes reply with a number, which needs no allocation here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyBytes(Storage);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Storage {
    Inline(u8, [u8; INLINE_BYTES_MAX]),
    Shared(Rc<[u8]>),
}

impl From<&[u8]> for ReplyBytes {
    #[inline]
    fn from(reply: &[u8]) -> Self {
        let mut bytes = [0; INLINE_BYTES_MAX];
        match (u8::try_from(reply.len()), bytes.get_mut(..reply.len())) {
            (Ok(length), Some(used)) => {
                used.copy_from_slice(reply);
                Self(Storage::Inline(length, bytes))
            }
            _ => Self(Storage::Shared(reply.into())),
        }
    }
}

impl Deref for ReplyBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Storage::Shared(bytes) => bytes,
        }
    }
}
