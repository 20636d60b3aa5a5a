//! Lifts the constraints and indexes that a recovery cannot compute as the original did. They depend on the
//! writing session's settings, such as its time zone, which a binary log does not record for each row.

use super::shard_load::Leftovers;
use crate::{
    logical::{checks::violated_check, session::Session},
    server_dump::{block_on, is_dumped},
};
use shardline_admin::error::OperationError;
use shardline_binlog::{literal, undo::Generated};
use shardline_codec::{
    definition::TableSchema, generated::depends_on_time_zone, virtual_index::zone_dependent_indexes,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    sql::quote_identifier,
    swap::INTERNAL_DATABASE,
};
use shardline_mysql::account::Account;
use shardline_policy::{RULES, RuleAction, StatementRule};
use shardline_replicate::verify::virtual_index::{IndexZone, candidate_zones, find_zone};
use shardline_syntax::ddl::ShownTable;
use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

/// The tables with a virtual column or a functional index.
const WITH_VIRTUAL: &str = "SELECT DISTINCT BINARY table_schema, BINARY table_name FROM information_schema.columns \
     WHERE extra LIKE '%VIRTUAL%' /*!80013 UNION SELECT BINARY table_schema, BINARY table_name \
     FROM information_schema.statistics WHERE expression IS NOT NULL */";
const WITH_CONSTRAINT: &str = "SELECT BINARY table_schema, BINARY table_name FROM information_schema.table_constraints \
     WHERE constraint_type IN ('UNIQUE', 'CHECK')";

/// The start of the comment of an index that stands in for a lifted one.
pub const STAND_IN_COMMENT: &str = "lifted by a recovery";
/// MySQL's CHECK constraints.
const CHECKS: &str = "information_schema.table_constraints JOIN information_schema.check_constraints \
     USING (constraint_schema, constraint_name) WHERE constraint_type = 'CHECK'";

/// A constraint or an index that the operator must create again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingDdl {
    pub(super) database: String,
    table: String,
    /// The statements that create it.
    pub sql: String,
    /// Whether the table would meanwhile accept rows that the original rejects.
    is_unenforced: bool,
}

/// A lifted constraint or index. Later DDL may rename, copy or drop it and its table.
pub(super) struct Lifted {
    /// The statement that lifts it.
    pub(super) lift: String,
    /// Selects the database, table and name under which it exists now.
    find: String,
    /// An index's definition before and after its name; `None` for a CHECK.
    index: Option<(String, String)>,
}

impl Lifted {
    fn pending(&self, table: &TableSchema, name: &str) -> PendingDdl {
        let (alter, name) = (format!("ALTER TABLE {}", table.qualified()), quote_identifier(name));
        let kept = table.kept_defaults();
        let sql = match &self.index {
            Some((kind, parts)) => {
                format!("{alter} DROP INDEX {name}{kept}; {alter} ADD {kind}{name}{parts}{kept}")
            }
            None => format!("{alter} ALTER CHECK {name} ENFORCED{kept}"),
        };
        let is_unenforced = self.index.as_ref().is_none_or(|it| it.0.contains("UNIQUE"));
        PendingDdl {
            database: table.database.clone(),
            table: table.name.clone(),
            sql,
            is_unenforced,
        }
    }
}

/// Adds a rule for each table that lacks a constraint or a trigger, and returns what to tell the operator.
///
/// # Errors
/// The catalog rejects a rule.
pub fn block_tables(
    catalog: &mut Catalog,
    leftovers: &Leftovers,
) -> Result<Vec<String>, OperationError> {
    let lifted = leftovers.lifted.iter().filter(|it| it.is_unenforced);
    let lifted = lifted.filter_map(|it| catalog.table(&it.database, &it.table));
    let triggers = leftovers.omitted.keys().filter(|it| it.kind == "TRIGGER");
    let unguarded = triggers.filter_map(|trigger| {
        let mut tables = catalog.databases.get(&trigger.database)?.tables.values();
        tables.find(|table| table.triggers().iter().any(|it| it.name == trigger.name))
    });
    let tables = lifted.chain(unguarded).map(|it| (it.id, format!("{}.{}", it.database, it.name)));
    let mut warnings = Vec::new();
    for (id, table) in BTreeSet::from_iter(tables) {
        let name = format!("recovery-{}", id.0);
        let note = format!(
            "the recovery left {table} without a constraint or a trigger; run `shardline rule remove {name}`, \
             and then create what `shardline up` named"
        );
        warnings.push(format!("a table is blocked: {note}"));
        let rule = StatementRule {
            table: Some(table),
            action: RuleAction::Block,
            note: Some(note),
            ..StatementRule::default()
        };
        let from = catalog.records.get(RULES).and_then(|all| Some(all.get(&name)?.version));
        let change = Change::PutRecord {
            kind: RULES.to_owned(),
            name,
            from,
            text: serde_json::json!(rule).to_string(),
        };
        catalog
            .apply(&change)
            .map_err(|error| OperationError::failed("rule", error.to_string()))?;
    }
    Ok(warnings)
}

/// Each index that depends on the zone, by name. Its stand-in has that name, for later DDL.
fn indexes(table: &TableSchema) -> Vec<(String, Lifted)> {
    let dependent = zone_dependent_indexes(table);
    let mut ordinary = table.columns.iter().filter(|it| it.generated == Generated::No);
    let column = ordinary
        .find(|it| ["int", "time", "decimal"].iter().any(|kind| it.data_type.contains(kind)));
    let keys = ShownTable::parse(&table.create).keys().into_iter();
    let plans =
        keys.filter(|key| dependent.iter().any(|it| it.name == key.name)).filter_map(|key| {
            let name = quote_identifier(&key.name);
            let (kind, parts) = key.line.split_once(&name)?;
            let index = Some((kind.to_owned(), parts.to_owned()));
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&index);
            let comment = format!("'{STAND_IN_COMMENT}: {hash:x}'");
            let lift = format!(
                "ALTER TABLE {0} DROP INDEX {name}{2}; ALTER TABLE {0} ADD KEY {name} ({1}) COMMENT {comment}{2}",
                table.qualified(),
                quote_identifier(&column?.name),
                table.kept_defaults()
            );
            let find = format!(
                "SELECT table_schema, table_name, index_name FROM information_schema.statistics \
                 WHERE index_comment = {comment}"
            );
            Some((key.name, Lifted { lift, find, index }))
        });
    plans.collect()
}

/// What has caused `error` in this table.
async fn causes(
    server: &mut Session,
    table: &TableSchema,
    error: &str,
) -> Result<Vec<Lifted>, OperationError> {
    if let Some(name) = violated_check(error) {
        if !ShownTable::parse(&table.create).checks().any(|it| it == (name, true)) {
            return Ok(Vec::new());
        }
        let lift = format!(
            "ALTER TABLE {} ALTER CHECK {} NOT ENFORCED{}",
            table.qualified(),
            quote_identifier(name),
            table.kept_defaults()
        );
        let [database, name] =
            [&table.database, name].map(|it| literal::text("utf8mb3", it.as_bytes()));
        // An ALTER may change the character sets of a clause's strings, and a rename changes a generated name.
        let clause = "SHA2(REGEXP_REPLACE(check_clause, '_[a-z0-9]+', ''), 256)";
        let is_named = format!("constraint_schema = {database} AND constraint_name = {name}");
        let hash = server
            .texts(&format!("SELECT {clause} FROM {CHECKS} AND {is_named}"))
            .await?
            .concat()
            .concat();
        let find = format!(
            "SELECT table_schema, table_name, constraint_name FROM {CHECKS} AND enforced = 'NO' \
             AND ({is_named} OR {clause} = '{hash}')"
        );
        return Ok(vec![Lifted { lift, find, index: None }]);
    }
    let is_named = |index: &str| {
        let table = &table.name;
        [
            format!("for key '{index}'"),
            format!("for key '{table}.{index}'"),
            format!("{table}' is corrupt"),
            format!("{table} is corrupt"),
        ]
        .iter()
        .any(|it| error.contains(it))
    };
    Ok(indexes(table).into_iter().filter(|it| is_named(&it.0)).map(|it| it.1).collect())
}

async fn read_tables(server: &mut Session, list: &str) -> Result<Vec<TableSchema>, OperationError> {
    let mut tables = Vec::new();
    for row in server.texts(list).await? {
        if let [database, table] = &row[..]
            && is_dumped(database)
        {
            tables.push(server.read_table(database, table).await?);
        }
    }
    Ok(tables)
}

/// Lifts what `error` names, or returns that error. Blocks the thread.
pub(super) fn lift(
    address: &ServerAddress,
    account: &Account,
    error: OperationError,
) -> Result<Vec<Lifted>, OperationError> {
    let lifted = block_on(async {
        let mut server = unlogged_session(address, account).await?;
        let tables =
            read_tables(&mut server, &format!("{WITH_VIRTUAL} UNION {WITH_CONSTRAINT}")).await?;
        let mut lifted = Vec::new();
        for table in &tables {
            lifted.extend(causes(&mut server, table, &error.message).await?);
        }
        for one in &lifted {
            server.run(&one.lift).await?;
        }
        Ok(lifted)
    });
    let lifted =
        lifted.inspect_err(|error| tracing::warn!(%error, "cannot look for a constraint to lift"));
    lifted.ok().filter(|it| !it.is_empty()).ok_or(error)
}

/// Finds what is still lifted after the replay. Blocks the thread.
pub(super) fn locate(
    address: &ServerAddress,
    account: &Account,
    lifted: &[Lifted],
) -> Result<Vec<PendingDdl>, OperationError> {
    block_on(async {
        let mut server = Session::on_server(address, account).await?;
        let mut pending = Vec::new();
        for one in lifted {
            for found in server.texts(&one.find).await? {
                let table = server.read_table(&found[0], &found[1]).await?;
                pending.push(one.pending(&table, &found[2]));
            }
        }
        Ok(pending)
    })
}

/// A replay may compute index entries in the default zone. This returns all indexes that may be affected, and lifts
/// those that are now wrong in every zone, or cannot be read. Blocks the thread.
pub(super) fn review_indexes(
    address: &ServerAddress,
    account: &Account,
) -> Result<Vec<PendingDdl>, OperationError> {
    block_on(async {
        let mut server = unlogged_session(address, account).await?;
        let zones = candidate_zones(&mut server).await?;
        let mut affected = Vec::new();
        for table in read_tables(&mut server, WITH_VIRTUAL).await? {
            let is_wrong = !find_zone(&mut server, &table, &zones)
                .await
                .is_ok_and(|it| it != IndexZone::Mixed);
            for (name, index) in indexes(&table) {
                if is_wrong {
                    server.run(&index.lift).await?;
                }
                let mut pending = index.pending(&table, &name);
                pending.is_unenforced &= is_wrong;
                affected.push(pending);
            }
        }
        Ok(affected)
    })
}

/// Returns the tables with stored columns that depend on the time zone. A replay may compute them again,
/// and MariaDB 10.11 logs those that an upsert has computed but not stored. Blocks the thread.
pub(super) fn find_recomputed(
    address: &ServerAddress,
    account: &Account,
) -> Result<Vec<String>, OperationError> {
    const WITH_STORED: &str = "SELECT DISTINCT BINARY table_schema, BINARY table_name \
         FROM information_schema.columns WHERE extra LIKE '%STORED%'";
    block_on(async {
        let tables =
            read_tables(&mut unlogged_session(address, account).await?, WITH_STORED).await?;
        let affected =
            tables.iter().filter(|it| it.database != INTERNAL_DATABASE && depends_on_time_zone(it));
        Ok(affected.map(TableSchema::qualified).collect())
    })
}

/// Returns the tables with [`ShownTable::has_limited_history_partitions`]. Blocks the thread.
pub(super) fn find_limited_history(
    address: &ServerAddress,
    account: &Account,
) -> Result<Vec<String>, OperationError> {
    const VERSIONED: &str = "SELECT table_schema, table_name FROM information_schema.tables \
         WHERE table_type = 'SYSTEM VERSIONED' AND create_options LIKE '%partitioned%'";
    block_on(async {
        let tables = read_tables(&mut unlogged_session(address, account).await?, VERSIONED).await?;
        let affected = tables.iter().filter(|it| {
            it.database != INTERNAL_DATABASE
                && ShownTable::parse(&it.create).has_limited_history_partitions()
        });
        Ok(affected.map(TableSchema::qualified).collect())
    })
}

/// Drops what a failed load of a dump has left on a new server. Blocks the thread.
pub(super) fn discard_load(
    address: &ServerAddress,
    account: &Account,
) -> Result<(), OperationError> {
    block_on(async {
        let mut server = unlogged_session(address, account).await?;
        for name in server.texts("SHOW DATABASES").await?.concat().iter().filter(|it| is_dumped(it))
        {
            server.run(&format!("DROP DATABASE {}", quote_identifier(name))).await?;
        }
        Ok(())
    })
}

async fn unlogged_session(
    address: &ServerAddress,
    account: &Account,
) -> Result<Session, OperationError> {
    let mut server = Session::on_server(address, account).await?;
    server
        .run("SET sql_log_bin = 0, foreign_key_checks = 0, innodb_strict_mode = 0 /*M! , system_versioning_alter_history = KEEP */")
        .await?;
    Ok(server)
}
