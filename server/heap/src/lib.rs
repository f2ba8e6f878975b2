//! Returns freed memory to the system when a server outgrows its memory limit.
//!
//! glibc has an arena for each thread, and keeps freed memory in the arena that it came from. One thread loads a
//! replica, and others overwrite its values, or the other way round. The process then holds its data twice.
//!
//! A *trim* releases the free pages of all arenas. It locks each arena meanwhile, so a process within its limit is never
//! trimmed.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod glibc;

/// Starts a thread that trims the heap whenever the process grows beyond `memory_limit` bytes. Does nothing without
/// glibc.
///
/// # Errors
///
/// Fails if the thread cannot be started.
pub fn trim_beyond(memory_limit: u64) -> std::io::Result<()> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    std::thread::Builder::new()
        .name("heap".into())
        .spawn(move || glibc::Trimmer::new(memory_limit).run())?;
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = memory_limit;
    Ok(())
}
