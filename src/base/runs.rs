//! Formats ranges of numbers, such as `0-99,200`.

use std::fmt::Display;

/// Formats inclusive ranges as a comma-separated list.
pub fn format<T: Display + PartialEq>(runs: &[(T, T)]) -> String {
    let format_run = |(first, last): &(T, T)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    runs.iter().map(format_run).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_element_range_is_formatted_as_a_number() {
        assert_eq!(format(&[(0, 99), (200, 200)]), "0-99,200");
        assert_eq!(format::<u8>(&[]), "");
    }
}
