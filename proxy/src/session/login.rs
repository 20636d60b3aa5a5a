//! Completes a login: the checks beyond the password, the session's identity, and the audit entry.

use super::Session;
use crate::{cluster::peers::PEER_USER, execute::Position};
use shardline_accounts::login::{LoginAttempt, is_password_expired};
use shardline_base::unix_s;
use shardline_error::{SqlError, failure::ClientLost};
use shardline_governor::Governed;
use shardline_model::account::AccountName;
use shardline_wire::OkPacket;

impl Session {
    /// Makes the session that of an authenticated client, and activates its default roles.
    pub(super) fn log_in(&mut self, attempt: &LoginAttempt) -> Result<(), SqlError> {
        let (shared, catalog) = (self.exec.shared.clone(), self.exec.catalog());
        self.login_slot = Default::default();
        // Peer proxies have no account.
        match &attempt.account {
            Some(account) => self.become_account(&account.name),
            None if attempt.user == PEER_USER => self.become_account(PEER_USER),
            None => return Err(SqlError::denied_to_grant(&attempt.user, &self.host)),
        }
        self.exec.values_mut().user = format!("{}@{}", self.user, self.host);
        self.take_default_roles();
        let Some(account) = &attempt.account else { return Ok(()) };
        let audit = shared.governor.policies(&catalog).audit.clone();
        let admitted = match audit.logins && shared.audit.refuses() {
            true => Err(SqlError::audit_unavailable()),
            false => {
                shared.logins.admit(account, self.exec.client.connection().stream(), &self.host)
            }
        };
        shared.audit_login(
            self.exec.registration.id,
            attempt,
            admitted.as_ref().err().map(|it| it.number),
        );
        self.login_slot = admitted?;
        self.exec.governed.has_expired_password = is_password_expired(account, &catalog, unix_s());
        Ok(())
    }

    /// Makes the session belong to the account with this key.
    pub(super) fn become_account(&mut self, key: &str) {
        let name = AccountName::of(key);
        (self.account, self.user) = (key.to_owned(), name.user.to_owned());
        self.exec.values_mut().current_user = name.to_string();
        self.exec.registration.set_user(&self.user);
        self.exec.governed = Governed::new(key, self.user == PEER_USER);
    }

    /// Sends the OK packet that completes the login.
    pub(crate) async fn welcome(&mut self) -> Result<(), ClientLost> {
        let ok = OkPacket::with_status(self.exec.status(Position::Only));
        self.exec.client.queue_ok(&ok);
        self.exec.client.flush(&self.exec.registration.kill).await
    }
}
