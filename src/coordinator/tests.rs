//! Tests a coordinator with a changing table, in a single process: with fake nodes that log their requests, and tables
//! from the test instead of the membership.

mod bench;
mod dedicated_links;
mod fake;
mod joining;
mod links;
mod moving;
mod scripts;
mod slow;
mod unsent;
