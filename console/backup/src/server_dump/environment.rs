//! What a server has outside the dumped databases, and needs to compute the same values from a binlog.

use super::{
    rows::dump_table,
    schema::{Rows, Table},
    sink::{Script, Sink},
    source::{Source, texts},
    system_zone,
};
use shardline_admin::error::OperationError;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;

const ZONE_TABLES: [&str; 5] = [
    "time_zone",
    "time_zone_name",
    "time_zone_transition",
    "time_zone_transition_type",
    "time_zone_leap_second",
];
/// The global variables that a binlog omits, and that affect the rows or tables which it gives.
pub const VARIABLES: [&str; 6] = [
    "time_zone",
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "default_storage_engine",
    "innodb_default_row_format",
];

/// Sends the named time zones to `sink`, if the server has any.
///
/// # Errors
/// A statement or the sink fails.
pub async fn dump_time_zones(
    address: &ServerAddress,
    account: &Account,
    sink: &mut impl Sink,
) -> Result<(), OperationError> {
    let mut control = Source::open(address, account).await?;
    if control.rows("SELECT 1 FROM mysql.time_zone_name LIMIT 1").await?.is_empty() {
        return Ok(());
    }

    let mut reader = Source::open(address, account).await?;
    sink.execute(format!("{}, autocommit = 1", shardline_codec::SESSION).as_bytes()).await?;
    for name in ZONE_TABLES {
        let schema = control.table("mysql", name).await?;
        sink.execute(format!("TRUNCATE TABLE {}", schema.qualified()).as_bytes()).await?;
        reader.rows("BEGIN").await?;
        let table = Table { schema, is_versioned: false, needs_lock: false, rows: Rows::All };
        dump_table(&table, &mut reader, &mut control, sink).await?;
    }
    Ok(())
}

/// Writes a script that gives a new server this one's time zones and [`VARIABLES`]. Blocks the thread.
pub(crate) fn write_script(
    address: &ServerAddress,
    account: &Account,
    out: impl std::io::Write,
) -> Result<(), OperationError> {
    super::block_on(async {
        let sink = &mut Script(out);
        dump_time_zones(address, account, sink).await?;

        let mut source = Source::open(address, account).await?;
        for name in VARIABLES {
            let [value, mut literal] = texts(
                &source.row(&format!("SELECT @@global.{name}, QUOTE(@@global.{name})")).await?,
            );
            if value.bytes().all(|it| it.is_ascii_digit()) {
                literal = value;
            } else if value == "SYSTEM" {
                literal = system_zone::dump(&mut source, sink).await?;
            }
            sink.execute(format!("SET GLOBAL {name} = {literal}").as_bytes()).await?;
        }
        Ok(())
    })
}
