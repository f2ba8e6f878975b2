//! TLS for clients and between nodes. New connections use the current content of the files; open ones go on.

mod peer_verifier;
mod pem;
mod shared_key;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{AlwaysResolvesClientRawPublicKeys, ResolvesClientCert, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::DnsName,
    server::{
        AlwaysResolvesServerRawPublicKeys, ResolvesServerCert, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::SingleCertAndKey,
    version::TLS13,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;

use self::{peer_verifier::PeerVerifier, shared_key::KeyVerifier};
use crate::{
    reload::{Load, Reloaded, TextFile},
    secret::{self, Secret},
};

/// The longest time of a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection without or with TLS.
pub type MaybeTlsStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The TLS settings of both ports.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The port for clients.
    pub clients: Option<Arc<Reloaded<ClientTls>>>,
    /// The port for nodes.
    pub peers: Option<Arc<Reloaded<PeerTls>>>,
}

impl Tls {
    /// Whether a client's certificate could pass as a node's.
    pub fn shares_an_authority(&self) -> bool {
        let (Some(clients), Some(peers)) = (&self.clients, &self.peers) else {
            return false;
        };
        let (clients, peers) = (clients.get(), peers.get());
        if peers.name.is_some() {
            return false;
        }
        let mut roots = clients.authorities.iter().flat_map(|store| &store.roots);
        roots.any(|root| peers.authorities.roots.contains(root))
    }
}

/// Returns the cryptography of this process. Installs `ring` unless a provider is installed.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "the workspace's manifest says why `ring` stays")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    Arc::clone(CryptoProvider::get_default().expect("a provider is installed"))
}

/// TLS on the port for clients.
#[derive(Debug)]
pub struct ClientTls {
    config: Arc<ServerConfig>,
    /// The issuers of client certificates, if clients need one.
    authorities: Option<Arc<RootCertStore>>,
    /// The end of the certificate's validity, since 1970.
    pub(crate) expiry: Duration,
}

impl ClientTls {
    /// Loads the files, and follows their changes.
    pub fn start(
        certificate: PathBuf,
        key: PathBuf,
        client_ca: Option<PathBuf>,
    ) -> anyhow::Result<Arc<Reloaded<Self>>> {
        Reloaded::start(
            "tls",
            [certificate, key].into_iter().chain(client_ca).collect(),
            Self::parse,
        )
    }

    fn parse(files: &[TextFile], load: Load) -> anyhow::Result<Self> {
        let (identity, expiry) = pem::identity(&files[0], &files[1], load)?;
        let authorities = files
            .get(2)
            .map(|file| pem::authorities(file, load))
            .transpose()?;
        let verifier = match &authorities {
            // Probes have no certificate. The connection's filter refuses all other requests without one.
            Some(roots) => {
                WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), crypto_provider())
                    .allow_unauthenticated()
                    .build()?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut config = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
        Ok(Self {
            config: Arc::new(config),
            authorities,
            expiry,
        })
    }

    /// Returns the server's side of a handshake.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config).into()
    }

    /// Whether clients need a certificate.
    pub fn is_mutual(&self) -> bool {
        self.authorities.is_some()
    }
}

/// Mutual TLS between nodes, with certificates or with a shared secret.
#[derive(Debug)]
pub struct PeerTls {
    incoming: Arc<ServerConfig>,
    outgoing: Arc<ClientConfig>,
    authorities: Arc<RootCertStore>,
    /// The name that the certificate of every node must have.
    name: Option<DnsName<'static>>,
    /// The end of the certificate's validity, since 1970. A secret has none.
    pub(crate) expiry: Option<Duration>,
}

impl PeerTls {
    /// Loads the secret, and follows the changes of its file. Further secrets may follow after spaces or on further
    /// lines. The node proves the first one, and accepts all.
    pub fn start_with_secret(secret: Secret) -> anyhow::Result<Arc<Reloaded<Self>>> {
        let paths = secret.path().into_iter().collect();
        Reloaded::start("peer-tls", paths, move |files, _| {
            let text = secret.text(files);
            let derive = |word| {
                secret::check("the peer secret", word)?;
                shared_key::derive(word)
            };
            let mut words = text.split_whitespace();
            let own = derive(words.next().unwrap_or_default())?;
            let mut accepted = own.cert.clone();
            for word in words {
                accepted.extend_from_slice(&derive(word)?.cert);
            }
            Self::new(
                Arc::new(KeyVerifier(accepted)),
                Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&own))),
                Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)),
            )
        })
    }

    /// Loads the files, and follows their changes.
    pub fn start(
        certificate: PathBuf,
        key: PathBuf,
        ca: PathBuf,
        name: Option<DnsName<'static>>,
    ) -> anyhow::Result<Arc<Reloaded<Self>>> {
        Reloaded::start(
            "peer-tls",
            vec![certificate, key, ca],
            move |files, load| Self::parse(files, load, name.clone()),
        )
    }

    fn parse(
        files: &[TextFile],
        load: Load,
        name: Option<DnsName<'static>>,
    ) -> anyhow::Result<Self> {
        let (identity, expiry) = pem::identity(&files[0], &files[1], load)?;
        let authorities = pem::authorities(&files[2], load)?;
        let verifier = Arc::new(PeerVerifier {
            issued: WebPkiClientVerifier::builder_with_provider(
                Arc::clone(&authorities),
                crypto_provider(),
            )
            .build()?,
            name: name.clone().map(Into::into),
        });
        verifier.verify_own(&identity.cert).with_context(|| {
            let (certificate, ca) = (files[0].path.display(), files[2].path.display());
            format!(
                "other nodes would refuse {certificate}: it must be issued by {ca}, be valid today, be no \
                 authority itself, allow client authentication, and have the name of any --peer-tls-name"
            )
        })?;
        let identity = Arc::new(SingleCertAndKey::from(identity));
        Ok(Self {
            authorities,
            name,
            expiry: Some(expiry),
            ..Self::new(verifier, identity.clone(), identity)?
        })
    }

    fn new(
        verifier: Arc<impl ClientCertVerifier + ServerCertVerifier + 'static>,
        as_server: Arc<dyn ResolvesServerCert>,
        as_client: Arc<dyn ResolvesClientCert>,
    ) -> anyhow::Result<Self> {
        let incoming = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(as_server);
        let outgoing = ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(as_client);
        Ok(Self {
            incoming: Arc::new(incoming),
            outgoing: Arc::new(outgoing),
            authorities: Arc::new(RootCertStore::empty()),
            name: None,
            expiry: None,
        })
    }

    /// Returns the server's side of a handshake.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.incoming).into()
    }

    /// Returns the client's side of a handshake.
    pub fn connector(&self) -> TlsConnector {
        Arc::clone(&self.outgoing).into()
    }
}
