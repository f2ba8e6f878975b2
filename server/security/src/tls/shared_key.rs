//! TLS between nodes that share a secret, without certificates.
//!
//! Each node derives the same Ed25519 key pair from the secret. It presents the public key in place of a certificate
//! (RFC 7250), and accepts only a peer that presents that key and signs the handshake with it. So the secret never
//! crosses the network, and a handshake cannot be replayed or relayed.

use std::{num::NonZeroU32, sync::Arc};

use anyhow::Context as _;
use ring::pbkdf2;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::verify_tls13_signature_with_raw_key,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
    sign::CertifiedKey,
};

use super::crypto_provider;

/// Anyone who connects sees the public key, and can test guesses of the secret against it. The rounds slow that down.
/// All releases must use the same rounds and salt.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("not 0");
const SALT: &[u8] = b"trandb peer secret";

/// The bytes of PKCS #8 before the 32 bytes of an Ed25519 private key (RFC 8410, section 10.3).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Returns the key pair of `secret`, with the public key as its only certificate.
pub(super) fn derive(secret: &str) -> anyhow::Result<Arc<CertifiedKey>> {
    let (algorithm, mut seed) = (pbkdf2::PBKDF2_HMAC_SHA256, [0; 32]);
    pbkdf2::derive(algorithm, ROUNDS, SALT, secret.as_bytes(), &mut seed);
    let private = PrivatePkcs8KeyDer::from([PKCS8_PREFIX, &seed].concat());
    let keys = crypto_provider().key_provider;
    let key = keys.load_private_key(private.into())?;
    let public = key.public_key().context("the key has no public part")?;
    let chain = vec![public.to_vec().into()];
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// Accepts these public keys, at both ends of a connection.
#[derive(Debug)]
pub(super) struct KeyVerifier(pub(super) Vec<CertificateDer<'static>>);

impl KeyVerifier {
    fn verify(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        let is_known = self.0.iter().any(|known| known == key);
        is_known.ok_or(CertificateError::ApplicationVerificationFailure.into())
    }
}

/// The methods that both traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &crypto_provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &(**key).into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ClientCertVerifier for KeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(key).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(key).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different releases must agree on the key. OpenSSL has computed this one.
    #[test]
    fn key_of_a_secret_never_changes() {
        let key = derive("0123456789abcdef").unwrap();
        let digits: Vec<_> = key.cert[0].iter().map(|it| format!("{it:02x}")).collect();
        assert_eq!(
            digits.concat(),
            "302a300506032b65700321009f28be7cfa02dbe2f75e80c7573a9e23008baa965cc389991ba422f619bb447f"
        );
    }
}
