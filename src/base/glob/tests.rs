//! Tests the glob matcher's results against Redis' examples and a reference matcher, and its cost.

use super::*;

#[test]
fn case_matters() {
    for (pattern, text) in [("save", "SAVE"), ("*MEM*y", "maxmemory-policy"), ("h[A-E]y", "hey")] {
        assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern}");
    }
}

#[test]
fn patterns_match_as_in_redis() {
    let matching = [
        ("*", ""),
        ("h?llo", "hallo"),
        ("h*llo", "hllo"),
        ("h*l*o", "heeeelllo"),
        ("h[ae]llo", "hello"),
        ("h[^e]llo", "hallo"),
        ("h[a-b]llo", "hbllo"),
        ("h[b-a]llo", "hallo"),
        ("h\\*llo", "h*llo"),
        ("[\\]]", "]"),
        ("***a", "bca"),
        ("a\\", "a\\"),
    ];
    let others = [
        ("", "a"),
        ("h?llo", "hllo"),
        ("h[ae]llo", "hillo"),
        ("h[^e]llo", "hello"),
        ("h\\*llo", "hallo"),
        ("a*b", "a"),
        ("[a", "b"),
    ];
    assert!(matching.iter().all(|(pattern, text)| matches(pattern.as_bytes(), text.as_bytes())));
    assert!(others.iter().all(|(pattern, text)| !matches(pattern.as_bytes(), text.as_bytes())));
    let long = [b'a'; 2_000];
    assert!(!matches(&[&b"*a".repeat(50)[..], b"b"].concat(), &long));
}

#[test]
fn results_match_the_backtracking_reference() {
    const ALPHABET: &[u8] = b"aaab**??[[]]^-\\\0\x3f\x40\xc0\xff";
    let mut random = fastrand::Rng::with_seed(1);
    let mut word = |bytes: &[u8], length_max| -> Vec<u8> {
        (0..random.usize(..=length_max)).map(|_| bytes[random.usize(..bytes.len())]).collect()
    };
    for _ in 0..100_000 {
        let (pattern, text) = (word(ALPHABET, 9), word(ALPHABET, 4));
        let expected = backtracking_match(&pattern, &text);
        assert_eq!(matches(&pattern, &text), expected, "{pattern:?} {text:?}");
    }
}

/// Patterns come from repetitive text, so they almost match everywhere and exhaust the naive search.
#[test]
fn long_segments_are_found_where_backtracking_finds_them() {
    let mut match_count = 0;
    for seed in 0..400 {
        let mut random = fastrand::Rng::with_seed(seed);
        let rarity = random.u32(2..200);
        let text: Vec<u8> = (0..random.usize(1..1_500))
            .map(|_| b"ab"[usize::from(random.u32(..rarity) == 0)])
            .collect();
        let (mut pattern, mut at) = (b"*".to_vec(), 0);
        while at < text.len() {
            let (first, kinds) = (random.usize(at..text.len()), random.choice([2, 12]).unwrap());
            at = text.len().min(first + random.usize(1..200));
            for &byte in &text[first..at] {
                match random.u8(..kinds) {
                    0 => pattern.extend([b'\\', byte]),
                    2 => pattern.push(b'?'),
                    3 => pattern.extend([b'[', b'^', byte ^ 3, b']']),
                    _ => pattern.push(if random.u32(..400) == 0 { byte ^ 3 } else { byte }),
                }
            }
            pattern.push(b'*');
        }
        let expected = backtracking_match(&pattern, &text);
        assert_eq!(matches(&pattern, &text), expected, "seed {seed}");
        match_count += usize::from(expected);
    }
    assert!((100..350).contains(&match_count), "{match_count}");
}

fn count_steps(pattern: &str, text: &str) -> u64 {
    let mut total = 0;
    let fits = matches_metered(pattern.as_bytes(), text.as_bytes(), &mut |steps| {
        assert!(steps <= 4_096);
        total += steps;
        true
    });
    assert_eq!(fits, Some(false));
    total
}

#[test]
fn work_is_linear_but_for_long_segments_with_wildcards() {
    let (text, run) = ("a".repeat(40_000), "a".repeat(20_000));
    for pattern in [
        format!("*{run}b"),
        format!("*{run}b*"),
        format!("*{}b*", "\\a".repeat(10_000)),
        format!("*{}b", "?".repeat(20_000)),
        format!("*{}b*", "a?".repeat(30)),
        format!("*[{run}]b*"),
        format!("{}b*", "*a".repeat(10_000)),
        format!("{}b*", "*".repeat(20_000)),
    ] {
        let steps = count_steps(&pattern, &text);
        assert!(steps < 12 * 40_000, "{steps} steps for {}", &pattern[..20]);
    }
    assert!(count_steps(&format!("*{}b*", "a?".repeat(1_000)), &text) < 40_000 * 2_000 / 50);
}

#[test]
fn matching_stops_when_the_callback_returns_false() {
    let (pattern, text) = (format!("*{}b*", "a?".repeat(1_000)), "a".repeat(40_000));
    let mut charges = 0;
    let mut charge = |_| {
        charges += 1;
        charges < 5
    };
    assert_eq!(matches_metered(pattern.as_bytes(), text.as_bytes(), &mut charge), None);
    assert_eq!(charges, 5);
    assert_eq!(matches_metered(b"", b"", &mut |_| false), None);
}

#[test]
fn a_budget_is_shared_by_its_comparisons() {
    let (mut budget, text) = (Budget { remaining_steps: 1_500 }, [b'a'; 1_000]);
    assert_eq!(budget.matches(b"*b*", &text), Some(false));
    assert_eq!((budget.matches(b"*b*", &text), budget.matches(b"*", &text)), (None, None));
    budget.top_up(100);
    assert_eq!((budget.matches(b"a*", &text), budget.matches(b"*b*", &text)), (Some(true), None));
}

/// The reference for these tests: the backtracking matcher that cluster versions 1 to 3 originally used.
fn backtracking_match(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut read) = (0, 0);
    // The pattern position after the last star, and the text position up to which the star matches.
    let mut star: Option<(usize, usize)> = None;
    while read < text.len() {
        if pattern.get(at) == Some(&b'*') {
            star = Some((at + 1, read));
            at += 1;
        } else if let Some(next) = match_token(pattern, at, text[read]) {
            (at, read) = (next, read + 1);
        } else if let Some((behind, taken)) = star {
            star = Some((behind, taken + 1));
            (at, read) = (behind, taken + 1);
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|&byte| byte == b'*')
}

/// Returns the next pattern position if the token at `at` matches `byte`.
fn match_token(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match *pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => {
            let (fits, next) = match_class(pattern, at + 1, byte);
            fits.then_some(next)
        }
        b'\\' if at + 1 < pattern.len() => (pattern[at + 1] == byte).then_some(at + 2),
        other => (other == byte).then_some(at + 1),
    }
}

/// Returns whether the character class at `at` contains `byte`, and the position after it. An unterminated class
/// extends to the pattern's end.
fn match_class(pattern: &[u8], mut at: usize, byte: u8) -> (bool, usize) {
    let negated = pattern.get(at) == Some(&b'^');
    at += usize::from(negated);
    let mut found = false;
    while let Some(&member) = pattern.get(at) {
        match (member, &pattern[at + 1..]) {
            (b']', _) => return (found != negated, at + 1),
            (b'\\', [escaped, ..]) => {
                found |= *escaped == byte;
                at += 2;
            }
            (_, [b'-', last, ..]) => {
                found |= (member.min(*last)..=member.max(*last)).contains(&byte);
                at += 3;
            }
            _ => {
                found |= member == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}
