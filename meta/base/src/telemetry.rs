//! Process-wide logs and metrics. Structured logs go to standard output as text or JSON. Metrics go
//! to a recorder that renders the Prometheus text format on demand.

use crate::Shutdown;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use std::{io::IsTerminal, str::FromStr, time::Duration};
use tracing_subscriber::{EnvFilter, filter::ParseError, util::TryInitError};

/// How often histograms are drained, so that they do not grow between two scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Upper bucket bounds of every histogram, in its own unit (seconds for durations). They are fixed
/// so that histograms can be aggregated across nodes.
const BUCKETS: [f64; 16] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// One human-readable line per event.
    #[default]
    Text,
    /// One JSON object per event.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(format!("unknown log format {other:?}: use text or json")),
        }
    }
}

/// Logging settings.
#[derive(Clone, Debug)]
pub struct TelemetryConfig {
    /// Format of log lines.
    pub format: LogFormat,
    /// A log level (`info`) or `RUST_LOG` directives (`info,openraft=error`).
    pub filter: String,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            format: LogFormat::Text,
            filter: "info,openraft=error,openraft::replication=off".to_owned(),
        }
    }
}

/// An error setting up telemetry.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log filter is invalid.
    #[error("invalid log filter {filter:?}")]
    Filter {
        /// The filter as given.
        filter: String,
        /// The parse error.
        #[source]
        source: ParseError,
    },
    /// A log subscriber is already installed.
    #[error("cannot install the log subscriber")]
    Log(#[source] TryInitError),
    /// A metrics recorder is already installed, or building one failed.
    #[error("cannot install the metrics recorder")]
    Metrics(#[source] BuildError),
}

/// Log targets are module paths. These are the paths of earlier releases, and where their code is.
const MOVED_TARGETS: [(&str, &str); 23] = [
    ("shardline_proxy::distributed", "shardline_txn_driver"),
    ("shardline_proxy::backend", "shardline_backend"),
    ("shardline_proxy::schema_change", "shardline_ddl::job"),
    ("shardline_proxy::cluster::schema_change", "shardline_ddl::job"),
    ("shardline_proxy::cluster::collations", "shardline_ddl::shard::collations"),
    ("shardline_proxy::holds", "shardline_proxy::cluster::holds"),
    ("shardline_proxy::session::repeat", "shardline_proxy::session::pipeline::retry"),
    ("shardline_proxy::session::ddl", "shardline_ddl::statement"),
    ("shardline_proxy::session::statements::ddl", "shardline_ddl::statement"),
    ("shardline_proxy::session::commit", "shardline_proxy::execute::transaction::commit"),
    ("shardline_proxy::session::branches", "shardline_proxy::execute::transaction::branches"),
    ("shardline_proxy::session::statements::procedure", "shardline_programs::interpreter"),
    ("shardline_ddl::memo", "shardline_meta_client::memo"),
    ("shardline_cdc_merger", "shardline_cdc::merger"),
    ("shardline_console::local", "shardline_local"),
    ("shardline_console::config", "shardline_config"),
    ("shardline_console::backup", "shardline_backup::logical"),
    ("shardline_console::archive", "shardline_backup::archive"),
    ("shardline_console::supervisor", "shardline_failover"),
    ("shardline_console::alarms", "shardline_monitor::alarms"),
    ("shardline_console::inspection", "shardline_monitor::inspection"),
    ("shardline_console::operations", "shardline_operations"),
    ("shardline_console::api", "shardline_api"),
];

/// Extends a filter so that a directive for an earlier target, or for a module that contained it,
/// still selects the same code. The filter's own directives come last, and win.
fn with_moved_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        let (target, level) = directive.split_at(directive.find('=').unwrap_or(directive.len()));
        for (old, new) in MOVED_TARGETS {
            if let Some(inner) = target.strip_prefix(old) {
                directives.push(format!("{new}{inner}{level}"));
            } else if old.starts_with(&format!("{target}::")) {
                directives.push(format!("{new}{level}"));
            }
        }
    }
    directives.push(filter.to_owned());
    directives.join(",")
}

impl TelemetryConfig {
    /// Installs the global log subscriber and metrics recorder. Call it once per process, before
    /// creating any metric handle.
    pub fn build(self) -> Result<Telemetry, TelemetryError> {
        use tracing_subscriber::util::SubscriberInitExt;
        let filter = EnvFilter::from_str(&with_moved_targets(&self.filter))
            .map_err(|source| TelemetryError::Filter { filter: self.filter.clone(), source })?;
        let lines = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stdout)
            .with_ansi(std::io::stdout().is_terminal());
        match self.format {
            LogFormat::Text => lines.finish().try_init(),
            LogFormat::Json => lines.json().flatten_event(true).finish().try_init(),
        }
        .map_err(TelemetryError::Log)?;
        let metrics = PrometheusBuilder::new()
            .set_buckets(&BUCKETS)
            .map_err(TelemetryError::Metrics)?
            .install_recorder()
            .map_err(TelemetryError::Metrics)?;
        Ok(Telemetry { metrics })
    }
}

/// The installed telemetry. Clones share it.
#[derive(Clone)]
pub struct Telemetry {
    metrics: PrometheusHandle,
}

impl Telemetry {
    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        self.metrics.render()
    }

    /// Keeps the recorder's memory bounded. Runs until shutdown.
    pub async fn run(self, shutdown: Shutdown) {
        while shutdown.or(tokio::time::sleep(UPKEEP_INTERVAL)).await.is_some() {
            self.metrics.run_upkeep();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn telemetry_is_installed_once_and_renders_what_was_counted() {
        let bad = TelemetryConfig { filter: "info,=[".to_owned(), ..TelemetryConfig::default() };
        assert!(matches!(bad.build(), Err(TelemetryError::Filter { .. })));
        let quiet = TelemetryConfig { format: LogFormat::Json, filter: "error".to_owned() };
        let telemetry = quiet.build().unwrap();
        metrics::counter!("shardline_test_total").increment(3);
        assert!(telemetry.render().contains("shardline_test_total 3"));
        assert!(matches!(TelemetryConfig::default().build(), Err(TelemetryError::Log(_))));
    }

    #[test]
    fn log_formats_are_named() {
        assert_eq!("json".parse(), Ok(LogFormat::Json));
        assert!("xml".parse::<LogFormat>().unwrap_err().contains("use text or json"));
    }

    #[test]
    fn filters_of_earlier_releases_select_the_same_code() {
        let filter = "info,shardline_proxy::distributed::janitor=debug";
        assert_eq!(
            with_moved_targets(filter),
            format!("shardline_txn_driver::janitor=debug,{filter}")
        );
        assert!(with_moved_targets("shardline_console=warn").contains("shardline_failover=warn,"));
        assert_eq!(with_moved_targets("info"), "info");
    }
}
