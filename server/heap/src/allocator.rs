//! The calls to glibc's allocator. They do nothing with another allocator.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod calls {
    use std::ffi::c_int;

    // Without trims, a follower with a limit of 200 MiB takes 346 MiB for a catch-up of 140 MiB. The safe alternative, a
    // single arena, gives all threads one lock.
    //
    // SAFETY: These are the signatures of <malloc.h>. The functions have no preconditions, and lock the arenas.
    #[expect(unsafe_code)]
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> c_int;
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }

    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;

    /// The initial value of both thresholds, in bytes. glibc raises them up to 64 MiB unless they are set.
    const THRESHOLD_BYTES: c_int = 128 << 10;

    /// Releases the free pages of all arenas.
    pub(crate) fn trim() {
        malloc_trim(0);
    }

    /// From now on, releases large allocations as soon as they are freed. That is slower. But a trim cannot release the
    /// end of a thread's arena, which these thresholds bound.
    pub(crate) fn release_at_once() {
        mallopt(M_MMAP_THRESHOLD, THRESHOLD_BYTES);
        mallopt(M_TRIM_THRESHOLD, THRESHOLD_BYTES);
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod calls {
    pub(crate) fn trim() {}

    pub(crate) fn release_at_once() {}
}

pub(crate) use calls::{release_at_once, trim};
