//! `string.format` without the C library, and a `string.rep` that checks the size first.

use super::{FunctionTable, LibraryState};
use crate::native::{Arguments, Result, check_argument, until_nul};
use crate::number;

pub(super) const FUNCTIONS: FunctionTable = &[("format", format), ("rep", repeat)];

fn repeat(_: &mut LibraryState, args: Arguments) -> Result {
    let (text, count) = (args.string_at(0)?, usize::try_from(args.int_at(1)?).unwrap_or(0));
    args.heap.charge(10, text.len().saturating_mul(count))?;
    Ok(args.set_result(args.heap.new_string(text.repeat(count))?))
}

fn format(_: &mut LibraryState, args: Arguments) -> Result {
    let template = args.string_at(0)?;
    let (mut rest, mut out, mut index) = (template, Vec::new(), 0);
    args.heap.charge(rest.len(), 0)?;
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'%' || skip_byte(&mut rest, b'%') {
            out.push(byte);
            continue;
        }
        index += 1;
        check_argument(index < args.values.len(), index, "no value")?;
        args.heap.charge(40, 0)?;
        args.heap
            .charge_and_append(&mut out, &FormatSpec::parse(&mut rest)?.apply(args, index)?)?;
    }
    Ok(args.set_result(args.heap.new_string(out)?))
}

/// A `%` conversion specification of `string.format`.
struct FormatSpec<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    conversion: u8,
}

impl<'a> FormatSpec<'a> {
    fn parse(rest: &mut &'a [u8]) -> Result<Self> {
        let flags;
        (flags, *rest) =
            rest.split_at(rest.iter().take_while(|byte| b"-+ #0".contains(byte)).count());
        if flags.len() > 5 {
            return Err("invalid format (repeated flags)".into());
        }
        let width = parse_two_digits(rest);
        let precision = skip_byte(rest, b'.').then(|| parse_two_digits(rest));
        let conversion = rest.split_off_first().copied().unwrap_or(0);
        if conversion.is_ascii_digit() {
            return Err("invalid format (width or precision too long)".into());
        }
        Ok(Self { flags, width, precision, conversion })
    }

    fn apply(&self, args: Arguments, index: usize) -> Result<Vec<u8>> {
        Ok(match self.conversion {
            b'c' => {
                until_nul(&self.pad("", &args.int_at(index)?.to_le_bytes()[..1], false)).to_vec()
            }
            b'd' | b'i' | b'o' | b'u' | b'x' | b'X' => self.format_integer(args.number_at(index)?),
            b'e' | b'E' | b'f' | b'g' | b'G' => {
                let text = self.format_float(args.number_at(index)?);
                args.heap.charge(100 + 20 * text.len().max(self.precision.unwrap_or(0)), 0)?;
                text
            }
            b'q' => {
                let text = args.string_at(index)?;
                args.heap.charge(2 * text.len(), 0)?;
                quote(text)
            }
            b's' => self.format_string(args.string_at(index)?),
            other => {
                let option = String::from_utf8_lossy(until_nul(&[other])).into_owned();
                return Err(format!("invalid option '%{option}' to 'format'").into());
            }
        })
    }

    fn format_string(&self, text: &[u8]) -> Vec<u8> {
        if self.precision.is_none() && text.len() >= 100 {
            return text.to_vec();
        }
        self.pad("", until_nul(&text[..text.len().min(self.precision.unwrap_or(100))]), false)
    }

    fn format_integer(&self, number: f64) -> Vec<u8> {
        let (signed, unsigned) = (number::to_i64(number), number::to_u64(number));
        let marked = |prefix| if self.has_flag(b'#') && unsigned != 0 { prefix } else { "" };
        let (prefix, digits) = match self.conversion {
            b'o' => ("", format!("{unsigned:o}")),
            b'u' => ("", unsigned.to_string()),
            b'x' => (marked("0x"), format!("{unsigned:x}")),
            b'X' => (marked("0X"), format!("{unsigned:X}")),
            _ => (self.sign(signed < 0), signed.unsigned_abs().to_string()),
        };
        let digits = digits.trim_start_matches('0');
        let octal_size =
            if self.conversion == b'o' && self.has_flag(b'#') { digits.len() + 1 } else { 0 };
        let size = self.precision.unwrap_or(1).max(octal_size);
        self.pad(prefix, format!("{digits:0>size$}").as_bytes(), self.precision.is_none())
    }

    fn format_float(&self, number: f64) -> Vec<u8> {
        let (magnitude, precision) = (number.abs(), self.precision.unwrap_or(6));
        let mut text = match self.conversion {
            _ if number.is_nan() => "nan".into(),
            b'e' | b'E' => number::format_scientific(magnitude, precision).0,
            b'f' => format!("{magnitude:.precision$}"),
            _ if self.has_flag(b'#') => number::format_keeping_zeros(magnitude, precision),
            _ => number::format_general(magnitude, precision),
        };
        if self.has_flag(b'#') && number.is_finite() && !text.contains('.') {
            text.insert(text.find('e').unwrap_or(text.len()), '.');
        }
        if self.conversion.is_ascii_uppercase() {
            text.make_ascii_uppercase();
        }
        let sign = self.sign(number.is_sign_negative() && !number.is_nan());
        self.pad(sign, text.as_bytes(), number.is_finite())
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        let signs = [(is_negative, "-"), (self.has_flag(b'+'), "+"), (self.has_flag(b' '), " ")];
        signs.into_iter().find_map(|(applies, sign)| applies.then_some(sign)).unwrap_or("")
    }

    fn pad(&self, prefix: &str, text: &[u8], allows_zeros: bool) -> Vec<u8> {
        let (prefix, missing) =
            (prefix.as_bytes(), self.width.saturating_sub(prefix.len() + text.len()));
        if self.has_flag(b'-') {
            [prefix, text, &b" ".repeat(missing)].concat()
        } else if self.has_flag(b'0') && allows_zeros {
            [prefix, &b"0".repeat(missing), text].concat()
        } else {
            [&b" ".repeat(missing), prefix, text].concat()
        }
    }

    fn has_flag(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }
}

fn quote(text: &[u8]) -> Vec<u8> {
    let mut out = vec![b'"'];
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => out.extend([b'\\', byte]),
            b'\r' => out.extend(b"\\r"),
            0 => out.extend(b"\\000"),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
    out
}

fn skip_byte(rest: &mut &[u8], byte: u8) -> bool {
    rest.first() == Some(&byte) && rest.split_off_first().is_some()
}

fn parse_two_digits(rest: &mut &[u8]) -> usize {
    let digits;
    (digits, *rest) =
        rest.split_at(rest.iter().take(2).take_while(|byte| byte.is_ascii_digit()).count());
    digits.iter().fold(0, |sum, digit| 10 * sum + usize::from(digit - b'0'))
}
