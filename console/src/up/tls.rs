//! The TLS certificate that a local cluster presents to MySQL clients. It is generated once and
//! signed by the cluster's own CA, whose certificate (`tls/ca.pem`) clients can trust.

use shardline_admin::exit::Failure;
use shardline_local::{
    account::write_secret, certificates::CertificateAuthority, directory::ClusterDir,
};
use std::{fs, path::PathBuf};

/// Paths of a local cluster's TLS files.
#[derive(Clone, Debug)]
pub struct TlsPaths {
    /// The CA certificate, for clients.
    pub authority: PathBuf,
    /// The server's certificate.
    pub certificate: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
}

/// Returns the paths of the directory's TLS files, generating the files if necessary.
pub fn load_or_create(folder: &ClusterDir) -> Result<TlsPaths, Failure> {
    let dir = folder.path("tls");
    let paths = TlsPaths {
        authority: dir.join("ca.pem"),
        certificate: dir.join("server.pem"),
        key: dir.join("server-key.pem"),
    };
    // The key is written last, so its presence implies that the other files exist.
    if paths.key.is_file() {
        return Ok(paths);
    }
    let authority = CertificateAuthority::generate()?;
    let made = authority.sign(&["localhost", "127.0.0.1", "::1"].map(str::to_owned))?;
    fs::create_dir_all(&dir).map_err(shardline_local::LocalError::file("create", &dir))?;
    write_secret(&paths.authority, &authority.certificate)?;
    write_secret(&paths.certificate, &made.certificate)?;
    write_secret(&paths.key, &made.key)?;
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_made_once() {
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(parent.path()).expect("taken");
        let paths = load_or_create(&folder).expect("made");
        let first = fs::read_to_string(&paths.certificate).expect("file");
        assert!(first.starts_with("-----BEGIN CERTIFICATE-----"));
        load_or_create(&folder).expect("found");
        assert_eq!(fs::read_to_string(&paths.certificate).expect("file"), first);
    }
}
