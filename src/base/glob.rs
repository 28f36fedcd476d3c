//! Glob patterns, as in Redis' `MATCH`: `*`, `?`, `[a-c]`, `[^x]` and `\` before what stands for itself.

/// Whether all of `text` fits the pattern. Takes time in proportion to the product of both lengths at most.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut read) = (0, 0);
    // Behind the last star, and how much of the text it has taken.
    let mut star: Option<(usize, usize)> = None;
    while read < text.len() {
        if pattern.get(at) == Some(&b'*') {
            star = Some((at + 1, read));
            at += 1;
        } else if let Some(next) = step(pattern, at, text[read]) {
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

/// The same, whatever the case of ASCII letters.
pub fn matches_ignoring_case(pattern: &[u8], text: &[u8]) -> bool {
    matches(&pattern.to_ascii_lowercase(), &text.to_ascii_lowercase())
}

/// Where the pattern goes on if its next part, at `at`, fits `byte`.
fn step(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match *pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => {
            let (fits, next) = set(pattern, at + 1, byte);
            fits.then_some(next)
        }
        b'\\' if at + 1 < pattern.len() => (pattern[at + 1] == byte).then_some(at + 2),
        other => (other == byte).then_some(at + 1),
    }
}

/// Whether a set that begins at `at` has `byte`, and what follows it. One without an end goes on to the
/// pattern's.
fn set(pattern: &[u8], mut at: usize, byte: u8) -> (bool, usize) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_matters_unless_it_is_ignored() {
        for (pattern, text) in
            [("save", "SAVE"), ("*MEM*y", "maxmemory-policy"), ("h[A-E]y", "hey")]
        {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern}");
            assert!(matches_ignoring_case(pattern.as_bytes(), text.as_bytes()), "{pattern}");
        }
        assert!(!matches_ignoring_case(b"h[^E]y", b"hey"));
    }

    #[test]
    fn patterns_fit_what_they_do_in_redis() {
        let fitting = [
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
        assert!(fitting.iter().all(|(pattern, text)| matches(pattern.as_bytes(), text.as_bytes())));
        assert!(others.iter().all(|(pattern, text)| !matches(pattern.as_bytes(), text.as_bytes())));
        let long = [b'a'; 2_000];
        assert!(!matches(&[&b"*a".repeat(50)[..], b"b"].concat(), &long));
    }
}
