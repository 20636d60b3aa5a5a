//! Two-person approval: when it is enabled, a change is refused until another user approves that
//! exact request. The requester then resends the request to run it.

use crate::{Api, call::Call, endpoint::Endpoint, identity::AuthMethod};
use shardline_admin::{error::OperationError, secret};
use shardline_model::access::AuditNote;
use shardline_operations::access::approvals::{Approval, ApprovalState};

fn approval_pending(id: u64) -> OperationError {
    let message = format!("a second user must approve this change: approval {id} is pending");
    OperationError::precondition("approval_needed", message).hint(format!(
        "have another user run `shardline approval approve {id}` or approve it in the console, \
         then resend the same request"
    ))
}

impl Api {
    /// Admits a change or files an approval request. Returns the id of the approval used, if any.
    pub(super) async fn admit(
        &self,
        endpoint: &Endpoint,
        call: &Call,
        note: &AuditNote,
    ) -> Result<Option<u64>, OperationError> {
        // In an emergency the local administrator can disable approval alone; this is audited.
        let in_need = endpoint.id == "setApprovalPolicy" && call.identity.via == AuthMethod::Local;
        if !endpoint.needs_approval()
            || in_need
            || !self.operations.access.approval_policy().required
        {
            return Ok(None);
        }
        let sent = format!("{:?}{:?}{:?}", call.path, call.query, call.body);
        let sent = secret::hex(&secret::hash(&sent));
        for (open, request) in self.operations.access.open_approvals(&note.user, endpoint.id) {
            if !self.passwords.verify(sent.clone(), Some(request)).await? {
                continue;
            }
            if open.state != ApprovalState::Approved {
                return Err(approval_pending(open.id));
            }
            let (from, to) = (ApprovalState::Approved, ApprovalState::Used);
            self.operations.access.transition_approval(open.id, from, to).await?;
            return Ok(Some(open.id));
        }
        let approval = Approval {
            user: note.user.clone(),
            operation: endpoint.id.to_owned(),
            target: note.target.clone(),
            detail: note.detail.clone(),
            ..Approval::default()
        };
        let request = self.passwords.hash(sent).await?;
        Err(approval_pending(self.operations.access.request_approval(approval, request).await?))
    }

    /// Makes an approval usable again after its change failed.
    pub(super) async fn give_back(&self, id: u64) {
        let (from, to) = (ApprovalState::Used, ApprovalState::Approved);
        if let Err(error) = self.operations.access.transition_approval(id, from, to).await {
            tracing::warn!(id, %error, "cannot reinstate the approval of a failed change");
        }
    }
}
