//! A starting server purges binary logs by their modification time. After a long outage that would
//! take the undo data of in-doubt transactions, and what replicas and the archive have yet to read.

use crate::{LocalError, settings::ServerSettings};
use std::{
    fs::{self, File},
    time::{Duration, SystemTime},
};

/// The default of `binlog_expire_logs_seconds`.
pub(crate) const RETENTION_S: u64 = 259_200;
/// How long every file is kept after a start.
const GRACE: Duration = Duration::from_secs(3_600);

/// The shortest retention that a server with these options may have.
fn retention(options: &[String]) -> Duration {
    let seconds = options.iter().filter_map(|option| {
        let (name, value) = option.split_once('=')?;
        let unit =
            match name.replace('_', "-").trim_start_matches("--").trim_start_matches("loose-") {
                "binlog-expire-logs-seconds" => 1.0,
                "expire-logs-days" => 86_400.0,
                _ => return None,
            };
        Duration::try_from_secs_f64(value.parse::<f64>().ok()? * unit).ok()
    });
    seconds.min().unwrap_or(Duration::from_secs(RETENTION_S))
}

impl ServerSettings {
    /// Makes the stopped server keep its binary logs for another hour.
    ///
    /// # Errors
    /// The time of a file cannot be set.
    pub fn postpone_binlog_expiry(&self) -> Result<(), LocalError> {
        let retention = retention(&self.tuning.options);
        let oldest = SystemTime::now().checked_sub(retention.saturating_sub(GRACE));
        let Some(oldest) = oldest.filter(|_| !retention.is_zero()) else { return Ok(()) };
        let index = fs::read_to_string(self.data_dir.join("binlog.index")).unwrap_or_default();
        for path in index.lines().map(|name| self.data_dir.join(name)) {
            if path.metadata().and_then(|it| it.modified()).is_ok_and(|it| it < oldest) {
                File::open(&path)
                    .and_then(|it| it.set_modified(oldest))
                    .map_err(LocalError::file("touch", &path))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_the_retention() {
        for (option, seconds) in [
            ("--port=1", RETENTION_S),
            ("--binlog_expire_logs_seconds=60", 60),
            ("--loose-expire-logs-days=0.5", 43_200),
        ] {
            assert_eq!(retention(&[option.to_owned()]).as_secs(), seconds);
        }
    }
}
