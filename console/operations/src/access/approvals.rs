//! Two-person approval: stores the policy, the requests and their decisions. The API layer checks
//! that a call matches the approved request.

use super::AccessControl;
use crate::control::records::{VersionedRecord, numeric_record_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{
    error::{OperationError, Problem},
    records::APPROVAL_POLICY,
};
use shardline_base::unix_s;
use shardline_model::access::Scope;

/// Name of the single policy record.
const POLICY_NAME: &str = "cluster";
const REQUESTS: &str = "approval";
/// A request expires if it is still unanswered or unused after this many seconds.
const LIFE_S: u64 = 86_400;
/// Maximum number of open requests.
const OPEN_MAX: usize = 100;
/// Maximum number of stored requests, including closed ones.
const KEPT_MAX: usize = 200;

/// The two-person approval policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApprovalPolicy {
    /// Whether changes require a second user's approval.
    pub required: bool,
}

/// The state of an approval request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalState {
    /// Waiting for a decision.
    #[default]
    Waiting,
    /// Approved: the requester may run the change once.
    Approved,
    /// Rejected.
    Refused,
    /// The approved change was run.
    Used,
    /// Not answered or not used within 24 hours.
    Expired,
}

/// A request for approval of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approval {
    /// Approval id.
    pub id: u64,
    /// User who requested the change.
    pub user: String,
    /// The `operationId` of the change.
    pub operation: String,
    /// Object that the change acts on.
    pub target: String,
    /// Request body, with secrets masked.
    pub detail: String,
    /// Request time, in Unix seconds.
    pub asked_unix_s: u64,
    /// Current state.
    pub state: ApprovalState,
    /// User who approved or rejected the request.
    pub by: Option<String>,
}

/// The stored form of an approval request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename = "Noted")]
pub(crate) struct StoredApproval {
    approval: Approval,
    /// Hash of the request; argon2id because the request may contain passwords.
    request: String,
}

impl Approval {
    fn seen_at(mut self, now_unix_s: u64) -> Self {
        let is_open = matches!(self.state, ApprovalState::Waiting | ApprovalState::Approved);
        if is_open && now_unix_s.saturating_sub(self.asked_unix_s) >= LIFE_S {
            self.state = ApprovalState::Expired;
        }
        self
    }

    fn is_open(&self) -> bool {
        matches!(self.state, ApprovalState::Waiting | ApprovalState::Approved)
    }
}

impl AccessControl {
    /// Returns the two-person approval policy.
    pub fn approval_policy(&self) -> ApprovalPolicy {
        self.control
            .read_records(APPROVAL_POLICY)
            .into_iter()
            .next()
            .map(|kept| kept.value)
            .unwrap_or_default()
    }

    /// Enables or disables two-person approval.
    ///
    /// # Errors
    /// No other user could approve changes, or the catalog rejects the change.
    pub async fn set_approval_policy(
        &self,
        policy: ApprovalPolicy,
        caller: &str,
    ) -> Result<ApprovalPolicy, OperationError> {
        let access = self.access();
        let other = access.users.values().find(|user| {
            !user.disabled && user.name != caller && user.role.scopes().contains(&Scope::Change)
        });
        if policy.required && other.is_none() {
            let message = "cannot enable two-person approval: no other user can approve changes";
            return Err(OperationError::precondition("alone", message)
                .hint("add one first: shardline user add NAME --role dba"));
        }
        let old = self
            .control
            .read_records::<ApprovalPolicy>(APPROVAL_POLICY)
            .into_iter()
            .next()
            .map(|kept| kept.version);
        self.control.keep(APPROVAL_POLICY, POLICY_NAME, old, &policy).await?;
        Ok(policy)
    }

    fn noted_approvals(&self) -> Vec<VersionedRecord<StoredApproval>> {
        let now = unix_s();
        let mut all: Vec<VersionedRecord<StoredApproval>> = self.control.read_records(REQUESTS);
        for kept in &mut all {
            kept.value.approval = std::mem::take(&mut kept.value.approval).seen_at(now);
        }
        all
    }

    /// Lists approval requests, newest first.
    pub fn approvals(&self) -> Vec<Approval> {
        self.noted_approvals().into_iter().rev().map(|kept| kept.value.approval).collect()
    }

    /// Returns a user's open requests for an operation, each with its request hash.
    pub fn open_approvals(&self, user: &str, operation: &str) -> Vec<(Approval, String)> {
        let all = self.noted_approvals().into_iter().map(|kept| kept.value);
        let own = all.filter(|noted| {
            let one = &noted.approval;
            one.is_open() && one.user == user && one.operation == operation
        });
        own.map(|noted| (noted.approval, noted.request)).collect()
    }

    /// Stores a new approval request and returns its id.
    pub async fn request_approval(
        &self,
        approval: Approval,
        request: String,
    ) -> Result<u64, OperationError> {
        let all = self.noted_approvals();
        if all.iter().filter(|kept| kept.value.approval.is_open()).count() >= OPEN_MAX {
            let message = format!("the limit of {OPEN_MAX} open approval requests is reached");
            return Err(OperationError::precondition("limit", message)
                .hint("approve or refuse some: shardline approval list"));
        }
        let over = all.iter().filter(|kept| !kept.value.approval.is_open());
        for old in over.take((all.len() + 1).saturating_sub(KEPT_MAX)) {
            self.control.forget(REQUESTS, &old.name, old.version).await?;
        }
        let id = all.last().map_or(1, |last| last.value.approval.id + 1);
        let approval = Approval { id, asked_unix_s: unix_s(), ..approval };
        self.control
            .keep(REQUESTS, &numeric_record_name(id), None, &StoredApproval { approval, request })
            .await?;
        Ok(id)
    }

    /// Returns an approval request.
    ///
    /// # Errors
    /// The request does not exist.
    pub fn approval(&self, id: u64) -> Result<Approval, OperationError> {
        self.noted_approval(id).map(|kept| kept.value.approval)
    }

    fn noted_approval(&self, id: u64) -> Result<VersionedRecord<StoredApproval>, OperationError> {
        let found = self.noted_approvals().into_iter().find(|kept| kept.value.approval.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("approval", id).hint("run `shardline approval list`")
        })
    }

    /// Approves or rejects another user's request.
    ///
    /// # Errors
    /// The request is the caller's own, or is no longer pending.
    pub async fn answer_approval(
        &self,
        id: u64,
        by: &str,
        state: ApprovalState,
    ) -> Result<Approval, OperationError> {
        let kept = self.noted_approval(id)?;
        let StoredApproval { approval, request } = kept.value;
        if approval.user == by {
            let message = format!("{by} made this request, so another user must decide on it");
            return Err(OperationError::new(Problem::Forbidden, "own_request", message));
        }
        if approval.state != ApprovalState::Waiting {
            let message = format!("approval {id} is no longer pending");
            return Err(OperationError::precondition("answered", message));
        }
        let approval = Approval { state, by: Some(by.to_owned()), ..approval };
        let noted = StoredApproval { approval, request };
        self.control.keep(REQUESTS, &kept.name, Some(kept.version), &noted).await?;
        Ok(noted.approval)
    }

    /// Marks an approval as used when its change starts, or as approved again if that fails.
    pub async fn transition_approval(
        &self,
        id: u64,
        from: ApprovalState,
        to: ApprovalState,
    ) -> Result<(), OperationError> {
        let mut kept = self.noted_approval(id)?;
        if kept.value.approval.state != from {
            let message = format!("approval {id} is no longer valid");
            return Err(OperationError::precondition("answered", message));
        }
        kept.value.approval.state = to;
        self.control.keep(REQUESTS, &kept.name, Some(kept.version), &kept.value).await
    }
}
