//! Builds rustls configurations from existing PEM certificates and keys. The aws-lc-rs provider is
//! selected explicitly, so nothing depends on a process-wide default.

use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    server::WebPkiClientVerifier,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject};
use std::sync::Arc;
use thiserror::Error;

/// Why a TLS configuration cannot be built.
#[derive(Debug, Error)]
pub enum TlsError {
    /// The certificates are not valid PEM.
    #[error("cannot parse the PEM certificates")]
    Certificates(#[source] rustls_pki_types::pem::Error),
    /// The PEM data contains no certificate.
    #[error("no certificate found in the PEM data")]
    NoCertificate,
    /// The private key is missing or is not valid PEM.
    #[error("cannot parse the PEM private key")]
    Key(#[source] rustls_pki_types::pem::Error),
    /// rustls rejected the configuration.
    #[error("cannot configure TLS")]
    Config(#[source] rustls::Error),
    /// A client certificate verifier cannot be built from the CA certificates.
    #[error("cannot configure client certificate verification")]
    Clients(#[source] rustls::server::VerifierBuilderError),
    /// The server name is neither a DNS name nor an IP address.
    #[error("invalid TLS server name {0:?}")]
    ServerName(String),
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(TlsError::Certificates)?;
    if certificates.is_empty() { Err(TlsError::NoCertificate) } else { Ok(certificates) }
}

fn roots(pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(TlsError::Config)?;
    }
    Ok(roots)
}

/// Builds a server configuration from a certificate chain and its key. If `clients` holds CA
/// certificates, clients may present a certificate signed by one; otherwise none is requested.
pub fn server_config(
    chain_pem: &[u8],
    key_pem: &[u8],
    clients: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let chain = certificates(chain_pem)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(TlsError::Key)?;
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Config)?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(pem) => {
            let roots = Arc::new(roots(pem)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
                .allow_unauthenticated()
                .build()
                .map_err(TlsError::Clients)?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let config = builder.with_single_cert(chain, key).map_err(TlsError::Config)?;
    Ok(Arc::new(config))
}

/// How a client verifies the server's certificate.
#[derive(Clone, Debug)]
pub enum ServerTrust {
    /// Require a certificate that is signed by one of these CAs and matches the server name.
    Roots {
        /// The CA certificates, in PEM format.
        pem: Vec<u8>,
    },
    /// Encrypt without verifying the server, like `--ssl-verify-server-cert=0`.
    Unverified,
}

/// Builds a client configuration.
pub fn client_config(trust: &ServerTrust) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Config)?;
    let config = match trust {
        ServerTrust::Roots { pem } => {
            builder.with_root_certificates(roots(pem)?).with_no_client_auth()
        }
        ServerTrust::Unverified => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer(provider())))
            .with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

/// Trusted CA certificates, parsed once.
#[derive(Clone)]
pub struct Roots {
    /// The CA certificates, in PEM format.
    pub pem: Arc<[u8]>,
    /// A client configuration that trusts these CAs.
    pub config: Arc<ClientConfig>,
}

impl Roots {
    /// Parses CA certificates in PEM format.
    ///
    /// # Errors
    /// There is no certificate, or one is invalid.
    pub fn new(pem: Vec<u8>) -> Result<Self, TlsError> {
        let config = client_config(&ServerTrust::Roots { pem: pem.clone() })?;
        Ok(Self { pem: pem.into(), config })
    }
}

impl std::fmt::Debug for Roots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Roots").finish_non_exhaustive()
    }
}

/// Parses a DNS name or an IP address into a rustls server name.
pub fn server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

/// Accepts any certificate, but still checks that the peer holds its private key.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
