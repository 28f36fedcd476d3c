//! Finds the closest known name to a misspelled one, for "did you mean" suggestions.

use strsim::levenshtein;

/// Returns the candidate with the smallest edit distance to `name`, if it is close enough to be a typo.
pub fn closest_name<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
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
    fn typos_match_but_unrelated_names_do_not() {
        let known = ["reactor.smp", "reactor.memory", "node.id"];
        assert_eq!(closest_name("reactor.memry", known.into_iter()), Some("reactor.memory"));
        assert_eq!(closest_name("smp", known.into_iter()), None);
    }
}
