//! Serializes command outputs, so that snapshots can store the outputs that sessions cache.

/// An output that a session can keep. The bytes must be the same on every member, and your later versions must read them.
pub trait SessionOutput: Sized {
    /// Returns the output as bytes.
    fn encode(&self) -> Vec<u8>;

    /// Decodes an output from the bytes that [`encode`](Self::encode) returned.
    fn decode(bytes: &[u8]) -> Option<Self>;
}

/// Implements `SessionOutput` for integer types, each encoded with a platform-independent width.
macro_rules! integers {
    ($($integer:ty as $stored:ty),*) => {$(
        impl SessionOutput for $integer {
            fn encode(&self) -> Vec<u8> {
                <$stored>::try_from(*self).expect("it is no larger").to_le_bytes().to_vec()
            }

            fn decode(bytes: &[u8]) -> Option<Self> {
                <$stored>::from_le_bytes(bytes.try_into().ok()?).try_into().ok()
            }
        }
    )*};
}

integers!(u32 as u32, i32 as i32, u64 as u64, i64 as i64, usize as u64);

impl SessionOutput for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

impl SessionOutput for bool {
    fn encode(&self) -> Vec<u8> {
        vec![(*self).into()]
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Option::<()>::decode(bytes).map(|it| it.is_some())
    }
}

impl SessionOutput for Vec<u8> {
    fn encode(&self) -> Vec<u8> {
        self.clone()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Some(bytes.to_vec())
    }
}

impl SessionOutput for String {
    fn encode(&self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Self::from_utf8(bytes.to_vec()).ok()
    }
}

impl<T: SessionOutput> SessionOutput for Option<T> {
    fn encode(&self) -> Vec<u8> {
        self.as_ref().map_or_else(|| vec![0], |value| [vec![1], value.encode()].concat())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Result::<T, ()>::decode(bytes).map(Result::ok)
    }
}

impl<T: SessionOutput, E: SessionOutput> SessionOutput for Result<T, E> {
    fn encode(&self) -> Vec<u8> {
        [vec![self.is_ok().into()], self.as_ref().map_or_else(E::encode, T::encode)].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (0, error) => E::decode(error).map(Err),
            (1, value) => T::decode(value).map(Ok),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trip<T: SessionOutput + PartialEq + std::fmt::Debug>(output: T, bytes: &[u8]) {
        assert_eq!((&output.encode()[..], T::decode(bytes)), (bytes, Some(output)));
    }

    #[test]
    fn output_encodings_are_stable() {
        assert_round_trip(true, &[1]);
        assert_round_trip(-2_i32, &[254, 255, 255, 255]);
        assert_round_trip(Some(3_usize), &[1, 3, 0, 0, 0, 0, 0, 0, 0]);
        assert_round_trip(Ok::<Option<Vec<u8>>, ()>(None), &[1, 0]);
        assert_round_trip(Err::<(), _>("no".to_owned()), b"\0no");
        assert_eq!((u64::decode(&[1]), bool::decode(&[2])), (None, None));
    }
}
