//! Parses and formats human-readable durations: `5m`, `1h 30min`, `300`, `never`.

use std::time::Duration;

/// Reads whole seconds, rounded up. A bare number is seconds, and `never` or `off` is 0.
///
/// # Errors
/// If `text` is not a valid duration. The unit `M` is rejected, because it could mean months or minutes.
pub fn parse(text: &str) -> Result<u32, String> {
    if has_unit(text, "M") {
        return Err("M may be months or minutes: write 6months or 6min".to_owned());
    }
    parse_setting(text)
}

/// Returns whether the duration in `text` uses `unit`, compared case-sensitively.
pub fn has_unit(text: &str, unit: &str) -> bool {
    text.split(|it: char| !it.is_alphabetic()).any(|it| it == unit)
}

/// Like [`parse`], but accepts the unit `M` as minutes, so that existing configurations stay valid.
///
/// # Errors
/// If `text` is not a valid duration.
pub fn parse_setting(text: &str) -> Result<u32, String> {
    let seconds = match text.trim().to_ascii_lowercase().as_str() {
        "never" | "off" => Some(0),
        // The text was lowercased, so the unit `M` parses as minutes instead of months.
        text => text
            .parse()
            .ok()
            .or_else(|| u32::try_from(parse_nanos(text)?.div_ceil(1_000_000_000)).ok()),
    };
    seconds.ok_or_else(|| {
        "not a span of time of up to 136 years: write one such as 30s, 5m, 12h or 7d".to_owned()
    })
}

/// Sums a duration's terms in nanoseconds. `humantime` parses one at a time, as its own sum can overflow and panic.
fn parse_nanos(mut text: &str) -> Option<u128> {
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

/// Formats `seconds` so that [`parse`] reads back the same value.
pub fn format(seconds: u32) -> String {
    match seconds {
        0 => "never".to_owned(),
        // Durations over 30 days would be printed in months, which are not whole days.
        1..=2_592_000 => {
            humantime::format_duration(Duration::from_secs(seconds.into())).to_string()
        }
        _ => format!("{seconds}s"),
    }
}

/// An effectively infinite duration. Longer ones would overflow when summed or converted to microseconds.
const DURATION_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// Reads `10s`, `500ms`, `2m`, or a bare number of seconds, capped at a century.
///
/// # Errors
/// If `text` is malformed. The message describes the expected format.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let scale = match unit {
        "ms" => 1e-3,
        "" | "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        _ => return Err(format!("`{unit}` is not a unit of time: write 500ms, 10s, 2m or 1h")),
    };
    let number: f64 =
        number.parse().map_err(|_| format!("`{text}` is not a duration: write 10s or 500ms"))?;
    Ok(Duration::from_secs_f64((number * scale).min(DURATION_MAX.as_secs_f64())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn human_readable_durations_parse() {
        let texts = ["5m", "5MIN", "5 min", "300", "1h30m", "500ms", "1.5h", "never", "0"];
        assert_eq!(texts.map(|it| parse(it).unwrap()), [300, 300, 300, 300, 5_400, 1, 5_400, 0, 0]);
        let parsed = [parse("6months"), parse("2D"), parse_setting("5M")];
        assert_eq!(parsed, [15_780_096, 172_800, 300].map(Ok));
        for bad in ["", "soon", "-5m", "999years", "6M", "6 M", "1Y6M", "1M2d"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!([0, 90, 86_400, u32::MAX].iter().all(|&it| parse(&format(it)) == Ok(it)));
    }

    #[test]
    fn spans_of_time_are_read() {
        assert_eq!(parse_duration("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(parse_duration("1.5"), Ok(Duration::from_millis(1_500)));
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_duration("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(parse_duration("9999999999999999999"), Ok(DURATION_MAX));
        for bad in ["", "s", "10x", "-1s", "1..5s"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }
}
