//! Calls between nodes over TCP.
//!
//! ```text
//!  Peers (caller)                                         Listener
//!    | ---- Hello {version, cluster, from, to} ------------> |   checks that it is the node `to`
//!    | <--- Hello {version, cluster, from, to}, or Refused - |
//!    |                                                       |
//!    | ---- Request 1 {to, group, epoch, time left} body --> |   each is checked again
//!    | ---- Request 2 ... ---------------------------------> |
//!    | ---- Ping 3 ----------------------------------------> |   while any call is unanswered
//!    | <--- Response 2 body -------------------------------- |   in any order
//!    | <--- Pong 3 ----------------------------------------- |
//!    | <--- Failure 1 {refusal, or none} ------------------- |
//!
//!  before the caller has joined a cluster, only calls to GroupId::BOOTSTRAP:
//!    | ---- Hello {no cluster, no from, no to} ------------> |   any node at a seed's address
//!    | <--- Hello {cluster, from, no to} ------------------- |
//!    | ---- Request 1 {no to, BOOTSTRAP, ...} body --------> |
//! ```
//!
//! Each pair of nodes has one connection per direction, shared by all groups: a node sends its
//! requests over the connection that it has opened, and its responses over the one that it has
//! accepted.
//!
//! [`Peers`] implements the [`Transport`](crate::transport::Transport). [`Listener`] passes
//! requests to the [`Handler`](crate::transport::Handler). Both read the node's own ids from an
//! [`Identity`].
//!
//! # Invariants
//!
//! - Only the node with the requested id handles a request.
//! - No connection between members outlasts a change of either node's cluster.
//! - A request is sent at most once, and its handler runs at most once.
//! - If [`may_have_arrived`](crate::transport::TransportError::may_have_arrived) is false, no
//!   handler will ever see the request, or the handler refused it.
//! - A call ends no later than its deadline, and its handler soon after.
//! - A short message waits for at most one batch of other messages (about 128 KiB), however large
//!   they are. Data in the operating system's send buffer comes on top.
//! - Queues are bounded in messages and bytes on both sides.
//!
//! Authentication and encryption are left to the [`Network`](network::Network). The
//! listener is not told when a caller gives up before the deadline. The handler then keeps running,
//! and counts towards the limits, until the deadline.
//!
//! Tests: `tests/it/peer_frames.rs`, and `tests/it/peer_calls` over the loopback interface and in
//! simulated networks.

mod address_book;
pub mod frame;
mod handshake;
mod ip_hints;
mod link;
mod listener;
pub mod network;
mod outbox;
mod peers;
mod stream;

pub(crate) use self::address_book::{AddressBook, Listing};
pub use self::{
    handshake::{Identity, MemberId},
    ip_hints::IpHints,
    listener::Listener,
    peers::Peers,
};
