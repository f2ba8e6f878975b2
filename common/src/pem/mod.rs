//! The reader of certificates and private keys in PEM, for the server, its peers, the client and the command.
//!
//! No certificate is skipped: a file is read whole, or refused with the cause. No message quotes a key.

mod key;
mod sections;
mod verifiers;

use std::ops::RangeInclusive;

use rustls::{
    RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    sign::CertifiedKey,
};
use x509_cert::{
    Version,
    certificate::{CertificateInner, Raw},
    der::Decode as _,
    time::Time,
};

use self::sections::Section;

/// A parsed certificate. It may break rules of RFC 5280 that TLS does not enforce.
type Certificate = CertificateInner<Raw>;

/// The reason why a text is not usable, and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPem(String);

/// The content of a PEM file.
pub struct Pem {
    /// The subject of messages, such as a path.
    name: String,
    sections: Vec<Section>,
}

impl Pem {
    /// Parses `text`. Messages call it `name`.
    pub fn parse(name: impl Into<String>, text: &str) -> Result<Self, InvalidPem> {
        let name = name.into();
        match sections::split(text) {
            Ok(sections) => Ok(Self { name, sections }),
            Err(cause) => Err(InvalidPem(format!("{name} is not valid PEM: {cause}"))),
        }
    }

    /// Returns at least one certificate.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, InvalidPem> {
        let mut certificates = Vec::new();
        for section in &self.sections {
            match section.label.as_str() {
                "CERTIFICATE" | "X509 CERTIFICATE" => certificates.push(self.decode(section)?),
                "TRUSTED CERTIFICATE" => {
                    return Err(self.invalid(
                        "has a certificate with OpenSSL's trust settings: remove them with `openssl x509`",
                    ));
                }
                "PKCS7" | "CMS" => {
                    return Err(self.invalid(
                        "has certificates in PKCS #7: convert them with `openssl pkcs7 -print_certs`",
                    ));
                }
                _ => {}
            }
        }
        if certificates.is_empty() {
            return Err(self.lacks("certificate"));
        }
        Ok(certificates)
    }

    /// Returns the certificates as trusted authorities.
    pub fn authorities(&self) -> Result<RootCertStore, InvalidPem> {
        let mut store = RootCertStore::empty();
        for certificate in self.certificates()? {
            store
                .add(certificate)
                .map_err(|error| self.invalid(&format!("has a malformed certificate: {error}")))?;
        }
        Ok(store)
    }

    /// Whether the text has a revocation list. Nothing reads such a list.
    pub fn has_revocation_list(&self) -> bool {
        self.sections
            .iter()
            .any(|section| section.label == "X509 CRL")
    }

    /// Returns this chain of certificates with the key of its first one, which `keys` contains.
    pub fn identity(
        &self,
        keys: &Self,
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, InvalidPem> {
        let (chain, candidates) = (self.certificates()?, keys.private_keys()?);
        let key_of = |certificate| {
            let mut candidates = candidates.iter();
            candidates.find_map(|candidate| key::load_for(certificate, candidate, provider))
        };
        if let Some(key) = key_of(&chain[0]) {
            return Ok(CertifiedKey::new(chain, key));
        }
        if let Some(index) = chain.iter().position(|other| key_of(other).is_some()) {
            return Err(self.invalid(&format!(
                "is in the wrong order: the key belongs to certificate {}. Put that one first, then its issuers",
                index + 1
            )));
        }
        let first = Certificate::from_der(&chain[0])
            .map_err(|error| self.invalid(&format!("has a malformed certificate: {error}")))?;
        if first.tbs_certificate().version() != Version::V3 {
            return Err(self.invalid(
                "is not X.509 version 3: issue it with an extension, such as subjectAltName \
                 (`openssl x509 -req -extfile`)",
            ));
        }
        let is_supported = |key: &PrivateKeyDer<'_>| {
            provider
                .key_provider
                .load_private_key(key.clone_key())
                .is_ok()
        };
        let cause = if candidates.iter().any(is_supported) {
            "it belongs to another certificate"
        } else {
            "it belongs to another certificate, or is none of RSA with 2048 to 4096 bits, ECDSA with P-256 or \
             P-384, and Ed25519"
        };
        Err(keys.invalid(&format!(
            "is not usable as the key of the first certificate in {}: {cause}",
            self.name
        )))
    }

    /// Returns at least one key.
    fn private_keys(&self) -> Result<Vec<PrivateKeyDer<'static>>, InvalidPem> {
        let (encrypted, plain): (Vec<_>, Vec<_>) = self
            .sections
            .iter()
            .filter(|section| section.is_private_key())
            .partition(|section| section.is_encrypted());
        match (plain.is_empty(), encrypted.is_empty()) {
            (false, _) => plain.into_iter().map(|key| self.decode(key)).collect(),
            (true, false) => Err(self.invalid("has a passphrase: remove it with `openssl pkey`")),
            (true, true) => Err(self.lacks("private key")),
        }
    }

    fn decode<T: rustls::pki_types::pem::PemObject>(
        &self,
        section: &Section,
    ) -> Result<T, InvalidPem> {
        section.decode().ok_or_else(|| {
            self.invalid(&format!(
                "is not valid PEM: a {} is not base64. Were its lines changed?",
                section.label
            ))
        })
    }

    /// The error for a text without the `wanted` kind of section. It names the kind that the text begins with.
    fn lacks(&self, wanted: &str) -> InvalidPem {
        self.invalid(&match self.sections.first() {
            Some(Section { label, .. }) => {
                format!("has no {wanted} in PEM: it begins with a section {label:?}")
            }
            None => format!("has no {wanted} in PEM: it has no line with -----BEGIN"),
        })
    }

    fn invalid(&self, predicate: &str) -> InvalidPem {
        InvalidPem(format!("{} {predicate}", self.name))
    }
}

/// Returns the first and the last second of a certificate's validity, or `None` if it is malformed.
pub fn validity(certificate: &CertificateDer<'_>) -> Option<RangeInclusive<UnixTime>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let time = |time: Time| UnixTime::since_unix_epoch(time.to_unix_duration());
    Some(time(validity.not_before)..=time(validity.not_after))
}
