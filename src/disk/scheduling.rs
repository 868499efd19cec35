//! How the system schedules the threads that read.

#![allow(unsafe_code, reason = "rustix cannot set the policy of a thread")]

/// Makes the calling thread wait for a free core when it wakes, with the same share of the CPU as before.
///
/// By default, each read that begins or ends interrupts a worker, which then cannot collect further reads meanwhile.
pub(super) fn never_preempt() {
    // SAFETY: `sched_param` consists of integers, and the call only reads it. A failure leaves the policy as it was.
    unsafe {
        let priority: libc::sched_param = std::mem::zeroed();
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_BATCH, &priority);
    }
}
