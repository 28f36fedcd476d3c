//! Filters listings by a client's glob patterns.

use sunstar_base::glob::Budget;

const GLOB_TOO_SLOW: &str = "ERR matching takes too long: use fewer or shorter patterns";

/// The items whose names fit any of the patterns, whatever the case of their letters.
pub(crate) fn filter_by_patterns<'a, T, N: AsRef<[u8]>>(
    patterns: impl IntoIterator<Item = &'a [u8]>,
    items: impl IntoIterator<Item = T>,
    name_of: impl Fn(&T) -> N,
) -> Result<Vec<T>, &'static str> {
    let patterns: Vec<_> = patterns.into_iter().map(<[u8]>::to_ascii_lowercase).collect();
    let (mut selected, mut budget) = (Vec::new(), Budget::default());
    for item in items {
        let name = name_of(&item).as_ref().to_ascii_lowercase();
        for pattern in &patterns {
            if budget.matches(pattern, &name).ok_or(GLOB_TOO_SLOW)? {
                selected.push(item);
                break;
            }
        }
    }
    Ok(selected)
}
