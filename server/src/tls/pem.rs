//! Certificates and keys from PEM files.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use rustls::{
    RootCertStore,
    crypto::ring::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    sign::CertifiedKey,
};
use x509_cert::{Certificate, Version, der::Decode as _};

use crate::reload::TextFile;

/// Returns a chain of certificates with its key, and the expiry of the first certificate since 1970.
pub(super) fn identity(
    chain: &TextFile,
    key: &TextFile,
) -> anyhow::Result<(CertifiedKey, Duration)> {
    let (chain_path, key_path) = (chain.path.display(), key.path.display());
    let chain = certificates(chain)?;
    let own = Certificate::from_der(&chain[0])
        .map_err(|error| anyhow!("{chain_path} has a malformed certificate: {error}"))?;
    let expiry = own
        .tbs_certificate()
        .validity()
        .not_after
        .to_unix_duration();
    ensure!(
        expiry.as_secs() >= UnixTime::now().as_secs(),
        "{chain_path} has expired: renew it"
    );
    ensure!(
        own.tbs_certificate().version() == Version::V3,
        "{chain_path} is not X.509 version 3: issue it with a subjectAltName"
    );
    ensure!(
        !key.text.contains("ENCRYPTED"),
        "{key_path} has a passphrase: remove it with `openssl pkey`"
    );
    // The parser's message could quote the key.
    let key = PrivateKeyDer::from_pem_slice(key.text.as_bytes())
        .map_err(|_| anyhow!("{key_path} has no private key in PEM"))?;
    let identity = CertifiedKey::from_der(chain, key, &default_provider()).with_context(|| {
        format!("{key_path} is not usable as the key of the first certificate in {chain_path}")
    })?;
    Ok((identity, expiry))
}

/// Returns the certificates of authorities.
pub(super) fn authorities(file: &TextFile) -> anyhow::Result<Arc<RootCertStore>> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(file)? {
        store
            .add(certificate)
            .with_context(|| format!("{} has a malformed certificate", file.path.display()))?;
    }
    Ok(Arc::new(store))
}

/// Returns at least one certificate.
fn certificates(file: &TextFile) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let path = file.path.display();
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(file.text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| {
            anyhow!("{path} is not valid PEM: is it truncated, or were its lines changed?")
        })?;
    ensure!(!certificates.is_empty(), "{path} has no certificate in PEM");
    Ok(certificates)
}
