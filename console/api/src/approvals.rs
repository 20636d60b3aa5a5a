//! Where the cluster wants two people for a change: it waits until somebody else has approved exactly this, and is done
//! when it is asked for again.

use crate::{Api, call::Call, endpoint::Endpoint, identity::Via};
use shardline_admin::{error::OperationError, secret};
use shardline_model::access::AuditNote;
use shardline_operations::access::approvals::{Approval, ApprovalState};

fn waits(id: u64) -> OperationError {
    let message = format!("a second person must approve this: approval {id} waits");
    OperationError::precondition("approval_needed", message).hint(format!(
        "somebody else runs `shardline approval approve {id}`, or does it in the console; then send the same again"
    ))
}

impl Api {
    /// Lets a change through, or asks for a second person. Some is the approval that it has used.
    pub(super) async fn admit(
        &self,
        endpoint: &Endpoint,
        call: &Call,
        note: &AuditNote,
    ) -> Result<Option<u64>, OperationError> {
        // Whoever may read the cluster's folder can end it alone, in need; that is noted.
        let in_need = endpoint.id == "setApprovalPolicy" && call.identity.via == Via::Local;
        if !endpoint.needs_two() || in_need || !self.operations.access.approval_policy().required {
            return Ok(None);
        }
        let sent = format!("{:?}{:?}{:?}", call.path, call.query, call.body);
        let sent = secret::hex(&secret::hash(&sent));
        for (open, request) in self.operations.access.open_approvals(&note.user, endpoint.id) {
            if !self.passwords.verify(sent.clone(), Some(request)).await? {
                continue;
            }
            if open.state != ApprovalState::Approved {
                return Err(waits(open.id));
            }
            let (from, to) = (ApprovalState::Approved, ApprovalState::Used);
            self.operations.access.turn_approval(open.id, from, to).await?;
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
        Err(waits(self.operations.access.ask_approval(approval, request).await?))
    }

    /// A change that was approved has come to nothing: it may be tried again.
    pub(super) async fn give_back(&self, id: u64) {
        let (from, to) = (ApprovalState::Used, ApprovalState::Approved);
        if let Err(error) = self.operations.access.turn_approval(id, from, to).await {
            tracing::warn!(id, %error, "an approval is used up, though its change failed");
        }
    }
}
