//! HTTP for the server, without its routes.
//!
//! [`connection`] reads requests from sockets and hands them to a [`Service`], which `trandb-server` implements.
//! The other modules are the parts of a handler: [`headers`], [`query`] and [`upload`] read a request within its
//! limits, and [`ResponseBody`] and [`rejection`] make its response.

mod body;
pub mod commit;
pub mod connection;
mod errors;
mod etag;
pub mod headers;
pub mod in_flight;
pub mod json;
mod key_path;
pub mod query;
pub mod rejection;
mod service;
pub mod upload;

pub use self::{
    body::{BoxError, RequestBody, ResponseBody, ResponseLost},
    errors::{conflict, watch_problem},
    etag::etag,
    key_path::{key_action, key_segment},
    service::{Arrival, HandlerFuture, Phase, ResponseFuture, Service, rejected},
};
