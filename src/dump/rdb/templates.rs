//! Hashes that share their field names, since Redis 8.10. A file has each list of names once, as a template, and a hash
//! refers to it by an id. The payload of such a hash gets a copy of the names, so that it can be restored by itself.

use super::Fault;
use super::input::Input;
use crate::dump::kind::{HASH_NAMED, HASH_NAMED_LISTPACK, HASH_TEMPLATE};
use crate::dump::packed::listpack;
use crate::dump::peek::Peek;
use crate::dump::values::NAMES_PLAIN;
use crate::resp::parse_int;
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct Templates {
    by_id: HashMap<u64, Template>,
}

struct Template {
    fields: u64,
    /// The number of names and the names, as the file has them.
    encoded: Box<[u8]>,
}

impl Templates {
    /// Reads a template.
    pub(super) fn define<R: Peek>(&mut self, input: &mut Input<R>) -> Result<(), Fault> {
        let id = input.number()?;
        input.forget();
        let fields = input.each(Input::string)?;
        let earlier = self.by_id.insert(id, Template { fields, encoded: input.take().into() });
        if earlier.is_none() && fields > 0 { Ok(()) } else { Err(Fault::Invalid) }
    }

    /// Reads a hash that refers to a template. Returns it in the encoding that includes the names, with its type byte.
    pub(super) fn resolve<R: Peek>(
        &self,
        input: &mut Input<R>,
        kind: u8,
    ) -> Result<Vec<u8>, Fault> {
        let (id, named) = match kind {
            HASH_TEMPLATE => (Some(input.number()?), HASH_NAMED),
            _ => (first_number(&input.text()?), HASH_NAMED_LISTPACK),
        };
        let template = id.and_then(|id| self.by_id.get(&id)).ok_or(Fault::Invalid)?;
        if kind == HASH_TEMPLATE {
            input.forget();
            (0..template.fields).try_for_each(|_| input.string())?;
        }
        Ok([&[named, NAMES_PLAIN as u8], &*template.encoded, &input.take()].concat())
    }
}

fn first_number(values: &[u8]) -> Option<u64> {
    parse_int(&listpack(values).ok()?.next()?.ok()?)?.try_into().ok()
}
