//! A plan step: one difference between the desired configuration and the catalog, with its subject,
//! its old and new values, who applies it, and its cost.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of object that a step changes. Steps are applied in this order.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Kind")]
pub enum StepKind {
    /// The cluster's name.
    Cluster,
    /// The failover policy.
    Failover,
    /// A proxy limit.
    Limit,
    /// A proxy setting.
    Setting,
    /// An SQL account.
    User,
    /// A shard.
    Shard,
    /// The primary of a shard.
    Primary,
    /// A replica of a shard.
    Replica,
    /// A database.
    Database,
    /// A sharding rule for tables created later.
    Rule,
    /// The sharding of an existing table.
    Table,
    /// The distribution of rows across shards.
    Data,
}

impl StepKind {
    /// Returns the name used in plan output.
    pub fn name(self) -> &'static str {
        match self {
            StepKind::Cluster => "cluster",
            StepKind::Failover => "failover",
            StepKind::Limit => "limit",
            StepKind::Setting => "setting",
            StepKind::User => "user",
            StepKind::Shard => "shard",
            StepKind::Primary => "primary",
            StepKind::Replica => "replica",
            StepKind::Database => "database",
            StepKind::Rule => "rule",
            StepKind::Table => "table",
            StepKind::Data => "data",
        }
    }
}

/// Whether a step adds, changes or removes an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Sign")]
pub enum StepAction {
    /// The object is added.
    #[serde(rename = "+")]
    Add,
    /// The object is changed.
    #[serde(rename = "~")]
    Change,
    /// The object is removed.
    #[serde(rename = "-")]
    Remove,
}

impl StepAction {
    /// Returns the symbol used in plan output.
    pub fn name(self) -> &'static str {
        match self {
            StepAction::Add => "+",
            StepAction::Change => "~",
            StepAction::Remove => "-",
        }
    }
}

/// How a step is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "By")]
pub enum ApplyMode {
    /// `apply` performs it.
    Apply,
    /// It moves data: `apply` performs it only with `--move-data`, or run its command at any time.
    Move,
    /// It is manual: an operator decides and runs its command.
    Hand,
}

/// Estimated cost of a step that moves data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Cost")]
pub struct StepCost {
    /// Number of rows moved, as estimated by the servers.
    pub rows: u64,
    /// Number of bytes moved.
    pub bytes: u64,
    /// Estimated duration in minutes.
    pub minutes: u64,
}

/// One change in a configuration plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// `+` to add, `~` to change or `-` to remove.
    pub sign: StepAction,
    /// Kind of the object.
    pub kind: StepKind,
    /// Name of the object.
    pub name: String,
    /// Current value; absent if the object is added.
    pub before: Option<String>,
    /// Desired value; absent if the object is removed.
    pub after: Option<String>,
    /// How the step is applied.
    pub by: ApplyMode,
    /// The command that performs the step, if `apply` does not perform it by default.
    pub command: Option<String>,
    /// Whether the step destroys something that a configuration rollback cannot restore.
    pub destroys: bool,
    /// Human-readable note on whether, how and until when the step can be reversed.
    pub reversible: String,
    /// Estimated cost; absent if no data moves or the servers give no estimate.
    pub cost: Option<StepCost>,
}

impl Step {
    /// Creates a step that `apply` performs and that a configuration rollback reverses.
    pub fn new(
        kind: StepKind,
        name: impl Into<String>,
        before: Option<String>,
        after: Option<String>,
    ) -> Self {
        let sign = match (&before, &after) {
            (None, _) => StepAction::Add,
            (Some(_), Some(_)) => StepAction::Change,
            (Some(_), None) => StepAction::Remove,
        };
        Self {
            sign,
            kind,
            name: name.into(),
            before,
            after,
            by: ApplyMode::Apply,
            command: None,
            destroys: false,
            reversible: "reversible with shardline config rollback".to_owned(),
            cost: None,
        }
    }

    /// Sets how the step is applied, its command and its reversibility note.
    #[must_use]
    pub fn by(mut self, by: ApplyMode, command: impl Into<String>, reversible: &str) -> Self {
        (self.by, self.command) = (by, Some(command.into()));
        reversible.clone_into(&mut self.reversible);
        self
    }

    /// Marks the step as destructive and sets its reversibility note.
    #[must_use]
    pub fn destroying(mut self, reversible: &str) -> Self {
        self.destroys = true;
        reversible.clone_into(&mut self.reversible);
        self
    }

    /// Returns whether `apply` performs this step.
    pub fn is_applied(&self, move_data: bool) -> bool {
        match self.by {
            ApplyMode::Apply => true,
            ApplyMode::Move => move_data,
            ApplyMode::Hand => false,
        }
    }

    /// Returns whether both steps make the same change to the same state, ignoring cost.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.sign, self.kind, &self.name, &self.before, &self.after, self.by)
            == (other.sign, other.kind, &other.name, &other.before, &other.after, other.by)
    }

    /// Returns the reverse step, with `before` and `after` swapped.
    #[must_use]
    pub fn inverted(self) -> Self {
        let sign = match self.sign {
            StepAction::Add => StepAction::Remove,
            StepAction::Change => StepAction::Change,
            StepAction::Remove => StepAction::Add,
        };
        Self { sign, before: self.after, after: self.before, ..self }
    }

    /// Formats the step as one line: `~ rule bank.account: BROADCAST -> SHARD BY HASH (id)`.
    pub fn line(&self) -> String {
        let mut line = format!("{} {} {}", self.sign.name(), self.kind.name(), self.name);
        let texts = [&self.before, &self.after];
        let texts: Vec<&str> = texts
            .into_iter()
            .flatten()
            .map(String::as_str)
            .filter(|text| !text.is_empty())
            .collect();
        if !texts.is_empty() {
            line.push_str(": ");
            line.push_str(&texts.join(" -> "));
        }
        line
    }
}
