//! What a compensation needs beyond the row images. MariaDB logs the old value of a stored generated
//! column as the writing session computes it, or not at all. A branch therefore logs that session's
//! time zone, and the [fingerprints](shardline_model::generated::FingerprintSql) of the values that
//! the zone does not reproduce. It also logs the session's [`ExpressionSettings`]. All are names of
//! savepoints, which replicas and archives keep.

mod settings;

pub use settings::ExpressionSettings;
use shardline_model::sql::quote_identifier;
use std::collections::BTreeMap;

const ZONE_PREFIX: &str = "_shardline_zone ";
const TABLE_ZONE_PREFIX: &str = "_shardline_table_zone ";
const SETTINGS_PREFIX: &str = "_shardline_table_settings ";
const VALUES_PREFIX: &str = "_shardline_values ";
const FINGERPRINT_DIGITS: usize = 32;
/// Maximum number of fingerprints in one savepoint.
const FINGERPRINTS_MAX: usize = 8_192;

/// The hints of one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndoHints {
    /// `None` for the server's default.
    zone: Option<String>,
    /// The tables that were written in another zone, by [`table_key`].
    table_zones: BTreeMap<String, Option<String>>,
    table_settings: BTreeMap<String, ExpressionSettings>,
    values: BTreeMap<u64, u64>,
}

/// The binlog reader returns savepoint names in lower case.
fn table_key(database: &str, table: &str) -> String {
    format!("{database}\0{table}").bytes().map(|byte| format!("{byte:02x}")).collect()
}

fn split(fingerprint: &[u8]) -> Option<(u64, u64)> {
    let number = u128::from_str_radix(str::from_utf8(fingerprint).ok()?, 16).ok()?;
    Some(((number >> 64) as u64, number as u64))
}

impl UndoHints {
    /// Reads the names of a branch's savepoints.
    pub fn read<N: AsRef<[u8]>>(savepoints: impl IntoIterator<Item = N>) -> Self {
        let mut hints = Self::default();
        for name in savepoints {
            if let Some(zone) = name.as_ref().strip_prefix(ZONE_PREFIX.as_bytes()) {
                hints.zone = Some(String::from_utf8_lossy(zone).into_owned());
            } else if let Some(entry) = name.as_ref().strip_prefix(TABLE_ZONE_PREFIX.as_bytes()) {
                if let Some((table, zone)) = String::from_utf8_lossy(entry).split_once('=') {
                    hints
                        .table_zones
                        .insert(table.to_owned(), (!zone.is_empty()).then(|| zone.to_owned()));
                }
            } else if let Some(entry) = name.as_ref().strip_prefix(SETTINGS_PREFIX.as_bytes()) {
                if let Some((table, list)) = String::from_utf8_lossy(entry).split_once('=') {
                    hints.table_settings.insert(table.to_owned(), ExpressionSettings::parse(list));
                }
            } else if let Some(values) = name.as_ref().strip_prefix(VALUES_PREFIX.as_bytes()) {
                values.chunks(FINGERPRINT_DIGITS).for_each(|it| hints.add_value(it));
            }
        }
        hints
    }

    /// The statements that log them.
    pub fn statements(&self) -> impl Iterator<Item = String> + Send {
        let mut rest = self.values.iter();
        let values = std::iter::from_fn(move || {
            let some = rest.by_ref().take(FINGERPRINTS_MAX);
            let digits: String =
                some.map(|(key, value)| format!("{key:016x}{value:016x}")).collect();
            (!digits.is_empty()).then(|| format!("{VALUES_PREFIX}{digits}"))
        });
        let zone = self.zone.as_ref().map(|zone| format!("{ZONE_PREFIX}{zone}"));
        let tables = self.table_zones.iter().map(|(table, zone)| {
            format!("{TABLE_ZONE_PREFIX}{table}={}", zone.as_deref().unwrap_or_default())
        });
        values
            .chain(zone)
            .chain(tables)
            .chain(
                self.table_settings
                    .iter()
                    .map(|(table, it)| format!("{SETTINGS_PREFIX}{table}={it}")),
            )
            .map(|name| format!("SAVEPOINT {}", quote_identifier(&name)))
    }

    /// Starts with a [zone](Self::zone), and no fingerprints.
    pub fn in_zone(zone: Option<String>) -> Self {
        Self { zone, ..Self::default() }
    }

    /// Gives one table its own zone.
    pub fn set_zone(&mut self, database: &str, table: &str, zone: Option<String>) {
        if zone != self.zone {
            self.table_zones.insert(table_key(database, table), zone);
        }
    }

    /// Records the settings of a write. The first ones of a table stay.
    pub fn add_settings(&mut self, database: &str, table: &str, settings: ExpressionSettings) {
        if !settings.is_empty() {
            self.table_settings.entry(table_key(database, table)).or_insert(settings);
        }
    }

    /// The settings with which a table was written.
    pub fn settings(&self, database: &str, table: &str) -> ExpressionSettings {
        self.table_settings.get(&table_key(database, table)).cloned().unwrap_or_default()
    }

    /// Makes a compensation ignore the logged generated values, as any fingerprint does.
    pub fn distrust_images(&mut self) {
        self.values.insert(0, 0);
    }

    /// Whether the fingerprints fill one savepoint.
    pub fn fill_savepoint(&self) -> bool {
        self.values.len() >= FINGERPRINTS_MAX
    }

    /// The zone that reproduces the values without a fingerprint; `None` for the server's default.
    pub fn zone(&self, database: &str, table: &str) -> Option<&str> {
        self.table_zones.get(&table_key(database, table)).unwrap_or(&self.zone).as_deref()
    }

    /// Adds a fingerprint. The first one of a column is from before the transaction, and stays.
    pub fn add_value(&mut self, fingerprint: &[u8]) {
        if let Some((key, value)) = split(fingerprint) {
            self.values.entry(key).or_insert(value);
        }
    }

    /// Whether there are fingerprints.
    pub fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    /// Whether a restored column has its old value, as far as that is known.
    pub fn accepts(&self, fingerprint: &[u8]) -> bool {
        split(fingerprint)
            .is_some_and(|(key, value)| self.values.get(&key).is_none_or(|old| *old == value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::generated::FingerprintSql;

    fn fingerprint(key: usize, value: usize) -> Vec<u8> {
        format!("{key:016x}{value:016x}").into_bytes()
    }

    #[test]
    fn logged_hints_keep_the_first_zone_and_values() {
        let mut hints = UndoHints::in_zone(Some("+08:00".to_owned()));
        (0..=FINGERPRINTS_MAX).for_each(|key| hints.add_value(&fingerprint(key, 1)));
        hints.add_value(&fingerprint(0, 2));
        hints.set_zone("d", "u", None);
        hints.add_settings(
            "d",
            "u",
            ExpressionSettings::parse("lc_time_names:de_DE,TIME_ROUND_FRACTIONAL"),
        );

        let names = hints.statements().map(|it| it.split('`').nth(1).unwrap().to_owned());
        let read = UndoHints::read(names);
        assert_eq!(read, hints);
        assert_eq!([read.zone("d", "t"), read.zone("d", "u")], [Some("+08:00"), None]);
        assert!(read.accepts(&fingerprint(0, 1)) && !read.accepts(&fingerprint(0, 2)));
        assert!(read.accepts(&fingerprint(usize::MAX, 2)));
    }

    #[test]
    fn the_format_does_not_change_without_a_new_version() {
        let mut hints = UndoHints::in_zone(Some("+08:00".to_owned()));
        hints.add_value(&fingerprint(1, 2));
        let mut sql = FingerprintSql::new("d", "t");
        sql.add_column("at", true);
        for version in [1, 2, 3] {
            if version == 3 {
                hints.add_settings(
                    "d",
                    "t",
                    ExpressionSettings::parse(
                        "div_precision_increment:8,ANSI,NO_UNSIGNED_SUBTRACTION",
                    ),
                );
            }
            let lines = Vec::from_iter(hints.statements().chain([sql.of("day", false)]));
            shardline_formats::layout::check("undo-hints", version, &(lines.join("\n") + "\n"));
            hints.set_zone("d", "t", Some("+09:00".to_owned()));
        }
    }
}
