//! Reads little-endian fields from bytes that nobody vouches for.

/// The bytes end before the field does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CutShort;

/// Bytes still to be read.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// The next `length` bytes.
    ///
    /// # Errors
    /// If too few bytes are left.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], CutShort> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(CutShort)?;
        self.0 = rest;
        Ok(taken)
    }

    /// The next `N` bytes.
    ///
    /// # Errors
    /// If too few bytes are left.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], CutShort> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(CutShort)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// The next eight bytes as a number.
    ///
    /// # Errors
    /// If too few bytes are left.
    #[inline]
    pub fn word(&mut self) -> Result<u64, CutShort> {
        self.array().map(u64::from_le_bytes)
    }
}
