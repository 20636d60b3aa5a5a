//! The rebalance plan that is shown to operators and saved to files: moves with size estimates,
//! valid for one state of the catalog. A plan is immutable.

use super::{Forecast, Goal, GroupSizes, Move, PlanError, Weight, compute_moves};
use serde::{Deserialize, Serialize};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, GroupId, ShardId},
    key::{Key, KeyPart, KeyType},
    moves::NewMove,
    placement::Units,
    predicate,
};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Assumed unthrottled copy rate, in bytes per second.
const BYTES_PER_SECOND: u64 = 20_000_000;
/// Assumed unthrottled copy rate, in rows per second.
const ROWS_PER_SECOND: u64 = 40_000;
/// Fixed overhead of a plan: proxy acknowledgements, stream startup and verification.
const SECONDS_AT_LEAST: u64 = 5;
/// Maximum number of slot ranges or values per move; larger moves are split.
const PARTS_MAX: usize = 1_000;
/// Maximum number of values listed individually in a description.
const KEYS_SHOWN_MAX: usize = 8;

/// The moves that achieve a rebalance goal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RebalancePlan {
    /// One-line description of the goal.
    pub goal: String,
    /// The catalog epoch at which the plan was created.
    pub epoch: Epoch,
    /// Hash of the placements, tables and shards at that epoch, used to detect a stale plan.
    pub state: u64,
    /// The moves to execute.
    pub moves: Vec<PlannedMove>,
    /// Estimated total number of rows to move.
    pub rows: u64,
    /// Estimated total number of bytes to move.
    pub bytes: u64,
    /// Estimated duration, in minutes.
    pub minutes: f64,
    /// Notes for the operator to read before starting the plan.
    pub notes: Vec<String>,
    /// The plan's effect on the load of the last few hours, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Forecast>,
}

/// One move of a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The group whose placement it changes.
    pub group: GroupId,
    /// The group's tables, as `database.table`.
    pub tables: Vec<String>,
    /// The units to move.
    pub units: Units,
    /// Human-readable description of `units`.
    pub what: String,
    /// The current owner.
    pub from: ShardId,
    /// Name of the current owner.
    pub from_name: String,
    /// The new owner.
    pub to: ShardId,
    /// Name of the new owner.
    pub to_name: String,
    /// Estimated number of rows.
    pub rows: u64,
    /// Estimated size, in bytes.
    pub bytes: u64,
}

impl RebalancePlan {
    /// Creates a plan without moves.
    pub fn new(catalog: &Catalog, goal_text: String) -> Self {
        Self {
            goal: goal_text,
            epoch: catalog.epoch,
            state: catalog_hash(catalog),
            moves: Vec::new(),
            rows: 0,
            bytes: 0,
            minutes: 0.0,
            notes: Vec::new(),
            forecast: None,
        }
    }

    /// Adds the moves of one group. It consumes the sizes, which can take a megabyte per group.
    ///
    /// # Errors
    /// The goal is not possible for the group.
    pub fn add_group(
        &mut self,
        catalog: &Catalog,
        sizes: GroupSizes,
        goal: &Goal,
        max_mbps: Option<u32>,
    ) -> Result<(), PlanError> {
        let moves = compute_moves(&sizes.placement, &goal.placement(&sizes)?, &sizes.key_types)?;
        for one in moves.into_iter().flat_map(split_move) {
            let one = to_planned_move(catalog, &sizes, one);
            self.rows += one.rows;
            self.bytes += one.bytes;
            self.moves.push(one);
            self.minutes = estimate_minutes(self.rows, self.bytes, max_mbps);
        }
        Ok(())
    }

    /// Converts the moves to the form that the catalog accepts.
    pub fn new_moves(&self) -> Vec<NewMove> {
        let new = |one: &PlannedMove| NewMove {
            group: one.group,
            units: one.units.clone(),
            from: one.from,
            to: one.to,
        };
        self.moves.iter().map(new).collect()
    }

    /// Whether the parts of the catalog that the plan depends on are unchanged.
    pub fn is_current(&self, catalog: &Catalog) -> bool {
        self.state == catalog_hash(catalog)
    }
}

fn to_planned_move(catalog: &Catalog, sizes: &GroupSizes, one: Move) -> PlannedMove {
    let name = |id: ShardId| {
        catalog.shards.get(&id).map_or_else(|| id.to_string(), |shard| shard.name.clone())
    };
    let Weight { rows, bytes, .. } = sizes.weight_of(&one.units);
    PlannedMove {
        group: sizes.group,
        tables: sizes.tables.clone(),
        what: describe_units(&one.units, &sizes.key_types),
        from: one.from,
        from_name: name(one.from),
        to: one.to,
        to_name: name(one.to),
        units: one.units,
        rows,
        bytes,
    }
}

/// Describes units for display, listing their keys if there are few.
pub fn describe_units(units: &Units, types: &[KeyType]) -> String {
    let key = |key: &Key| {
        let parts = key.iter().zip(types).map(|(part, key_type)| shown(part, key_type));
        parts.collect::<Vec<_>>().join(",")
    };
    match units {
        Units::Interval { start, end } => {
            let start = start.as_ref().map_or_else(|| "MINVALUE".to_owned(), key);
            let end = end.as_ref().map_or_else(|| "MAXVALUE".to_owned(), key);
            format!("keys {start} .. {end}")
        }
        Units::Values(keys) if keys.len() <= KEYS_SHOWN_MAX => {
            format!("values {}", keys.iter().map(key).collect::<Vec<_>>().join(", "))
        }
        Units::Slots(_) | Units::Values(_) | Units::OtherValues { .. } => units.to_string(),
    }
}

fn shown(part: &KeyPart, key_type: &KeyType) -> String {
    match part {
        KeyPart::Text(text) => String::from_utf8_lossy(text).into_owned(),
        KeyPart::Collated(_, value) => value.text.clone(),
        KeyPart::Integer(_) | KeyPart::Decimal(_) | KeyPart::Bytes(_) | KeyPart::Temporal(_) => {
            predicate::literal_sql(part, key_type).trim_matches('\'').to_owned()
        }
    }
}

/// Splits a move into moves of at most `PARTS_MAX` slot ranges or values.
fn split_move(one: Move) -> Vec<Move> {
    let (from, to) = (one.from, one.to);
    let move_of = |units| Move { units, from, to };
    match one.units {
        Units::Slots(runs) if runs.len() > PARTS_MAX => {
            runs.chunks(PARTS_MAX).map(|part| move_of(Units::Slots(part.to_vec()))).collect()
        }
        Units::Values(keys) if keys.len() > PARTS_MAX => {
            keys.chunks(PARTS_MAX).map(|part| move_of(Units::Values(part.to_vec()))).collect()
        }
        units @ (Units::Slots(_)
        | Units::Interval { .. }
        | Units::Values(_)
        | Units::OtherValues { .. }) => vec![move_of(units)],
    }
}

/// Estimates the duration of a copy, in minutes.
pub fn estimate_minutes(rows: u64, bytes: u64, max_mbps: Option<u32>) -> f64 {
    let limit = max_mbps.map_or(BYTES_PER_SECOND, |limit| u64::from(limit) * 1_000_000);
    let by_bytes = bytes as f64 / limit.clamp(1, BYTES_PER_SECOND) as f64;
    let by_rows = rows as f64 / ROWS_PER_SECOND as f64;
    (by_bytes.max(by_rows) + SECONDS_AT_LEAST as f64) / 60.0
}

/// Hashes the catalog state that moves depend on. Plan files store the hash, so a build that
/// computes it differently rejects the previous build's plans as stale.
fn catalog_hash(catalog: &Catalog) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (id, shard) in &catalog.shards {
        (id, &shard.name, &shard.primary.host, shard.primary.port).hash(&mut hasher);
        format!("{:?}", catalog.apart.get(id)).hash(&mut hasher);
    }
    for (id, group) in &catalog.groups {
        (id, format!("{:?}", group.placement)).hash(&mut hasher);
    }
    for table in catalog.tables() {
        (&table.id, &table.database, &table.name, table.sharding().map(|s| s.group))
            .hash(&mut hasher);
    }
    for one in catalog.moves.values() {
        (one.group, format!("{:?}", one.units)).hash(&mut hasher);
    }
    hasher.finish()
}
