//! Reads the rows of a table whose stored generated columns depend on the time zone, each with the
//! zone in which the receiver computes the same values. The binlog supplies only the keys of such
//! rows, because MariaDB 11.8 omits generated columns from it.

use crate::{
    batch::{STATEMENT_BYTES, Tuple},
    error::MoveError,
    session::Session,
    table::Table,
};
use shardline_binlog::undo::Generated;
use shardline_codec::{Row, definition::TableSchema, generated::ZoneFinder};

const WHAT: &str = "reading changed rows";

/// Reads the current version of each row; `None` if it has left the move or the table.
pub(crate) async fn read_current(
    sender: &mut Session,
    table: &Table,
    keys: &[Vec<String>],
) -> Result<Vec<Option<Tuple>>, MoveError> {
    let select = format!(
        "SELECT {} FROM {} WHERE {}",
        table.select_list(),
        table.sql_name,
        table.rows.filter
    );
    let mut rows = Vec::new();
    let mut exists = Vec::new();
    for key in keys {
        // A server sends a transaction before it is visible, and the lock waits for that. Locking
        // one row at a time causes no deadlock.
        let sql = format!("{select} AND {} LOCK IN SHARE MODE", table.rows.key.any_of([key]));
        let row = sender.one(WHAT, &sql).await?.rows.pop();
        exists.push(row.is_some());
        rows.extend(row);
    }
    let mut tuples = encode(sender, table, &rows).await?.into_iter();
    Ok(exists.into_iter().map(|exists| exists.then(|| tuples.next()).flatten()).collect())
}

/// Encodes rows that were selected by [`Table::select_list`], of any table.
pub(crate) async fn encode(
    sender: &mut Session,
    table: &Table,
    rows: &[Row],
) -> Result<Vec<Tuple>, MoveError> {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(Option::as_deref).collect()).collect();
    let Some(schema) = &table.zoned else {
        let plain = |row: &Vec<_>| {
            let mut sql = Vec::new();
            table.push_tuple(&mut sql, row);
            Tuple { sql, guards: table.guards_of_selected(row), zone: None }
        };
        return Ok(rows.iter().map(plain).collect());
    };

    let mut finder = ZoneFinder::open(sender, schema).await?.ok_or(MoveError::Stopped)?;
    let mut literals: Vec<_> = rows.iter().map(|row| stored_literals(schema, row)).collect();
    let longest =
        literals.iter().map(|row| row.iter().map(Vec::len).sum()).max().unwrap_or(1_usize);
    let mut zones = Vec::new();
    for batch in literals.chunks_mut(STATEMENT_BYTES.div_ceil(longest)) {
        zones.extend(finder.localize(sender, batch).await?.into_iter().map(|it| Some(it?.zone)));
    }

    let mut tuples = Vec::new();
    for ((row, literals), zone) in rows.iter().zip(literals).zip(zones) {
        if zone.is_none() {
            let reason = format!(
                "no time zone gives the values in the stored generated columns of row {}; \
                 update the row to compute them again, then resume the job",
                table.rows.key.describe(&table.rows.key.literals(row))
            );
            return Err(MoveError::Row { table: table.name.clone(), reason });
        }
        let written =
            schema.stored_columns().zip(literals).filter(|it| it.0.generated == Generated::No);
        let written: Vec<_> = written.map(|(_, literal)| literal).collect();
        let sql = [b"(", &written.join(&b',')[..], b")"].concat();
        tuples.push(Tuple { sql, guards: table.guards_of_selected(row), zone });
    }
    Ok(tuples)
}

/// The literals of a selected row's stored columns, in the table's order.
fn stored_literals(schema: &TableSchema, row: &[Option<&[u8]>]) -> Vec<Vec<u8>> {
    let generated_count =
        schema.stored_columns().filter(|it| it.generated != Generated::No).count();
    let mut written = row.iter().skip(row.len().saturating_sub(schema.stored_columns().count()));
    let mut generated = row.iter().skip(row.len().saturating_sub(generated_count));
    let literals = schema.stored_columns().map(|column| {
        let values = if column.generated == Generated::No { &mut written } else { &mut generated };
        column.codec.literal(values.next().copied().flatten())
    });
    literals.collect()
}
