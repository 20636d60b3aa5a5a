//! Mutual TLS from PEM files, for clients and nodes. Any peer that presents a certificate signed by
//! the configured CA is trusted as a node or a client.

use rustls::{
    ClientConfig, RootCertStore, ServerConfig, crypto::CryptoProvider,
    server::VerifierBuilderError, server::WebPkiClientVerifier,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The PEM files of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// CA certificates that must have signed both sides' certificates.
    pub authority: PathBuf,
    /// This process's certificate chain, leaf first. A node's certificate must contain its host
    /// name or IP address.
    pub certificate: PathBuf,
    /// The private key of the first certificate.
    pub key: PathBuf,
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or not PEM.
    #[error("cannot read {what} from {}", path.display())]
    File {
        /// What the file should contain.
        what: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: pem::Error,
    },
    /// A file contains no certificate.
    #[error("no certificate found in {}", path.display())]
    Empty {
        /// The path of the file.
        path: PathBuf,
    },
    /// The certificate and key do not match or are invalid.
    #[error("cannot use the certificate {} with its key", path.display())]
    Unusable {
        /// The path of the certificate file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: rustls::Error,
    },
    /// The CA certificates are invalid.
    #[error("cannot use the CA certificates in {}", path.display())]
    Authority {
        /// The path of the CA file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: VerifierBuilderError,
    },
}

impl TlsFiles {
    /// Builds the client-side TLS connector.
    pub fn connector(&self) -> Result<TlsConnector, TlsError> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|source| self.unusable(source))?
            .with_root_certificates(self.roots()?)
            .with_client_auth_cert(self.chain()?, self.private_key()?)
            .map_err(|source| self.unusable(source))?;
        Ok(TlsConnector::from(Arc::new(config)))
    }

    /// Builds the server-side TLS acceptor, which rejects clients without a certificate.
    pub fn acceptor(&self) -> Result<TlsAcceptor, TlsError> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), provider())
                .build()
                .map_err(|source| TlsError::Authority { path: self.authority.clone(), source })?;
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|source| self.unusable(source))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain()?, self.private_key()?)
            .map_err(|source| self.unusable(source))?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    fn roots(&self) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.authority, "the CA certificates")? {
            roots
                .add(certificate)
                .map_err(|source| TlsError::Unusable { path: self.authority.clone(), source })?;
        }
        Ok(roots)
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        certificates(&self.certificate, "the certificate")
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_file(&self.key).map_err(|source| TlsError::File {
            what: "the private key",
            path: self.key.clone(),
            source,
        })
    }

    fn unusable(&self, source: rustls::Error) -> TlsError {
        TlsError::Unusable { path: self.certificate.clone(), source }
    }
}

fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let file = |source| TlsError::File { what, path: path.to_owned(), source };
    let found = CertificateDer::pem_file_iter(path)
        .map_err(file)?
        .collect::<Result<Vec<_>, _>>()
        .map_err(file)?;
    if found.is_empty() {
        return Err(TlsError::Empty { path: path.to_owned() });
    }
    Ok(found)
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
