//! Reads the generated values that MariaDB's binary log would lose, before their rows are changed.
//! Only those that were computed in another time zone are kept, so usually none.

use crate::{Host, Run, Value, row::TableInfo, sql::substitute};
use shardline_model::{
    catalog::{Column, Table},
    generated::FingerprintSql,
    sql::quote_identifier,
};
use shardline_router::lexer::SqlMode;

/// The number of rows whose fingerprints one query returns, on average.
const PAGE_ROWS: u64 = 50_000;

/// Whether the binary log may lack the values that an UPDATE or DELETE of the table replaces.
pub(crate) fn are_omitted(table: &Table, mode: SqlMode) -> bool {
    mode.is_mariadb() && table.depends_on_time_zone()
}

/// The condition that the session would compute other values than a row has.
pub fn differs(table: &Table, prefix: &str, mode: SqlMode) -> String {
    let printed = SqlMode { no_backslash_escapes: false, utf8: true, ..mode };
    let equal = table.generated_columns().map(|(column, expression)| {
        let qualified = substitute(expression.as_bytes(), printed, |tokens, at| {
            let text = &expression[tokens.get(at)?.span.range()];
            let sql = match text.as_bytes().first()? {
                b'`' => format!("{prefix}{text}"),
                b'\'' if text.contains('\\') => Value::of_literal(text.as_bytes(), printed)?.sql(),
                _ => return None,
            };
            Some((1, Some(sql.into_bytes())))
        });
        let computed = Value::cast(String::from_utf8_lossy(&qualified).into_owned(), column);
        let stored = format!("{prefix}{}", quote_identifier(&column.name));
        if column.collation.is_some() {
            format!("CAST({stored} AS BINARY)<=>CAST({computed} AS BINARY)")
        } else {
            format!("{stored}<=>({computed})")
        }
    });
    format!("NOT({})", equal.collect::<Vec<_>>().join(" AND "))
}

fn fingerprints(table: &Table, prefix: &str) -> Vec<String> {
    let is_timestamp = |column: &Column| column.type_name() == "timestamp";
    let mut sql = FingerprintSql::new(&table.database, &table.name, prefix);
    for column in table.columns.iter().filter(|it| !it.generated) {
        sql.add_column(&column.name, is_timestamp(column));
    }
    table.generated_columns().map(|(it, _)| sql.of(&it.name, is_timestamp(it))).collect()
}

impl<H: Host> Run<'_, H> {
    /// Keeps the old values of the rows that match a condition.
    pub(crate) async fn keep_old_values(
        &mut self,
        info: &TableInfo,
        condition: &str,
    ) -> Result<(), H::Failure> {
        let selection = format!("{} WHERE {condition}", info.name);
        self.keep_selected_values(info, "", selection.as_bytes()).await
    }

    /// The same for table references with a WHERE clause, in which `prefix` qualifies the columns.
    pub(crate) async fn keep_selected_values(
        &mut self,
        info: &TableInfo,
        prefix: &str,
        selection: &[u8],
    ) -> Result<(), H::Failure> {
        if !info.omits_old_values {
            return Ok(());
        }
        let select = |items: String| {
            [b"SELECT ", items.as_bytes(), b" FROM ", selection, b" FOR UPDATE"].concat()
        };
        let is_kept = if self.host.is_in_undo_zone() {
            differs(&info.table, prefix, self.settings.mode)
        } else {
            "TRUE".to_owned()
        };
        let count = self.host.query(&select(format!("COUNT(IF({is_kept},1,NULL))"))).await?;
        let count = count.iter().flatten().find_map(Value::integer).unwrap_or(0) as u64;

        let pages = count.div_ceil(PAGE_ROWS);
        for page in 0..pages {
            let row = format!("CONCAT_WS(',',{})", fingerprints(&info.table, prefix).join(","));
            let item = format!("IF(({is_kept}) AND CRC32({row})%{pages}={page},{row},NULL)");
            let rows = self.host.query(&select(format!("DISTINCT CAST({item} AS BINARY)"))).await?;
            for value in rows.iter().flatten() {
                if let Value::Binary(list) = value {
                    list.split(|byte| *byte == b',').for_each(|it| self.host.keep_old_value(it));
                }
            }
        }
        Ok(())
    }
}
