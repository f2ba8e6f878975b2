//! HTTP for the server, without its routes.
//!
//! [`connection`] reads requests from sockets and hands them to a [`Service`], which `trandb-server` implements.
//! The other modules are the parts of a handler: [`headers`], [`query`] and [`upload`] read a request within its
//! limits, and [`ResponseBody`] and [`rejection`] make its response.

mod body;
pub mod commit;
pub mod commit_request;
pub mod connection;
pub mod encode;
mod errors;
mod etag;
pub mod event_chunks;
pub mod faults;
pub mod headers;
pub mod held_locks;
mod id_path;
pub mod in_flight;
pub mod json;
mod key_path;
pub mod list_query;
pub mod moment;
pub mod query;
pub mod range_deletion;
pub mod rejection;
pub mod reports;
pub mod results;
mod service;
pub mod single_write;
pub mod staleness;
pub mod upload;
pub mod watch_query;

pub use self::{
    body::{BoxError, RequestBody, ResponseBody, ResponseLost},
    errors::{conflict, watch_problem},
    etag::etag,
    id_path::id_in_path,
    key_path::{key_action, key_segment},
    service::{Arrival, HandlerFuture, Phase, ResponseFuture, Service, rejected},
};
