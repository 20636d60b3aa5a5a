//! One difference between what a configuration wants and what the catalog has: what it is about, how it is and
//! how it is to be, who makes it so, and what that costs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a step is about. Steps are made in this order.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The cluster's name.
    Cluster,
    /// What is done when a primary is dead.
    Failover,
    /// A limit of every proxy.
    Limit,
    /// A setting of every proxy.
    Setting,
    /// An account of the proxies' clients.
    User,
    /// A shard.
    Shard,
    /// The server that takes a shard's writes.
    Primary,
    /// A replica of a shard.
    Replica,
    /// A database.
    Database,
    /// How tables of a name are spread when they are made.
    Rule,
    /// How a table that is there is spread.
    Table,
    /// Where rows are.
    Data,
}

impl Kind {
    /// As it is written.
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

/// Whether something comes, changes or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum Sign {
    /// It comes.
    #[serde(rename = "+")]
    Add,
    /// It changes.
    #[serde(rename = "~")]
    Change,
    /// It goes.
    #[serde(rename = "-")]
    Remove,
}

impl Sign {
    /// As it is written.
    pub fn name(self) -> &'static str {
        match self {
            Sign::Add => "+",
            Sign::Change => "~",
            Sign::Remove => "-",
        }
    }
}

/// Who makes a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum By {
    /// `apply` makes it.
    Apply,
    /// It moves data: `apply` makes it when it is told to move data, and the command does it any time.
    Move,
    /// A person decides, and runs the command.
    Hand,
}

/// What moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cost {
    /// Rows, by the servers' estimate.
    pub rows: u64,
    /// Bytes.
    pub bytes: u64,
    /// About how long that takes.
    pub minutes: u64,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// `+`, `~` or `-`.
    pub sign: Sign,
    /// What it is about.
    pub kind: Kind,
    /// Which one.
    pub name: String,
    /// How it is.
    pub before: Option<String>,
    /// How it is to be.
    pub after: Option<String>,
    /// Who makes it.
    pub by: By,
    /// The command that does it, where `apply` does not do it unasked.
    pub command: Option<String>,
    /// Something is lost by it that the configuration does not bring back.
    pub destroys: bool,
    /// Until when it can be taken back, and how.
    pub reversible: String,
    /// What moves; None when nothing does, or when the servers do not say.
    pub cost: Option<Cost>,
}

impl Step {
    /// A step that `apply` makes and that a rollback takes back.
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
            reversible: "any time: shardline config rollback".to_owned(),
            cost: None,
        }
    }

    /// The same, made by somebody else with a command.
    #[must_use]
    pub fn by(mut self, by: By, command: impl Into<String>, reversible: &str) -> Self {
        (self.by, self.command) = (by, Some(command.into()));
        reversible.clone_into(&mut self.reversible);
        self
    }

    /// The same, which loses something.
    #[must_use]
    pub fn destroying(mut self, reversible: &str) -> Self {
        self.destroys = true;
        reversible.clone_into(&mut self.reversible);
        self
    }

    /// Whether `apply` makes it.
    pub fn is_applied(&self, move_data: bool) -> bool {
        match self.by {
            By::Apply => true,
            By::Move => move_data,
            By::Hand => false,
        }
    }

    /// Whether both are the same change of the same state. What they cost does not count.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.sign, self.kind, &self.name, &self.before, &self.after, self.by)
            == (other.sign, other.kind, &other.name, &other.before, &other.after, other.by)
    }

    /// The way back: what was wanted is how it was, and the other way round.
    #[must_use]
    pub fn inverted(self) -> Self {
        let sign = match self.sign {
            Sign::Add => Sign::Remove,
            Sign::Change => Sign::Change,
            Sign::Remove => Sign::Add,
        };
        Self { sign, before: self.after, after: self.before, ..self }
    }

    /// In a line: `~ rule bank.account: BROADCAST -> SHARD BY HASH (id)`.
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
