//! Converts values as the server's ALTER TABLE does. `INSERT .. SELECT` does not: it cuts a long
//! TEXT without an error, and prints a FLOAT with other digits. So rows go through a temporary
//! table, the stage, which is itself altered. No I/O.

use super::{
    column_pair::ColumnPair,
    compare::{is_identical, key_text},
};
use shardline_binlog::{Family, literal::quote_identifier as quoted, undo::Generated};
use shardline_codec::definition::{ColumnSchema, TableSchema};
use shardline_model::{
    schema::SchemaSettings,
    shadow::{Algorithm, CLOCK_FUNCTIONS, RowMapping},
    sql::quote_string,
};
use shardline_syntax::ddl::{Column, ShownTable};
use std::collections::BTreeSet;

/// The name of the stage in the internal database.
pub(crate) const STAGE_NAME: &str = "shadow_stage";
pub(super) const STAGE: &str = "_shardline.shadow_stage";
/// The modes under which every stored value can be written again.
const LENIENT: &str = "ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO";
const PAD_CHAR: &str = "PAD_CHAR_TO_FULL_LENGTH";
/// A server applies this mode when it opens a table, so all statements of a copy have it.
pub(super) const SIGNED_SUBTRACTION: &str = "NO_UNSIGNED_SUBTRACTION";
const UTC: &str = "'+00:00'";

fn reads_clock(target: &TableSchema, mapping: &RowMapping) -> bool {
    let written =
        mapping.columns.iter().map(|it| &it.1).chain(mapping.constants.iter().map(|it| &it.0));
    let written = Vec::from_iter(written.chain(&mapping.kept).map(|name| quoted(name)));
    let lines = ShownTable::parse(&target.create).lines(|_| true);
    let mut added = lines.iter().filter(|line| !written.iter().any(|name| line.starts_with(name)));
    added.any(|line| CLOCK_FUNCTIONS.iter().any(|name| line.contains(name)))
}

/// The source name of each column that becomes NOT NULL, and its old default, unless that is stored as an expression.
fn null_defaults(source: &TableSchema, pairs: &[ColumnPair]) -> Vec<(String, String)> {
    let shown = ShownTable::parse(&source.create);
    let default = |ColumnPair { source, .. }: &ColumnPair| {
        let is_blob = ["text", "blob"].iter().any(|it| source.data_type.ends_with(it));
        let span =
            shown.columns().find(|it| it.name == source.name && !is_blob)?.default_literal()?;
        Some((source.name.clone(), shown.text[span].to_owned()))
    };
    pairs.iter().filter(|it| it.rejects_null()).filter_map(default).collect()
}

/// Whether the target has a new index on an expression or on a virtual column.
fn indexes_new_expression(source: &TableSchema, target: &TableSchema) -> bool {
    let is_stored = |name: &String| target.stored_columns().any(|it| it.name == *name);
    let is_old = |name: &String| {
        let [old, new] =
            [source, target].map(|table| table.columns.iter().find(|it| it.name == *name));
        old.zip(new).is_some_and(|(old, new)| old.expression == new.expression)
    };
    let old = ShownTable::parse(&source.create).keys();
    ShownTable::parse(&target.create).keys().iter().any(|key| {
        let mut computed = key.parts.iter().filter(|part| !is_stored(&part.0));
        computed.any(|part| !old.contains(key) || !(part.0.is_empty() || is_old(&part.0)))
    })
}

fn declare(name: &str, column: &ColumnSchema) -> String {
    let null = if column.is_nullable { "NULL" } else { "NOT NULL" };
    format!("{} {} {null}", quoted(name), column.declared_type)
}

fn copied(column: &ColumnSchema) -> String {
    column.codec.copy(&quoted(&column.name))
}

/// How the values of one direction are converted.
#[derive(Clone, Debug, Default)]
pub(super) struct Conversion {
    /// The copied columns.
    pub(super) pairs: Vec<ColumnPair>,
    /// The stored generated columns that the server's ALTER TABLE would not compute again.
    pub(super) preserved: Vec<ColumnPair>,
    /// Whether it would alter the table in place.
    is_in_place: bool,
    /// In place and without a strict mode, it replaces NULL in these source columns with these defaults.
    null_defaults: Vec<(String, String)>,
    /// Whether it would compute and check nothing for the existing rows.
    pub(super) checks_nothing: bool,
    /// The stored generated columns that depend on the time zone.
    local: Vec<ColumnPair>,
    /// Such columns that the source lacks.
    added_local: Vec<ColumnSchema>,
    /// The columns of [`RowMapping::identity`].
    pub(super) identity: Vec<ColumnPair>,
    /// The `sql_mode` and the `time_zone` expression of the conversion.
    mode: String,
    zone: String,
    /// The `timestamp` of the statement, which a TIME or a NULL may take on.
    timestamp: String,
    /// Whether the server computes values for new columns.
    computes: bool,
    /// Whether the default of one is an expression that reads the clock.
    reads_clock: bool,
    /// Whether some of those values must pass the mode's checks of dates.
    checks_dates: bool,
    /// Whether the copied values must pass them.
    checks_copied_dates: bool,
    /// Whether a FLOAT loses the sign of its zero, as when MariaDB's ALTER TABLE copies the table.
    drops_negative_zero: bool,
    /// Expressions over an inserted row that fail as those of its new columns do.
    pub(super) expression_checks: Vec<String>,
    /// The target's columns whose members are copied by number.
    pub(super) numbered: BTreeSet<String>,
    /// Whether this is for the rows of [`Self::for_fitting_rows`].
    rows_fit: bool,
}

impl Conversion {
    /// `None` if a table lacks a column of the mapping. Without an `algorithm`, only a change that keeps
    /// every value counts as in place.
    pub(super) fn new(
        source: &TableSchema,
        target: &TableSchema,
        mapping: &RowMapping,
        (mode, algorithm): (&str, Option<Algorithm>),
        settings: &SchemaSettings,
    ) -> Option<Self> {
        let setting = |name: &str| {
            let found = settings.variables.iter().find(|(known, _)| known == name);
            found.map_or("DEFAULT", |(_, value)| value).to_owned()
        };
        let find = |table: &TableSchema, name: &str| {
            table.columns.iter().find(|it| it.name.to_lowercase() == name.to_lowercase()).cloned()
        };
        let is_in_place = algorithm == Some(Algorithm::InPlace);
        let pair = |from: &str, to: &str| {
            Some(ColumnPair { source: find(source, from)?, target: find(target, to)?, is_in_place })
        };
        let pairs: Vec<_> =
            mapping.columns.iter().map(|(from, to)| pair(from, to)).collect::<Option<_>>()?;
        let identity = mapping
            .identity
            .iter()
            .map(|it| pair(&it.source, &it.target))
            .collect::<Option<_>>()?;

        let is_strict = mode.contains("STRICT_");
        let keeps_values = |it: &ColumnPair| {
            it.source.declared_type == it.target.declared_type && (is_strict || !it.rejects_null())
        };
        let is_in_place = is_in_place || (algorithm.is_none() && pairs.iter().all(keeps_values));

        let stored = target.columns.iter().filter(|it| it.generated == Generated::Stored);
        let same = super::generated::same_stored(source, target, mapping);
        let kept = |column: &ColumnSchema| {
            let pair = same.iter().find(|it| it.target.name == column.name)?;
            Some(ColumnPair { is_in_place, ..pair.clone() })
                .filter(|it| it.is_unchanged() || algorithm == Some(Algorithm::InPlace))
        };
        let stored: Option<Vec<_>> = stored.map(kept).collect();
        let local = super::generated::unchanged(source, &same);
        let adds_zero_date = mapping.constants.iter().any(|(name, value)| {
            value == "0" && find(target, name).is_some_and(|it| it.data_type.starts_with("date"))
        });
        let checks_dates = stored.is_none() || adds_zero_date;
        let is_computed =
            |it: &ColumnSchema| it.has_default_expression && find(source, &it.name).is_none();
        let reads_rows = checks_dates
            || (is_strict && pairs.iter().any(ColumnPair::rejects_null))
            || indexes_new_expression(source, target)
            || target.columns.iter().any(is_computed);
        Some(Self {
            added_local: super::generated::added(target, &local),
            local,
            reads_clock: reads_clock(target, mapping),
            computes: target.columns.len() > pairs.len(),
            is_in_place,
            null_defaults: if is_in_place && !is_strict {
                null_defaults(source, &pairs)
            } else {
                Vec::new()
            },
            checks_nothing: algorithm == Some(Algorithm::InPlace) && !reads_rows,
            checks_dates,
            preserved: stored.filter(|_| is_in_place).unwrap_or_default(),
            expression_checks: Vec::new(),
            checks_copied_dates: false,
            drops_negative_zero: false,
            numbered: BTreeSet::new(),
            rows_fit: false,
            pairs,
            identity,
            mode: mode.to_owned(),
            zone: setting("time_zone"),
            timestamp: setting("timestamp"),
        })
    }

    /// The expression that copies a column, which has its name in the source, into the target.
    pub(super) fn select(&self, name: &str) -> String {
        let pair = self.pairs.iter().find(|it| it.source.name == name);
        if let Some(pair) = pair.filter(|it| self.numbered.contains(&it.target.name)) {
            return pair.target.codec.copy(&quoted(name));
        }
        if let Some(pair) = pair.filter(|it| it.target.data_type == "float") {
            return self.with_sign_of_zero(pair, quoted(name));
        }
        match pair.filter(|it| it.is_unchanged()).map(|it| it.source.data_type.as_str()) {
            // Without these modes, INSERT checks no date that it copies to a column of the same type.
            Some("date" | "datetime")
                if self.checks_copied_dates && !self.mode.contains("NO_ZERO_") =>
            {
                format!("CONCAT({})", quoted(name))
            }
            _ => quoted(name),
        }
    }

    /// Gives a source `value` the sign that its zero has in the target.
    pub(super) fn with_sign_of_zero(&self, pair: &ColumnPair, value: String) -> String {
        let is_float = pair.is_unchanged() && pair.target.declared_type == "float";
        if is_float && self.drops_negative_zero { format!("({value} + 0e0)") } else { value }
    }

    /// The generated columns whose values a session with [`Self::key_settings`] can check.
    pub(super) fn local_columns(&self) -> &[ColumnPair] {
        if self.key_zone() == self.zone { &self.local } else { &[] }
    }

    /// The same for the columns that only the target has.
    pub(super) fn added_local_columns(&self) -> &[ColumnSchema] {
        if self.key_zone() == self.zone { &self.added_local } else { &[] }
    }

    /// MySQL adds NOT NULL in place, which rejects a NULL. The stage is copied instead, which would
    /// give a TIMESTAMP the current time. So the INSERT into the target must get the NULL.
    pub(super) fn keep_nulls_if_in_place(&mut self) {
        if self.is_in_place && self.is_strict() {
            self.pairs.iter_mut().for_each(|it| it.target.is_nullable |= it.source.is_nullable);
        }
    }

    /// MariaDB's INSERT .. SELECT hides a string that a column's expression cannot read as a number, which
    /// its ALTER TABLE rejects. So the INSERT also returns the expressions that compute something new,
    /// and with `ALGORITHM=COPY` all virtual ones.
    pub(super) fn check_expressions(
        &mut self,
        source: &TableSchema,
        target: &TableSchema,
        algorithm: Option<Algorithm>,
    ) {
        if !self.is_strict() || self.checks_nothing {
            return;
        }
        let (old, new) = (ShownTable::parse(&source.create), ShownTable::parse(&target.create));
        let is_indexed = |table: &ShownTable<'_>, name: &str| {
            table.keys().iter().any(|key| key.parts.iter().any(|part| part.0 == name))
        };
        let is_converted =
            |name: &String| self.changed().any(|it| it.target.name.to_lowercase() == *name);
        let expression = |(column, parts): (&ColumnSchema, &Column)| {
            let name = &column.name;
            let is_new = source.columns.iter().all(|it| it.expression != column.expression)
                || parts.reads.iter().any(is_converted);
            let is_computed = match column.generated {
                Generated::Stored => is_new,
                Generated::Virtual if algorithm == Some(Algorithm::Copy) => true,
                Generated::Virtual => is_indexed(&new, name) && (is_new || !is_indexed(&old, name)),
                Generated::No => self.pairs.iter().all(|it| it.target.name != *name),
            };
            let span = parts.expression().or_else(|| parts.default_value())?;
            (is_computed && !parts.reads.is_empty()).then(|| new.text[span].trim())
        };
        let checked = target.columns.iter().zip(new.columns()).filter_map(expression);
        // A sequence would lose a value for each row.
        let checked = checked.filter(|it| !it.contains("nextval("));
        self.expression_checks = checked.map(|it| format!("LENGTH({it})")).collect();
    }

    fn is_strict(&self) -> bool {
        self.mode.contains("STRICT_")
    }

    /// Literals of keys are in UTC.
    fn key_zone(&self) -> &str {
        let has_timestamp = self.identity.iter().any(|it| it.source.data_type == "timestamp");
        if has_timestamp { UTC } else { &self.zone }
    }

    /// Whether a copy may differ from its source, so that only the stage shows the right value.
    pub(super) fn changes_values(&self) -> bool {
        !self.rows_fit && !self.pairs.iter().all(ColumnPair::is_widened)
    }

    /// The condition for the rows that keep all their values, and their conversion, which needs no
    /// stage. `None` if there is no such condition, or no row needs the stage.
    pub(super) fn for_fitting_rows(&self) -> Option<(String, Self)> {
        let narrowed = self.pairs.iter().filter(|it| !it.is_widened());
        let conditions = narrowed.map(ColumnPair::fits).collect::<Option<Vec<_>>>()?;
        let direct = Self { rows_fit: true, ..self.clone() };
        (self.changes_values() && !direct.is_staged() && !self.mode.contains(PAD_CHAR))
            .then(|| (conditions.join(" AND "), direct))
    }

    /// Whether rows go through the stage.
    pub(super) fn is_staged(&self) -> bool {
        let affects_keys = self.key_zone() != self.zone || self.mode.contains(PAD_CHAR);
        self.changes_values() || (self.computes && affects_keys)
    }

    fn settings(&self, keeps: impl Fn(&str) -> bool, added: &str, zone: &str) -> String {
        let modes = self.mode.split(',').filter(|mode| !mode.is_empty());
        let modes = modes.filter(|mode| keeps(mode) || *mode == SIGNED_SUBTRACTION);
        let modes = modes.chain([added]).collect::<Vec<_>>().join(",");
        format!("SET sql_mode = {}, time_zone = {zone}", quote_string(&modes))
    }

    /// The settings that a session has between copies, under which it selects rows by key.
    pub(super) fn key_settings(&self) -> String {
        // Replicas measure their lag by the time of the logged rows.
        self.settings(|_| false, LENIENT, self.key_zone()) + ", timestamp = DEFAULT"
    }

    /// An ALTER TABLE that copies the table checks the dates of unchanged columns. MariaDB does that only in
    /// the modes that reject zeros.
    pub(super) fn follow_copy_algorithm(&mut self, family: Family, algorithm: Option<Algorithm>) {
        let has_new_type = self.pairs.iter().any(|it| it.source.data_type != it.target.data_type);
        self.drops_negative_zero = family == Family::Mariadb && algorithm == Some(Algorithm::Copy);
        self.checks_copied_dates = algorithm.map_or(has_new_type, |it| it == Algorithm::Copy)
            && self.is_strict()
            && (family == Family::Mysql || self.mode.contains("NO_ZERO_"));
    }

    /// The settings of an INSERT into the target. Copied dates are checked only as by ALTER TABLE.
    pub(super) fn insert_settings(&self) -> String {
        let clock = if self.reads_clock {
            format!(", timestamp = {}", self.timestamp)
        } else {
            String::new()
        };
        if self.checks_dates {
            return self.client_settings() + &clock;
        }
        let zone = if self.is_staged() { &self.zone } else { self.key_zone() };
        let keeps = |mode: &str| mode != PAD_CHAR || self.is_staged();
        if self.checks_copied_dates {
            return self.settings(keeps, "NO_AUTO_VALUE_ON_ZERO", zone) + &clock;
        }
        // The verification finds any value that a lenient copy changes.
        let is_check = |mode: &str| {
            let is_strict = mode.starts_with("STRICT_") || mode == "TRADITIONAL";
            mode.starts_with("NO_ZERO_") || (self.checks_nothing && is_strict)
        };
        self.settings(|mode| keeps(mode) && !is_check(mode), LENIENT, zone) + &clock
    }

    /// The settings under which a conversion fails as the client's statement would.
    fn client_settings(&self) -> String {
        self.settings(|_| true, "NO_AUTO_VALUE_ON_ZERO", &self.zone)
    }

    fn changed(&self) -> impl Iterator<Item = &ColumnPair> {
        self.pairs.iter().filter(|pair| !pair.is_unchanged())
    }

    /// Fills the stage with the converted rows of each `FROM .. WHERE` clause. Its columns have
    /// their names in the source.
    pub(super) fn stage(&self, sources: &[String], errors: Errors) -> Vec<String> {
        // In place, no value is converted to another type.
        let converted = |it: &ColumnPair| match it.is_in_place && !it.rejects_null() {
            true => it.source.clone(),
            false => it.target.clone(),
        };
        let column = |it: &ColumnPair| {
            let declared = match it.is_in_place && it.rejects_null() {
                true => &ColumnSchema { is_nullable: true, ..it.target.clone() },
                false => &it.source,
            };
            (declare(&it.source.name, declared), copied(&it.source))
        };
        let mut statements =
            fill_stage(self.pairs.iter().chain(&self.preserved).map(column), sources);
        for (name, default) in &self.null_defaults {
            let name = quoted(name);
            statements.push(self.settings(|_| false, LENIENT, UTC));
            statements.push(format!("UPDATE {STAGE} SET {name} = {default} WHERE {name} <=> NULL"));
        }
        statements.push(match errors {
            Errors::Reported if self.is_in_place => {
                self.settings(|mode| !mode.starts_with("NO_ZERO_"), LENIENT, &self.zone)
            }
            Errors::Reported => self.client_settings(),
            Errors::Ignored if self.is_strict() => self.settings(
                |mode| mode.starts_with("TIME_") || mode == PAD_CHAR,
                LENIENT,
                &self.zone,
            ),
            Errors::Ignored => self.client_settings(),
        });
        statements.push(format!("SET timestamp = {}", self.timestamp));
        statements
            .push(alter_stage(self.changed().map(|it| declare(&it.source.name, &converted(it)))));
        statements.push(self.key_settings());
        statements
    }

    /// Converts rows and converts them back. The last statement selects the key and a column of a
    /// row that has changed, if there is one.
    pub(super) fn find_loss(&self, sources: &[String]) -> Vec<String> {
        let changed: Vec<_> = self.changed().enumerate().collect();
        let copies = changed.iter().flat_map(|(at, it)| {
            ["before", "after"]
                .map(|name| (declare(&format!("{name}_{at}"), &it.source), copied(&it.source)))
        });
        let key = key_text(self.identity.iter().map(|it| &it.source), "s");
        let mut statements = fill_stage(copies.chain([("row_key BLOB".to_owned(), key)]), sources);

        statements.push(self.settings(|_| false, LENIENT, &self.zone));
        statements.push(alter_stage(
            changed.iter().map(|(at, it)| declare(&format!("after_{at}"), &it.target)),
        ));
        statements.push(alter_stage(
            changed.iter().map(|(at, it)| declare(&format!("after_{at}"), &it.source)),
        ));
        statements.push(self.key_settings());

        let cases = changed.iter().map(|(at, it)| {
            let is_kept = is_identical(&it.source, &format!("before_{at}"), &format!("after_{at}"));
            format!(" WHEN NOT ({is_kept}) THEN {}", quote_string(&it.source.name))
        });
        let column = format!("CASE{} END", cases.collect::<String>());
        statements.push(format!(
            "SELECT row_key, {column} FROM {STAGE} WHERE {column} IS NOT NULL LIMIT 1"
        ));
        statements
    }
}

/// Whether a value that does not fit fails a conversion, if the mode is strict.
#[derive(Clone, Copy, Debug)]
pub(super) enum Errors {
    Reported,
    Ignored,
}

/// Each column is a definition, and the expression that fills it.
fn fill_stage(columns: impl Iterator<Item = (String, String)>, sources: &[String]) -> Vec<String> {
    let (definitions, values): (Vec<_>, Vec<_>) = columns.unzip();
    let create = [
        format!("DROP TEMPORARY TABLE IF EXISTS {STAGE}"),
        format!("CREATE TEMPORARY TABLE {STAGE} ({}) ENGINE=InnoDB", definitions.join(", ")),
    ];
    let insert = |source| format!("INSERT INTO {STAGE} SELECT {} {source}", values.join(", "));
    create.into_iter().chain(sources.iter().map(insert)).collect()
}

fn alter_stage(definitions: impl Iterator<Item = String>) -> String {
    let clauses: Vec<_> = definitions.map(|definition| format!("MODIFY {definition}")).collect();
    format!("ALTER TABLE {STAGE} {}", clauses.join(", "))
}
