//! Audit logging for changes to schemas, accounts and privileges. Each change writes two entries:
//! the request and its outcome. If the request cannot be logged, the change is not made.

use crate::session::Session;
use shardline_ddl::job::propagation;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    access::{AuditNote, AuditPhase},
    change::Change,
};
use shardline_router::digest::Digest;
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum length of a logged text, in bytes.
const TEXT_BYTES_MAX: usize = 2_048;

/// The category of an audited statement.
#[derive(Clone, Copy)]
pub(super) enum AuditCategory {
    Schema,
    /// CREATE TABLE .. SELECT.
    FilledTable,
    Accounts,
    Routines,
    Triggers,
}

impl AuditCategory {
    /// The operation name in the audit log.
    fn name(self) -> &'static str {
        match self {
            AuditCategory::Schema | AuditCategory::FilledTable => "changeSchema",
            AuditCategory::Accounts => "changeAccounts",
            AuditCategory::Routines => "changeRoutines",
            AuditCategory::Triggers => "changeTriggers",
        }
    }

    /// Whether the SQL text may contain passwords or row data.
    fn has_secrets(self) -> bool {
        matches!(self, AuditCategory::FilledTable | AuditCategory::Accounts)
    }
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Masks the quoted part of an error message, which may contain row data.
fn without_values(message: &str) -> String {
    match (message.find('\''), message.rfind('\'')) {
        (Some(first), Some(last)) if first < last => {
            format!("{}'?'{}", &message[..first], &message[last + 1..])
        }
        _ => message.to_owned(),
    }
}

fn since_1970() -> std::time::Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Session {
    /// Runs `change`, logging the request before it and the outcome after it. Returns when all
    /// proxies have its effects, which a failed change may have too.
    pub(super) async fn run_audited(
        &mut self,
        concern: AuditCategory,
        sql: &[u8],
        change: impl AsyncFnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let asked = self.note_asked(concern, sql).await?;
        let done = change(self).await;
        let epoch = self.exec.shared.meta.catalog().epoch;
        self.note_ended(asked, &done).await;
        Box::pin(propagation::await_proxies(&self.exec.shared.ddl, epoch)).await;
        done
    }

    /// Logs the request. Literals that may be secret are replaced by placeholders.
    async fn note_asked(&self, concern: AuditCategory, sql: &[u8]) -> Result<AuditNote, SqlError> {
        let detail = match concern.has_secrets() {
            false => cut(&String::from_utf8_lossy(sql)),
            true => {
                let mut digest = Digest::new();
                let read = digest.scan(sql, self.exec.mode());
                read.map_or_else(
                    |_| String::new(),
                    |()| cut(&String::from_utf8_lossy(&digest.text)),
                )
            }
        };
        let now = since_1970();
        let note = AuditNote {
            unix_s: now.as_secs(),
            user: self.user.clone(),
            via: "sql".to_owned(),
            source: self.host.clone(),
            operation: concern.name().to_owned(),
            target: self.exec.state().database().unwrap_or_default().to_owned(),
            request: format!("{}-{}", self.exec.registration.id, now.as_micros()),
            phase: AuditPhase::Asked,
            before: None,
            after: None,
            detail,
        };
        let noted = self.exec.shared.meta.propose(Change::NoteAudit(note.clone())).await;
        noted
            .map(|_| note)
            .map_err(|error| SqlError::metadata_unavailable("the audit log", &error.to_string()))
    }

    /// Logs the outcome.
    async fn note_ended(&self, asked: AuditNote, done: &Result<(), Failure>) {
        let (phase, detail) = match done {
            Ok(()) => (AuditPhase::Done, String::new()),
            Err(Failure::Sql(error)) => {
                let text = without_values(&String::from_utf8_lossy(&error.message));
                (AuditPhase::Refused, cut(&format!("{}: {text}", error.number)))
            }
            Err(Failure::Forwarded) => (AuditPhase::Refused, String::new()),
            Err(Failure::Client(_)) => (AuditPhase::Refused, "the client disconnected".to_owned()),
        };
        let note = AuditNote { unix_s: since_1970().as_secs(), phase, detail, ..asked };
        if let Err(error) = self.exec.shared.meta.propose(Change::NoteAudit(note)).await {
            // The request itself is already logged.
            tracing::error!(%error, "cannot write the outcome of a change to the audit log");
        }
    }
}
