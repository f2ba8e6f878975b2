//! The defect of `--break-retry`.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use trandb_client::{
    BodyStream, Endpoint, HttpTransport, TransactionId, Transport, TransportError,
};
use trandb_common::wire::transaction::TransactionRequest;

/// The default of the client.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A transport that gives each copy of a write a new id.
pub(crate) struct BrokenRetry(HttpTransport);

impl BrokenRetry {
    pub(crate) fn new() -> Result<Self, trandb_client::Error> {
        HttpTransport::with_connect_timeout(CONNECT_TIMEOUT).map(Self)
    }
}

impl Transport for BrokenRetry {
    async fn send(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        replace_id(&mut request).expect("the client sends valid requests");
        self.0.send(endpoint, request).await
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        self.0.open(endpoint, request).await
    }
}

fn replace_id(request: &mut Request<Bytes>) -> Result<(), Box<dyn Error>> {
    let id = TransactionId(fastrand::u128(..));
    if let Some(header) = request.headers_mut().get_mut("idempotency-key") {
        *header = id.to_string().try_into()?;
    } else if request.uri().path() == "/transactions" {
        let mut body: TransactionRequest = minicbor_serde::from_slice(request.body())?;
        body.id = body.id.and(Some(id));
        *request.body_mut() = minicbor_serde::to_vec(&body)?.into();
    }
    Ok(())
}
