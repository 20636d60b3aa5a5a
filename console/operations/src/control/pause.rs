//! Shows and resumes the activities that a recovered cluster leaves paused.

use super::ControlPlane;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_meta_client::pause::{Activity, Pause, paused};

/// A request to resume paused activities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResumeRequest {
    /// Names of the activities, such as `events`; empty for all.
    pub activities: Vec<String>,
}

/// The result of resuming activities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResumeView {
    /// The activities that this request resumed.
    pub resumed: Vec<String>,
    /// The activities that are still paused.
    pub paused: Vec<String>,
}

/// Says which activities are paused and how to resume them; `None` if none is.
pub fn describe(paused: &[String]) -> Option<String> {
    let names = paused.join(", ");
    (!paused.is_empty())
        .then(|| format!("paused: {names}; check the data, then run `shardline cluster resume`"))
}

impl ControlPlane {
    /// Resumes activities. Those that are not paused are left as they are.
    ///
    /// # Errors
    /// A name is unknown, or the metadata service is unavailable.
    pub async fn resume(&self, request: &ResumeRequest) -> Result<ResumeView, OperationError> {
        let (known, wanted) = (Activity::ALL.map(Activity::name), &request.activities);
        if let Some(name) = wanted.iter().find(|name| !known.contains(&name.as_str())) {
            return Err(OperationError::usage(format!("unknown activity {name:?}"))
                .hint(format!("use one of: {}", known.join(", "))));
        }
        let mut resumed = Vec::new();
        for activity in Activity::ALL {
            let (catalog, name) = (self.catalog(), activity.name().to_owned());
            if activity.is_paused(&catalog) && (wanted.is_empty() || wanted.contains(&name)) {
                let ended = Pause { resumed_unix_s: Some(shardline_base::unix_s()) };
                self.propose(activity.put(&catalog, ended)).await?;
                resumed.push(name);
            }
        }
        Ok(ResumeView { resumed, paused: paused(&self.catalog()) })
    }
}
