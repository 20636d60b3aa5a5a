//! Two people for a change, where the cluster wants that: what was asked for, and what the second one said. Whether a
//! call is the one that was approved is for the API to tell.

use super::AccessControl;
use crate::control::keeping::{Kept, numbered};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{
    error::{OperationError, Problem},
    records::APPROVAL_POLICY,
};
use shardline_base::unix_s;
use shardline_model::access::Scope;

/// There is one.
const POLICY_NAME: &str = "cluster";
const REQUESTS: &str = "approval";
/// What nobody answers, or nobody uses, is over after a day.
const LIFE_S: u64 = 86_400;
/// Requests that may be open at a time.
const OPEN_MAX: usize = 100;
/// Those that are kept, with the ones that are over.
const KEPT_MAX: usize = 200;

/// Whether changes need two people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApprovalPolicy {
    /// Whether they do.
    pub required: bool,
}

/// How far a request has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalState {
    /// Nobody has answered.
    #[default]
    Waiting,
    /// Whoever asked may do it, once.
    Approved,
    /// They may not.
    Refused,
    /// It was done.
    Used,
    /// It was not answered or not used for a day.
    Expired,
}

/// A change that somebody wants, and what somebody else says to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approval {
    /// Its number.
    pub id: u64,
    /// Who asks.
    pub user: String,
    /// The API's operation.
    pub operation: String,
    /// What it is done to.
    pub target: String,
    /// What was sent, without secrets.
    pub detail: String,
    /// When, in seconds since 1970.
    pub asked_unix_s: u64,
    /// How far it has come.
    pub state: ApprovalState,
    /// Who has answered.
    pub by: Option<String>,
}

/// As it is kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Noted {
    approval: Approval,
    /// The argon2id hash of the request: it may have passwords in it.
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
    /// Whether changes need two people.
    pub fn approval_policy(&self) -> ApprovalPolicy {
        self.control
            .kept(APPROVAL_POLICY)
            .into_iter()
            .next()
            .map(|kept| kept.value)
            .unwrap_or_default()
    }

    /// Wants two people for changes, or does not any more.
    ///
    /// # Errors
    /// Nobody but the caller could approve anything, or the catalog does not take it.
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
            let message = "nobody else could approve anything";
            return Err(OperationError::precondition("alone", message)
                .hint("add somebody first: shardline user add NAME --role dba"));
        }
        let old = self
            .control
            .kept::<ApprovalPolicy>(APPROVAL_POLICY)
            .into_iter()
            .next()
            .map(|kept| kept.version);
        self.control.keep(APPROVAL_POLICY, POLICY_NAME, old, &policy).await?;
        Ok(policy)
    }

    fn noted_approvals(&self) -> Vec<Kept<Noted>> {
        let now = unix_s();
        let mut all: Vec<Kept<Noted>> = self.control.kept(REQUESTS);
        for kept in &mut all {
            kept.value.approval = std::mem::take(&mut kept.value.approval).seen_at(now);
        }
        all
    }

    /// What was asked for, the newest first.
    pub fn approvals(&self) -> Vec<Approval> {
        self.noted_approvals().into_iter().rev().map(|kept| kept.value.approval).collect()
    }

    /// Open requests of somebody for an operation, each with the hash of what was sent.
    pub fn open_approvals(&self, user: &str, operation: &str) -> Vec<(Approval, String)> {
        let all = self.noted_approvals().into_iter().map(|kept| kept.value);
        let own = all.filter(|noted| {
            let one = &noted.approval;
            one.is_open() && one.user == user && one.operation == operation
        });
        own.map(|noted| (noted.approval, noted.request)).collect()
    }

    /// Notes a request; its number.
    pub async fn ask_approval(
        &self,
        approval: Approval,
        request: String,
    ) -> Result<u64, OperationError> {
        let all = self.noted_approvals();
        if all.iter().filter(|kept| kept.value.approval.is_open()).count() >= OPEN_MAX {
            let message = format!("{OPEN_MAX} changes wait for approval");
            return Err(OperationError::precondition("limit", message)
                .hint("answer some: shardline approval list"));
        }
        let over = all.iter().filter(|kept| !kept.value.approval.is_open());
        for old in over.take((all.len() + 1).saturating_sub(KEPT_MAX)) {
            self.control.forget(REQUESTS, &old.name, old.version).await?;
        }
        let id = all.last().map_or(1, |last| last.value.approval.id + 1);
        let approval = Approval { id, asked_unix_s: unix_s(), ..approval };
        self.control.keep(REQUESTS, &numbered(id), None, &Noted { approval, request }).await?;
        Ok(id)
    }

    /// A request by its number.
    ///
    /// # Errors
    /// There is none.
    pub fn approval(&self, id: u64) -> Result<Approval, OperationError> {
        self.noted_approval(id).map(|kept| kept.value.approval)
    }

    fn noted_approval(&self, id: u64) -> Result<Kept<Noted>, OperationError> {
        let found = self.noted_approvals().into_iter().find(|kept| kept.value.approval.id == id);
        found.ok_or_else(|| {
            OperationError::not_found("approval", id).hint("shardline approval list shows them")
        })
    }

    /// Answers a request for somebody who did not ask.
    ///
    /// # Errors
    /// It is the caller's own, or was answered.
    pub async fn answer_approval(
        &self,
        id: u64,
        by: &str,
        state: ApprovalState,
    ) -> Result<Approval, OperationError> {
        let kept = self.noted_approval(id)?;
        let Noted { approval, request } = kept.value;
        if approval.user == by {
            let message = format!("{by} has asked for it: another person answers");
            return Err(OperationError::new(Problem::Forbidden, "own_request", message));
        }
        if approval.state != ApprovalState::Waiting {
            let message = format!("approval {id} does not wait for an answer any more");
            return Err(OperationError::precondition("answered", message));
        }
        let approval = Approval { state, by: Some(by.to_owned()), ..approval };
        let noted = Noted { approval, request };
        self.control.keep(REQUESTS, &kept.name, Some(kept.version), &noted).await?;
        Ok(noted.approval)
    }

    /// Takes an approval for a change that begins, or gives it back when that came to nothing.
    pub async fn turn_approval(
        &self,
        id: u64,
        from: ApprovalState,
        to: ApprovalState,
    ) -> Result<(), OperationError> {
        let mut kept = self.noted_approval(id)?;
        if kept.value.approval.state != from {
            let message = format!("approval {id} is of no use any more");
            return Err(OperationError::precondition("answered", message));
        }
        kept.value.approval.state = to;
        self.control.keep(REQUESTS, &kept.name, Some(kept.version), &kept.value).await
    }
}
