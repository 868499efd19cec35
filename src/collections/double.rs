//! Parses and prints doubles as redis-server does.

use smallvec::SmallVec;
use std::io::Write;

/// The largest integer that is printed with all of its digits.
const WHOLE_MAX: f64 = (1u64 << 62) as f64;
/// Bits of a double's mantissa.
const MANTISSA: i64 = 53;
/// The exponent of the lowest bit of the smallest double.
const EXPONENT_MIN: i64 = -1074;

/// A printed double, of 25 bytes at most.
pub(crate) type Text = SmallVec<u8, 32>;

/// Parses a numeric argument. Hexadecimal and infinite ones are valid; NaN is not, nor a number out of the range of a
/// double.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    let (value, is_exact) = read(text)?;
    is_exact.then_some(value)
}

/// Parses the end of a range of scores. Redis is less strict there: leading space is skipped, a zero byte ends the
/// number, an empty text is zero, and a number that is too large is infinite.
pub(crate) fn parse_end(text: &[u8]) -> Option<f64> {
    read_laxly(text).map(|(value, _)| value)
}

/// Parses a number by which SORT sorts: as [`parse_end`], but refuses numbers out of the range of a double.
pub(crate) fn parse_weight(text: &[u8]) -> Option<f64> {
    read_laxly(text).and_then(|(value, is_exact)| is_exact.then_some(value))
}

fn read_laxly(text: &[u8]) -> Option<(f64, bool)> {
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some((0.0, true));
    }
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let start = text.iter().position(|byte| !is_space(byte))?;
    read(&text[start..])
}

/// Returns the double nearest to a number, and whether the number is in the range of doubles.
fn read(text: &[u8]) -> Option<(f64, bool)> {
    let (sign, digits) = match text {
        [b'-', rest @ ..] => (-1.0, rest),
        [b'+', rest @ ..] => (1.0, rest),
        _ => (1.0, text),
    };
    if let Some(value) = short(digits) {
        return Some((sign * value, true));
    }
    let (value, is_zero) = match digits {
        [b'0', b'x' | b'X', digits @ ..] => hexadecimal(digits)?,
        [b'0'..=b'9' | b'.', ..] => {
            let value: f64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
            let is_mantissa = |byte: &&u8| !matches!(byte, b'e' | b'E');
            let is_zero =
                || !digits.iter().take_while(is_mantissa).any(|b| (b'1'..=b'9').contains(b));
            (value, value == 0.0 && is_zero())
        }
        _ if digits.eq_ignore_ascii_case(b"inf") || digits.eq_ignore_ascii_case(b"infinity") => {
            return Some((sign * f64::INFINITY, true));
        }
        _ => return None,
    };
    Some((sign * value, value.is_finite() && (value != 0.0 || is_zero)))
}

/// Returns a number of so few decimal digits that a double holds it exactly: most scores are such numbers.
fn short(text: &[u8]) -> Option<f64> {
    if !(1..=15).contains(&text.len()) {
        return None;
    }
    let number = text.iter().try_fold(0, |number: u64, byte| {
        byte.is_ascii_digit().then(|| 10 * number + u64::from(byte - b'0'))
    });
    Some(number? as f64)
}

/// Returns the double nearest to a number in hexadecimal digits, and whether that is written as zero.
fn hexadecimal(text: &[u8]) -> Option<(f64, bool)> {
    // Digits that do not fit into the mantissa only matter for rounding, so its last bit stands for all of them.
    let (mut mantissa, mut exponent, mut point, mut any, mut at) = (0u64, 0i64, false, false, 0);
    while let Some(&byte) = text.get(at) {
        match (byte as char).to_digit(16) {
            Some(digit) if mantissa >> 60 == 0 => {
                mantissa = mantissa << 4 | u64::from(digit);
                exponent -= 4 * i64::from(point);
            }
            Some(digit) => {
                mantissa |= u64::from(digit != 0);
                exponent += 4 * i64::from(!point);
            }
            None if byte == b'.' && !point => point = true,
            None => break,
        }
        any |= byte != b'.';
        at += 1;
    }
    if !any {
        return None;
    }
    exponent = exponent.saturating_add(power(&text[at..])?);
    if mantissa == 0 {
        return Some((0.0, true));
    }
    let len = i64::from(u64::BITS - mantissa.leading_zeros());
    let keep = MANTISSA.min(len.saturating_add(exponent).saturating_sub(EXPONENT_MIN));
    if keep < 0 {
        return Some((0.0, false));
    }
    let drop = (len - keep).max(0);
    let (wide, half) = (u128::from(mantissa), 1u128 << drop >> 1);
    let (mut kept, rest) = ((wide >> drop) as u64, wide & ((1 << drop) - 1));
    if drop > 0 && (rest > half || rest == half && kept & 1 == 1) {
        kept += 1;
    }
    // In two steps, so that neither power exceeds the range of doubles.
    let exponent = exponent.saturating_add(drop).min(1100) as i32;
    let value = kept as f64 * 2f64.powi(exponent / 2) * 2f64.powi(exponent - exponent / 2);
    Some((value, false))
}

/// Returns the power of two after a `p`; 0 for an empty text, `None` for anything else.
fn power(text: &[u8]) -> Option<i64> {
    let [first, rest @ ..] = text else { return Some(0) };
    let digits = rest.strip_prefix(b"-").or(rest.strip_prefix(b"+")).unwrap_or(rest);
    if !first.eq_ignore_ascii_case(&b'p') || digits.is_empty() {
        return None;
    }
    let power = digits.iter().try_fold(0i64, |power, byte| {
        let digit = (*byte as char).to_digit(10)?;
        Some((power * 10 + i64::from(digit)).min(i64::MAX / 100))
    })?;
    Some(if rest[0] == b'-' { -power } else { power })
}

/// Prints a double as redis-server 7.4 does: with the fewest digits that are read back as the same number.
#[inline]
pub(crate) fn print(value: f64) -> Text {
    whole(value, WHOLE_MAX)
        .or_else(|| special(value))
        .or_else(|| shortest(value))
        .unwrap_or_default()
}

/// Prints a double with at most `count` significant digits, 17 or fewer, as C's `%g` does.
pub(crate) fn print_rounded(value: f64, count: i32) -> Text {
    let short = whole(value, 10f64.powi(count).next_down());
    short.or_else(|| special(value)).or_else(|| rounded(value, count)).unwrap_or_default()
}

/// Prints a coordinate: with at most 17 digits after the decimal point, and without an exponent.
pub(crate) fn print_plain(value: f64) -> Text {
    const ONE: u128 = 10u128.pow(17);
    // The standard library would calculate with large numbers. Each double in this range is a multiple of 2^-62.
    let mut text = if (0.001..256.0).contains(&value.abs()) {
        let (whole, fraction) = (value.abs() as u64, value.abs().fract() * WHOLE_MAX);
        let scaled = fraction as u128 * ONE;
        // Rounds to the nearest, and a tie to the even digit. No fraction is so close to 1 that it would carry.
        let digits = (scaled + (1 << 61) - 1 + (scaled >> 62 & 1)) >> 62;
        let mut text = Text::from(&b"-"[..usize::from(value < 0.0)]);
        text.extend(itoa::Buffer::new().format(whole).as_bytes());
        text.push(b'.');
        text.extend(&itoa::Buffer::new().format((ONE + digits) as u64).as_bytes()[1..]);
        text
    } else {
        Text::from(format!("{value:.17}").as_bytes())
    };
    while text.pop_if(|last| *last == b'0').is_some() {}
    text.pop_if(|last| *last == b'.');
    if *text == *b"-0" { Text::from(&b"0"[..]) } else { text }
}

/// Prints an integer that is not above `max`. These are the most frequent scores.
#[inline]
fn whole(value: f64, max: f64) -> Option<Text> {
    let is_whole = value.abs() <= max && value.trunc() == value;
    (is_whole && (value != 0.0 || value.is_sign_positive()))
        .then(|| Text::from(itoa::Buffer::new().format(value as i64).as_bytes()))
}

/// Prints negative zero, and what is not finite.
fn special(value: f64) -> Option<Text> {
    let text: &[u8] = match value {
        f64::INFINITY => b"inf",
        f64::NEG_INFINITY => b"-inf",
        0.0 => b"-0",
        _ if value.is_nan() => b"nan",
        _ => return None,
    };
    Some(Text::from(text))
}

/// Prints the shortest text. Only a number with many zeros at one end gets an exponent.
fn shortest(value: f64) -> Option<Text> {
    let (digits, exponent) = digits(format_args!("{:e}", value.abs()))?;
    let len = digits.len() as i32;
    let last = exponent + 1 - len;
    let is_plain = if last < 0 { last > -7 || exponent.abs() < 4 } else { exponent < len + 7 };
    Some(lay_out(value, &digits, exponent, (!is_plain).then_some(1)))
}

fn rounded(value: f64, count: i32) -> Option<Text> {
    let (digits, exponent) = digits(format_args!("{:.*e}", count as usize - 1, value.abs()))?;
    let is_plain = (-4..count).contains(&exponent);
    Some(lay_out(value, &digits, exponent, (!is_plain).then_some(2)))
}

/// Returns the digits of a number such as `1.50e-7`, without zeros at the end, and its exponent.
fn digits(number: std::fmt::Arguments<'_>) -> Option<(Text, i32)> {
    let mut buffer = [0; 32];
    let mut free = &mut buffer[..];
    free.write_fmt(number).ok()?;
    let free = free.len();
    let number = &buffer[..buffer.len() - free];
    let e = number.iter().position(|&byte| byte == b'e')?;
    let exponent = std::str::from_utf8(&number[e + 1..]).ok()?.parse().ok()?;
    let mut digits: Text = number[..e].iter().copied().filter(|&byte| byte != b'.').collect();
    while digits.len() > 1 && digits.last() == Some(&b'0') {
        digits.pop();
    }
    Some((digits, exponent))
}

/// Prints digits with the sign of `value`. With `width`, the exponent is printed, with at least that many digits.
fn lay_out(value: f64, digits: &[u8], exponent: i32, width: Option<usize>) -> Text {
    let mut text = Text::new();
    if value < 0.0 {
        text.push(b'-');
    }
    let point = if width.is_some() { 1 } else { exponent + 1 };
    let (before, after) = digits.split_at(digits.len().min(point.max(0) as usize));
    text.extend_from_slice_copy(if before.is_empty() { b"0" } else { before });
    text.extend(std::iter::repeat_n(b'0', (point.max(0) as usize) - before.len()));
    if !after.is_empty() {
        text.push(b'.');
        text.extend(std::iter::repeat_n(b'0', (-point).max(0) as usize));
        text.extend_from_slice_copy(after);
    }
    if let Some(width) = width {
        text.extend_from_slice_copy(if exponent < 0 { b"e-" } else { b"e+" });
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(exponent.unsigned_abs());
        text.extend(std::iter::repeat_n(b'0', width.saturating_sub(digits.len())));
        text.extend_from_slice_copy(digits.as_bytes());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What ZSCORE of redis-server 7.4.7 replies after ZADD, in RESP2 as in RESP3.
    const SCORES: [(&str, &str); 56] = [
        ("0.1", "0.1"),
        ("3.0", "3"),
        ("000000012345", "12345"),
        ("-999999999999999", "-999999999999999"),
        ("9999999999999999", "10000000000000000"),
        ("1e20", "1e+20"),
        ("1e21", "1e+21"),
        ("1e-5", "0.00001"),
        ("1e-6", "0.000001"),
        ("1e-7", "1e-7"),
        ("1.7976931348623157e308", "1.7976931348623157e+308"),
        ("4.9e-324", "5e-324"),
        ("inf", "inf"),
        ("-inf", "-inf"),
        ("+inf", "inf"),
        ("-INFINITY", "-inf"),
        ("-0", "-0"),
        ("0e-999", "0"),
        ("1e17", "100000000000000000"),
        ("9e18", "9e+18"),
        ("123456789012345678", "123456789012345680"),
        ("12345678901234567", "12345678901234568"),
        ("1234567890123456789012", "1234567890123456800000"),
        ("12345678e12", "1.2345678e+19"),
        ("9007199254740993", "9007199254740992"),
        ("-4503599627370497", "-4503599627370497"),
        ("4611686018427387904", "4611686018427387904"),
        ("4611686018427388928", "4611686018427389000"),
        ("9223372036854775807", "9223372036854776000"),
        ("0.0001", "0.0001"),
        ("0.00001234", "1.234e-5"),
        ("0.0012345678901234567", "0.0012345678901234567"),
        ("0.000123456789", "1.23456789e-4"),
        ("123456.789", "123456.789"),
        ("-123456789.123456789", "-1.2345678912345679e+8"),
        ("17179869184.5", "17179869184.5"),
        ("0.3", "0.3"),
        ("-2.5e-7", "-2.5e-7"),
        ("3.14159", "3.14159"),
        ("2.2250738585072011e-308", "2.225073858507201e-308"),
        ("1e-310", "1e-310"),
        ("+1", "1"),
        (".5", "0.5"),
        ("5.", "5"),
        ("1.0E+2", "100"),
        ("0x10", "16"),
        ("0x1.8", "1.5"),
        ("-0x1p3", "-8"),
        ("0XfP-4", "0.9375"),
        ("0x.8p1", "1"),
        ("0x0p-9999", "0"),
        ("0X1P-1074", "5e-324"),
        ("0x1.fffffffffffff8p0", "2"),
        ("0x1.fffffffffffff7fffffffffp0", "1.9999999999999998"),
        ("0x1.8p-1075", "5e-324"),
        ("0x1fffffffffffff.8", "9007199254740992"),
    ];

    #[test]
    fn doubles_are_read_and_printed_as_redis_does() {
        for (text, expected) in SCORES {
            let value = parse(text.as_bytes()).expect(text);
            assert_eq!(std::str::from_utf8(&print(value)), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_redis_refuses_as_a_score() {
        for text in [
            "",
            " 1",
            "1 ",
            "\t1",
            "1\0",
            "+",
            "-",
            ".",
            "--1",
            "+-1",
            "1e",
            "1e+",
            "1e5x",
            "1_0",
            "nan",
            "-nan",
            "nan(1)",
            "infi",
            "0x",
            "0x.",
            "0x.p1",
            "0x1p",
            "0x1p+",
            "0x1p-+1",
            "1p3",
            "1e400",
            "-1e400",
            "1e-400",
            "4.9e-325",
            "0x1p-1075",
            "0x1p1024",
            "0x1p99999999999999999999",
            "0x1p-99999999999999999999",
            "\u{e9}",
        ] {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn ends_of_ranges_are_read_more_laxly() {
        for (text, expected) in [
            ("", Some(0.0)),
            ("1\0x", Some(1.0)),
            (" \t\n\x0b1.5", Some(1.5)),
            ("1e400", Some(f64::INFINITY)),
            ("-0x1p2000", Some(f64::NEG_INFINITY)),
            ("1e-400", Some(0.0)),
            ("1 ", None),
            (" ", None),
            ("nan", None),
            ("x", None),
        ] {
            assert_eq!(parse_end(text.as_bytes()), expected, "{text:?}");
        }
    }

    /// Values of `printf "%.17g"` and `%.14g`.
    #[test]
    fn rounded_numbers_are_those_of_printf() {
        for (value, count, expected) in [
            (0.1, 17, "0.10000000000000001"),
            (0.1, 14, "0.1"),
            (1e16, 17, "10000000000000000"),
            (1e17, 17, "1e+17"),
            (-1e14, 14, "-1e+14"),
            (1e-5, 17, "1.0000000000000001e-05"),
            (0.0001, 17, "0.0001"),
            (99_999.999, 7, "100000"),
            (1e100, 3, "1e+100"),
            // What is half way is rounded to the even digit.
            (1e15 + 0.25, 17, "1000000000000000.2"),
            (1e15 + 0.75, 17, "1000000000000000.8"),
        ] {
            assert_eq!(std::str::from_utf8(&print_rounded(value, count)), Ok(expected));
        }
    }

    proptest::proptest! {
        #[test]
        fn coordinates_are_rounded_exactly(value in -300.0..300.0f64, shift in 0..20, bits in 0..52) {
            // Without its low bits, a number often lies halfway between two texts.
            let value = f64::from_bits((value / f64::from(1 << shift)).to_bits() >> bits << bits);
            let expected = format!("{value:.17}");
            let expected = expected.trim_end_matches('0').trim_end_matches('.');
            proptest::prop_assert_eq!(&print_plain(value)[..], expected.as_bytes());
        }

        #[test]
        fn what_is_printed_reads_back(bits: u64) {
            let value = f64::from_bits(bits);
            let back = parse(&print(value));
            proptest::prop_assert_eq!(back.map(f64::to_bits), (!value.is_nan()).then_some(bits));
        }
    }
}
