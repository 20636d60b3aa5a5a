//! Builds the derived table that replaces an `information_schema` table, column for column. No I/O.

use shardline_accounts::{
    user_table::{self, Cell},
    visibility,
};
use shardline_ddl::system_query::{FILTERED, Query, USERS, qualified};
use shardline_model::{
    catalog::{Catalog, Table},
    definer::Definer,
    details::ROW_ID,
    global_index::GlobalIndex,
    privileges::Privileges,
    reserved_names::INDEX_PREFIX,
    roles::EffectivePrivileges,
    sql::quote_identifier,
};
use shardline_programs::event;
use shardline_registry::SessionView;
use shardline_router::{reserved::OWN_SCHEMA, trigger};
use shardline_txn_driver::restricted::ROLE_PREFIX;

pub(super) const TABLES: &str = "TABLES";
pub(super) const PARTITIONS: &str = "PARTITIONS";
pub(super) const PROCESSLIST: &str = "PROCESSLIST";
/// The columns of TABLES and PARTITIONS that hold per-server statistics.
pub(super) const FIGURES: [&str; 7] = [
    "TABLE_ROWS",
    "AVG_ROW_LENGTH",
    "DATA_LENGTH",
    "INDEX_LENGTH",
    "DATA_FREE",
    "AUTO_INCREMENT",
    "UPDATE_TIME",
];

/// The inputs for building one query's substitute tables.
pub(super) struct SubstituteTable<'a> {
    pub(super) query: &'a Query<'a>,
    pub(super) catalog: &'a Catalog,
    /// The privileges of the session, which sees only the objects that they apply to.
    pub(super) rights: EffectivePrivileges<'a>,
    /// For each table or partition its schema and [name](name_of), then [`FIGURES`].
    pub(super) figures: &'a [Vec<Option<Vec<u8>>>],
    /// The cluster's sessions, if the query reads PROCESSLIST.
    pub(super) sessions: &'a [SessionView],
    /// The status variables that the proxy overrides.
    pub(super) status: &'a [(&'static str, String)],
    /// Whether the servers are MariaDB, which names result columns as the query spells them.
    pub(super) mariadb: bool,
}

impl SubstituteTable<'_> {
    /// Builds the parenthesized derived table with these columns.
    pub(super) fn text(&self, table: &str, columns: &[String]) -> String {
        let items = columns.iter().map(|column| {
            let name = self.query.spelling(column).filter(|_| self.mariadb);
            let name = quote_identifier(name.as_deref().unwrap_or(column));
            format!("{} AS {name}", self.value(table, column))
        });
        let mut text = format!(
            "(SELECT {} FROM {} AS t",
            items.collect::<Vec<_>>().join(", "),
            qualified(table)
        );
        if table == USERS {
            let rows = self.catalog.users.values().map(|account| {
                let values = columns.iter().map(|column| match user_table::cell(account, column) {
                    Cell::Text(text) => utf8mb3(&text),
                    Cell::Number(number) => number.to_string(),
                });
                format!(" UNION ALL SELECT {}", Vec::from_iter(values).join(", "))
            });
            return format!("{text} WHERE FALSE{})", String::from_iter(rows));
        }
        if !self.figures.is_empty() {
            let figures = self.figures.iter().enumerate();
            let figures: Vec<_> = figures.filter_map(|(at, row)| of_table(row, at == 0)).collect();
            let figures = figures.join(" UNION ALL ");
            let on = format!("f.d = t.TABLE_SCHEMA AND f.n = {}", name_of(table));
            text.push_str(&format!(" LEFT JOIN ({figures}) AS f ON {on}"));
        }
        text.push_str(&match table {
            "SCHEMATA" => format!(" WHERE t.SCHEMA_NAME <> '{OWN_SCHEMA}'"),
            "TRIGGERS" => format!(" WHERE t.TRIGGER_SCHEMA <> '{OWN_SCHEMA}'"),
            _ if FILTERED.contains(&table) => " WHERE TRUE".to_owned(),
            "GLOBAL_STATUS" | "SESSION_STATUS" => String::new(),
            // Without a role, MariaDB has one row with NULL.
            "ENABLED_ROLES" if self.mariadb => String::new(),
            "APPLICABLE_ROLES" | "ENABLED_ROLES" => format!(" WHERE NOT {}", is_backend_role()),
            // The server's connections and events are not the cluster's.
            PROCESSLIST | "EVENTS" => " WHERE FALSE".to_owned(),
            _ => {
                let own = format!(
                    " WHERE t.TABLE_SCHEMA <> '{OWN_SCHEMA}' \
                     AND (t.TABLE_SCHEMA, t.TABLE_NAME) NOT IN (('mysql', 'shardline_identity'), ('mysql', 'shardline_history'))"
                );
                let of_index = format!(" AND LEFT(t.TABLE_NAME, {}) <> '{INDEX_PREFIX}'", INDEX_PREFIX.len());
                own + if self.catalog.global_indexes.is_empty() { "" } else { &of_index }
                    + &self.without_row_ids(table)
            }
        });
        if let Some(visible) = visibility::condition(table, &self.rights, self.catalog) {
            text.push_str(&format!(" AND {visible}"));
        }
        let is_visible = |of: &Table| visibility::sees_table(&self.rights, &of.database, &of.name);
        for (table_of, index) in self.unique().filter(|(of, _)| is_visible(of)) {
            for place in 0..more_rows(table, index) {
                let value = |column: &String| of_key(column, table_of, index, place);
                let values: Vec<_> = columns.iter().map(value).collect();
                text.push_str(&format!(" UNION ALL SELECT {}", values.join(", ")));
            }
        }
        let mut events = if table == "EVENTS" { self.catalog.events() } else { Vec::new() };
        events
            .retain(|(event, _)| self.rights.on(&event.database, None).contains(Privileges::EVENT));
        for (event, _) in events {
            let value = |name: &String| {
                event::show::column(&event, name, self.catalog)
                    .map_or("NULL".to_owned(), |it| utf8mb3(&it))
            };
            let values: Vec<_> = columns.iter().map(value).collect();
            text.push_str(&format!(" UNION ALL SELECT {}", values.join(", ")));
        }
        for session in self.sessions {
            let values: Vec<_> = columns.iter().map(|column| of_session(column, session)).collect();
            text.push_str(&format!(" UNION ALL SELECT {}", values.join(", ")));
        }
        text.push(')');
        text
    }

    /// Returns the condition that hides the primary keys that Shardline added.
    fn without_row_ids(&self, table: &str) -> String {
        let tables = self.catalog.tables().filter(|table| table.has_row_id());
        let names: Vec<_> =
            tables.map(|it| format!("({}, {})", hex(&it.database), hex(&it.name))).collect();
        match table {
            _ if names.is_empty() => String::new(),
            "COLUMNS" | "KEY_COLUMN_USAGE" | "STATISTICS" => {
                format!(" AND NOT t.COLUMN_NAME <=> '{ROW_ID}'")
            }
            "TABLE_CONSTRAINTS" => format!(
                " AND NOT (t.CONSTRAINT_NAME = 'PRIMARY' AND (t.TABLE_SCHEMA, t.TABLE_NAME) IN ({}))",
                names.join(", ")
            ),
            _ => String::new(),
        }
    }

    /// Returns the global unique keys, which are plain indexes on the shards.
    fn unique(&self) -> impl Iterator<Item = (&Table, &GlobalIndex)> {
        let indexes = self
            .catalog
            .global_indexes
            .values()
            .filter(|index| index.enforces_uniqueness() && !index.is_primary());
        indexes.filter_map(|index| Some((self.catalog.table_by_id(index.of)?.as_ref(), &**index)))
    }

    fn value(&self, table: &str, column: &str) -> String {
        let plain = format!("t.{}", quote_identifier(column));
        match (table, column) {
            ("GLOBAL_STATUS" | "SESSION_STATUS", "VARIABLE_VALUE") => {
                let own = self
                    .status
                    .iter()
                    .map(|(name, value)| format!("WHEN '{name}' THEN {}", hex(value)));
                format!(
                    "CASE t.VARIABLE_NAME {} ELSE {plain} END",
                    own.collect::<Vec<_>>().join(" ")
                )
            }
            (_, figure) if FIGURES.contains(&figure) && !self.figures.is_empty() => {
                format!("IF(f.n IS NULL, {plain}, f.{figure})")
            }
            ("ENABLED_ROLES", "ROLE_NAME") => format!("IF({}, NULL, {plain})", is_backend_role()),
            ("STATISTICS", "NON_UNIQUE") => {
                let keys = self.unique().map(|(of, index)| [&of.database, &of.name, &index.name]);
                when("TABLE_SCHEMA, t.TABLE_NAME, t.INDEX_NAME", keys, "0", plain)
            }
            ("COLUMNS", "COLUMN_KEY") => {
                let keys = self.unique().filter(|(_, index)| index.columns.len() == 1);
                let keys = keys.map(|(of, index)| [&of.database, &of.name, &index.columns[0]]);
                let unique = format!("IF({plain} = 'MUL', 'UNI', {plain})");
                when("TABLE_SCHEMA, t.TABLE_NAME, t.COLUMN_NAME", keys, &unique, plain)
            }
            ("COLUMNS", "ORDINAL_POSITION") => {
                let after_row_id =
                    self.catalog.tables().filter(|it| it.has_row_id()).flat_map(|of| {
                        let later = of.columns.iter().skip_while(|it| it.name != ROW_ID).skip(1);
                        later.map(|column| [&of.database, &of.name, &column.name])
                    });
                when(
                    "TABLE_SCHEMA, t.TABLE_NAME, t.COLUMN_NAME",
                    after_row_id,
                    &format!("{plain} - 1"),
                    plain,
                )
            }
            // On the shards, views and functions have SQL SECURITY INVOKER.
            ("VIEWS", "SECURITY_TYPE") => {
                let views = self.catalog.tables().filter(|it| runs_as_definer(it.definer.as_ref()));
                let names = views.map(|it| [&*it.database, &*it.name]);
                when("TABLE_SCHEMA, t.TABLE_NAME", names, "'DEFINER'", plain)
            }
            ("ROUTINES", "SECURITY_TYPE") => {
                let mut functions = Vec::from_iter(self.catalog.functions());
                functions.retain(|(.., it)| runs_as_definer(it.definer.as_ref()));
                let names =
                    functions.iter().map(|(database, name, _)| [&**database, &**name, "FUNCTION"]);
                when("ROUTINE_SCHEMA, t.ROUTINE_NAME, t.ROUTINE_TYPE", names, "'DEFINER'", plain)
            }
            ("TRIGGERS", "ACTION_STATEMENT") => {
                let around = trigger::AROUND.iter().map(|text| hex(text));
                around.fold(plain, |body, text| format!("REPLACE({body}, {text}, '')"))
            }
            _ => plain,
        }
    }
}

fn runs_as_definer(definer: Option<&Definer>) -> bool {
    definer.and_then(Definer::runs_as).is_some()
}

/// The condition that row `t` names the role of the backend account, which is no client's.
fn is_backend_role() -> String {
    format!("(LEFT(t.ROLE_NAME, {}) = '{ROLE_PREFIX}')", ROLE_PREFIX.len())
}

/// Returns the expression that identifies row `t` within its schema. The table name comes first.
pub(super) fn name_of(table: &str) -> &'static str {
    match table {
        PARTITIONS => "CONCAT_WS(0x00, t.TABLE_NAME, t.PARTITION_NAME, t.SUBPARTITION_NAME)",
        _ => "t.TABLE_NAME",
    }
}

/// Returns a column of a session's PROCESSLIST row. Columns that proxies do not track are 0.
fn of_session(column: &str, session: &SessionView) -> String {
    match column {
        "ID" => session.id.to_string(),
        "USER" => utf8mb3(&session.user),
        "HOST" => hex(&session.host),
        "DB" => session.database.as_deref().map_or_else(|| "NULL".to_owned(), hex),
        "COMMAND" => hex(&session.command),
        "TIME" => session.elapsed.as_secs().to_string(),
        "TIME_MS" => format!("{:.3}", session.elapsed.as_secs_f64() * 1e3),
        "STATE" => hex(&session.state),
        "INFO" | "INFO_BINARY" if session.statement.is_empty() => "NULL".to_owned(),
        "INFO" => utf8mb3(&String::from_utf8_lossy(&session.statement)),
        "INFO_BINARY" => hex(&String::from_utf8_lossy(&session.statement)),
        _ => "0".to_owned(),
    }
}

/// Builds an expression that yields `value` for rows with one of these names, else `other`.
fn when<const N: usize>(
    columns: &str,
    names: impl Iterator<Item = [impl AsRef<str>; N]>,
    value: &str,
    other: String,
) -> String {
    let names = names.map(|names| format!("({})", names.map(|name| hex(name.as_ref())).join(", ")));
    match names.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => other,
        names => format!("IF((t.{columns}) IN ({names}), {value}, {other})"),
    }
}

/// Returns how many more rows a unique key has in `table` than its plain index.
fn more_rows(table: &str, index: &GlobalIndex) -> usize {
    match table {
        "TABLE_CONSTRAINTS" => 1,
        "KEY_COLUMN_USAGE" => index.columns.len(),
        _ => 0,
    }
}

/// Returns a column of a unique key's extra row. `place` is the position in the key.
fn of_key(column: &str, table: &Table, index: &GlobalIndex, place: usize) -> String {
    match column {
        "CONSTRAINT_CATALOG" | "TABLE_CATALOG" => "'def'".to_owned(),
        "CONSTRAINT_SCHEMA" | "TABLE_SCHEMA" => hex(&table.database),
        "TABLE_NAME" => hex(&table.name),
        "CONSTRAINT_NAME" => hex(&index.name),
        "CONSTRAINT_TYPE" => "'UNIQUE'".to_owned(),
        "ENFORCED" => "'YES'".to_owned(),
        "COLUMN_NAME" => hex(&index.columns[place]),
        "ORDINAL_POSITION" => (place + 1).to_string(),
        _ => "NULL".to_owned(),
    }
}

/// Renders one table's statistics as a SELECT of literals. The first one names the columns.
fn of_table(row: &[Option<Vec<u8>>], first: bool) -> Option<String> {
    let name = String::from_utf8_lossy(row.first()?.as_deref()?);
    let (schema, table) = name.split_once('\0')?;
    let mut items = Vec::with_capacity(2 + FIGURES.len());
    // Names are case-sensitive.
    items.extend(
        [("d", schema), ("n", table)]
            .map(|(column, name)| (column, format!("{} COLLATE utf8mb4_bin", hex(name)))),
    );
    for (column, value) in FIGURES.into_iter().zip(row.get(1..)?) {
        let kind = if column == "UPDATE_TIME" { "DATETIME" } else { "UNSIGNED" };
        let value = value.as_deref().map(String::from_utf8_lossy);
        let value = value.map_or_else(|| "NULL".to_owned(), |value| format!("'{value}'"));
        items.push((column, format!("CAST({value} AS {kind})")));
    }
    let items = items.into_iter().map(|(column, value)| match first {
        true => format!("{value} AS {column}"),
        false => value,
    });
    Some(format!("SELECT {}", items.collect::<Vec<_>>().join(", ")))
}

/// Renders a value of a `utf8mb3` column. As on a server, the characters that it lacks become `?`.
fn utf8mb3(text: &str) -> String {
    hex(&text.replace(|it: char| it.len_utf8() > 3, "?"))
}

/// Renders a string literal that is independent of the session's character set and SQL mode.
fn hex(text: &str) -> String {
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    if digits.is_empty() { "''".to_owned() } else { format!("_utf8mb4 0x{digits}") }
}
