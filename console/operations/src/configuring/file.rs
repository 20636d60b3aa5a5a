//! Declarative configuration: exports, plans, applies and versions `cluster.yaml`.
//! The catalog is the source of truth. A pure planner compares it with the desired configuration;
//! this module supplies the planner's inputs, estimates costs and executes the steps.

use super::Configuring;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_config::{
    self as config, ClusterFile, References,
    export::{self, Extent},
    planner::{self, DesiredState},
    step::{Step, StepKind},
};
use shardline_model::catalog::Catalog;
use std::{collections::BTreeMap, path::Path};

/// Maximum file size, in bytes.
const YAML_BYTES_MAX: usize = 4 << 20;

/// The desired configuration: a file, or an earlier version to revert to.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigRequest {
    /// Contents of a `cluster.yaml`.
    pub yaml: Option<String>,
    /// Version from the history to revert to, instead of `yaml`.
    pub version: Option<u64>,
    /// Values for `${NAME}` references. The server's own environment is never read.
    pub variables: BTreeMap<String, String>,
    /// Contents of each `password_file`, by path.
    pub password_files: BTreeMap<String, String>,
    /// Delete objects that are not in the file.
    pub prune: bool,
}

/// The planned changes for a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigPlan {
    /// Catalog version that the plan is based on.
    pub epoch: u64,
    /// Steps, in execution order.
    pub steps: Vec<Step>,
}

/// The current configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigView {
    /// Always `cluster.yaml`.
    pub format: String,
    /// The configuration, as YAML.
    pub text: String,
    /// Catalog version.
    pub epoch: u64,
    /// Latest version in the history; null if the history is empty.
    pub version: Option<u64>,
    /// Changes made since that version through SQL, the CLI or the console.
    pub drift: Vec<Step>,
}

/// A parsed configuration request.
pub(crate) struct DesiredConfig {
    pub(crate) file: ClusterFile,
    prune: bool,
    pub(crate) whole: bool,
    local: bool,
}

impl DesiredConfig {
    pub(crate) fn wish(&self) -> DesiredState<'_> {
        let Self { file, prune, whole, local } = self;
        DesiredState { file, prune: *prune, whole: *whole, local: *local }
    }

    pub(crate) fn steps(&self, catalog: &Catalog) -> Result<Vec<Step>, OperationError> {
        planner::plan(catalog, &self.wish()).map_err(OperationError::usage)
    }
}

impl Configuring {
    /// Exports the current configuration and its drift since the last version.
    ///
    /// # Errors
    /// The catalog has a rule that `cluster.yaml` cannot express.
    pub fn config(&self, extent: Extent) -> Result<ConfigView, OperationError> {
        let catalog = self.control.catalog();
        Ok(ConfigView {
            format: "cluster.yaml".to_owned(),
            text: self.export(&catalog, extent)?,
            epoch: catalog.epoch.0,
            version: super::versions::all(&catalog).last().map(|last| last.version),
            drift: self.drift(&catalog)?,
        })
    }

    pub(crate) fn export_yaml(&self, catalog: &Catalog) -> Result<String, OperationError> {
        self.export(catalog, Extent::Declared)
    }

    fn export(&self, catalog: &Catalog, extent: Extent) -> Result<String, OperationError> {
        export::text(catalog, self.local.get().is_some(), extent)
            .map_err(|why| OperationError::failed("export", why))
    }

    /// Plans the steps for a file or version and estimates their cost. Changes nothing.
    ///
    /// # Errors
    /// The file is invalid, or the version does not exist.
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
    ) -> Result<DesiredConfig, OperationError> {
        let local = self.local.get().is_some();
        match (&request.yaml, request.version) {
            (Some(yaml), None) => {
                let file = parse_yaml(yaml, request)?;
                Ok(DesiredConfig { file, prune: request.prune, whole: false, local })
            }
            (None, Some(number)) => {
                let version = super::versions::found(catalog, number)?;
                let yaml = version.yaml.ok_or_else(|| {
                    let message = format!("the YAML of version {number} was too large to store");
                    OperationError::precondition("no_text", message)
                })?;
                let file = parse_yaml(&yaml, &ConfigRequest::default())?;
                Ok(DesiredConfig { file, prune: true, whole: true, local })
            }
            (Some(_), Some(_)) | (None, None) => {
                Err(OperationError::usage("specify either yaml or a version to revert to"))
            }
        }
    }

    /// Returns the changes made since the last version other than by applying a file.
    pub(crate) fn drift(&self, catalog: &Catalog) -> Result<Vec<Step>, OperationError> {
        // An interrupted version has no YAML, so its changes count as drift.
        let mut versions = super::versions::all(catalog).into_iter().rev();
        let Some(last) = versions.find(|version| version.yaml.is_some()) else {
            return Ok(Vec::new());
        };
        let back = ConfigRequest { version: Some(last.version), ..ConfigRequest::default() };
        let steps = self.wanted(catalog, &back)?.steps(catalog)?;
        let is_configured = |step: &Step| !matches!(step.kind, StepKind::Table | StepKind::Data);
        Ok(steps.into_iter().filter(is_configured).map(Step::inverted).collect())
    }
}

/// Parses the YAML, resolving variables and password files from the request.
fn parse_yaml(yaml: &str, request: &ConfigRequest) -> Result<ClusterFile, OperationError> {
    if yaml.len() > YAML_BYTES_MAX {
        let message = format!("the file exceeds {YAML_BYTES_MAX} bytes");
        return Err(OperationError::usage(message));
    }
    let variable = |name: &str| request.variables.get(name).cloned();
    let file = |path: &Path| {
        let text = request.password_files.get(&*path.to_string_lossy()).cloned();
        text.ok_or_else(|| "its contents were not included in the request".to_owned())
    };
    let references = References { variable: &variable, file: &file };
    config::parse_with(yaml, &references).map_err(|fault| {
        let (line, column) = fault.place;
        let message = format!("cluster.yaml:{line}:{column}: {}", fault.message);
        OperationError::new(shardline_admin::error::Problem::Usage, "cluster_yaml", message)
    })
}
