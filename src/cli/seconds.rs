//! Parses and formats human-readable durations: `5m`, `1h 30min`, `300`, `never`.

use std::time::Duration;

/// An effectively infinite duration. Longer ones would overflow when summed or converted to microseconds.
const DURATION_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// Reads `500ms`, `1.5h`, `1h 30min`, or a bare number of seconds, capped at a century.
///
/// # Errors
/// If `text` is not a valid duration. The unit `M` is rejected, because it could mean months or minutes.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    reject_ambiguous_unit(text)?;
    let duration =
        read(text).ok_or("not a span of time: write one such as 500ms, 10s, 2m or 1h")?;
    Ok(duration.min(DURATION_MAX))
}

/// Reads whole seconds, rounded up. `never` or `off` is 0.
///
/// # Errors
/// Those of [`parse_duration`], or if the seconds do not fit.
pub fn parse(text: &str) -> Result<u32, String> {
    reject_ambiguous_unit(text)?;
    parse_setting(text)
}

/// Like [`parse`], but accepts the unit `M` as minutes, so that existing configurations stay valid.
///
/// # Errors
/// If `text` is not a valid duration.
pub fn parse_setting(text: &str) -> Result<u32, String> {
    let seconds = match text.trim().to_ascii_lowercase().as_str() {
        "never" | "off" => Some(0),
        text => read(text).and_then(|it| u32::try_from(it.as_nanos().div_ceil(1_000_000_000)).ok()),
    };
    seconds.ok_or_else(|| {
        "not a span of time of up to 136 years: write one such as 30s, 5m, 12h or 7d".to_owned()
    })
}

/// Returns whether the duration in `text` uses `unit`, compared case-sensitively.
pub fn has_unit(text: &str, unit: &str) -> bool {
    text.split(|it: char| !it.is_alphabetic()).any(|it| it == unit)
}

fn reject_ambiguous_unit(text: &str) -> Result<(), &'static str> {
    if has_unit(text, "M") {
        return Err("M may be months or minutes: write 6months or 6min");
    }
    Ok(())
}

/// Reads a bare number of seconds, or terms with units in either case. The unit `M` is therefore minutes.
fn read(text: &str) -> Option<Duration> {
    let lowercase = text.trim().to_ascii_lowercase();
    if let Ok(seconds) = lowercase.parse::<f64>()
        && seconds.is_sign_positive()
    {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    // `humantime` gets one term at a time, because its own sum can overflow and panic.
    let (mut text, mut sum) = (lowercase.as_str(), Duration::ZERO);
    loop {
        let unit = text.find(char::is_alphabetic).unwrap_or(text.len());
        let end =
            text[unit..].find(|it: char| it.is_ascii_digit()).map_or(text.len(), |at| unit + at);
        sum = sum.saturating_add(humantime::parse_duration(&text[..end]).ok()?);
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
        assert!(parse_setting("-0").is_err());
        assert_eq!(parse_duration("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(parse_duration("9999999999999999999"), Ok(DURATION_MAX));
        assert_eq!(parse_duration("1.5h"), parse_duration("1h 30min"));
        assert_eq!(parse_duration("18446744073709551615s 1000ms"), Ok(DURATION_MAX));
        for bad in ["", "s", "10x", "-1s", "-1", "1..5s", "inf", "nan", "never", "5M"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }
}
