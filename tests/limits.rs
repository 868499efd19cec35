//! Limits: memory, clients, idle time, greedy clients, and times.

mod atomic;
mod client_memory;
pub mod clients;
mod collections;
pub mod connections;
mod huge_requests;
mod key_walks;
mod large_replies;
mod memory;
mod partial_replies;
mod pipelines;
mod policies;
mod repeated_elements;
mod slow_commands;
mod transactions;
mod unauthenticated;

use crate::util::Server;

/// Returns the resident memory of a server in bytes (Linux; 0 elsewhere).
pub fn resident(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}
