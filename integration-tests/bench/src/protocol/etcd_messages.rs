//! The fields of etcd's messages that the benchmarks use. Their numbers are those of its `rpc.proto` and `kv.proto`.

use prost::Message;

/// A `RangeRequest` or a `PutRequest`.
#[derive(Message)]
pub(super) struct KeyRequest {
    #[prost(bytes, tag = 1)]
    pub(super) key: Vec<u8>,
    /// The end of the range, or the value to put.
    #[prost(bytes, tag = 2)]
    pub(super) operand: Vec<u8>,
}

#[derive(Message)]
pub(super) struct RangeResponse {
    #[prost(message, repeated, tag = 2)]
    pub(super) entries: Vec<KeyValue>,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes, tag = 1)]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = 3)]
    pub(super) mod_revision: i64,
    #[prost(bytes, tag = 5)]
    pub(super) value: Vec<u8>,
}

#[derive(Message)]
pub(super) struct TxnRequest {
    #[prost(message, repeated, tag = 1)]
    pub(super) compare: Vec<Compare>,
    #[prost(message, repeated, tag = 2)]
    pub(super) success: Vec<RequestOp>,
}

/// A comparison for equality.
#[derive(Message)]
pub(super) struct Compare {
    #[prost(int32, tag = 2)]
    pub(super) target: i32,
    #[prost(bytes, tag = 3)]
    pub(super) key: Vec<u8>,
    #[prost(int64, optional, tag = 6)]
    pub(super) mod_revision: Option<i64>,
}

#[derive(Message)]
pub(super) struct RequestOp {
    #[prost(message, tag = 1)]
    pub(super) range: Option<KeyRequest>,
    #[prost(message, tag = 2)]
    pub(super) put: Option<KeyRequest>,
}

#[derive(Message)]
pub(super) struct TxnResponse {
    #[prost(bytes, optional, tag = 1)]
    pub(super) header: Option<Vec<u8>>,
    #[prost(bool, tag = 2)]
    pub(super) succeeded: bool,
    #[prost(message, repeated, tag = 3)]
    pub(super) responses: Vec<ResponseOp>,
}

#[derive(Message)]
pub(super) struct ResponseOp {
    #[prost(message, tag = 1)]
    pub(super) range: Option<RangeResponse>,
}
