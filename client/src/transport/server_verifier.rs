//! The check of a server's certificate against given authorities.

use std::sync::Arc;

use rustls::{
    CertificateError, Error,
    client::{
        WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use trandb_common::pem::{self, Pem};

use super::BoxError;

/// Accepts the certificates that the authorities have issued, and the given certificates themselves.
///
/// `openssl req -x509` marks a self-signed certificate as an authority, which webpki refuses from a server.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    given: Vec<CertificateDer<'static>>,
    issued: Arc<WebPkiServerVerifier>,
}

impl ServerVerifier {
    pub(super) fn new(authorities: &Pem, provider: Arc<CryptoProvider>) -> Result<Self, BoxError> {
        let roots = Arc::new(authorities.authorities()?);
        Ok(Self {
            given: authorities.certificates()?,
            issued: WebPkiServerVerifier::builder_with_provider(roots, provider).build()?,
        })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.given.iter().any(|given| given[..] == certificate[..]) {
            return self
                .issued
                .verify_server_cert(certificate, intermediates, name, ocsp, now);
        }
        let validity = pem::validity(certificate).ok_or(CertificateError::BadEncoding)?;
        let (time, (not_before, not_after)) = (now, validity.into_inner());
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before }.into());
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after }.into());
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    trandb_common::delegate_signature_checks!(issued);
}
