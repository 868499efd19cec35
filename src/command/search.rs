//! The handler of the `FT.*` commands. A coordinator of a cluster runs them without it, so it serves only other roles.

use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

pub(super) fn refuse(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(Error::new(
        "ERR search needs the main port of `larder server`, or a coordinator of a cluster: nodes and fixed lists do \
         not offer it",
    ))
}
