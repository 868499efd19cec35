//! Numbers as Redis's INCRBYFLOAT computes them on x86-64: C's 80-bit `long double`, with a mantissa of 64 bits. They
//! are parsed like `strtold`, added with a single rounding, and printed like `%.17Lf` without trailing zeros.

use std::cmp::Ordering;

/// Bits of the mantissa.
const MANTISSA: i64 = 64;
/// The exponents of the lowest bit of the smallest number, and of the bit above the highest of the largest one.
const EXPONENT_MIN: i64 = -16_445;
const EXPONENT_END: i64 = 16_384;
/// The longest text that Redis parses.
const TEXT_MAX: usize = 5 * 1024 - 1;
/// Digits after the decimal point.
const DECIMALS: i64 = 17;
/// Numbers with more digits before the decimal point are infinite, and those with more zeros after it are zero.
const DIGITS_MAX: i64 = 5000;

/// A number: its sign, and `mantissa` times 2 to the power of `exponent`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Extended {
    Infinite,
    Finite { negative: bool, mantissa: u64, exponent: i64 },
}

use Extended::{Finite, Infinite};

impl Extended {
    /// Parses a number as Redis does: also hexadecimal ones and infinities, but not those that overflow or underflow.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > TEXT_MAX {
            return None;
        }
        let (negative, text) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        if text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity") {
            return Some(Infinite);
        }
        let (mut number, is_zero) = match text {
            [b'0', b'x' | b'X', digits @ ..] => hexadecimal(digits)?,
            _ => decimal(text)?,
        };
        match &mut number {
            Infinite => return None,
            Finite { mantissa: 0, .. } if !is_zero => return None,
            Finite { negative: sign, .. } => *sign = negative,
        }
        Some(number)
    }

    pub(crate) const ZERO: Self = Finite { negative: false, mantissa: 0, exponent: 0 };
    /// The greatest finite number.
    pub(crate) const MAX: Self =
        Finite { negative: false, mantissa: u64::MAX, exponent: EXPONENT_END - MANTISSA };

    /// Parses a number to compare others with. [`Extended::Infinite`] has no sign, so an infinity becomes a number with
    /// its sign that is too large for any sum to be finite.
    pub(crate) fn parse_bound(text: &[u8]) -> Option<Self> {
        let beyond =
            Finite { negative: text.starts_with(b"-"), mantissa: 4, exponent: EXPONENT_END };
        Self::parse(text).map(|number| if number == Infinite { beyond } else { number })
    }

    pub(crate) const fn negated(self) -> Self {
        match self {
            Infinite => Infinite,
            Finite { negative, mantissa, exponent } => {
                Finite { negative: !negative, mantissa, exponent }
            }
        }
    }

    /// Compares the values of two numbers; `None` if one is infinite.
    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        // Grows with the value: the place of the highest bit, then the bits from there on.
        let rank = |number| match number {
            Infinite => None,
            Finite { mantissa: 0, .. } => Some(0),
            Finite { negative, mantissa, exponent } => {
                let zeros = mantissa.leading_zeros();
                let place = i128::from(exponent - EXPONENT_MIN + MANTISSA - i64::from(zeros));
                let size = place << MANTISSA | i128::from(mantissa << zeros);
                Some(if negative { -size } else { size })
            }
        };
        Some(rank(self)?.cmp(&rank(other)?))
    }

    /// Returns the sum, rounded to the nearest number.
    pub(crate) fn add(self, other: Self) -> Self {
        let parts = |number| match number {
            Infinite => None,
            Finite { negative, mantissa, exponent } => Some((negative, mantissa, exponent)),
        };
        let (Some((negative, mantissa, exponent)), Some(other)) = (parts(self), parts(other))
        else {
            return Infinite;
        };
        let lowest = exponent.min(other.2);
        let (mut sum, mut addend) = (Big::from(mantissa), Big::from(other.1));
        sum.shift_left((exponent - lowest) as usize);
        addend.shift_left((other.2 - lowest) as usize);
        if negative == other.0 {
            sum.add(&addend);
            return round(negative, &sum, lowest, false);
        }
        if sum.compare(&addend) == Ordering::Less {
            addend.subtract(&sum);
            return round(other.0, &addend, lowest, false);
        }
        sum.subtract(&addend);
        round(negative, &sum, lowest, false)
    }

    /// Formats it as Redis does; `None` if it is infinite.
    pub(crate) fn print(self) -> Option<String> {
        let Finite { negative, mantissa, exponent } = self else { return None };
        let mut scaled = Big::from(mantissa);
        scaled.multiply_by_ten_to(DECIMALS);
        if exponent >= 0 {
            scaled.shift_left(exponent as usize);
        } else {
            scaled.shift_right_rounding((-exponent) as usize, false);
        }
        let mut digits = scaled.decimal();
        let width = DECIMALS as usize + 1;
        if digits.len() < width {
            digits.insert_str(0, &"0".repeat(width - digits.len()));
        }
        digits.insert(digits.len() - DECIMALS as usize, '.');
        let text = digits.trim_end_matches('0').trim_end_matches('.');
        let sign = if negative && text != "0" { "-" } else { "" };
        Some(format!("{sign}{text}"))
    }
}

/// Returns the number nearest to `bits` times 2 to the power of `exponent`, where `more` adds a fraction to `bits`.
fn round(negative: bool, bits: &Big, exponent: i64, more: bool) -> Extended {
    let mut bits = bits.clone();
    let drop = (bits.len() as i64 - MANTISSA).max(EXPONENT_MIN - exponent).max(0);
    bits.shift_right_rounding(drop as usize, more);
    let (mut mantissa, mut exponent) = (bits.low(), exponent + drop);
    if bits.len() as i64 > MANTISSA {
        // Rounded up to the next power of two.
        (mantissa, exponent) = (1 << 63, exponent + 1);
    }
    if mantissa == 0 {
        return Finite { negative, mantissa: 0, exponent: 0 };
    }
    let len = i64::from(u64::BITS - mantissa.leading_zeros());
    if exponent + len > EXPONENT_END {
        return Infinite;
    }
    Finite { negative, mantissa, exponent }
}

/// Parses digits. Returns their value, how many of them follow the point, and the rest of the text; `None` if there is
/// no digit.
fn digits(text: &[u8], base: u32) -> Option<(Big, i64, &[u8])> {
    let (mut value, mut behind, mut point, mut any, mut at) = (Big::default(), 0, false, false, 0);
    while let Some(&byte) = text.get(at) {
        match (byte as char).to_digit(base) {
            Some(digit) => {
                value.multiply_add(base, digit);
                any = true;
                behind += i64::from(point);
            }
            None if byte == b'.' && !point => point = true,
            None => break,
        }
        at += 1;
    }
    any.then_some((value, behind, &text[at..]))
}

/// Parses the exponent after a letter. An empty text is 0; `None` if it is malformed.
fn exponent(text: &[u8], letter: u8) -> Option<i64> {
    let [first, rest @ ..] = text else { return Some(0) };
    if !first.eq_ignore_ascii_case(&letter) {
        return None;
    }
    let (negative, digits) = match rest {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = digits.iter().fold(0i64, |value, digit| {
        value.saturating_mul(10).saturating_add(i64::from(digit - b'0')).min(i64::MAX / 4)
    });
    Some(if negative { -value } else { value })
}

/// Parses a hexadecimal number. Returns it and whether its digits are all zero.
fn hexadecimal(text: &[u8]) -> Option<(Extended, bool)> {
    let (value, behind, rest) = digits(text, 16)?;
    let power = exponent(rest, b'p')? - 4 * behind;
    if value.is_zero() {
        return Some((Finite { negative: false, mantissa: 0, exponent: 0 }, true));
    }
    Some((round(false, &value, power.clamp(-100_000, 100_000), false), false))
}

fn decimal(text: &[u8]) -> Option<(Extended, bool)> {
    let (mut value, behind, rest) = digits(text, 10)?;
    let power = exponent(rest, b'e')? - behind;
    if value.is_zero() {
        return Some((Finite { negative: false, mantissa: 0, exponent: 0 }, true));
    }
    // Roughly the number of digits before the point.
    let size = power.saturating_add(value.len() as i64 * 30_103 / 100_000);
    if size > DIGITS_MAX {
        return Some((Infinite, false));
    }
    if size < -DIGITS_MAX {
        return Some((Finite { negative: false, mantissa: 0, exponent: 0 }, false));
    }
    if power >= 0 {
        value.multiply_by_ten_to(power);
        return Some((round(false, &value, 0, false), false));
    }
    // The quotient gets at least two bits more than a mantissa. A digit has a little less than 3.322 bits.
    let divisor_len = -power * 3322 / 1000 + 1;
    let shift = (divisor_len - value.len() as i64 + MANTISSA + 2).max(0);
    value.shift_left(shift as usize);
    let more = value.divide_by_ten_to(-power);
    Some((round(false, &value, -shift, more), false))
}

/// A natural number of any size: the lowest word first, without leading zeros.
#[derive(Clone, Default)]
struct Big(Vec<u32>);

impl From<u64> for Big {
    fn from(value: u64) -> Self {
        let mut big = Big(vec![value as u32, (value >> 32) as u32]);
        big.trim();
        big
    }
}

impl Big {
    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of bits, up to the highest set one.
    fn len(&self) -> usize {
        self.0.last().map_or(0, |last| self.0.len() * 32 - last.leading_zeros() as usize)
    }

    fn bit(&self, at: usize) -> bool {
        self.0.get(at / 32).is_some_and(|word| word >> (at % 32) & 1 == 1)
    }

    /// Returns the lowest 64 bits.
    fn low(&self) -> u64 {
        let word = |at: usize| u64::from(self.0.get(at).copied().unwrap_or(0));
        word(0) | word(1) << 32
    }

    fn multiply_add(&mut self, factor: u32, addend: u32) {
        let mut carry = u64::from(addend);
        for word in &mut self.0 {
            carry += u64::from(*word) * u64::from(factor);
            (*word, carry) = (carry as u32, carry >> 32);
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    fn multiply_by_ten_to(&mut self, power: i64) {
        (0..power / 9).for_each(|_| self.multiply_add(1_000_000_000, 0));
        (0..power % 9).for_each(|_| self.multiply_add(10, 0));
    }

    fn shift_left(&mut self, bits: usize) {
        if self.is_zero() {
            return;
        }
        let (words, bits) = (bits / 32, bits % 32);
        let mut carry = 0;
        for word in &mut self.0 {
            let wide = u64::from(*word) << bits | carry;
            (*word, carry) = (wide as u32, wide >> 32);
        }
        self.0.push(carry as u32);
        self.0.splice(0..0, std::iter::repeat_n(0, words));
        self.trim();
    }

    /// Divides by a power of two, rounding to nearest, ties to even. `more` adds a fraction to this number.
    fn shift_right_rounding(&mut self, bits: usize, more: bool) {
        if bits == 0 {
            return;
        }
        let half = self.bit(bits - 1);
        let below = more || (0..bits - 1).any(|at| self.bit(at));
        let words = (bits / 32).min(self.0.len());
        self.0.drain(..words);
        let mut carry = 0;
        for word in self.0.iter_mut().rev() {
            let wide = u64::from(*word) << 32 >> (bits % 32) | carry;
            (*word, carry) = ((wide >> 32) as u32, wide << 32);
        }
        self.trim();
        if half && (below || self.bit(0)) {
            self.add(&Big(vec![1]));
        }
    }

    fn add(&mut self, other: &Big) {
        self.0.resize(self.0.len().max(other.0.len()) + 1, 0);
        let mut carry = 0;
        for (at, word) in self.0.iter_mut().enumerate() {
            carry += u64::from(*word) + u64::from(other.0.get(at).copied().unwrap_or(0));
            (*word, carry) = (carry as u32, carry >> 32);
        }
        self.trim();
    }

    /// Subtracts a number that is not greater.
    fn subtract(&mut self, other: &Big) {
        let mut borrow = 0;
        for (at, word) in self.0.iter_mut().enumerate() {
            let difference =
                i64::from(*word) - i64::from(other.0.get(at).copied().unwrap_or(0)) - borrow;
            (*word, borrow) = (difference as u32, i64::from(difference < 0));
        }
        self.trim();
    }

    fn compare(&self, other: &Big) -> Ordering {
        let (ours, theirs) = (self.0.iter().rev(), other.0.iter().rev());
        self.0.len().cmp(&other.0.len()).then_with(|| ours.cmp(theirs))
    }

    /// Divides by `divisor`, rounding down. Returns the remainder.
    fn divide(&mut self, divisor: u32) -> u32 {
        let (divisor, mut rest) = (u64::from(divisor), 0);
        for word in self.0.iter_mut().rev() {
            let wide = rest << 32 | u64::from(*word);
            (*word, rest) = ((wide / divisor) as u32, wide % divisor);
        }
        self.trim();
        rest as u32
    }

    /// Divides by a power of ten, rounding down. Returns whether there is a remainder.
    fn divide_by_ten_to(&mut self, power: i64) -> bool {
        let rest = self.divide(10u32.pow((power % 9) as u32));
        (0..power / 9).fold(rest, |rest, _| rest | self.divide(1_000_000_000)) != 0
    }

    fn decimal(&mut self) -> String {
        let mut groups = Vec::new();
        while !self.is_zero() {
            groups.push(self.divide(1_000_000_000));
        }
        let mut text = groups.pop().map_or(String::new(), |first| first.to_string());
        groups.iter().rev().for_each(|group| text += &format!("{group:09}"));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sum(a: &str, b: &str) -> Option<String> {
        Extended::parse(a.as_bytes())?.add(Extended::parse(b.as_bytes())?).print()
    }

    /// The sums are those of redis-server 7.0.15 on x86-64.
    #[test]
    fn sums_are_rediss() {
        for (a, b, expected) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("-0.5", "0.5", "0"),
            ("1", "-1.25", "-0.25"),
            ("3", "1.1", "4.1"),
            ("9223372036854775807", "1", "9223372036854775808"),
            ("1e20", "0", "100000000000000000000"),
            ("0x1.8p3", "0XA", "22"),
            ("0x10", "0", "16"),
            ("1e-17", "0", "0.00000000000000001"),
            ("1e-18", "0", "0"),
            ("-1e-30", "0", "0"),
            ("18446744073709551615", "2", "18446744073709551616"),
            (".5", "5.", "5.5"),
        ] {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
        assert_eq!(sum("1e400", "0").map(|text| text.len()), Some(401));
        assert_eq!(sum("1.18e4932", "0").map(|text| text.len()), Some(4933));
        assert_eq!(sum("1.1e4932", "1.1e4932"), None, "the sum is infinite");
        assert_eq!(sum("inf", "1"), None);
        assert_eq!(Extended::parse(b"-Infinity"), Some(Infinite));
        for refused in [
            "",
            "+",
            ".",
            "x",
            "1 ",
            " 1",
            "1e",
            "1e+",
            "0x",
            "0x.p1",
            "1p3",
            "nan",
            "1e5000",
            "1e-5000",
            "--1",
            "1..2",
            "0xg",
            "1e99999999999999999999",
        ] {
            assert_eq!(Extended::parse(refused.as_bytes()), None, "{refused}");
        }
        assert!(Extended::parse(b"0e99999999999999999999").is_some());
        assert!(Extended::parse(&b"1".repeat(TEXT_MAX)).is_none(), "it overflows");
        assert!(Extended::parse(b"1e-4950").is_some(), "the smallest ones are kept");
    }

    proptest! {
        /// Sums of integers are exact up to 64 bits.
        #[test]
        fn integers_are_exact(a: i64, b in -1_000_000_000i64..1_000_000_000) {
            let expected = (i128::from(a) + i128::from(b)).to_string();
            prop_assert_eq!(sum(&a.to_string(), &b.to_string()), Some(expected));
        }

        /// Every double is parsed exactly.
        #[test]
        fn doubles_are_exact(value in -1e15f64..1e15) {
            let parsed = Extended::parse(format!("{value:e}").as_bytes()).unwrap();
            let Finite { negative, mantissa, exponent } = parsed else { panic!("infinite") };
            let near = mantissa as f64 * 2f64.powi(exponent as i32);
            prop_assert_eq!(if negative { -near } else { near }, value);
        }
    }
}
