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

    /// The least and the greatest value of both thresholds, in bytes. glibc raises them by itself unless they are set.
    const THRESHOLD_BYTES_MIN: c_int = 128 << 10;
    const THRESHOLD_BYTES_MAX: c_int = 32 << 20;

    /// Releases the free pages of all arenas.
    pub(crate) fn trim() {
        malloc_trim(0);
    }

    /// From now on, releases an allocation or the end of an arena as soon as about `bytes` are freed. That is slower. But
    /// a trim cannot release the end of a thread's arena.
    pub(crate) fn release_from(bytes: u64) {
        let bytes = c_int::try_from(bytes).unwrap_or(c_int::MAX);
        let bytes = bytes.clamp(THRESHOLD_BYTES_MIN, THRESHOLD_BYTES_MAX);
        mallopt(M_MMAP_THRESHOLD, bytes);
        mallopt(M_TRIM_THRESHOLD, bytes);
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod calls {
    pub(crate) fn trim() {}

    pub(crate) fn release_from(_: u64) {}
}

pub(crate) use calls::{release_from, trim};
