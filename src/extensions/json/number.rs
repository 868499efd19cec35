//! The numbers of documents: integers of 64 bits, with or without a sign, and finite doubles.

use super::limits::Error;
use half::{bf16, f16};
use std::cmp::Ordering;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Number {
    Integer(i128),
    Double(f64),
}

#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Add,
    Multiply,
    Power,
}

impl Number {
    /// Returns the number that the text of a value stands for, if it is one.
    pub(super) fn of(value: &[u8]) -> Option<Self> {
        if !matches!(value.first(), Some(b'-' | b'0'..=b'9')) {
            return None;
        }
        let text = str::from_utf8(value).ok()?;
        text.parse().map(Number::Integer).or_else(|_| text.parse().map(Number::Double)).ok()
    }

    pub(crate) fn to_f64(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Double(double) => double,
        }
    }

    pub(crate) fn to_i64(self) -> Option<i64> {
        let Number::Integer(integer) = self else { return None };
        integer.try_into().ok()
    }

    pub(super) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(left), Number::Integer(right)) => Some(left.cmp(&right)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// Calculates with two numbers. The result of two integers is an exact integer, or an error.
    pub(crate) fn calculate(self, operation: Operation, operand: Self) -> Result<Self, Error> {
        let result = if let (Number::Integer(left), Number::Integer(right)) = (self, operand) {
            let exact = match operation {
                Operation::Add => left.checked_add(right),
                Operation::Multiply => left.checked_mul(right),
                Operation::Power => right.try_into().ok().and_then(|it| left.checked_pow(it)),
            };
            exact.filter(|it| (i64::MIN.into()..=u64::MAX.into()).contains(it)).map(Number::Integer)
        } else {
            let (left, right) = (self.to_f64(), operand.to_f64());
            let double = match operation {
                Operation::Add => left + right,
                Operation::Multiply => left * right,
                Operation::Power => left.powf(right),
            };
            double.is_finite().then_some(Number::Double(double))
        };
        result.ok_or(Error::Overflow)
    }

    /// Appends the shortest text that reads as the same number. A double keeps a point or an exponent.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        match self {
            Number::Integer(it) => out.extend_from_slice(itoa::Buffer::new().format(it).as_bytes()),
            Number::Double(it) => out.extend_from_slice(ryu::Buffer::new().format(it).as_bytes()),
        }
    }

    pub(crate) fn text(self) -> Vec<u8> {
        let mut text = Vec::new();
        self.write(&mut text);
        text
    }
}

/// A floating-point format to which JSON.SET rounds arrays of numbers (FPHA).
#[derive(Clone, Copy)]
pub(crate) enum Precision {
    Bfloat16,
    Half,
    Single,
    Double,
}

impl Precision {
    /// Returns the number with the fewest digits that this format cannot tell from `exact`, unless that is out of range.
    pub(super) fn round(self, exact: f64) -> Option<f64> {
        let nearest: fn(f64) -> f64 = match self {
            Precision::Bfloat16 => |it| bf16::from_f64(it).into(),
            Precision::Half => |it| f16::from_f64(it).into(),
            Precision::Single => {
                let single = Some(exact as f32).filter(|it| it.is_finite())?;
                return ryu::Buffer::new().format(single).parse().ok();
            }
            Precision::Double => return Some(exact),
        };
        let rounded = Some(nearest(exact)).filter(|it| it.is_finite())?;
        let mut shortened =
            (0..17).filter_map(|digits| format!("{rounded:.digits$e}").parse().ok());
        shortened.find(|&short| nearest(short) == rounded)
    }
}
