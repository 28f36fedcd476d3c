//! The dense registers of a `HyperLogLog`: four registers of 6 bits in every three bytes, least significant bit first.

use multiversion::multiversion;

pub(super) fn get_register(packed: &[u8], index: u16) -> u8 {
    unpack(packed.as_chunks().0[usize::from(index / 4)])[usize::from(index % 4)]
}

pub(super) fn set_register(packed: &mut [u8], index: u16, value: u8) {
    let bytes = &mut packed.as_chunks_mut().0[usize::from(index / 4)];
    let mut registers = unpack(*bytes);
    registers[usize::from(index % 4)] = value;
    *bytes = pack(registers);
}

/// Raises each register of `packed` to that of `other`.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn merge(packed: &mut [u8], other: &[u8]) {
    for (own, other) in packed.as_chunks_mut().0.iter_mut().zip(other.as_chunks().0) {
        let (one, other) = (unpack(*own), unpack(*other));
        *own = pack([
            one[0].max(other[0]),
            one[1].max(other[1]),
            one[2].max(other[2]),
            one[3].max(other[3]),
        ]);
    }
}

/// Returns how many registers have each value.
///
/// Nearly all have one of a dozen values. A pass of vector comparisons for each of those is quicker than one scalar pass.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn histogram(packed: &[u8]) -> [u16; 64] {
    /// The registers that are unpacked at a time. A byte must be able to count a lane of them.
    const BLOCK: usize = 4_096;
    const LANES: usize = 32;
    let mut counts = [0; 64];
    for bytes in packed.as_chunks::<{ BLOCK / 4 * 3 }>().0 {
        let mut block = [0; BLOCK];
        for (registers, bytes) in block.as_chunks_mut().0.iter_mut().zip(bytes.as_chunks().0) {
            *registers = unpack(*bytes);
        }
        let least = block.iter().copied().fold(u8::MAX, u8::min);
        let most = block.iter().copied().fold(0, u8::max);
        for value in least..=most {
            let mut lanes = [0_u8; LANES];
            for registers in block.as_chunks::<LANES>().0 {
                for lane in 0..LANES {
                    lanes[lane] = lanes[lane].wrapping_add(u8::from(registers[lane] == value));
                }
            }
            counts[usize::from(value)] +=
                lanes.into_iter().map(u16::from).fold(0, u16::wrapping_add);
        }
    }
    counts
}

#[expect(clippy::inline_always, reason = "each version of a loop must compile it for its own CPU")]
#[inline(always)]
const fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

#[expect(clippy::inline_always, reason = "each version of a loop must compile it for its own CPU")]
#[inline(always)]
const fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_sketches_agree_with_single_registers() {
        let mut random = fastrand::Rng::with_seed(1);
        for value_end in [1, 2, 20, 64] {
            let values =
                [(); 2].map(|()| (0..16_384).map(|_| random.u8(..value_end)).collect::<Vec<_>>());
            let [mut one, other] = values.each_ref().map(|values| {
                let mut packed = vec![0; 12_288];
                (0..).zip(values).for_each(|(at, &value)| set_register(&mut packed, at, value));
                packed
            });
            merge(&mut one, &other);
            let mut counts = [0; 64];
            for (at, (&one_value, &other_value)) in (0..).zip(values[0].iter().zip(&values[1])) {
                assert_eq!(get_register(&one, at), one_value.max(other_value));
                counts[usize::from(one_value.max(other_value))] += 1;
            }
            assert_eq!(histogram(&one), counts);
        }
    }
}
