//! The server settings on which the results of the same statements, views and triggers depend. A copy
//! onto a server with other ones behaves differently, although its rows and definitions are equal.

use crate::reference_systems;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The variables that `SET GLOBAL` can change, and that have an inspection of their own.
pub const MODES: [&str; 2] = ["collation_server", "sql_mode"];
/// The other such variables, except `time_zone`.
pub const DYNAMIC: [&str; 23] = [
    "auto_increment_increment",
    "auto_increment_offset",
    "block_encryption_mode",
    "check_constraint_checks",
    "cte_max_recursion_depth",
    "default_collation_for_utf8mb4",
    "default_regex_flags",
    "default_week_format",
    "div_precision_increment",
    "foreign_key_checks",
    "ft_boolean_syntax",
    "group_concat_max_len",
    "innodb_ft_enable_stopword",
    "lc_time_names",
    "max_recursive_iterations",
    "max_sort_length",
    "max_sp_recursion_depth",
    "mhnsw_default_distance",
    "mhnsw_default_m",
    "old_mode",
    "regexp_stack_limit",
    "regexp_time_limit",
    "windowing_use_high_precision",
];
/// The variables that a server must have from its start, since its full-text indexes are built with them.
pub const STATIC: [&str; 7] = [
    "ft_max_word_len",
    "ft_min_word_len",
    "ft_stopword_file",
    "innodb_ft_max_token_size",
    "innodb_ft_min_token_size",
    "innodb_ft_server_stopword_table",
    "ngram_token_size",
];
/// How a server behaves that lacks the variable.
const IMPLIED: [(&str, &str); 2] =
    [("block_encryption_mode", "aes-128-ecb"), ("default_regex_flags", "")];

/// The name of the setting that says whether the time zone tables are loaded.
pub const NAMED_ZONES: &str = "named time zones";
/// Its value if they are. Without them, `CONVERT_TZ()` returns NULL for a name.
const LOADED: &str = "loaded";
/// Selects that setting's name and value.
pub const NAMED_ZONES_SQL: &str =
    "SELECT 'named time zones', IF(COUNT(*), 'loaded', 'missing') FROM mysql.time_zone_name";
/// The same for an account that cannot read the table, from the most common names.
pub const COMMON_ZONES_SQL: &str = "SELECT 'named time zones', IF(COALESCE(\
     CONVERT_TZ(NOW(), '+00:00', 'UTC'), CONVERT_TZ(NOW(), '+00:00', 'America/New_York'), \
     CONVERT_TZ(NOW(), '+00:00', 'Asia/Shanghai'), CONVERT_TZ(NOW(), '+00:00', 'Europe/Berlin')) \
     IS NULL, 'missing', 'loaded')";
/// What loads them.
pub const LOAD_ZONES: &str = "mariadb-tzinfo-to-sql /usr/share/zoneinfo | mariadb mysql";
/// Selects the default time zone as a setting, by its offsets in both halves of a year.
pub const UTC_OFFSETS_SQL: &str = "SELECT 'UTC offsets in minutes', CONCAT_WS(', ', \
     TIMESTAMPDIFF(MINUTE, '2025-01-15', CONVERT_TZ('2025-01-15', '+00:00', @@global.time_zone)), \
     TIMESTAMPDIFF(MINUTE, '2025-07-15', CONVERT_TZ('2025-07-15', '+00:00', @@global.time_zone)))";

/// The values of one server, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ResultSettings(BTreeMap<String, String>);

/// A setting that differs between two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangedSetting<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its value on the original.
    pub old: &'a str,
    /// Its value on the copy.
    pub new: &'a str,
}

impl ResultSettings {
    /// The query for the names and values of the variables.
    pub fn query() -> String {
        let names = [&MODES[..], &DYNAMIC, &STATIC].concat().join("', '");
        format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{names}')")
    }

    /// Reads rows of a name and a value.
    pub fn of_rows(rows: impl IntoIterator<Item = impl AsRef<[String]>>) -> Self {
        let mut all = BTreeMap::from(IMPLIED.map(|(name, value)| (name.into(), value.into())));
        for row in rows {
            if let [name, value] = row.as_ref() {
                all.insert(name.clone(), value.clone());
            }
        }
        Self(all)
    }

    /// The command-line options that give a server the [`STATIC`] values. A stopword file is omitted,
    /// since it belongs to its machine.
    pub fn startup_options(&self) -> Vec<String> {
        let option = |name: &str| {
            let value = self.0.get(name)?;
            let is_wanted = value.is_empty() == (name == "ft_stopword_file");
            is_wanted.then(|| format!("--loose-{name}={value}"))
        };
        STATIC.into_iter().filter_map(option).collect()
    }

    /// Returns the settings of both servers that `copy` changes. More time zones or reference systems are no change.
    pub fn changes<'a>(&'a self, copy: &'a Self) -> impl Iterator<Item = ChangedSetting<'a>> {
        self.0.iter().filter_map(|(name, old)| {
            let new = copy.0.get(name)?;
            let is_changed = match name.as_str() {
                NAMED_ZONES => old == LOADED && new != LOADED,
                reference_systems::SETTING => !reference_systems::missing(old, new).is_empty(),
                _ => old != new,
            };
            is_changed.then_some(ChangedSetting { name, old, new })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(old: &[[&str; 2]], new: &[[&str; 2]]) -> Vec<String> {
        let [old, new] = [old, new]
            .map(|rows| ResultSettings::of_rows(rows.iter().map(|row| row.map(str::to_owned))));
        old.changes(&new).map(|it| format!("{} {}>{}", it.name, it.old, it.new)).collect()
    }

    #[test]
    fn a_missing_variable_differs_only_from_a_value_that_the_server_cannot_have() {
        let old = [["block_encryption_mode", "aes-256-cbc"], ["ngram_token_size", "3"]];
        assert_eq!(changed(&old, &[]), ["block_encryption_mode aes-256-cbc>aes-128-ecb"]);
        assert!(changed(&[["block_encryption_mode", "aes-128-ecb"]], &[]).is_empty());
    }

    #[test]
    fn only_lost_time_zones_are_a_change() {
        let [loaded, missing] = [LOADED, "missing"].map(|it| [[NAMED_ZONES, it]]);
        assert_eq!(changed(&loaded, &missing), ["named time zones loaded>missing"]);
        assert!(changed(&missing, &loaded).is_empty());
    }
}
