//! Reads little-endian fields from untrusted bytes.

/// The error for input that ends in the middle of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnexpectedEnd;

/// A cursor over the remaining input bytes.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// The next `length` bytes.
    ///
    /// # Errors
    /// If too few bytes are left.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], UnexpectedEnd> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(UnexpectedEnd)?;
        self.0 = rest;
        Ok(taken)
    }

    /// The next `N` bytes.
    ///
    /// # Errors
    /// If too few bytes are left.
    pub fn take_array<const N: usize>(&mut self) -> Result<[u8; N], UnexpectedEnd> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(UnexpectedEnd)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// The next eight bytes as a number.
    ///
    /// # Errors
    /// If too few bytes are left.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, UnexpectedEnd> {
        self.take_array().map(u64::from_le_bytes)
    }
}
