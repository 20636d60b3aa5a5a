//! Endpoints for the audit log.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use data_encoding::HEXLOWER_PERMISSIVE;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, secret::hex};
use shardline_model::access::{AuditLine, AuditNote, AuditPhase, Scope};
use shardline_operations::view::Listing;
use std::sync::Arc;

const AUDIT: AccessRule = AccessRule::Any(&[Scope::Audit]);
/// Maximum number of entries per response.
const LINES_MAX: u64 = 5_000;

/// An audit log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditView {
    /// Sequence number.
    pub seq: u64,
    /// Time of the entry, in Unix seconds, by the clock of the process that wrote it.
    pub unix_s: u64,
    /// User who made the request.
    pub user: String,
    /// Authentication method: `password`, `link`, `token`, `local` or `sql`.
    pub via: String,
    /// Client address.
    pub source: String,
    /// API operation or SQL procedure.
    pub operation: String,
    /// Object that the operation acted on.
    pub target: String,
    /// Request id, shared by all entries of one request.
    pub request: String,
    /// `asked` (received), `done` (succeeded) or `refused` (rejected or failed).
    pub phase: String,
    /// State before the change, as JSON.
    pub before: Option<String>,
    /// State after the change, as JSON.
    pub after: Option<String>,
    /// The request's arguments, or the error.
    pub detail: String,
    /// SHA-256 of this entry and the previous entry's hash, in hexadecimal.
    pub hash: String,
}

impl From<&AuditLine> for AuditView {
    fn from(line: &AuditLine) -> Self {
        let note = line.note.clone();
        Self {
            seq: line.seq,
            unix_s: note.unix_s,
            user: note.user,
            via: note.via,
            source: note.source,
            operation: note.operation,
            target: note.target,
            request: note.request,
            phase: note.phase.name().to_owned(),
            before: note.before,
            after: note.after,
            detail: note.detail,
            hash: hex(&line.hash),
        }
    }
}

impl AuditView {
    /// Converts the view back to a log entry; `None` if its phase or hash is malformed.
    pub fn line(&self) -> Option<AuditLine> {
        let phases = [AuditPhase::Asked, AuditPhase::Done, AuditPhase::Refused];
        let phase = phases.into_iter().find(|phase| phase.name() == self.phase)?;
        let hash = HEXLOWER_PERMISSIVE.decode(self.hash.as_bytes()).ok()?.try_into().ok()?;
        let note = AuditNote {
            unix_s: self.unix_s,
            user: self.user.clone(),
            via: self.via.clone(),
            source: self.source.clone(),
            operation: self.operation.clone(),
            target: self.target.clone(),
            request: self.request.clone(),
            phase,
            before: self.before.clone(),
            after: self.after.clone(),
            detail: self.detail.clone(),
        };
        Some(AuditLine { seq: self.seq, note, hash })
    }
}

/// The result of verifying the audit log's hash chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditVerdict {
    /// Whether all entries are unmodified.
    pub intact: bool,
    /// Number of entries checked.
    pub entries: u64,
    /// Sequence number of the first entry.
    pub first_seq: u64,
    /// Sequence number of the last entry.
    pub last_seq: u64,
    /// Hash of the newest entry. Keep a copy outside the cluster for later comparison.
    pub head: String,
    /// Sequence number of the first invalid entry; null if the log is intact.
    pub broken_at: Option<u64>,
}

pub(super) fn table() -> Vec<Endpoint> {
    const QUERY: &[QueryParameter] = &[
        QueryParameter { name: "limit", kind: "integer", text: "Maximum entries (default 100)" },
        QueryParameter { name: "before", kind: "integer", text: "Only lower sequence numbers" },
        QueryParameter { name: "user", kind: "string", text: "Filter by user" },
        QueryParameter { name: "operation", kind: "string", text: "Filter by operation" },
    ];
    vec![
        Endpoint::get::<Listing<AuditView>, _>("listAudit", "/audit", AUDIT, list)
            .query(QUERY)
            .cli("audit list")
            .does("List audit log entries, newest first"),
        Endpoint::get::<AuditVerdict, _>("verifyAudit", "/audit:verify", AUDIT, verify)
            .cli("audit verify")
            .does("Verify the integrity of the audit log"),
    ]
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    let limit = call.query_number("limit", 100, LINES_MAX)?;
    let before = call.query_number("before", u64::MAX, u64::MAX)?;
    let (user, operation) = (call.query("user"), call.query("operation"));
    let access = call.operations().access.access();
    let lines = access.audit.lines.iter().rev().filter(|line| {
        line.seq < before
            && user.is_none_or(|user| line.note.user == user)
            && operation.is_none_or(|operation| line.note.operation == operation)
    });
    let lines = lines.take(limit as usize).map(|line| AuditView::from(&**line)).collect();
    Reply::of(&Listing::<AuditView>::of("AuditList", lines))
}

async fn verify(call: Arc<Call>) -> Result<Reply, OperationError> {
    let access = call.operations().access.access();
    let log = &access.audit;
    let verified = log.verify();
    Reply::of(&AuditVerdict {
        intact: verified.is_ok(),
        entries: log.lines.len() as u64,
        first_seq: log.dropped + 1,
        last_seq: log.last_seq(),
        head: hex(&log.head()),
        broken_at: verified.err(),
    })
}
