//! Endpoints for two-person approval: pending requests, decisions and the policy.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::{OperationError, Problem};
use shardline_model::access::Scope;
use shardline_operations::{
    access::approvals::{Approval, ApprovalPolicy, ApprovalState},
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change, Scope::Access]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<Approval>, _>("listApprovals", "/approvals", READ, list)
            .cli("approval list")
            .does("List approval requests, newest first"),
        Endpoint::post::<Empty, Approval, _>(
            "approveChange",
            "/approvals/{id}:approve",
            CHANGE,
            approve,
        )
        .cli("approval approve")
        .does("Approve another user's change for one execution")
        .alone(),
        Endpoint::post::<Empty, Approval, _>(
            "refuseChange",
            "/approvals/{id}:refuse",
            CHANGE,
            refuse,
        )
        .cli("approval refuse")
        .does("Reject another user's change")
        .alone(),
        Endpoint::get::<ApprovalPolicy, _>("getApprovalPolicy", "/approval-policy", READ, policy)
            .cli("approval policy")
            .does("Show whether two-person approval is enabled"),
        Endpoint::post::<ApprovalPolicy, ApprovalPolicy, _>(
            "setApprovalPolicy",
            "/approval-policy",
            AccessRule::Any(&[Scope::Access]),
            set_policy,
        )
        .cli("approval policy")
        .does("Enable or disable two-person approval"),
    ]
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("ApprovalList", call.operations().access.approvals()))
}

async fn answer(call: &Call, state: ApprovalState) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let id = call.number("id")?;
    let asked = call.operations().access.approval(id)?;
    if !call.api.may(&call.identity, &asked.operation) {
        let message = format!("{} may not run or approve this operation", call.identity.user);
        return Err(OperationError::new(Problem::Forbidden, "forbidden", message));
    }
    call.audit_target(&format!("approval {id}"));
    Reply::of(&call.operations().access.answer_approval(id, &call.identity.user, state).await?)
}

async fn approve(call: Arc<Call>) -> Result<Reply, OperationError> {
    answer(&call, ApprovalState::Approved).await
}

async fn refuse(call: Arc<Call>) -> Result<Reply, OperationError> {
    answer(&call, ApprovalState::Refused).await
}

async fn policy(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().access.approval_policy())
}

async fn set_policy(call: Arc<Call>) -> Result<Reply, OperationError> {
    let policy = call.body()?;
    Reply::of(&call.operations().access.set_approval_policy(policy, &call.identity.user).await?)
}
