//! Tasks for requests that take several steps at nodes without a transaction across them: in a fixed list, with
//! `atomicity node`, or at a single node.

mod flushing;
pub(super) mod stages;
