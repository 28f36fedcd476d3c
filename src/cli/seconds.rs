//! Spans as people write them: `5m`, `1h 30min`, `300`, `never`.

use std::time::Duration;

/// Reads whole seconds, rounded up. A bare number is seconds, and `never` or `off` is 0.
///
/// # Errors
/// A text that says what was expected. The unit `M` is refused: some mean months by it, and some minutes.
pub fn parse(text: &str) -> Result<u32, String> {
    if has_unit(text, "M") {
        return Err("M may be months or minutes: write 6months or 6min".to_owned());
    }
    parse_setting(text)
}

/// Whether a span has this unit, in this case.
pub fn has_unit(text: &str, unit: &str) -> bool {
    text.split(|it: char| !it.is_alphabetic()).any(|it| it == unit)
}

/// As [`parse`], but `M` is minutes, so that a node whose settings have it still starts.
///
/// # Errors
/// A text that says what was expected.
pub fn parse_setting(text: &str) -> Result<u32, String> {
    let seconds = match text.trim().to_ascii_lowercase().as_str() {
        "never" | "off" => Some(0),
        // In lower case, `M` is minutes and not months.
        text => text
            .parse()
            .ok()
            .or_else(|| u32::try_from(nanos_in(text)?.div_ceil(1_000_000_000)).ok()),
    };
    seconds.ok_or_else(|| {
        "not a span of time of up to 136 years: write one such as 30s, 5m, 12h or 7d".to_owned()
    })
}

/// Adds the terms of a span up. `humantime` gets one at a time, because its own sum can overflow and panic.
fn nanos_in(mut text: &str) -> Option<u128> {
    let mut sum = 0;
    loop {
        let unit = text.find(char::is_alphabetic).unwrap_or(text.len());
        let end =
            text[unit..].find(|it: char| it.is_ascii_digit()).map_or(text.len(), |at| unit + at);
        sum += humantime::parse_duration(&text[..end]).ok()?.as_nanos();
        text = &text[end..];
        if text.is_empty() {
            return Some(sum);
        }
    }
}

/// What [`parse`] reads as the same.
pub fn format(seconds: u32) -> String {
    match seconds {
        0 => "never".to_owned(),
        // Longer ones would be printed in months, which are not whole days.
        1..=2_592_000 => {
            humantime::format_duration(Duration::from_secs(seconds.into())).to_string()
        }
        _ => format!("{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_as_people_write_them() {
        let texts = ["5m", "5MIN", "5 min", "300", "1h30m", "500ms", "1.5h", "never", "0"];
        assert_eq!(texts.map(|it| parse(it).unwrap()), [300, 300, 300, 300, 5_400, 1, 5_400, 0, 0]);
        assert_eq!(
            [parse("6months"), parse("2D"), parse_setting("5M")],
            [15_780_096, 172_800, 300].map(Ok)
        );
        assert!(
            ["", "soon", "-5m", "999years", "6M", "6 M", "1Y6M", "1M2d"]
                .iter()
                .all(|it| parse(it).is_err())
        );
        assert!([0, 90, 86_400, u32::MAX].iter().all(|&it| parse(&format(it)) == Ok(it)));
    }
}
