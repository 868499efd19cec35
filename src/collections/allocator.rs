//! The controls of jemalloc that moving allocations needs, and for which its library has no safe functions.

#![allow(
    unsafe_code,
    reason = "the library cannot check the type of a control that is given by name"
)]

use tikv_jemalloc_ctl::{Access, Name, Result, thread};

/// Returns the size of the allocator's pages. On Arm, they are larger than those of most systems.
pub(crate) fn page_bytes() -> Result<usize> {
    // SAFETY: this control is a `size_t` that can only be read.
    unsafe { Name::from_c_str(c"arenas.page") }?.read()
}

/// Returns the free bytes in the pages that an arena uses, as of the last refresh of the statistics.
pub(crate) fn holes(arena: u32) -> Result<usize> {
    let read = |what: &str| -> Result<usize> {
        let name = format!("stats.arenas.{arena}.{what}\0");
        // SAFETY: each of the three statistics below is a `size_t` that can only be read.
        unsafe { Name::new(name.as_bytes()) }?.read()
    };
    let allocated = read("small.allocated")? + read("large.allocated")?;
    Ok((read("pactive")? * page_bytes()?).saturating_sub(allocated))
}

/// Lets the calling thread allocate from an arena.
pub(crate) fn use_arena(arena: u32) -> Result<()> {
    // SAFETY: this control is an `unsigned`, and jemalloc refuses a number that no arena has.
    unsafe { Name::from_c_str(c"thread.arena") }?.write(arena)
}

/// Turns the calling thread's cache of freed allocations off. Must not be called from the destructor of a thread-local.
pub(crate) fn disable_thread_cache() -> Result<()> {
    // SAFETY: the caller runs neither in a callback of the allocator nor in the cleanup of its thread.
    unsafe { thread::tcache_enabled::write(false) }
}

/// Returns the size of the largest allocations that share a slab.
#[cfg(test)]
pub(super) fn largest_in_slab() -> Result<usize> {
    // SAFETY: this control is an `unsigned` that can only be read.
    let classes: u32 = unsafe { Name::from_c_str(c"arenas.nbins") }?.read()?;
    let name = format!("arenas.bin.{}.size\0", classes - 1);
    // SAFETY: this control is a `size_t` that can only be read.
    unsafe { Name::new(name.as_bytes()) }?.read()
}
