//! Parses and formats human-readable sizes: `512MiB`, `1.5G`, `67108864`.

/// Reads a number of bytes: digits, then nothing, `B`, or one of K, M, G, T, with or without
/// `iB` or `B`. All are powers of 1024, as in Seastar's options. From K on, the number may have a
/// decimal fraction; the size is rounded down to whole bytes.
///
/// # Errors
/// If `text` is malformed. The message describes the expected format.
pub fn parse(text: &str) -> Result<u64, String> {
    let wrong =
        || "not a size: write a number of bytes, or one such as 512MiB or 1.5GiB".to_owned();
    let digits =
        text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.').len();
    let unit: u64 = match text[digits..].trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        "g" | "gb" | "gib" => 1 << 30,
        "t" | "tb" | "tib" => 1 << 40,
        _ => return Err(wrong()),
    };
    multiply_decimal(&text[..digits], unit).ok_or_else(wrong)
}

/// Multiplies a decimal string by `unit` in integer arithmetic, because a float would round large sizes.
fn multiply_decimal(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = match number.split_once('.') {
        // Reject a fraction of bytes such as `1.5`, because the unit was probably forgotten.
        Some((_, fraction)) if fraction.is_empty() || unit == 1 => return None,
        Some(parts) => parts,
        None => (number, ""),
    };
    let shift =
        |carry: u64, digit: char| Some((u64::from(digit.to_digit(10)?) * unit + carry) / 10);
    let part = fraction.chars().rev().try_fold(0, shift)?;
    whole.parse::<u64>().ok()?.checked_mul(unit)?.checked_add(part)
}

/// Formats `bytes` in the largest unit that represents it exactly.
pub fn format(bytes: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if bytes != 0 && bytes.trailing_zeros() >= shift {
            return format!("{}{unit}", bytes >> shift);
        }
    }
    bytes.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_in_every_unit() {
        for (text, bytes) in
            [("0", 0), ("17", 17), ("4k", 4096), ("64MiB", 64 << 20), ("2 GB", 2 << 30)]
        {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for bad in ["", "GiB", "-1", "3x", "99999999999999T", "18446744073709551616"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn fractions_are_rounded_down_to_bytes() {
        for (text, bytes) in [("1.5GiB", 3 << 29), ("0.0625 m", 1 << 16), ("0.999k", 1_022)] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for bad in ["1.5", "1.5B", "1.G", ".G", "1.2.3G", "1,5G", "16777216.5T"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_round_trip() {
        for bytes in [0, 1, 1023, 1024, 3 << 20, 5 << 30, (1 << 30) + 1, 7 << 40] {
            assert_eq!(parse(&format(bytes)), Ok(bytes));
        }
        assert_eq!(format(2 << 30), "2GiB");
    }
}
