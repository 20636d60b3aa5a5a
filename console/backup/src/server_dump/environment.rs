//! What a server has outside the dumped databases, and needs to compute the same values from a binlog.

use super::{
    rows::dump_table,
    schema::{Rows, Table},
    sink::{Script, Sink},
    source::{Source, texts},
    zone_rules::ZoneRules,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use shardline_admin::{
    error::OperationError,
    server::{Server, place},
    server_defaults,
};
use shardline_model::{
    catalog::ServerAddress,
    result_settings::{self, ResultSettings},
};
use shardline_mysql::account::Account;

const ZONE_TABLES: [&str; 5] = [
    "time_zone",
    "time_zone_name",
    "time_zone_transition",
    "time_zone_transition_type",
    "time_zone_leap_second",
];
/// The global variables that a binlog omits, and that affect the rows or tables which it gives or the
/// results of later statements.
pub fn variables() -> Vec<&'static str> {
    let own = [
        "default_storage_engine",
        "explicit_defaults_for_timestamp",
        "innodb_default_row_format",
        "max_heap_table_size",
        "system_versioning_alter_history",
        "time_zone",
        "transaction_isolation",
        "tx_isolation",
    ];
    [&own[..], &result_settings::MODES, &result_settings::DYNAMIC].concat()
}

/// Starts the first line of a script in format 1.
const STARTUP_MARK: &str = "-- startup 1: ";

/// Starts its second line, since format 2.
const DEFAULTS_MARK: &str = "-- defaults 1: ";

/// What a server's data and binlog depend on, and no statement can set for good.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StartupSettings {
    /// Its machine's time zone.
    pub system: ZoneRules,
    /// Its sessions' time zone.
    pub default: ZoneRules,
    /// Whether `lower_case_table_names` is 1.
    pub lower_case_names: bool,
    /// Its [`server_defaults`]; empty in format 1.
    #[serde(skip)]
    pub defaults: ResultSettings,
}

impl StartupSettings {
    /// Reads them from a script. Those of earlier releases have none.
    pub(crate) fn of_script(script: impl std::io::BufRead) -> Option<Self> {
        let mut lines = script.lines().map_while(Result::ok);
        let settings = serde_json::from_str(lines.next()?.strip_prefix(STARTUP_MARK)?).ok()?;
        let defaults =
            lines.next().and_then(|it| serde_json::from_str(it.strip_prefix(DEFAULTS_MARK)?).ok());
        Some(Self { defaults: defaults.unwrap_or_default(), ..settings })
    }
}

/// Sends the user-defined spatial reference systems and the named time zones to `sink`, if the server has any.
///
/// # Errors
/// A statement or the sink fails.
pub async fn dump_reference_data(
    address: &ServerAddress,
    account: &Account,
    sink: &mut impl Sink,
) -> Result<(), OperationError> {
    let mut control = Source::open(address, account).await?;
    dump_reference_systems(&mut control, sink).await?;
    if control.rows("SELECT 1 FROM mysql.time_zone_name LIMIT 1").await?.is_empty() {
        return Ok(());
    }

    let mut reader = Source::open(address, account).await?;
    sink.execute(format!("{}, autocommit = 1", shardline_codec::SESSION).as_bytes()).await?;
    for name in ZONE_TABLES {
        let schema = control.table("mysql", name).await?;
        sink.execute(format!("TRUNCATE TABLE {}", schema.qualified()).as_bytes()).await?;
        reader.rows("BEGIN").await?;
        let table = Table {
            schema,
            stopwords: None,
            is_versioned: false,
            needs_lock: false,
            rows: Rows::All,
        };
        dump_table(&table, &mut reader, &mut control, sink).await?;
    }
    Ok(())
}

async fn dump_reference_systems(
    source: &mut Source,
    sink: &mut impl Sink,
) -> Result<(), OperationError> {
    let sql = format!(
        "SELECT '' FROM DUAL WHERE 0 /*!80011 UNION ALL SELECT {} {} */",
        shardline_model::reference_systems::CREATE_STATEMENT,
        shardline_model::reference_systems::USER_DEFINED
    );
    let rows = source.rows(&sql).await?;
    if !rows.is_empty() {
        sink.execute(format!("{}, autocommit = 1", shardline_codec::SESSION).as_bytes()).await?;
    }
    for row in rows {
        let [create] = texts(&row);
        sink.execute(create.as_bytes()).await?;
    }
    Ok(())
}

/// Gives `target` and its replicas the spatial reference systems of `source`, and replaces their named time
/// zones if `source` has any.
///
/// # Errors
/// A statement fails.
pub async fn copy_reference_data(
    (source, account): (&ServerAddress, &Account),
    (target, target_account): (&ServerAddress, &Account),
) -> Result<(), OperationError> {
    let mut loader = Source::open(target, target_account).await?;
    loader.rows("SET sql_log_bin = 1").await?;
    dump_reference_data(source, account, &mut loader.connection).await
}

/// Writes a script that gives a new server this one's reference data and [`variables`]. Blocks the thread.
pub(crate) fn write_script(
    address: &ServerAddress,
    account: &Account,
    mut out: impl std::io::Write,
) -> Result<(), OperationError> {
    super::block_on(async {
        let mut source = Source::open(address, account).await?;
        let mut server = Server::connect(&place(address), address, account).await?;
        let settings = StartupSettings {
            lower_case_names: texts::<1>(&source.row("SELECT @@lower_case_table_names").await?)
                == ["1"],
            system: ZoneRules::read(&mut source, "'SYSTEM'").await?,
            default: ZoneRules::read(&mut source, "@@global.time_zone").await?,
            defaults: server_defaults::read(&mut server).await?,
        };
        let [startup, defaults] = [json!(settings), json!(settings.defaults)];
        writeln!(out, "{STARTUP_MARK}{startup}\n{DEFAULTS_MARK}{defaults}")
            .map_err(|it| source.failed(it))?;

        let sink = &mut Script(out);
        dump_reference_data(address, account, sink).await?;
        for name in variables() {
            if source.rows(&format!("SHOW GLOBAL VARIABLES LIKE '{name}'")).await?.is_empty() {
                continue;
            }
            let [value, mut literal] = texts(
                &source.row(&format!("SELECT @@global.{name}, QUOTE(@@global.{name})")).await?,
            );
            if value.parse::<u64>().is_ok() {
                literal = value;
            }
            sink.execute(format!("SET GLOBAL {name} = {literal}").as_bytes()).await?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_gives_zone_files() {
        let zones =
            StartupSettings::of_script(&include_bytes!("environment-1.sql")[..]).expect("zones");
        let offsets = |rules: ZoneRules| {
            let zone = jiff::tz::TimeZone::tzif("test", &rules.to_tzif()).expect("a valid file");
            [1, 1_585_443_599, 1_585_443_600]
                .map(|it| zone.to_offset(jiff::Timestamp::constant(it, 0)).seconds())
        };
        assert_eq!(offsets(zones.system), [3_600, 3_600, 7_200]);
        assert_eq!(offsets(zones.default), [-12_600; 3]);
        assert_eq!(zones.defaults, ResultSettings::default());
    }

    #[test]
    fn format_2_gives_the_startup_options() {
        let script = &include_bytes!("environment-2.sql")[..];
        let defaults = StartupSettings::of_script(script).expect("settings").defaults;
        assert_eq!(
            defaults.startup_options(),
            ["--loose-ft_min_word_len=2", "--loose-innodb_ft_server_stopword_table=d/words"]
        );
    }
}
