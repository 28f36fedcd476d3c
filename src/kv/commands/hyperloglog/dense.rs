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

/// The bytes that [`merge`] takes at a time: whole vectors, and whole groups of three.
const BLOCK: usize = 768;

/// Raises each register of `packed` to that of `other`.
///
/// Each byte has the end of one register in its low bits, and the start of the next above them. So a byte of the result
/// follows from two neighbours in each source, and nothing needs to be unpacked.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn merge(packed: &mut [u8], other: &[u8]) {
    const LOW: [u8; BLOCK] = repeat([0x3f, 0x0f, 0x03]);
    /// The bits of the next byte that continue a byte's high bits.
    const CONTINUED: [u8; BLOCK] = repeat([0x0f, 0x03, 0]);
    for (own, other) in
        packed.as_chunks_mut::<BLOCK>().0.iter_mut().zip(other.as_chunks::<BLOCK>().0)
    {
        let (mut one, mut two) = ([0; BLOCK + 1], [0; BLOCK + 1]);
        one[..BLOCK].copy_from_slice(own);
        two[..BLOCK].copy_from_slice(other);
        for at in 0..BLOCK {
            let ends = (one[at + 1] & CONTINUED[at], two[at + 1] & CONTINUED[at]);
            let first = if ends.0 >= ends.1 { one[at] } else { 0 };
            let second = if ends.1 >= ends.0 { two[at] } else { 0 };
            let high = (first & !LOW[at]).max(second & !LOW[at]);
            own[at] = high | (one[at] & LOW[at]).max(two[at] & LOW[at]);
        }
    }
}

/// Returns how many registers have each value. They are counted in pairs, which halves the counters' updates.
pub(super) fn histogram(packed: &[u8]) -> [u16; 64] {
    let mut pairs = [0_u16; 64 * 64];
    for &[a, b, c] in packed.as_chunks().0 {
        let [a, b, c] = [usize::from(a), usize::from(b), usize::from(c)];
        for pair in [a | (b & 15) << 8, b >> 4 | c << 4] {
            pairs[pair] = pairs[pair].wrapping_add(1);
        }
    }
    let mut counts = [0_u16; 64];
    for (second, row) in pairs.as_chunks::<64>().0.iter().enumerate() {
        counts.iter_mut().zip(row).for_each(|(count, &it)| *count = count.wrapping_add(it));
        counts[second] += row.iter().copied().fold(0, u16::wrapping_add);
    }
    counts
}

const fn repeat(group: [u8; 3]) -> [u8; BLOCK] {
    let (mut block, mut at) = ([0; BLOCK], 0);
    while at < BLOCK {
        block[at] = group[at % 3];
        at += 1;
    }
    block
}

const fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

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
