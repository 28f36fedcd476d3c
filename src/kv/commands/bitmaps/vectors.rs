//! The loops over a bitmap's bytes. Each is compiled for several CPUs, and gives the same result on all.

use multiversion::multiversion;

/// A bitwise operation that merges a source's bytes into the result so far.
#[derive(Clone, Copy)]
pub(super) enum Join {
    And,
    Or,
    Xor,
    NotSource,
    OnlyInSource,
    OnlyInResult,
}

#[multiversion(targets(
    "x86_64+avx512f+avx512vpopcntdq+popcnt",
    "x86_64+avx2+popcnt",
    "x86_64+popcnt"
))]
pub(super) fn count_ones(bytes: &[u8]) -> usize {
    let (words, tail) = bytes.as_chunks();
    let mut count = tail.iter().map(|byte| byte.count_ones() as usize).sum::<usize>();
    for &word in words {
        count = count.wrapping_add(u64::from_le_bytes(word).count_ones() as usize);
    }
    count
}

/// Returns the position of the first byte that is not `skipped`, or the length.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn skip_bytes(bytes: &[u8], skipped: u8) -> usize {
    const BLOCK: usize = 128;
    let mut start = 0;
    for block in bytes.as_chunks::<BLOCK>().0 {
        if block.iter().fold(0, |bits, byte| bits | (byte ^ skipped)) != 0 {
            break;
        }
        start += BLOCK;
    }
    start + bytes[start..].iter().take_while(|&&byte| byte == skipped).count()
}

#[multiversion(targets("x86_64+avx2"))]
pub(super) fn join(result: &mut [u8], source: &[u8], operation: Join) {
    let pairs = result.iter_mut().zip(source);
    match operation {
        Join::And => pairs.for_each(|(a, b)| *a &= b),
        Join::Or => pairs.for_each(|(a, b)| *a |= b),
        Join::Xor => pairs.for_each(|(a, b)| *a ^= b),
        Join::NotSource => pairs.for_each(|(a, b)| *a = !b),
        Join::OnlyInSource => pairs.for_each(|(a, b)| *a = !*a & b),
        Join::OnlyInResult => pairs.for_each(|(a, b)| *a &= !b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_offset_agrees_with_a_loop_over_bytes() {
        let mut random = fastrand::Rng::with_seed(1);
        let bytes: Vec<_> = (0..600).map(|_| random.u8(..)).collect();
        for end in 0..bytes.len() {
            let part = &bytes[end % 7..end];
            assert_eq!(count_ones(part), part.iter().map(|it| it.count_ones() as usize).sum());
            let mut ones = vec![0xff; bytes.len()];
            assert_eq!(skip_bytes(&ones[..end], 0xff), end);
            ones[end] = 0xef;
            assert_eq!(skip_bytes(&ones, 0xff), end);
        }
    }
}
