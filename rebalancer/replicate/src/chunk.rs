//! Splits a table into ranges of its key, each with a given number of rows.

use crate::key::{Key, KeyColumns, KeyRange};
use shardline_binlog::literal;
use shardline_codec::{ColumnCodec, Query, Row};
use shardline_model::sql::quote_qualified;
use shardline_mysql::connection::text;

/// Characters that a collation may ignore or sort before a space.
const LOW_WEIGHT: &str = r"[\p{C}\p{Zl}\p{Zp}\x{300}-\x{36f}]";

/// The rows of a table that an operation covers, and a unique key without NULLs.
#[derive(Clone, Debug)]
pub struct KeyedTable {
    /// The table reference of a FROM clause.
    pub from: String,
    /// The key.
    pub key: KeyColumns,
    /// The condition for the covered rows.
    pub filter: String,
}

impl KeyedTable {
    /// All rows of the table with the quoted name `table`, by its primary key.
    pub fn by_primary_key(table: &str, key: KeyColumns) -> Self {
        Self { from: format!("{table} FORCE INDEX (PRIMARY)"), key, filter: "TRUE".to_owned() }
    }

    /// Reads a table's primary key from a server. `None` if it has none.
    ///
    /// # Errors
    /// A query fails.
    pub async fn read<Q: Query>(
        server: &mut Q,
        database: &str,
        table: &str,
    ) -> Result<Option<Self>, Q::Error> {
        let [schema, name] = [database, table].map(|it| literal::text("utf8mb4", it.as_bytes()));
        let is_table = format!("table_schema = {schema} AND table_name = {name}");
        let key = format!(
            "SELECT column_name FROM information_schema.statistics WHERE {is_table} \
             AND index_name = 'PRIMARY' ORDER BY seq_in_index"
        );
        let types = format!(
            "SELECT column_name, data_type, collation_name FROM information_schema.columns WHERE {is_table}"
        );
        let key = server.query(key.as_bytes()).await?;
        let types = server.query(types.as_bytes()).await?;

        let columns = key.iter().map(|part| {
            let column = types.iter().find(|column| column.first() == part.first())?;
            let codec =
                ColumnCodec::of_type(&text(column, 1)?, &text(column, 2).unwrap_or_default())?;
            Some((text(column, 0)?, codec))
        });
        let columns = columns.collect::<Option<KeyColumns>>().filter(|_| !key.is_empty());
        Ok(columns.map(|key| Self::by_primary_key(&quote_qualified(database, table), key)))
    }

    /// The condition for the covered rows in a range.
    pub fn within(&self, range: &KeyRange) -> String {
        format!("{} AND {}", self.key.within(range), self.filter)
    }

    /// The query for `columns` of the covered rows in a range, in key order.
    pub fn select(&self, columns: &str, range: &KeyRange) -> String {
        format!(
            "SELECT {columns} FROM {} WHERE {} ORDER BY {}",
            self.from,
            self.within(range),
            self.key.order()
        )
    }

    /// Returns the start of a range, with about `rows` covered rows. A reader that finds a range too
    /// large must not end it at a row of its own choice: see [`Chunker::may_end_at`].
    ///
    /// # Errors
    /// A query fails.
    pub async fn shorten<Q: Query>(
        &self,
        server: &mut Q,
        range: &KeyRange,
        rows: u64,
    ) -> Result<KeyRange, Q::Error> {
        let covered = Self { filter: self.within(range), ..self.clone() };
        let mut chunker = Chunker::counting_covered_rows(&covered, range.after.clone());
        let start = chunker.next(server, rows).await?;
        Ok(start.filter(|it| it.until.is_some()).unwrap_or_else(|| range.clone()))
    }
}

/// Yields the consecutive ranges of one table.
#[derive(Clone, Debug)]
pub struct Chunker {
    table: KeyedTable,
    /// Where the next range starts; `None` after the last one.
    after: Option<Key>,
}

impl Chunker {
    /// Starts after a key, which may be empty. It counts all rows, which bounds the cost of a chunk.
    pub fn new(table: &KeyedTable, after: Key) -> Self {
        Self::counting_covered_rows(
            &KeyedTable { filter: "TRUE".to_owned(), ..table.clone() },
            after,
        )
    }

    /// Like [`Chunker::new`], for a table whose filter an index can serve.
    pub fn counting_covered_rows(table: &KeyedTable, after: Key) -> Self {
        Self { table: table.clone(), after: Some(after) }
    }

    /// Returns the next range, which has at most `rows` rows now, unless no range may end there.
    ///
    /// # Errors
    /// The query fails. The chunker is then unchanged.
    pub async fn next<Q: Query>(
        &mut self,
        server: &mut Q,
        rows: u64,
    ) -> Result<Option<KeyRange>, Q::Error> {
        let Some(after) = self.after.clone() else { return Ok(None) };
        let mut range = KeyRange { after, until: None };
        let key = &self.table.key;
        let pattern = literal::text("utf8mb4", LOW_WEIGHT.as_bytes());
        let marks = key.texts().into_iter().map(|(_, name, _)| {
            format!("IF(COLLATION({name}) LIKE '%nopad%', CONVERT({name} USING utf8mb4) REGEXP {pattern}, NULL)")
        });
        let keys =
            self.table.select(&[key.selected(), marks.collect()].concat().join(", "), &range);
        let mut offset = rows.saturating_sub(1);
        while let Some(last) =
            server.query(format!("{keys} LIMIT 1 OFFSET {offset}").as_bytes()).await?.pop()
        {
            if self.may_end_at(server, &last).await? {
                range.until = Some(key.of_row(&last));
                break;
            }
            offset += 1 + offset / 4;
        }
        self.after.clone_from(&range.until);
        Ok(Some(range))
    }

    /// MariaDB pads a CHAR with a NO PAD collation in its index, but not in a comparison. The two
    /// orders differ for values that are equal but for their length, like `ß` and `ss`, or for a tail
    /// that sorts up to a space. A bound at one hides the other's rows, so its neighbours are checked.
    async fn may_end_at<Q: Query>(&self, server: &mut Q, row: &Row) -> Result<bool, Q::Error> {
        let KeyedTable { from, key, .. } = &self.table;
        let values = key.of_row(row);
        for (mark, (at, name, charset)) in (values.len()..).zip(key.texts()) {
            let Some(has_low_weight) = text(row, mark) else { continue };
            if has_low_weight == "1" {
                return Ok(false);
            }
            // The queries scan all rows with this value, which the previous bound has done already.
            if self.after.as_ref().is_some_and(|after| after.starts_with(&values[..=at])) {
                continue;
            }
            let (prefix, value) = (key.equal(&values[..at]), &values[at]);
            let and = if at == 0 { "" } else { " AND " };
            let others = format!(
                "FROM {from} WHERE {prefix}{and}\
                 ({name} <> {value} OR CHAR_LENGTH({name}) <> CHAR_LENGTH({value}))"
            );
            // Servers pad a literal to a whole character on the left.
            let suffix = literal::text(charset, if charset == "utf16le" { b"!\0" } else { b"!" });
            let below = format!("{name} < CONCAT({value}, {suffix})");
            for is_close in [
                format!(
                    "SELECT CONCAT({name}, '!') >= {value} {others} AND {below} ORDER BY {name} DESC LIMIT 1"
                ),
                format!("SELECT {below} {others} AND {name} >= {value} ORDER BY {name} LIMIT 1"),
            ] {
                let found = server.query(is_close.as_bytes()).await?;
                if found.iter().any(|row| text(row, 0).is_some_and(|it| it == "1")) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
