//! "Did you mean": the known name nearest to one that is not known.

use strsim::levenshtein;

/// The candidate with the fewest edits to `name`, if it takes few enough to be a slip of the hand.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (distance, found) = candidates
        .map(|known| (levenshtein(name, known), known))
        .min_by_key(|&(edits, _)| edits)?;
    (distance <= name.chars().count().div_ceil(2)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_are_counted() {
        assert_eq!(levenshtein("kitten", "sitting"), 3);
        assert_eq!(levenshtein("", "abc"), 3);
        assert_eq!(levenshtein("same", "same"), 0);
    }

    #[test]
    fn a_slip_is_recognised_and_a_stranger_is_not() {
        let known = ["reactor.smp", "reactor.memory", "node.id"];
        assert_eq!(nearest("reactor.memry", known.into_iter()), Some("reactor.memory"));
        assert_eq!(nearest("smp", known.into_iter()), None);
    }
}
