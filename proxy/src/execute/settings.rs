//! Variables of Shardline's own, and names of databases that belong to the servers. No I/O.

use crate::{
    cluster::self_checks::Share,
    config::{Limits, ProxyConfig},
    error::SqlError,
};
use shardline_backend::config::ReadFrom;
use shardline_router::reserved;
use std::time::Duration;

pub(crate) use crate::config::ReadConsistency;

/// The share of reads over several shards that are answered twice.
pub(crate) const SELF_CHECK: &str = "shardline_self_check_ratio";

/// How old the rows of a replica may be where nothing is said.
const READ_LAG_USUAL: Duration = Duration::from_secs(1);
/// The longest that may be said: a day.
const READ_LAG_MS_MAX: u64 = 86_400_000;

/// Databases that exist on every server and are not in the catalog.
const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

/// What a session has set of the `shardline_*` variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// `shardline_allow_explicit_ids`.
    pub(crate) allow_explicit_ids: bool,
    /// `shardline_read_consistency`.
    pub(crate) read_consistency: ReadConsistency,
    /// What it was before a transaction with a consistent snapshot raised it.
    lowered: Option<ReadConsistency>,
    /// What it is by default.
    usual_consistency: ReadConsistency,
    /// `shardline_read_from`.
    pub(crate) read_from: ReadFrom,
    /// What it is by default.
    usual_source: ReadFrom,
    /// `shardline_read_lag_ms`: how old the rows of a replica may be.
    pub(crate) read_lag: Duration,
    /// `wait_timeout`, which the proxy keeps itself.
    pub(crate) wait_timeout: Option<Duration>,
    /// `shardline_self_check_ratio`; None where the proxy's holds.
    pub(crate) self_check: Option<Share>,
}

impl Settings {
    /// For a transaction that asks for a consistent snapshot: of one moment on all shards.
    pub(crate) fn raise(&mut self) {
        match self.read_consistency {
            ReadConsistency::Local | ReadConsistency::Committed => {
                self.lowered = Some(self.read_consistency);
                self.read_consistency = ReadConsistency::Strict;
            }
            ReadConsistency::Atomic | ReadConsistency::Strict => {}
        }
    }

    /// After that transaction.
    pub(crate) fn lower(&mut self) {
        if let Some(usual) = self.lowered.take() {
            self.read_consistency = usual;
        }
    }

    /// Those of a new session.
    pub(crate) fn new(config: &ProxyConfig) -> Self {
        let usual = config.read_consistency;
        Settings {
            read_consistency: usual,
            usual_consistency: usual,
            read_from: config.read_from,
            usual_source: config.read_from,
            read_lag: READ_LAG_USUAL,
            ..Settings::default()
        }
    }

    /// Sets one of Shardline's own variables.
    ///
    /// # Errors
    /// There is no such variable, or the value does not fit.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        match name {
            "shardline_allow_explicit_ids" => {
                self.allow_explicit_ids =
                    boolean(value).ok_or_else(|| SqlError::wrong_value(name, value))?;
                Ok(())
            }
            "shardline_read_consistency" => {
                let word = value.trim().trim_matches(['\'', '"']);
                self.read_consistency = match word.eq_ignore_ascii_case("default") {
                    true => self.usual_consistency,
                    false => ReadConsistency::of(word)
                        .ok_or_else(|| SqlError::wrong_value(name, value))?,
                };
                Ok(())
            }
            "shardline_read_from" => {
                let word = value.trim().trim_matches(['\'', '"']);
                self.read_from = match word.eq_ignore_ascii_case("default") {
                    true => self.usual_source,
                    false => {
                        ReadFrom::of(word).ok_or_else(|| SqlError::wrong_value(name, value))?
                    }
                };
                Ok(())
            }
            "shardline_read_lag_ms" => {
                let word = value.trim().trim_matches(['\'', '"']);
                self.read_lag = match word.eq_ignore_ascii_case("default") {
                    true => READ_LAG_USUAL,
                    false => {
                        let ms = word.parse().ok().filter(|ms| (1..=READ_LAG_MS_MAX).contains(ms));
                        Duration::from_millis(ms.ok_or_else(|| SqlError::wrong_value(name, value))?)
                    }
                };
                Ok(())
            }
            SELF_CHECK => {
                let share =
                    Share::parse(value).ok_or_else(|| SqlError::wrong_value(name, value))?;
                self.self_check = Some(share);
                Ok(())
            }
            _ => Err(SqlError::unknown_variable(name)),
        }
    }

    /// Shardline's own variables and their values.
    pub(crate) fn variables(&self, usual_check: Share) -> [(&'static str, String); 5] {
        let explicit_ids = if self.allow_explicit_ids { "ON" } else { "OFF" };
        [
            ("shardline_allow_explicit_ids", explicit_ids.to_owned()),
            ("shardline_read_consistency", self.read_consistency.name().to_owned()),
            ("shardline_read_from", self.read_from.name().to_owned()),
            ("shardline_read_lag_ms", self.read_lag.as_millis().to_string()),
            (SELF_CHECK, self.self_check.unwrap_or(usual_check).to_string()),
        ]
    }

    /// After how long without a command the session ends.
    pub(crate) fn idle_timeout(&self, limits: &Limits) -> Duration {
        self.wait_timeout.unwrap_or(limits.idle_timeout)
    }
}

/// ON, OFF, 1, 0, TRUE, FALSE and their quoted forms; DEFAULT is `default`.
pub(crate) fn boolean(value: &str) -> Option<bool> {
    let value = value.trim().trim_matches(['\'', '"']).to_ascii_lowercase();
    match value.as_str() {
        "1" | "on" | "true" => Some(true),
        "0" | "off" | "false" | "default" => Some(false),
        _ => None,
    }
}

/// Whether the servers have this database by themselves.
pub(crate) fn is_system_database(name: &str) -> bool {
    SYSTEM_DATABASES.iter().any(|system| system.eq_ignore_ascii_case(name))
}

/// Whether clients must not see this database.
pub(crate) fn is_hidden_database(name: &str) -> bool {
    reserved::is_own_schema(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_variables_are_checked() {
        let mut settings = Settings::default();
        settings.set("shardline_allow_explicit_ids", "'ON'").unwrap();
        assert!(settings.allow_explicit_ids);
        settings.set("shardline_allow_explicit_ids", "DEFAULT").unwrap();
        assert!(!settings.allow_explicit_ids);
        assert_eq!(settings.set("shardline_allow_explicit_ids", "2").unwrap_err().number, 1231);
        assert_eq!(settings.set("shardline_nothing", "2").unwrap_err().number, 1193);
    }

    #[test]
    fn read_levels_are_words() {
        let mut settings = Settings::default();
        let name = "shardline_read_consistency";
        settings.set(name, "'ATOMIC'").unwrap();
        assert_eq!(settings.read_consistency, ReadConsistency::Atomic);
        settings.set(name, "strict").unwrap();
        assert_eq!(settings.read_consistency, ReadConsistency::Strict);
        settings.set(name, "committed").unwrap();
        assert_eq!(settings.read_consistency, ReadConsistency::Committed);
        for (value, number) in [("serial", 1231), ("1", 1231)] {
            assert_eq!(settings.set(name, value).unwrap_err().number, number, "{value}");
        }
        assert_eq!(settings.read_consistency, ReadConsistency::Committed);
        settings.set(name, "DEFAULT").unwrap();
        assert_eq!(settings.read_consistency, ReadConsistency::Local);
    }

    #[test]
    fn sources_of_reads_are_words_and_their_age_has_a_limit() {
        let mut settings = Settings::new(&config());
        settings.set("shardline_read_from", "'Replica'").unwrap();
        assert_eq!(settings.read_from, ReadFrom::Replica);
        settings.set("shardline_read_from", "DEFAULT").unwrap();
        assert_eq!(settings.read_from, ReadFrom::Primary);
        settings.set("shardline_read_lag_ms", "250").unwrap();
        assert_eq!(settings.read_lag, Duration::from_millis(250));
        for (name, value) in [
            ("shardline_read_from", "anywhere"),
            ("shardline_read_lag_ms", "0"),
            ("shardline_read_lag_ms", "soon"),
        ] {
            assert_eq!(settings.set(name, value).unwrap_err().number, 1231, "{name} = {value}");
        }
    }

    fn config() -> ProxyConfig {
        let account = shardline_backend::config::BackendAccount {
            user: String::new(),
            password: String::new(),
        };
        ProxyConfig::new(([127, 0, 0, 1], 0).into(), account)
    }
}
