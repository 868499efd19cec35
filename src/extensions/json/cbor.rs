//! Converts the CBOR in which Redis 8.8 saves a document to JSON. Arrays of numbers are typed arrays (RFC 8746).

use super::limits::{BYTES_MAX, DEPTH_MAX, Error};
use super::number::Number;
use super::text::{close, push_string};
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};

/// Returns JSON that `parse` still has to check, for instance for names that are no strings.
pub(super) fn to_json(cbor: &[u8]) -> Result<Vec<u8>, Error> {
    let mut converter = Converter { rest: cbor, out: Vec::new() };
    converter.value(0)?;
    if converter.rest.is_empty() { Ok(converter.out) } else { Err(invalid()) }
}

fn invalid() -> Error {
    Error::Syntax("invalid CBOR".to_owned())
}

struct Converter<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Converter<'a> {
    fn header(&mut self) -> Result<Header, Error> {
        Decoder::from(&mut self.rest).pull().map_err(|_| invalid())
    }

    fn bytes(&mut self, len: usize) -> Result<&'a [u8], Error> {
        self.rest.split_off(..len).ok_or_else(invalid)
    }

    fn separate(&mut self, separator: u8) -> Result<(), Error> {
        self.out.push(separator);
        if self.out.len() > BYTES_MAX { Err(Error::TooLarge) } else { Ok(()) }
    }

    fn value(&mut self, depth: usize) -> Result<(), Error> {
        match self.header()? {
            Header::Simple(simple::NULL) => self.out.extend_from_slice(b"null"),
            Header::Simple(simple::TRUE) => self.out.extend_from_slice(b"true"),
            Header::Simple(simple::FALSE) => self.out.extend_from_slice(b"false"),
            Header::Positive(number) => Number::Integer(number.into()).write(&mut self.out),
            Header::Negative(number) => Number::Integer(!i128::from(number)).write(&mut self.out),
            Header::Float(number) => Number::Double(number).write(&mut self.out),
            Header::Text(Some(len)) => {
                let string = str::from_utf8(self.bytes(len)?).map_err(|_| invalid())?;
                push_string(&mut self.out, string);
            }
            _ if depth == DEPTH_MAX => return Err(Error::TooDeep(None)),
            Header::Array(Some(len)) => {
                self.out.push(b'[');
                for _ in 0..len {
                    self.value(depth + 1)?;
                    self.separate(b',')?;
                }
                close(&mut self.out, b']');
            }
            Header::Map(Some(len)) => {
                self.out.push(b'{');
                for separator in (0..len).flat_map(|_| *b":,") {
                    self.value(depth + 1)?;
                    self.separate(separator)?;
                }
                close(&mut self.out, b'}');
            }
            Header::Tag(tag) => self.typed_array(tag)?,
            _ => return Err(invalid()),
        }
        Ok(())
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), Error> {
        use Number::{Double, Integer};
        match tag {
            64 => self.numbers(|it| Integer(u8::from_le_bytes(it).into())),
            69 => self.numbers(|it| Integer(u16::from_le_bytes(it).into())),
            70 => self.numbers(|it| Integer(u32::from_le_bytes(it).into())),
            71 => self.numbers(|it| Integer(u64::from_le_bytes(it).into())),
            72 => self.numbers(|it| Integer(i8::from_le_bytes(it).into())),
            77 => self.numbers(|it| Integer(i16::from_le_bytes(it).into())),
            78 => self.numbers(|it| Integer(i32::from_le_bytes(it).into())),
            79 => self.numbers(|it| Integer(i64::from_le_bytes(it).into())),
            84 => self.numbers(|it| Double(f16::from_le_bytes(it).into())),
            85 => self.numbers(|it| Double(f32::from_le_bytes(it).into())),
            86 => self.numbers(|it| Double(f64::from_le_bytes(it))),
            // Redis's own tag.
            65536 => self.numbers(|it| Double(bf16::from_le_bytes(it).into())),
            _ => Err(invalid()),
        }
    }

    fn numbers<const N: usize>(&mut self, decode: fn([u8; N]) -> Number) -> Result<(), Error> {
        let Header::Bytes(Some(len)) = self.header()? else { return Err(invalid()) };
        let (numbers, []) = self.bytes(len)?.as_chunks() else { return Err(invalid()) };
        self.out.push(b'[');
        for &number in numbers {
            decode(number).write(&mut self.out);
            self.separate(b',')?;
        }
        close(&mut self.out, b']');
        Ok(())
    }
}
