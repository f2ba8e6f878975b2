//! The TLS settings of the network transport.

use std::{error::Error as StdError, io};

use reqwest::{Certificate, ClientBuilder, Identity};
use rustls::AlertDescription::{
    BadCertificate, CertificateExpired, CertificateRequired, UnknownCA,
};

use crate::Error;

/// Certificates and keys, in PEM.
#[derive(Clone, Default)]
pub(crate) struct TlsOptions {
    /// `None` trusts the system's authorities.
    pub(crate) authorities: Option<Vec<u8>>,
    /// A chain and its key.
    pub(crate) identity: Option<Vec<u8>>,
}

impl TlsOptions {
    /// Applies the settings. The system's authorities are loaded only if an endpoint `uses_tls`: that takes
    /// milliseconds, and fails on a system without any.
    pub(super) fn apply(
        &self,
        mut builder: ClientBuilder,
        uses_tls: bool,
    ) -> Result<ClientBuilder, Error> {
        // Fails if the application has installed a provider, which then stays.
        let _ = rustls::crypto::ring::default_provider().install_default();
        if let Some(pem) = &self.authorities {
            let authorities = Certificate::from_pem_bundle(pem)
                .ok()
                .filter(|found| !found.is_empty());
            builder = builder.tls_certs_only(authorities.ok_or_else(|| {
                Error::configuration("the CA certificate is no certificate in PEM", None)
            })?);
        } else if !uses_tls {
            builder = builder.tls_certs_only([]);
        }
        if let Some(pem) = &self.identity {
            let reason = "the client certificate needs a chain and an unencrypted key in PEM";
            builder = builder
                .identity(Identity::from_pem(pem).map_err(|_| Error::configuration(reason, None))?);
        }
        Ok(builder)
    }
}

/// Whether the server has ended the handshake because of the client's certificate. In TLS 1.3 the client learns
/// that only after it has sent its request, which the server never reads.
pub(super) fn is_certificate_refusal(error: &(dyn StdError + 'static)) -> bool {
    let inner = error.downcast_ref().and_then(io::Error::get_ref);
    matches!(
        inner.and_then(|inner| inner.downcast_ref()),
        Some(rustls::Error::AlertReceived(
            BadCertificate | CertificateExpired | CertificateRequired | UnknownCA
        ))
    )
}
