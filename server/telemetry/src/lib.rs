//! Logs, metrics, traces and the slow log of the server.
//!
//! [`metrics`] counts requests as they come. [`gauges`] reads the state of the database when it is asked, and
//! [`monitoring`] that of the process and its disk. [`activity`] keeps the recent past for the status page.

pub mod activity;
pub mod gauges;
pub mod logging;
pub mod metrics;
pub mod monitoring;
pub mod rate;
pub mod saturation;
pub mod system;
pub mod traces;
