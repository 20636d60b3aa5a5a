//! SHOW statements for schema objects: one shard's result, adjusted to describe the cluster.

use super::trigger;
use crate::{cluster::peers::PEER_USER, execute::Position, session::Session};
use bytes::Bytes;
use shardline_accounts::visibility::{sees_column, sees_routines, sees_table};
use shardline_error::failure::Failure;
use shardline_model::{
    account::AccountName, catalog, definer::Definer, details::ROW_ID, privileges::Privileges,
    reserved_names::is_index_table,
};
use shardline_results::answer::{Protocol, Table};
use shardline_router::{
    lexer::Lexer,
    named_tables::shown_database,
    plan::{ShowTarget, TableName},
};
use shardline_wire::column::ColumnDefinition;
use std::collections::BTreeSet;

type Row = Vec<Option<Vec<u8>>>;

/// The column of `SHOW TRIGGERS` with the name of the table.
const TRIGGER_TABLE: usize = 2;

impl Session {
    pub(super) async fn show_definitions(
        &mut self,
        shown: &ShowTarget,
        sql: &[u8],
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        let mut table = Table::from(self.query_any_shard(sql).await?);
        match shown {
            ShowTarget::Triggers => self.show_triggers(sql, &mut table),
            ShowTarget::Tables => hide_internal_tables(&mut table),
            ShowTarget::OpenTables | ShowTarget::Routines => {}
            ShowTarget::Indexes(name) => self.show_unique(name, &mut table),
            ShowTarget::Columns(name) => self.show_unique_columns(name, &mut table),
            ShowTarget::View(name) => self.show_view_definer(name, &mut table),
            ShowTarget::Function(name) => {
                let uses = self.exec.catalog().function(&name.database, &name.table);
                show_definer(uses.and_then(|uses| uses.definer).as_ref(), 2, &mut table);
            }
        }
        if let ShowTarget::Indexes(name) | ShowTarget::Columns(name) = shown
            && self
                .exec
                .catalog()
                .table(&name.database, &name.table)
                .is_some_and(|it| self.hides_row_id(it))
        {
            let column = place(&table, b"Column_name").unwrap_or(0);
            table.rows.retain(|row| {
                row.get(column).and_then(Option::as_deref) != Some(ROW_ID.as_bytes())
            });
        }
        self.hide_unprivileged(shown, sql, &mut table);
        self.exec.answer_table(&table, protocol, position)
    }

    /// Removes the objects and columns on which the account has no privilege.
    fn hide_unprivileged(&self, shown: &ShowTarget, sql: &[u8], table: &mut Table) {
        let catalog = self.exec.catalog();
        let rights = self.privileges(&catalog);
        let Ok(tokens) = Lexer::tokenize(sql, self.exec.mode()) else { return };
        // The privileges for SHOW CREATE have been checked.
        if rights.is_all() || tokens.is_keyword(1, "CREATE") {
            return;
        }

        let named = shown_database(&tokens);
        let database = named.as_deref().or(self.exec.state().database()).unwrap_or_default();
        table.rows.retain(|row| {
            let text = |at: usize| String::from_utf8_lossy(row[at].as_deref().unwrap_or_default());
            match shown {
                ShowTarget::Tables => sees_table(&rights, database, &text(0)),
                ShowTarget::OpenTables => sees_table(&rights, &text(0), &text(1)),
                ShowTarget::Routines => sees_routines(&rights, &text(0)),
                ShowTarget::Triggers => {
                    rights.on(database, Some(&text(TRIGGER_TABLE))).contains(Privileges::TRIGGER)
                }
                ShowTarget::Columns(of) if !self.exec.temporary().has(of) => {
                    sees_column(&rights, &of.database, &of.table, &text(0))
                }
                _ => true,
            }
        });
    }

    /// Whether the table has a primary key that Shardline added. Only backups see it.
    pub(super) fn hides_row_id(&self, table: &catalog::Table) -> bool {
        table.has_row_id() && self.user != PEER_USER
    }

    /// Restores the bodies and definers of triggers as they were declared.
    fn show_triggers(&self, sql: &[u8], table: &mut Table) {
        trigger::show_plain(&mut table.rows);
        let (catalog, Ok(tokens)) = (self.exec.catalog(), Lexer::tokenize(sql, self.exec.mode()))
        else {
            return;
        };
        let named = (0..tokens.len())
            .filter_map(|at| catalog.databases.get(tokens.identifier(at)?.as_ref()));
        let database = named
            .chain(self.exec.state().database().and_then(|name| catalog.databases.get(name)))
            .next();
        let (definer, create) = (place(table, b"Definer"), place(table, b"SQL Original Statement"));
        for row in &mut table.rows {
            let mut triggers =
                database.iter().flat_map(|it| it.tables.values()).flat_map(|it| it.triggers());
            let found = triggers
                .find(|it| row.first().and_then(Option::as_deref) == Some(it.name.as_bytes()));
            let Some(account) = found.and_then(|it| it.definer.as_ref()) else { continue };
            if let Some(at) = definer {
                row[at] = Some(AccountName::of(account).to_string().into_bytes());
            }
            if let Some(text) = create.and_then(|at| row[at].as_mut())
                && let Some(at) = memchr::memmem::find(text, b" TRIGGER ")
            {
                text.splice(
                    ..at,
                    format!("CREATE DEFINER={}", AccountName::of(account).in_sql()).into_bytes(),
                );
            }
        }
    }

    pub(super) fn show_view_definer(&self, name: &TableName, table: &mut Table) {
        let catalog = self.exec.catalog();
        let view =
            catalog.table(&name.database, &name.table).filter(|_| !self.exec.temporary().has(name));
        show_definer(view.and_then(|view| view.definer.as_ref()), 1, table);
    }

    /// Filters a SHOW by its WHERE condition. This runs as a query, so that it sees all shards.
    pub(super) async fn shown_where(
        &mut self,
        show: &[u8],
        condition: &[u8],
    ) -> Result<Table, Failure> {
        let observed = self.exec.observed.clone();
        let mut table = Table::from(self.rows_as_shown(show).await?);
        let charset = self.exec.state().names().results().unwrap_or("utf8mb3");
        // Server metadata uses this character set, which yields to any other in comparisons.
        let text = |digits: &str| format!("CONVERT(_{charset} x'{digits}' USING utf8mb3)");
        let mut numbered = table.clone();
        numbered.columns.push(ColumnDefinition::integer("_shardline_row", true));
        for (number, row) in numbered.rows.iter_mut().enumerate() {
            row.push(Some(number.to_string().into_bytes()));
        }
        let rows = numbered.as_derived(text);
        let query =
            [b"SELECT _shardline_row FROM ", &rows[..], b" AS shown WHERE (", condition, b")"];
        let chosen = self.rows(&query.concat()).await?.rows;
        self.exec.observed.counts_as(&observed);
        let chosen: BTreeSet<Bytes> = chosen.into_iter().flatten().flatten().collect();
        let mut numbers = 0_usize..;
        table.rows.retain(|_| {
            numbers.next().is_some_and(|one| chosen.contains(one.to_string().as_bytes()))
        });
        Ok(table)
    }

    /// Marks the indexes that a unique global index enforces as unique.
    fn show_unique(&self, name: &TableName, table: &mut Table) {
        let catalog = self.exec.catalog();
        let Some(of) = catalog.table(&name.database, &name.table) else { return };
        let places = place(table, b"Key_name").zip(place(table, b"Non_unique"));
        let Some((key, not_unique)) = places else { return };
        for row in &mut table.rows {
            let name = row.get(key).cloned().flatten().unwrap_or_default();
            let index = catalog.global_index(of, &String::from_utf8_lossy(&name));
            let is_unique = index.is_some_and(|index| index.enforces_uniqueness());
            if let Some(value) = row.get_mut(not_unique).filter(|_| is_unique) {
                *value = Some(b"0".to_vec());
            }
        }
    }

    /// Marks the columns of single-column unique global indexes as UNI.
    fn show_unique_columns(&self, name: &TableName, table: &mut Table) {
        let catalog = self.exec.catalog();
        let Some(of) = catalog.table(&name.database, &name.table) else { return };
        let places = place(table, b"Field").zip(place(table, b"Key"));
        let Some((field, key)) = places else { return };
        let indexes = catalog.global_indexes_of(of.id).filter(|index| index.enforces_uniqueness());
        for column in indexes.filter_map(|index| <&[String; 1]>::try_from(&index.columns[..]).ok())
        {
            let is_it = |row: &&mut Row| {
                let name = row.get(field).and_then(Option::as_deref).unwrap_or_default();
                name.eq_ignore_ascii_case(column[0].as_bytes())
            };
            for row in table.rows.iter_mut().filter(is_it) {
                if let Some(Some(value)) =
                    row.get_mut(key).filter(|key| **key == Some(b"MUL".to_vec()))
                {
                    *value = b"UNI".to_vec();
                }
            }
        }
    }
}

/// Puts the catalog's definer into the CREATE statement in column `column`.
fn show_definer(definer: Option<&Definer>, column: usize, table: &mut Table) {
    let Some(definer) = definer else { return };
    for text in table.rows.iter_mut().filter_map(|row| row.get_mut(column)?.as_mut()) {
        // The clauses come before anything that may be in another character set.
        let head = text.utf8_chunks().next().map(|chunk| chunk.valid()).unwrap_or_default();
        let (length, shown) = (head.len(), definer.rewrite_show_create(head));
        text.splice(..length, shown.into_bytes());
    }
}

/// Returns the index of the named result column.
fn place(table: &Table, name: &[u8]) -> Option<usize> {
    table.columns.iter().position(|column| column.name[..] == *name)
}

/// Removes the global index tables from SHOW TABLES, and the supervisor's tables in `mysql`.
fn hide_internal_tables(table: &mut Table) {
    // A LIKE pattern follows the name of the column.
    let title = table.columns.first().and_then(|it| it.name.split(|byte| *byte == b' ').next());
    let is_system = title == Some(b"Tables_in_mysql");
    table.rows.retain(|row| {
        let is_own =
            row.first().and_then(Option::as_ref).is_some_and(|it| it.starts_with(b"shardline_"));
        !(is_of_index(row) || (is_system && is_own))
    });
}

/// Whether a row whose first column is a table name describes a global index table.
pub(super) fn is_of_index(row: &[Option<Vec<u8>>]) -> bool {
    row.first()
        .and_then(Option::as_ref)
        .is_some_and(|name| str::from_utf8(name).is_ok_and(is_index_table))
}
