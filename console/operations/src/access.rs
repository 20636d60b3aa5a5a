//! Console users, API tokens, the audit log and two-person approval.

pub mod approvals;
mod users;

use crate::control::ControlPlane;
use std::sync::Arc;

/// Console users, API tokens, the audit log and two-person approval.
pub struct AccessControl {
    pub(crate) control: Arc<ControlPlane>,
}
