//! The network transport, based on reqwest.

use std::{error::Error as _, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use http::{HeaderValue, Method, Request, Response, header::CONTENT_LENGTH};
use http_body_util::BodyExt as _;
use trandb_common::limits::ANSWER_BYTES_MAX;

use super::{BodyStream, Transport, TransportError};
use crate::{Endpoint, Error};

/// Upper bound of idle connections to one endpoint.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// The longest idle time of a connection. It is shorter than the usual limits of servers and
/// proxies, so that the client closes first and no request meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// HTTP/1.1 over TCP with a pool of connections.
///
/// It follows no redirects, uses no proxy, requests no compression and sends every request at most
/// once. [`Client::connect`](crate::Client::connect) and
/// [`Client::builder`](crate::Client::builder) use it by default. It requires a tokio runtime with
/// I/O and time enabled.
///
/// The cargo feature `tls` enables `https` endpoints. Certificates are verified against the
/// system's roots, which `SSL_CERT_FILE` and `SSL_CERT_DIR` override on Linux, or against the builder's
/// `ca_certificates`.
#[derive(Debug, Clone)]
pub struct HttpTransport {
    client: reqwest::Client,
}

/// The settings that the builder exposes.
#[derive(Clone)]
pub(crate) struct HttpOptions {
    /// The longest time to establish a connection, including the DNS lookup.
    pub(crate) connect_timeout: Duration,
    #[cfg(feature = "tls")]
    pub(crate) tls: super::TlsOptions,
}

impl HttpTransport {
    /// Creates a transport with its own connection pool, for use inside another transport.
    /// `connect_timeout` limits the time to establish a connection.
    ///
    /// # Errors
    ///
    /// Fails if the system's settings allow no HTTP client.
    pub fn with_connect_timeout(connect_timeout: Duration) -> Result<Self, Error> {
        let options = HttpOptions {
            connect_timeout,
            #[cfg(feature = "tls")]
            tls: super::TlsOptions::default(),
        };
        Self::new(&options, true)
    }

    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "no endpoint uses TLS")
    )]
    pub(crate) fn new(options: &HttpOptions, uses_tls: bool) -> Result<Self, Error> {
        let builder = reqwest::Client::builder();
        #[cfg(feature = "tls")]
        let builder = builder.tls_backend_preconfigured(options.tls.config(uses_tls)?);
        let client = builder
            .user_agent(concat!("trandb-client/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(options.connect_timeout)
            .tcp_nodelay(true)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_only()
            // Another crate of the program may enable these features. Compression weakens an `ETag`.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .no_proxy()
            .referer(false)
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .build()
            .map_err(|error| {
                Error::configuration("the HTTP client cannot be created", Some(error.into()))
            })?;
        Ok(Self { client })
    }
}

impl Transport for HttpTransport {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        let request = to_reqwest(endpoint, request)?;
        let response = self.client.execute(request).await.map_err(to_error)?;
        read_response(response).await
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        let response = self
            .client
            .execute(to_reqwest(endpoint, request)?)
            .await
            .map_err(to_error)?;
        Ok(Response::<reqwest::Body>::from(response)
            .map(|body| body.map_err(to_error).into_data_stream().boxed()))
    }
}

fn to_reqwest(
    endpoint: &Endpoint,
    request: Request<Bytes>,
) -> Result<reqwest::Request, TransportError> {
    let (parts, body) = request.into_parts();
    let url = reqwest::Url::parse(&endpoint.url(&parts.uri)).map_err(TransportError::not_sent)?;
    let mut request = reqwest::Request::new(parts.method, url);
    *request.headers_mut() = parts.headers;
    if matches!(*request.method(), Method::PUT | Method::POST) {
        // reqwest omits the content length of an empty body.
        let length = HeaderValue::from(body.len());
        request.headers_mut().insert(CONTENT_LENGTH, length);
        *request.body_mut() = Some(body.into());
    }
    Ok(request)
}

/// Reads the whole body into its own buffer, so that a small value does not keep the connection's
/// buffer alive.
async fn read_response(mut response: reqwest::Response) -> Result<Response<Bytes>, TransportError> {
    let announced = usize::try_from(response.content_length().unwrap_or(0));
    let Ok(announced @ ..=ANSWER_BYTES_MAX) = announced else {
        return Err(TransportError::answer_too_large());
    };
    let mut body = BytesMut::with_capacity(announced);
    while let Some(chunk) = response.chunk().await.map_err(to_error)? {
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            return Err(TransportError::answer_too_large());
        }
        body.extend_from_slice(&chunk);
    }
    let mut complete = Response::new(body.freeze());
    *complete.status_mut() = response.status();
    *complete.headers_mut() = std::mem::take(response.headers_mut());
    Ok(complete)
}

/// Returns whether no byte of the request was delivered, because the server had closed the connection,
/// sent unsolicited data, or refused the client's certificate.
fn is_unsent(error: &reqwest::Error) -> bool {
    let mut cause = error.source();
    while let Some(error) = cause {
        let error_of_hyper = error.downcast_ref::<hyper::Error>();
        if error_of_hyper.is_some_and(hyper::Error::is_canceled) {
            return true;
        }
        #[cfg(feature = "tls")]
        if super::tls::is_certificate_refusal(error) {
            return true;
        }
        cause = error.source();
    }
    false
}

fn to_error(error: reqwest::Error) -> TransportError {
    let timed_out = error.is_timeout();
    let error = if error.is_connect() || error.is_builder() || is_unsent(&error) {
        TransportError::not_sent(error)
    } else {
        TransportError::maybe_sent(error)
    };
    error.timed_out(timed_out)
}
