//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

#[deprecated(note = "use `server::LoopbackConnector`")]
pub type Door = super::LoopbackConnector;

#[deprecated(note = "addresses are checked where they are used")]
pub fn check_address(addr: &str) -> anyhow::Result<()> {
    Ok(crate::config::check_address(addr, 1, "127.0.0.1:5000")?)
}
