//! Writes schema changes to the cluster binlog, and encodes their query events.

use crate::{
    CdcError, ClusterBinlog,
    mark::{Action, Markers},
    server::{Primary, hex, number},
};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use shardline_binlog::{Family, encode};
use shardline_model::{
    binlog::Logged,
    reserved_names::is_index_table,
    schema::{SchemaChange, SchemaObject, SchemaSettings, UNDO_SETTINGS},
};
use shardline_mysql::connection::text;
use xxhash_rust::xxh3::xxh3_64;

/// The SQL modes by bit number, up to where both families agree.
const SQL_MODES: &str = "REAL_AS_FLOAT PIPES_AS_CONCAT ANSI_QUOTES IGNORE_SPACE \
    IGNORE_BAD_TABLE_OPTIONS ONLY_FULL_GROUP_BY NO_UNSIGNED_SUBTRACTION NO_DIR_IN_CREATE POSTGRESQL \
    ORACLE MSSQL DB2 MAXDB NO_KEY_OPTIONS NO_TABLE_OPTIONS NO_FIELD_OPTIONS MYSQL323 MYSQL40 ANSI \
    NO_AUTO_VALUE_ON_ZERO NO_BACKSLASH_ESCAPES STRICT_TRANS_TABLES STRICT_ALL_TABLES NO_ZERO_IN_DATE \
    NO_ZERO_DATE ALLOW_INVALID_DATES ERROR_FOR_DIVISION_BY_ZERO TRADITIONAL NO_AUTO_CREATE_USER \
    HIGH_NOT_PRECEDENCE NO_ENGINE_SUBSTITUTION PAD_CHAR_TO_FULL_LENGTH";
const MARIADB_MODES: &str = "EMPTY_STRING_IS_NULL SIMULTANEOUS_ASSIGNMENT TIME_ROUND_FRACTIONAL";
const MYSQL_MODES: &str = "TIME_TRUNCATE_FRACTIONAL";
/// Bits of a query event's `flags2`.
const NO_FOREIGN_KEY_CHECKS: u32 = 1 << 26;
const MARIADB_EXPLICIT_DEFAULTS: u32 = 1 << 24;
const MARIADB_NO_CHECK_CONSTRAINTS: u32 = 1 << 15;
const MARIADB_IF_EXISTS: u32 = 1 << 28;
/// More than any server has.
const LOCALES_MAX: u16 = 1_024;

/// A schema change as the body of its query event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The body, in hexadecimal.
    body: String,
    /// Whether its database is the one that it creates or drops, which cannot be selected.
    pub is_about_database: bool,
}

impl Statement {
    /// Returns the body of the query event.
    pub fn body(&self) -> Vec<u8> {
        HEXLOWER.decode(self.body.as_bytes()).unwrap_or_default()
    }
}

/// The session state of a statement, as a server resolves it.
struct Session {
    sql_mode: String,
    time_zone: String,
    explicit_defaults: bool,
    checks_constraints: bool,
    /// `sql_if_exists`.
    if_exists: bool,
    /// The status variable for the collation that a character set without `COLLATE` gets, if the
    /// server has one. Without it, a replica assumes the defaults of older versions.
    default_collations: Option<(u8, Vec<u8>)>,
    /// The collation ids of the client, the connection and the server.
    collations: [u16; 3],
    /// `auto_increment_increment` and `auto_increment_offset`.
    auto_increment: [u16; 2],
    /// The number of `lc_time_names`.
    locale: u16,
    /// The fraction of the statement's time. The event's header has the seconds.
    microseconds: u32,
}

impl Session {
    async fn read(primary: &mut Primary, settings: &SchemaSettings) -> Result<Self, CdcError> {
        let variable = |name: &str| {
            let set = settings.variables.iter().rfind(|(known, _)| known == name);
            match set {
                Some((_, literal)) => literal.clone(),
                None if name == "sql_mode" => {
                    shardline_model::session_defaults::PLAIN_SQL_MODE.clone()
                }
                None => format!("@@global.{name}"),
            }
        };
        let id = |condition: String| {
            format!("(SELECT MIN(id) FROM information_schema.collations WHERE {condition})")
        };
        let named =
            |name: String| id(format!("CAST(collation_name AS BINARY) = CAST({name} AS BINARY)"));
        let client = hex(settings.client.as_bytes());
        let family = primary.connection.family();
        let own = match family {
            Family::Mariadb => {
                ["check_constraint_checks", "sql_if_exists"].map(variable).join(", ")
            }
            Family::Mysql => format!("1, 0, {}", named(variable("default_collation_for_utf8mb4"))),
        };
        let sql = format!(
            "SELECT {}, {}, {}, {}, {}, {}, {}, {}, {}, MICROSECOND(NOW(6)), {own}",
            variable("sql_mode"),
            variable("time_zone"),
            variable("explicit_defaults_for_timestamp"),
            id(format!("CAST(character_set_name AS BINARY) = {client}")),
            named(hex(settings.collation.as_bytes())),
            named(variable("collation_server")),
            variable("auto_increment_increment"),
            variable("auto_increment_offset"),
            variable("lc_time_names"),
        );
        let row = primary.run(&sql).await?.rows.pop().unwrap_or_default();
        // MariaDB lists its UCA 14 collations without ids.
        let mut collations = [3, 4, 5].map(|column| number(&row, column) as u16);
        if collations.contains(&0) && family == Family::Mariadb {
            let names = [hex(settings.collation.as_bytes()), variable("collation_server")];
            for (id, name) in collations[1..].iter_mut().zip(names).filter(|(id, _)| **id == 0) {
                let sql = format!(
                    "SELECT id FROM information_schema.collation_character_set_applicability \
                     WHERE CAST(full_collation_name AS BINARY) = CAST({name} AS BINARY)"
                );
                *id = primary.run(&sql).await?.rows.first().map_or(0, |row| number(row, 0) as u16);
            }
        }
        let default_collations = match family {
            Family::Mariadb => {
                let map = collation_map(primary, &variable("character_set_collations")).await?;
                map.map(|it| (131, it))
            }
            Family::Mysql => Some((18, (number(&row, 12) as u16).to_le_bytes().to_vec())),
        };
        let is_on = |column: usize| matches!(text(&row, column).as_deref(), Some("1" | "ON"));
        let utf8mb4_general_ci = 45;
        Ok(Self {
            sql_mode: text(&row, 0).unwrap_or_default(),
            time_zone: text(&row, 1).unwrap_or_else(|| "SYSTEM".to_owned()),
            explicit_defaults: is_on(2),
            checks_constraints: is_on(10),
            if_exists: is_on(11),
            default_collations,
            collations: collations.map(|id| if id == 0 { utf8mb4_general_ci } else { id }),
            auto_increment: [6, 7].map(|column| number(&row, column) as u16),
            locale: locale_number(primary, &text(&row, 8).unwrap_or_default()).await?,
            microseconds: number(&row, 9) as u32,
        })
    }

    /// Encodes the status variables of a query event. A replica checks no foreign keys, as for rows.
    fn encode(&self, family: Family, user: &str) -> Vec<u8> {
        let is_explicit = family == Family::Mariadb && self.explicit_defaults;
        let flags = NO_FOREIGN_KEY_CHECKS
            | if is_explicit { MARIADB_EXPLICIT_DEFAULTS } else { 0 }
            | if self.checks_constraints { 0 } else { MARIADB_NO_CHECK_CONSTRAINTS }
            | if self.if_exists { MARIADB_IF_EXISTS } else { 0 };
        let short = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
        let mut variables = vec![
            (0, flags.to_le_bytes().to_vec()),
            (1, sql_mode_bits(&self.sql_mode, family).to_le_bytes().to_vec()),
            (6, short("std")),
            (4, self.collations.iter().flat_map(|id| id.to_le_bytes()).collect()),
            (5, short(&self.time_zone)),
            (3, self.auto_increment.iter().flat_map(|it| it.to_le_bytes()).collect()),
            (7, self.locale.to_le_bytes().to_vec()),
        ];
        let account = shardline_model::account::AccountName::of(user);
        if (1..256).contains(&account.user.len()) {
            variables.push((11, [short(account.user), short(account.host)].concat()));
        }
        if family == Family::Mysql {
            variables.push((16, vec![u8::from(self.explicit_defaults)]));
        }
        let code = if family == Family::Mysql { 13 } else { 128 };
        variables.push((code, self.microseconds.to_le_bytes()[..3].to_vec()));
        // An older replica stops reading at this one.
        variables.extend(self.default_collations.clone());
        variables.into_iter().flat_map(|(code, value)| [vec![code], value].concat()).collect()
    }
}

/// Encodes a value of MariaDB's `character_set_collations`: a count, and then the ids of each built-in
/// default collation and its replacement. `None` if the server has no such variable.
async fn collation_map(primary: &mut Primary, value: &str) -> Result<Option<Vec<u8>>, CdcError> {
    if primary.run("SHOW VARIABLES LIKE 'character_set_collations'").await?.rows.is_empty() {
        return Ok(None);
    }
    let mut defaults_with = async |value: &str| {
        let sql = format!(
            "SET character_set_collations = {value}; SELECT id FROM \
             information_schema.collation_character_set_applicability WHERE is_default = 'Yes' \
             ORDER BY character_set_name"
        );
        let rows = primary.run(&sql).await?.rows;
        Ok::<_, CdcError>(Vec::from_iter(rows.iter().map(|row| number(row, 0) as u16)))
    };
    let pairs = defaults_with("''").await?.into_iter().zip(defaults_with(value).await?);
    let mut pairs = Vec::from_iter(pairs.filter(|(built_in, own)| built_in != own));
    // A replica searches them by their first id.
    pairs.sort_unstable();
    let ids =
        pairs.iter().flat_map(|(built_in, own)| [built_in, own]).flat_map(|it| it.to_le_bytes());
    Ok(Some(Vec::from_iter([pairs.len() as u8].into_iter().chain(ids))))
}

/// Finds a locale's number. No table lists them, but the variable accepts numbers too.
async fn locale_number(primary: &mut Primary, name: &str) -> Result<u16, CdcError> {
    for number in 0..LOCALES_MAX {
        let sql = format!("SET lc_time_names = {number}; SELECT @@lc_time_names");
        if primary.run(&sql).await?.text(0).is_some_and(|it| it.eq_ignore_ascii_case(name)) {
            return Ok(number);
        }
    }
    Err(CdcError::Invalid(format!("lc_time_names has the unknown value {name}")))
}

fn sql_mode_bits(modes: &str, family: Family) -> u64 {
    let own = if family == Family::Mariadb { MARIADB_MODES } else { MYSQL_MODES };
    let is_set = |name: &str| modes.split(',').any(|mode| mode.eq_ignore_ascii_case(name));
    let names = SQL_MODES.split(' ').chain(own.split(' '));
    names.enumerate().map(|(bit, name)| u64::from(is_set(name)) << bit).sum()
}

impl ClusterBinlog {
    /// Writes a schema change that all shards have applied, or its revert. The caller still holds
    /// the tables. Repeating the call is harmless. Does nothing if the binlog is disabled.
    ///
    /// # Errors
    /// A shard is unavailable.
    pub async fn log_change(&self, change: &SchemaChange, is_revert: bool) -> Result<(), CdcError> {
        let work = &change.work;
        // Without objects, a barrier is ordered with all transactions. A program may use any table.
        let objects =
            Vec::from_iter(change.objects.iter().filter(|_| !change.is_of_program()).cloned());
        let Some(logged) = &work.logged else { return Ok(()) };
        // A shadow table can be swapped in and out many times.
        let turn = work.shadow.as_ref().map(|_| change.since);
        let id = xxh3_64(format!("{} {turn:?}", change.id).as_bytes());
        let incident = |action: &str| {
            let table = change.objects.iter().find_map(|it| match it {
                SchemaObject::Table(database, name) if !is_index_table(name) => {
                    Some((&**database, &**name))
                }
                _ => None,
            });
            let (database, name) = table.unwrap_or_default();
            Logged::incident(database, name, &format!("job {} {action}", change.job))
        };
        if !is_revert {
            let Some(statement) = logged.inexact_statement() else {
                return self.log(id, logged, &work.settings, objects).await;
            };
            self.log(id, &statement, &work.settings, objects.clone()).await?;
            let incident = incident("changed rows in a way that no event describes");
            return self.log(!id, &incident, &work.settings, objects).await;
        }
        let logged = match &work.back {
            Some(sql) => Logged::Statement { sql: sql.clone().into_bytes(), user: String::new() },
            None => incident("reverted an ALTER TABLE that has no inverse"),
        };
        let (client, collation) = ("utf8mb4".to_owned(), "utf8mb4_general_ci".to_owned());
        let mut settings = SchemaSettings { client, collation, ..work.settings.clone() };
        settings.variables.extend(UNDO_SETTINGS.map(|(name, value)| (name.into(), value.into())));
        self.log(id, &logged, &settings, objects).await
    }

    /// Writes a statement or incident, ordered with the changes of `objects`, or with all changes.
    /// Repeating the call with the same `id` is harmless. Does nothing if the binlog is disabled.
    ///
    /// # Errors
    /// A shard is unavailable.
    pub async fn log(
        &self,
        id: u64,
        logged: &Logged,
        settings: &SchemaSettings,
        objects: Vec<SchemaObject>,
    ) -> Result<(), CdcError> {
        let Some(binlog) = self.settings() else { return Ok(()) };
        let mut markers = Markers::open(self, binlog.id, self.serving_shards()).await?;
        let action = match logged {
            Logged::Incident(message) => Action::Incident(message.clone()),
            Logged::Statement { sql, user } => {
                if let Some((_, time)) = settings.variables.iter().rfind(|it| it.0 == "timestamp") {
                    markers.set_timestamp(time).await?;
                }
                let session = Session::read(markers.any_primary()?, settings).await?;
                let variables = session.encode(self.identity(&binlog).family, user);
                let is_alter =
                    sql.trim_ascii().get(..5).is_some_and(|it| it.eq_ignore_ascii_case(b"ALTER"));
                let subject = match objects.as_slice() {
                    [SchemaObject::Database(name)] if !is_alter => Some(name),
                    _ => None,
                };
                let database = subject.or(settings.database.as_ref()).map_or("", String::as_str);
                let body = HEXLOWER.encode(&encode::query(database, &variables, sql));
                Action::Statement(Statement { body, is_about_database: subject.is_some() })
            }
        };
        let after = markers.mark().await?;
        markers.barrier(after, objects, Some((id, action))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_modes_have_the_servers_numbers() {
        let mariadb = "STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION";
        assert_eq!(sql_mode_bits(mariadb, Family::Mariadb), 1_411_383_296);
        assert_eq!(
            sql_mode_bits("ansi_quotes,TIME_TRUNCATE_FRACTIONAL", Family::Mysql),
            4 | 1 << 32
        );
        assert_eq!(sql_mode_bits("", Family::Mysql), 0);
    }
}
