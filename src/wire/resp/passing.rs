//! Commands that are too large to be carried out: their bytes are read and thrown away, so that whoever sent
//! one gets an answer, and the next command is found.

use sunstar_base::decimal;

use super::request::{ARGUMENT_PASSED_MAX, ProtocolError};

/// Bytes of the line that says how long an argument is, at most: any number fits.
const HEADER_MAX: usize = 32;

/// What is still to come of such a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passing {
    /// Arguments that have not begun.
    pub(super) arguments: usize,
    /// Bytes of the one that has, with the end of its line.
    pub(super) left: usize,
    /// What is there of the line that begins the next.
    header: Vec<u8>,
}

impl Passing {
    pub(super) const fn new(arguments: usize, left: usize) -> Self {
        Self { arguments, left, header: Vec::new() }
    }

    /// Passes over what of `bytes` belongs to the command: how many bytes these were, and whether they were the
    /// last. If not, more are to be given.
    ///
    /// # Errors
    /// If they are no command. The connection cannot be read any further.
    pub fn step(&mut self, bytes: &[u8]) -> Result<(usize, bool), ProtocolError> {
        let mut taken = 0;
        loop {
            let some = self.left.min(bytes.len() - taken);
            self.left -= some;
            taken += some;
            if self.left > 0 {
                return Ok((taken, false));
            }
            if self.arguments == 0 {
                return Ok((taken, true));
            }
            let Some(&byte) = bytes.get(taken) else { return Ok((taken, false)) };
            taken += 1;
            self.header.push(byte);
            if byte == b'\n' {
                self.left = self.length()? + 2;
                self.arguments -= 1;
                self.header.clear();
            } else if self.header.len() > HEADER_MAX {
                return Err(ProtocolError::BigLength);
            }
        }
    }

    fn length(&self) -> Result<usize, ProtocolError> {
        let line = self.header.strip_suffix(b"\r\n").ok_or(ProtocolError::Length)?;
        let (&first, number) = line.split_first().ok_or(ProtocolError::Length)?;
        if first != b'$' {
            return Err(ProtocolError::NoBulk(first));
        }
        match decimal::read(number).map(usize::try_from) {
            Some(Ok(length)) if length <= ARGUMENT_PASSED_MAX => Ok(length),
            _ => Err(ProtocolError::Length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_however_the_bytes_come() {
        let command = b"xxxxx\r\n$3\r\na\r\n\r\n$0\r\n\r\n";
        for size in 1..=command.len() {
            let mut passing = Passing::new(2, 7);
            let mut passed = 0;
            let mut pieces = command.chunks(size).peekable();
            while let Some(piece) = pieces.next() {
                let is_last = pieces.peek().is_none();
                assert_eq!(passing.step(piece), Ok((piece.len(), is_last)), "{size}");
                passed += piece.len();
            }
            assert_eq!(passed, command.len());
        }
        let mut passing = Passing::new(0, 3);
        assert_eq!(passing.step(b"x\r\n*1\r\n"), Ok((3, true)), "what follows stays");
    }

    #[test]
    fn what_is_no_argument_ends_it() {
        for (bytes, error) in [
            (&b":1\r\n"[..], ProtocolError::NoBulk(b':')),
            (b"$-1\r\n", ProtocolError::Length),
            (b"$x\r\n", ProtocolError::Length),
            (b"$99999999999\r\n", ProtocolError::Length),
            (b"$000000000000000000000000000000000000", ProtocolError::BigLength),
        ] {
            assert_eq!(Passing::new(1, 0).step(bytes), Err(error));
        }
    }
}
