//! A plan step: one difference between the desired configuration and the catalog, with its subject,
//! its old and new values, who applies it, and its cost.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of object that a step changes. Steps are applied in this order.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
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

impl Kind {
    /// Returns the name used in plan output.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Cluster => "cluster",
            Kind::Failover => "failover",
            Kind::Limit => "limit",
            Kind::Setting => "setting",
            Kind::User => "user",
            Kind::Shard => "shard",
            Kind::Primary => "primary",
            Kind::Replica => "replica",
            Kind::Database => "database",
            Kind::Rule => "rule",
            Kind::Table => "table",
            Kind::Data => "data",
        }
    }
}

/// Whether a step adds, changes or removes an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Sign {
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

impl Sign {
    /// Returns the symbol used in plan output.
    pub fn name(self) -> &'static str {
        match self {
            Sign::Add => "+",
            Sign::Change => "~",
            Sign::Remove => "-",
        }
    }
}

/// How a step is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum By {
    /// `apply` performs it.
    Apply,
    /// It moves data: `apply` performs it only with `--move-data`, or run its command at any time.
    Move,
    /// It is manual: an operator decides and runs its command.
    Hand,
}

/// Estimated cost of a step that moves data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cost {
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
    pub sign: Sign,
    /// Kind of the object.
    pub kind: Kind,
    /// Name of the object.
    pub name: String,
    /// Current value; absent if the object is added.
    pub before: Option<String>,
    /// Desired value; absent if the object is removed.
    pub after: Option<String>,
    /// How the step is applied.
    pub by: By,
    /// The command that performs the step, if `apply` does not perform it by default.
    pub command: Option<String>,
    /// Whether the step destroys something that a configuration rollback cannot restore.
    pub destroys: bool,
    /// Human-readable note on whether, how and until when the step can be reversed.
    pub reversible: String,
    /// Estimated cost; absent if no data moves or the servers give no estimate.
    pub cost: Option<Cost>,
}

impl Step {
    /// Creates a step that `apply` performs and that a configuration rollback reverses.
    pub fn new(
        kind: Kind,
        name: impl Into<String>,
        before: Option<String>,
        after: Option<String>,
    ) -> Self {
        let sign = match (&before, &after) {
            (None, _) => Sign::Add,
            (Some(_), Some(_)) => Sign::Change,
            (Some(_), None) => Sign::Remove,
        };
        Self {
            sign,
            kind,
            name: name.into(),
            before,
            after,
            by: By::Apply,
            command: None,
            destroys: false,
            reversible: "reversible with shardline config rollback".to_owned(),
            cost: None,
        }
    }

    /// Sets how the step is applied, its command and its reversibility note.
    #[must_use]
    pub fn by(mut self, by: By, command: impl Into<String>, reversible: &str) -> Self {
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
            By::Apply => true,
            By::Move => move_data,
            By::Hand => false,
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
            Sign::Add => Sign::Remove,
            Sign::Change => Sign::Change,
            Sign::Remove => Sign::Add,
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
