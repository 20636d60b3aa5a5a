//! The `shardline_*` session variables, and the names of system databases. No I/O.

use crate::{
    cluster::self_checks::SampleRatio,
    config::{Limits, ProxyConfig},
};
use shardline_backend::config::ReadFrom;
use shardline_error::SqlError;
use std::time::Duration;

pub(crate) use crate::config::ReadConsistency;

/// The variable for the fraction of cross-shard reads that are self-checked.
pub(crate) const SELF_CHECK: &str = "shardline_self_check_ratio";

/// Default maximum replica lag.
const READ_LAG_USUAL: Duration = Duration::from_secs(1);
/// Maximum value of `shardline_read_lag_ms`: 1 day.
const READ_LAG_MS_MAX: u64 = 86_400_000;

/// A session's values of the `shardline_*` variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// `shardline_allow_explicit_ids`.
    pub(crate) allow_explicit_ids: bool,
    /// `shardline_read_consistency`.
    pub(crate) read_consistency: ReadConsistency,
    /// The level to restore after a WITH CONSISTENT SNAPSHOT transaction raised it.
    lowered: Option<ReadConsistency>,
    /// The configured default of `read_consistency`.
    usual_consistency: ReadConsistency,
    /// Whether the configuration or the session has chosen the level.
    is_level_chosen: bool,
    is_level_configured: bool,
    /// `shardline_read_from`.
    pub(crate) read_from: ReadFrom,
    /// The configured default of `read_from`.
    usual_source: ReadFrom,
    /// `shardline_read_lag_ms`: the maximum replica lag.
    pub(crate) read_lag: Duration,
    /// `wait_timeout`, which the proxy enforces itself.
    pub(crate) wait_timeout: Option<Duration>,
    /// `long_query_time`, if the session has set it.
    pub(crate) long_query_time: Option<Duration>,
    /// `shardline_self_check_ratio`; `None` uses the proxy's global value.
    pub(crate) self_check: Option<SampleRatio>,
}

impl Settings {
    /// Raises the level to `strict`, for a consistent snapshot of all shards.
    pub(crate) fn raise(&mut self) {
        self.lowered = Some(std::mem::replace(&mut self.read_consistency, ReadConsistency::Strict));
    }

    /// Whether a level above `local` was chosen. Unlike the default of a new cluster, it takes
    /// precedence over replica reads, READ UNCOMMITTED and the servers' isolation level.
    pub(crate) fn overrides_defaults(&self) -> bool {
        self.is_level_chosen && self.read_consistency != ReadConsistency::Local
    }

    /// Restores the level that [`Self::raise`] replaced.
    pub(crate) fn lower(&mut self) {
        if let Some(usual) = self.lowered.take() {
            self.read_consistency = usual;
        }
    }

    /// Returns the settings of a new session.
    pub(crate) fn new(config: &ProxyConfig) -> Self {
        let usual = config.read_consistency;
        Settings {
            read_consistency: usual,
            usual_consistency: usual,
            is_level_chosen: !config.read_consistency_is_default,
            is_level_configured: !config.read_consistency_is_default,
            read_from: config.read_from,
            usual_source: config.read_from,
            read_lag: READ_LAG_USUAL,
            ..Settings::default()
        }
    }

    /// Sets a `shardline_*` variable.
    ///
    /// # Errors
    /// The variable is unknown, or the value is invalid.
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
                self.is_level_chosen =
                    self.is_level_configured || !word.eq_ignore_ascii_case("default");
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
                    SampleRatio::parse(value).ok_or_else(|| SqlError::wrong_value(name, value))?;
                self.self_check = Some(share);
                Ok(())
            }
            _ => Err(SqlError::unknown_variable(name)),
        }
    }

    /// Returns the `shardline_*` variables and their values.
    pub(crate) fn variables(&self, usual_check: SampleRatio) -> [(&'static str, String); 5] {
        let explicit_ids = if self.allow_explicit_ids { "ON" } else { "OFF" };
        [
            ("shardline_allow_explicit_ids", explicit_ids.to_owned()),
            ("shardline_read_consistency", self.read_consistency.name().to_owned()),
            ("shardline_read_from", self.read_from.name().to_owned()),
            ("shardline_read_lag_ms", self.read_lag.as_millis().to_string()),
            (SELF_CHECK, self.self_check.unwrap_or(usual_check).to_string()),
        ]
    }

    /// Returns how long the session may be idle before it is closed.
    pub(crate) fn idle_timeout(&self, limits: &Limits) -> Duration {
        self.wait_timeout.unwrap_or(limits.idle_timeout)
    }
}

/// Parses ON, OFF, 1, 0, TRUE or FALSE, quoted or not. DEFAULT is false.
pub(crate) fn boolean(value: &str) -> Option<bool> {
    let value = value.trim().trim_matches(['\'', '"']).to_ascii_lowercase();
    match value.as_str() {
        "1" | "on" | "true" => Some(true),
        "0" | "off" | "false" | "default" => Some(false),
        _ => None,
    }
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
