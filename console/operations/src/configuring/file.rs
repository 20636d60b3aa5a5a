//! The cluster's configuration as one file: exported from the catalog, planned, applied, and kept version by version.
//! The catalog is the truth. What is wanted is compared with it by `config::planner`, which is pure; here is
//! what asks, what costs, and what does it.

use super::Configuring;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_config::{
    self as config, ClusterFile, References, export,
    planner::{self, Wish},
    step::{Kind, Step},
};
use shardline_model::catalog::Catalog;
use std::{collections::BTreeMap, path::Path};

/// The longest file, in bytes.
const YAML_BYTES_MAX: usize = 4 << 20;

/// What is wanted: a file, or a version to go back to.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigRequest {
    /// The text of a `cluster.yaml`.
    pub yaml: Option<String>,
    /// A version of the history, in place of a text.
    pub version: Option<u64>,
    /// What `${NAME}` in the text stands for. Nothing is read from the server's own environment.
    pub variables: BTreeMap<String, String>,
    /// The texts of each `password_file`, by its path.
    pub password_files: BTreeMap<String, String>,
    /// What the file does not name goes.
    pub prune: bool,
}

/// What would be done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigPlan {
    /// The catalog's version that it was made for.
    pub epoch: u64,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// The configuration as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigView {
    /// `cluster.yaml`.
    pub format: String,
    /// The text.
    pub text: String,
    /// The catalog's version.
    pub epoch: u64,
    /// The last version of the history.
    pub version: Option<u64>,
    /// What was changed since then by statements, commands and the console.
    pub drift: Vec<Step>,
}

/// A request that was read.
pub(crate) struct Wanted {
    pub(crate) file: ClusterFile,
    prune: bool,
    pub(crate) whole: bool,
    local: bool,
}

impl Wanted {
    pub(crate) fn wish(&self) -> Wish<'_> {
        let Self { file, prune, whole, local } = self;
        Wish { file, prune: *prune, whole: *whole, local: *local }
    }

    pub(crate) fn steps(&self, catalog: &Catalog) -> Result<Vec<Step>, OperationError> {
        planner::plan(catalog, &self.wish()).map_err(OperationError::usage)
    }
}

impl Configuring {
    /// The configuration of now, and what has changed since the last version.
    ///
    /// # Errors
    /// The catalog has a rule that the file has no words for.
    pub fn config(&self) -> Result<ConfigView, OperationError> {
        let catalog = self.control.catalog();
        Ok(ConfigView {
            format: "cluster.yaml".to_owned(),
            text: self.exported(&catalog)?,
            epoch: catalog.epoch.0,
            version: super::versions::all(&catalog).last().map(|last| last.version),
            drift: self.drift(&catalog)?,
        })
    }

    pub(crate) fn exported(&self, catalog: &Catalog) -> Result<String, OperationError> {
        export::text(catalog, self.local.get().is_some())
            .map_err(|why| OperationError::failed("export", why))
    }

    /// What would be done for a file or a version, and what it costs. Nothing is changed.
    ///
    /// # Errors
    /// The file is wrong, or there is no such version.
    pub async fn plan_config(&self, request: &ConfigRequest) -> Result<ConfigPlan, OperationError> {
        let catalog = self.control.catalog();
        let mut steps = self.wanted(&catalog, request)?.steps(&catalog)?;
        self.add_costs(&catalog, &mut steps).await;
        Ok(ConfigPlan { epoch: catalog.epoch.0, steps })
    }

    pub(crate) fn wanted(
        &self,
        catalog: &Catalog,
        request: &ConfigRequest,
    ) -> Result<Wanted, OperationError> {
        let local = self.local.get().is_some();
        match (&request.yaml, request.version) {
            (Some(yaml), None) => {
                let file = parsed(yaml, request)?;
                Ok(Wanted { file, prune: request.prune, whole: false, local })
            }
            (None, Some(number)) => {
                let version = super::versions::found(catalog, number)?;
                let yaml = version.yaml.ok_or_else(|| {
                    let message = format!("the text of version {number} was too long to be kept");
                    OperationError::precondition("no_text", message)
                })?;
                let file = parsed(&yaml, &ConfigRequest::default())?;
                Ok(Wanted { file, prune: true, whole: true, local })
            }
            (Some(_), Some(_)) | (None, None) => {
                Err(OperationError::usage("give either yaml, or a version to go back to"))
            }
        }
    }

    /// What was changed since the last version, otherwise than by applying a file.
    pub(crate) fn drift(&self, catalog: &Catalog) -> Result<Vec<Step>, OperationError> {
        // One that was broken off has no text: what it did counts as drift.
        let mut versions = super::versions::all(catalog).into_iter().rev();
        let Some(last) = versions.find(|version| version.yaml.is_some()) else {
            return Ok(Vec::new());
        };
        let back = ConfigRequest { version: Some(last.version), ..ConfigRequest::default() };
        let steps = self.wanted(catalog, &back)?.steps(catalog)?;
        let is_configured = |step: &Step| !matches!(step.kind, Kind::Table | Kind::Data);
        Ok(steps.into_iter().filter(is_configured).map(Step::inverted).collect())
    }
}

/// Reads a text; what it refers to is in the request.
fn parsed(yaml: &str, request: &ConfigRequest) -> Result<ClusterFile, OperationError> {
    if yaml.len() > YAML_BYTES_MAX {
        let message = format!("the file has more than {YAML_BYTES_MAX} bytes");
        return Err(OperationError::usage(message));
    }
    let variable = |name: &str| request.variables.get(name).cloned();
    let file = |path: &Path| {
        let text = request.password_files.get(&*path.to_string_lossy()).cloned();
        text.ok_or_else(|| "its text did not come with the request".to_owned())
    };
    let references = References { variable: &variable, file: &file };
    config::parse_with(yaml, &references).map_err(|fault| {
        let (line, column) = fault.place;
        let message = format!("cluster.yaml:{line}:{column}: {}", fault.message);
        OperationError::new(shardline_admin::error::Problem::Usage, "cluster_yaml", message)
    })
}
