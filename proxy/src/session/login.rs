//! Login checks beyond the password: account lock, TLS and client certificate requirements.

use super::Session;
use crate::{
    error::{SqlError, failure::ClientLost},
    execute::Position,
};
use shardline_model::roles::Requirement;
use shardline_wire::OkPacket;
use x509_parser::{
    certificate::X509Certificate,
    objects::{oid_registry, oid2abbrev},
    prelude::FromDer,
    x509::X509Name,
};

impl Session {
    /// Checks an authenticated client, and activates the account's default roles.
    pub(super) fn check_login(&mut self) -> Result<(), SqlError> {
        self.take_default_roles();
        let catalog = self.exec.catalog();
        // Peer proxies have no account.
        let Some(account) = catalog.users.get(&self.user) else { return Ok(()) };
        if account.admission.is_locked {
            return Err(SqlError::account_locked());
        }
        let stream = self.exec.client.connection.stream();
        let fits = match &account.admission.requires {
            Requirement::Nothing => true,
            Requirement::Tls => stream.is_tls(),
            Requirement::Certificate { subject, issuer } => {
                let names = stream.peer_certificate().and_then(names);
                names.is_some_and(|(its_subject, its_issuer)| {
                    subject.as_ref().is_none_or(|wanted| *wanted == its_subject)
                        && issuer.as_ref().is_none_or(|wanted| *wanted == its_issuer)
                })
            }
        };
        match fits {
            true => Ok(()),
            false => Err(SqlError::connection_not_as_required(&self.user, &self.host)),
        }
    }
}

/// Returns a certificate's subject and issuer in the servers' format: `/C=SE/CN=client`.
fn names(der: &[u8]) -> Option<(String, String)> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some((one_line(certificate.subject()), one_line(certificate.issuer())))
}

fn one_line(name: &X509Name<'_>) -> String {
    let parts = name.iter_attributes().map(|part| {
        let kind = oid2abbrev(part.attr_type(), oid_registry()).unwrap_or("?");
        format!("/{kind}={}", part.as_str().unwrap_or_default())
    });
    parts.collect()
}

impl Session {
    /// Sends the OK packet that completes the login.
    pub(crate) async fn welcome(&mut self) -> Result<(), ClientLost> {
        let ok = OkPacket::with_status(self.exec.status(Position::Only));
        self.exec.client.queue_ok(&ok);
        self.exec.client.flush(&self.exec.registration.kill).await
    }
}
