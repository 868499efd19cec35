//! The expressions of FILTER and APPLY: fields, numbers and strings, with arithmetic, comparisons and logic.

use crate::resp::Error;
use crate::search::query::Cursor;
use crate::search::value::{Named, Value, value_of};
use crate::search::words::{invalid, parse_number, shown, unsupported};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The binary operators, from those that bind least.
const LEVELS: [&[&str]; 5] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"]];
/// `!` applies to a whole comparison. `^` binds most, and from right to left.
const NEGATED_LEVEL: usize = 2;

pub(crate) enum Expression {
    Literal(Value),
    Field(String),
    Not(Box<Expression>),
    /// Operators of one level, from left to right. A tree of them would be as deep as the chain is long.
    Chain {
        first: Box<Expression>,
        rest: Vec<Operation>,
    },
}

pub(crate) struct Operation {
    operator: &'static str,
    operand: Expression,
}

/// Is told of each field that an expression uses, and may refuse it.
type UseField<'a> = &'a mut dyn FnMut(&str) -> Result<(), Error>;

impl Expression {
    pub(super) fn parse(text: &[u8], use_field: UseField<'_>) -> Result<Self, Error> {
        let at = &mut Cursor::new(text)?;
        let expression = Self::chain(at, &LEVELS, use_field)?;
        if at.peek().is_some() {
            Err(at.error("expected one of + - * / % ^ == != < <= > >= && ||"))
        } else {
            Ok(expression)
        }
    }

    fn chain(
        at: &mut Cursor<'_>,
        levels: &[&[&'static str]],
        use_field: UseField<'_>,
    ) -> Result<Self, Error> {
        let [operators, tighter @ ..] = levels else { return Self::operand(at, use_field) };
        let (first, mut rest) = (Self::chain(at, tighter, use_field)?, Vec::new());
        while let Some(operator) = operators.iter().find(|it| at.take(it)) {
            rest.push(Operation { operator, operand: Self::chain(at, tighter, use_field)? });
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain { first: Box::new(first), rest } })
    }

    fn operand(at: &mut Cursor<'_>, use_field: UseField<'_>) -> Result<Self, Error> {
        at.descend()?;
        let mut operand = if at.take("(") {
            let inner = Self::chain(at, &LEVELS, use_field)?;
            at.expect(")").map(|()| inner)?
        } else if at.take("!") {
            Expression::Not(Box::new(Self::chain(at, &LEVELS[NEGATED_LEVEL..], use_field)?))
        } else if at.take("@") {
            let name = String::from_utf8_lossy(&at.word("the name of a field")?).into_owned();
            use_field(&name).map(|()| Expression::Field(name))?
        } else if let Some(text) = at.quoted() {
            Expression::Literal(Value::Text(Cursor::unescape(text)))
        } else {
            Expression::Literal(Value::Number(number(at)?))
        };
        if at.take("^") {
            let rest = vec![Operation { operator: "^", operand: Self::operand(at, use_field)? }];
            operand = Expression::Chain { first: Box::new(operand), rest };
        }
        at.ascend();
        Ok(operand)
    }

    pub(super) fn evaluate<'a>(&'a self, row: &'a [Named]) -> Result<Cow<'a, Value>, Error> {
        Ok(match self {
            Expression::Literal(value) => Cow::Borrowed(value),
            Expression::Field(name) => Cow::Borrowed(value_of(row, name)),
            Expression::Not(inner) => Cow::Owned(boolean(!is_true(&*inner.evaluate(row)?))),
            Expression::Chain { first, rest } => rest
                .iter()
                .try_fold(first.evaluate(row)?, |left, it| it.apply(&left, row).map(Cow::Owned))?,
        })
    }
}

fn number(at: &mut Cursor<'_>) -> Result<f64, Error> {
    let start = *at;
    at.take_adjacent("-");
    let word = at.take_while(|it| it.is_ascii_alphanumeric() || b"._".contains(&it));
    if matches!(word, [.., b'e' | b'E']) && (at.take_adjacent("-") || at.take_adjacent("+")) {
        at.take_while(|it| it.is_ascii_digit());
    }
    parse_number(&start.rest[..at.offset() - start.offset()]).ok_or_else(|| {
        match !word.is_empty() && at.take("(") {
            true => unsupported(format_args!("the function `{}`", shown(word))),
            false => start.error("expected a number, a quoted string or a field with its `@`"),
        }
    })
}

fn boolean(is_true: bool) -> Value {
    Value::Number(is_true.into())
}

pub(super) fn is_true(value: &Value) -> bool {
    match value {
        Value::Number(number) => *number != 0.0,
        Value::Text(text) => !text.is_empty(),
        Value::Null => false,
    }
}

impl Operation {
    fn apply(&self, left: &Value, row: &[Named]) -> Result<Value, Error> {
        let right = || self.operand.evaluate(row);
        let compare = |holds: fn(Ordering) -> bool| {
            let order = match (left, &*right()?) {
                (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
                (a, b) => a.number().zip(b.number()).and_then(|(a, b)| a.partial_cmp(&b)),
            };
            Ok(boolean(order.map_or(self.operator == "!=", holds)))
        };
        let calculate = |operation: fn(f64, f64) -> f64| match (left.number(), right()?.number()) {
            (Some(a), Some(b)) => Ok(Value::Number(operation(a, b))),
            _ => Err(invalid(format_args!(
                "an operand of `{}` is missing in a row, or is no number",
                self.operator
            ))),
        };
        match self.operator {
            "||" => Ok(boolean(is_true(left) || is_true(&*right()?))),
            "&&" => Ok(boolean(is_true(left) && is_true(&*right()?))),
            "==" => compare(Ordering::is_eq),
            "!=" => compare(Ordering::is_ne),
            "<=" => compare(Ordering::is_le),
            ">=" => compare(Ordering::is_ge),
            "<" => compare(Ordering::is_lt),
            ">" => compare(Ordering::is_gt),
            "+" => calculate(|a, b| a + b),
            "-" => calculate(|a, b| a - b),
            "*" => calculate(|a, b| a * b),
            "%" => calculate(|a, b| a % b),
            "^" => calculate(f64::powf),
            _ => calculate(|a, b| a / b),
        }
    }
}
