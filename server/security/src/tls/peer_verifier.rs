//! The check of a node's certificate, the same for both ends of a connection.
//!
//! A node's address is not checked. Any node may connect to another and send it every request, so that check would
//! protect nothing, and would rule out changing addresses. All nodes may share one required name instead.

use std::sync::Arc;

use rustls::{
    DistinguishedName, Error,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

/// Verifies the accepting node by the rules for the connecting one.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    /// Checks the chain up to an authority of the nodes.
    pub(super) issued: Arc<dyn ClientCertVerifier>,
    /// The name that a certificate must be valid for.
    pub(super) name: Option<ServerName<'static>>,
}

impl PeerVerifier {
    /// Checks that a node with the same settings would accept this node's chain.
    pub(super) fn verify_own(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_client_cert(own, intermediates, UnixTime::now())
            .map(drop)
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.issued.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self
            .issued
            .verify_client_cert(certificate, intermediates, now)?;
        if let Some(name) = &self.name {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(verified)
    }

    trandb_common::delegate_signature_checks!(issued);
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_client_cert(certificate, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    trandb_common::delegate_signature_checks!(issued);
}
