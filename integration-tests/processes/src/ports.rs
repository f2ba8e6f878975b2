//! Free ports for servers whose address must be known before they start.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    process,
    sync::atomic::{AtomicU32, Ordering},
};

const PORT_MIN: u32 = 10_000;

/// Linux assigns ports from 32,768 on to outgoing connections and to `:0`. A lower port stays free
/// until its server starts.
const PORT_END: u32 = 32_000;

/// Returns a free loopback port. No port is returned twice.
///
/// # Panics
///
/// All ports are in use.
pub fn free_port() -> u16 {
    /// Concurrent test processes start at different ports.
    const PROCESS_STRIDE: u32 = 101;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let begin = process::id().wrapping_mul(PROCESS_STRIDE);
    let numbers =
        (PORT_MIN..PORT_END).map(|_| begin.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)));
    numbers
        .filter_map(|number| u16::try_from(PORT_MIN + number % (PORT_END - PORT_MIN)).ok())
        .find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        .expect("a free port")
}

/// Returns a loopback address with a [`free_port`].
pub fn free_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()))
}

/// Returns `count` loopback addresses with different free ports.
pub fn free_addresses(count: usize) -> Vec<SocketAddr> {
    (0..count).map(|_| free_address()).collect()
}

#[cfg(test)]
mod tests {
    use super::free_port;

    #[test]
    fn free_ports_are_unique() {
        let ports: std::collections::BTreeSet<u16> = (0..100).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 100);
    }
}
