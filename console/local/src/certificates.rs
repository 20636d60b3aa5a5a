//! Cluster certificates: one certificate authority (CA) and the host certificates that it signs.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;

/// Common name of every cluster's CA.
const AUTHORITY: &str = "Shardline authority";

/// A cluster's certificate authority, in PEM form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Authority")]
pub struct CertificateAuthority {
    /// The CA certificate, which is public.
    pub certificate: String,
    /// The CA's private key.
    pub key: String,
}

/// A signed certificate and its private key, in PEM form.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedCertificate {
    /// The certificate.
    pub certificate: String,
    /// The certificate's private key.
    pub key: String,
}

impl CertificateAuthority {
    /// Generates a new self-signed CA.
    ///
    /// # Errors
    /// Key generation fails because no randomness is available.
    pub fn generate() -> Result<Self, Failure> {
        let make = || {
            let key = KeyPair::generate()?;
            let certificate = Self::parameters()?.self_signed(&key)?.pem();
            Ok(Self { certificate, key: key.serialize_pem() })
        };
        make().map_err(failed)
    }

    /// Issues a certificate for these host names and addresses, valid for both server and client
    /// authentication. The first name becomes the common name.
    ///
    /// # Errors
    /// The CA key is invalid, or a name is not allowed in a certificate.
    pub fn sign(&self, names: &[String]) -> Result<SignedCertificate, Failure> {
        let make = || {
            // Only the issuer's name is taken from these parameters; name and key identify it.
            let issuer = Issuer::new(Self::parameters()?, KeyPair::from_pem(&self.key)?);
            let mut params = CertificateParams::new(names)?;
            let name = names.first().map_or("localhost", String::as_str);
            params.distinguished_name.push(DnType::CommonName, name);
            params.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            // Strict verifiers (`openssl verify -x509_strict`, Python 3.13) require it.
            params.use_authority_key_identifier_extension = true;
            let key = KeyPair::generate()?;
            let certificate = params.signed_by(&key, &issuer)?.pem();
            Ok(SignedCertificate { certificate, key: key.serialize_pem() })
        };
        make().map_err(failed)
    }

    fn parameters() -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, AUTHORITY);
        Ok(params)
    }
}

fn failed(error: rcgen::Error) -> Failure {
    Failure::new(ExitReason::Failed, format!("cannot create a certificate: {}", chain(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::BASE64;

    #[test]
    fn a_certificate_has_an_authority_key_identifier() {
        let signed = CertificateAuthority::generate().unwrap().sign(&["db1".to_owned()]).unwrap();
        let lines = signed.certificate.lines().filter(|line| !line.starts_with('-'));
        let der = BASE64.decode(lines.collect::<String>().as_bytes()).unwrap();
        let oid_2_5_29_35 = [0x06, 0x03, 0x55, 0x1d, 0x23];
        assert!(der.windows(5).any(|bytes| bytes == oid_2_5_29_35));
    }
}
