//! Draws the commands of a load, and fills in their placeholders.

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::collections::VecMap;
use sunstar_wire::resp::{Protocol, Writer};

use super::keys::Keys;
use super::options::LoadOptions;
use super::template::{Piece, Template};
use super::workload::Mix;

/// A seeded generator of commands.
#[derive(Debug)]
pub(super) struct Generator<'a> {
    mix: &'a Mix,
    keys: &'a Keys,
    /// The sum of the weights up to and including each template.
    weight_sums: Vec<u64>,
    elements: u32,
    value_sizes: (usize, usize),
    random: fastrand::Rng,
    /// Random text from which values are cut, and after `pool_bytes` the other words of the last command.
    bytes: Vec<u8>,
    pool_bytes: usize,
    /// Where the words of the last command are in `bytes`, except those without a placeholder.
    ranges: Vec<Range<usize>>,
    /// The second and later keys of the last command, by their placeholders' numbers.
    other_keys: Vec<(u8, u64)>,
    keys_to_trim: Vec<u64>,
}

/// A command before its values are drawn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Plan {
    pub(super) template: usize,
    key: u64,
    /// `None` leaves it to chance.
    element: Option<u32>,
}

/// A command with all its words.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) template: &'a Template,
    bytes: &'a [u8],
    ranges: &'a [Range<usize>],
}

/// The number of places at which a value may begin. The pool stays in the CPU's cache.
const VALUE_OFFSETS: usize = 16 << 10;

/// The length of the random start that makes values differ.
const STAMP_BYTES: usize = 8;

/// `__random__` is below this.
const RANDOM_END: u32 = 1_000_000_000;

impl<'a> Generator<'a> {
    /// Each `stream` has other commands.
    pub(super) fn new(options: &LoadOptions, mix: &'a Mix, keys: &'a Keys, stream: usize) -> Self {
        let mut random = fastrand::Rng::with_seed(options.seed ^ (stream as u64) << 40);
        let value_sizes = (options.value_size, options.value_size.max(options.value_size_max));
        let pool_bytes = value_sizes.1 + VALUE_OFFSETS + STAMP_BYTES;
        let add = |sum: &mut u64, it: &Template| {
            *sum += u64::from(it.weight);
            Some(*sum)
        };
        Self {
            mix,
            keys,
            weight_sums: mix.templates.iter().scan(0, add).collect(),
            elements: options.elements,
            value_sizes,
            bytes: (0..pool_bytes).map(|_| random.alphanumeric() as u8).collect(),
            random,
            pool_bytes,
            ranges: Vec::new(),
            other_keys: Vec::new(),
            keys_to_trim: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn draw(&mut self) -> Plan {
        if let Some((key, (template, _))) = self.keys_to_trim.pop().zip(self.mix.trim) {
            return Plan { template, key, element: None };
        }
        let ticket = self.random.u64(..self.weight_sums[self.weight_sums.len() - 1]);
        let template = self.weight_sums.partition_point(|&sum| sum <= ticket);
        Plan { template, key: self.keys.random_index(&mut self.random), element: None }
    }

    /// Returns the command with this `number` of a walk that sends each of `templates` for each key and element.
    pub(super) fn walk(&self, templates: &[usize], number: u64) -> Plan {
        let (key, round, count) =
            (number % self.keys.count(), number / self.keys.count(), templates.len() as u64);
        let position = usize::try_from(round % count).expect("below a length");
        Plan { template: templates[position], key, element: (round / count).try_into().ok() }
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "in every command, and the call costs as much as the work"
    )]
    pub(super) fn build(&mut self, plan: Plan) -> Request<'_> {
        let template = &self.mix.templates[plan.template];
        self.bytes.truncate(self.pool_bytes);
        self.ranges.clear();
        self.other_keys.clear();
        for word in &template.words {
            let start = self.bytes.len();
            let range = match &word[..] {
                [Piece::Text(_)] => 0..0,
                [Piece::Value] => self.draw_value(),
                [Piece::Key(0)] => {
                    self.bytes.extend_from_slice(&self.keys.name(plan.key));
                    start..self.bytes.len()
                }
                pieces => {
                    for piece in pieces {
                        self.push(piece, plan);
                    }
                    start..self.bytes.len()
                }
            };
            self.ranges.push(range);
        }
        Request { template, bytes: &self.bytes, ranges: &self.ranges }
    }

    #[inline(never)]
    fn push(&mut self, piece: &Piece, plan: Plan) {
        let number = match *piece {
            Piece::Text(ref text) => return self.bytes.extend_from_slice(text),
            Piece::Key(number) => {
                let key = if number == 0 { plan.key } else { self.other_key(number) };
                return self.bytes.extend_from_slice(&self.keys.name(key));
            }
            Piece::Value => {
                let value = self.draw_value();
                return self.bytes.extend_from_within(value);
            }
            Piece::Element => plan.element.unwrap_or_else(|| self.random.u32(..self.elements)),
            Piece::Random => self.random.u32(..RANDOM_END),
        };
        self.bytes.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }

    fn other_key(&mut self, number: u8) -> u64 {
        let known = self.other_keys.iter().find(|it| it.0 == number).map(|it| it.1);
        known.unwrap_or_else(|| {
            let key = self.keys.random_index(&mut self.random);
            self.other_keys.push((number, key));
            key
        })
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "in every command, and the call costs as much as the work"
    )]
    fn draw_value(&mut self) -> Range<usize> {
        let (least, most) = self.value_sizes;
        let size = if least == most { least } else { self.random.usize(least..=most) };
        let random = self.random.u64(..);
        let start = self.random.usize(..) % VALUE_OFFSETS;
        // Five bits of each byte are random, which keeps it printable.
        let stamp = random & 0x1f1f_1f1f_1f1f_1f1f | 0x4040_4040_4040_4040;
        self.bytes[start..][..STAMP_BYTES].copy_from_slice(&stamp.to_le_bytes());
        start..start + size
    }

    /// Plans to trim a key if a write has replied with too great a `length`.
    pub(super) fn note_length(&mut self, plan: Plan, length: i64) {
        if plan.template == 0 && self.mix.trim.is_some_and(|(_, length_max)| length > length_max) {
            self.keys_to_trim.push(plan.key);
        }
    }

    /// Returns the slot that a sample of the commands uses most, and its share of them.
    pub(super) fn hottest_slot(mut self) -> (Slot, f64) {
        const SAMPLES: u32 = 2_000;
        let mut counts = VecMap::<Slot, u32>::new();
        for _ in 0..SAMPLES {
            let plan = self.draw();
            if let Some(key) = self.build(plan).key() {
                *counts.entry(Slot::of_key(key)).or_default() += 1;
            }
        }
        let (slot, count) = counts.into_iter().max_by_key(|it| it.1).unwrap_or_default();
        (slot, f64::from(count) / f64::from(SAMPLES))
    }
}

impl<'a> Request<'a> {
    #[inline]
    pub(super) fn word(self, position: usize) -> &'a [u8] {
        match &self.template.words[position][..] {
            [Piece::Text(text)] => text,
            _ => &self.bytes[self.ranges[position].clone()],
        }
    }

    #[inline]
    pub(super) fn words(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        (0..self.ranges.len()).map(move |position| self.word(position))
    }

    /// Appends the command in Redis' protocol.
    #[inline]
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let (head, count) = &self.template.head;
        out.extend_from_slice(head);
        let mut writer = Writer::new(out, Protocol::Resp2);
        (*count..self.ranges.len()).for_each(|position| writer.bulk(self.word(position)));
    }

    #[inline]
    pub(super) fn key(self) -> Option<&'a [u8]> {
        self.template.key_position.map(|position| self.word(position))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn generate(commands: &[&str], count: usize) -> (Vec<Vec<String>>, f64) {
        let options = LoadOptions {
            protocol: crate::Protocol::Resp,
            commands: commands.iter().map(|&it| it.to_owned()).collect(),
            value_size_max: 20,
            ..LoadOptions::default()
        };
        let mix = Mix::new(&options).unwrap();
        let keys = Keys::new(&options, mix.key_letter);
        let mut generator = Generator::new(&options, &mix, &keys, 0);
        let mut next = |_| {
            let plan = generator.draw();
            generator.build(plan).words().map(|it| String::from_utf8_lossy(it).into()).collect()
        };
        ((0..count).map(&mut next).collect(), generator.hottest_slot().1)
    }

    #[test]
    fn commands_follow_their_weights() {
        let (all, hottest) = generate(&["3 GET __key__", "INCR fixed", "0 SET __key__ 1"], 8_000);
        let count = |name| all.iter().filter(|it| it[0] == name).count();
        assert!((5_800..6_200).contains(&count("GET")) && count("SET") == 0);
        assert!((0.2..0.3).contains(&hottest), "{hottest}");
    }

    #[test]
    fn a_placeholder_names_one_key_in_a_command_and_values_differ() {
        let line = "MSET __key__ __value__ {__key2__}a <__value__> {__key2__}b __key__";
        let (all, _) = generate(&[line], 50_000);
        assert!(all.iter().all(|it| it[1] == it[6] && it[3][..18] == it[5][..18]));
        assert!(all.iter().filter(|it| it[3].contains(&it[1])).count() < 10);
        assert_eq!(all.iter().map(|it| &it[2]).collect::<BTreeSet<_>>().len(), all.len());
        assert!(
            all.iter().map(|it| it[4].len() - 2).collect::<BTreeSet<_>>().into_iter().eq(16..=20)
        );
    }
}
