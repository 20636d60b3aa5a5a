//! Builds the statements that copy rows between the two versions of a table. No I/O.

use super::{
    conversion::{Conversion, STAGE},
    dropped_values::DroppedValues,
};
use crate::table::Table;
use shardline_binlog::literal::quote_identifier as quoted;
use shardline_codec::{ColumnCodec, set_equals};
use shardline_model::shadow::{IdentityColumn, RowMapping};
use shardline_replicate::key::KEYS_MAX;

/// The literals of a row's [`RowMapping::identity`] columns.
pub(super) type RowKey = Vec<String>;

/// The SQL for one direction of a copy.
pub(super) struct CopySql {
    pub(super) source: Table,
    /// The quoted, qualified name of the receiving table.
    pub(super) target: String,
    pub(super) mapping: RowMapping,
    pub(super) conversion: Conversion,
    pub(super) dropped: Option<DroppedValues>,
}

/// The statements that copy some rows.
#[derive(Debug, Default)]
pub(super) struct RowCopy {
    /// The `FROM .. WHERE` clauses of the source rows, for the stage.
    pub(super) sources: Vec<String>,
    /// The same for the earlier copies.
    pub(super) replaced: Vec<String>,
    /// The statements that remove them.
    pub(super) deletes: Vec<String>,
    pub(super) inserts: Vec<String>,
    /// The statements that follow them in the same transaction.
    pub(super) bookkeeping: Vec<String>,
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Builds the condition that the target takes its value `left` and the source value `right` for one key.
fn is_same_key(column: &IdentityColumn, left: &str, right: &str) -> String {
    let Some(collation) = &column.collation else { return format!("{left} = {right}") };
    let converted = convert(right, collation);
    // A character that the target's character set lacks becomes a question mark.
    let marks = |value: &str| {
        let text = format!("CAST(CONVERT({value} USING utf8mb4) AS BINARY)");
        format!("LENGTH({text}) - LENGTH(REPLACE({text}, '?', ''))")
    };
    format!("{left} = {converted} COLLATE {collation} AND {} = {}", marks(&converted), marks(right))
}

/// Builds the condition that the target value `left` is the copy of the source value `right`.
pub(super) fn is_copy(column: &IdentityColumn, left: &str, right: &str) -> String {
    let is_same = is_same_key(column, left, right);
    let Some(collation) = &column.collation else { return is_same };
    // The target's collation may equate values that are distinct keys of the source.
    format!("{is_same} AND CAST({left} AS BINARY) = CAST({} AS BINARY)", convert(right, collation))
}

fn convert(value: &str, collation: &str) -> String {
    format!("CONVERT({value} USING {})", collation.split('_').next().unwrap_or_default())
}

impl CopySql {
    /// The identity columns that are the source's primary key.
    fn primary(&self) -> &[IdentityColumn] {
        &self.mapping.identity[..self.source.primary.len().min(self.mapping.identity.len())]
    }

    fn insert_with(
        &self,
        conversion: &Conversion,
        more: &[(String, String)],
        rest: &str,
    ) -> String {
        let columns = self.mapping.columns.iter();
        let columns: Vec<_> = columns.map(|(from, to)| (to, conversion.select(from))).collect();
        let all =
            || columns.iter().map(|it| (it.0, &it.1)).chain(more.iter().map(|it| (&it.0, &it.1)));
        let from =
            if conversion.is_staged() { format!("{STAGE} AS s") } else { self.source_table() };
        format!(
            "INSERT INTO {} ({}) SELECT {} FROM {from} {rest}",
            self.target,
            list(all().map(|(name, _)| quoted(name))),
            list(all().map(|(_, value)| value.clone())),
        )
    }

    fn source_table(&self) -> String {
        format!("{} AS s FORCE INDEX (PRIMARY)", self.source.sql_name)
    }

    /// Copies the source rows that match one of `conditions`.
    pub(super) fn copy(&self, conversion: &Conversion, mut conditions: Vec<String>) -> RowCopy {
        let source = |condition| format!("FROM {} WHERE {condition}", self.source_table());
        let sources = conditions.iter().map(source).collect();
        if conversion.is_staged() {
            conditions = vec!["TRUE".to_owned()];
        }
        let inserts =
            conditions.iter().flat_map(|it| self.insert_keeping(conversion, it)).collect();
        RowCopy { sources, inserts, ..RowCopy::default() }
    }

    /// Inserts rows with the values of [`RowMapping::kept`] that their earlier copies had.
    fn insert_keeping(&self, conversion: &Conversion, condition: &str) -> Vec<String> {
        let Some(DroppedValues { table, identity, .. }) = &self.dropped else {
            return vec![self.insert(conversion, condition)];
        };
        let same = identity.iter().enumerate().map(|(at, key)| {
            is_same_key(key, &format!("`key {at}`"), &format!("s.{}", quoted(&key.source)))
        });
        let same = same.collect::<Vec<_>>().join(" AND ");
        let kept = self.mapping.kept.iter().enumerate();
        let value = |at: usize, name: &String| {
            let value = format!("`value {at}`");
            if conversion.numbered.contains(name) {
                ColumnCodec::Ordinal.copy(&value)
            } else {
                value
            }
        };
        let kept: Vec<_> = kept.map(|(at, name)| (name.clone(), value(at, name))).collect();
        vec![
            self.insert_with(
                conversion,
                &kept,
                &format!("JOIN {table} ON {same} WHERE {condition}"),
            ),
            self.insert(
                conversion,
                &format!("{condition} AND NOT EXISTS (SELECT 1 FROM {table} WHERE {same})"),
            ),
        ]
    }

    fn insert(&self, conversion: &Conversion, condition: &str) -> String {
        let rest = match conversion.expression_checks.as_slice() {
            [] => format!("WHERE {condition}"),
            checks => format!("WHERE {condition} RETURNING {}", checks.join(", ")),
        };
        self.insert_with(conversion, &self.mapping.constants, &rest)
    }

    fn copies_of(&self, keys: &[RowKey]) -> String {
        let is_set = |at: usize| {
            self.conversion.identity.get(at).is_some_and(|it| it.target.codec == ColumnCodec::Set)
        };
        if let [IdentityColumn { target, collation: None, .. }] = self.mapping.identity.as_slice()
            && !is_set(0)
        {
            return format!("{} IN ({})", quoted(target), list(keys.iter().flatten().cloned()));
        }
        let row = |key: &RowKey| {
            let parts =
                self.mapping.identity.iter().zip(key).enumerate().map(|(at, (column, value))| {
                    match is_set(at) && column.collation.is_none() {
                        true => set_equals(&quoted(&column.target), value),
                        false => is_copy(column, &quoted(&column.target), value),
                    }
                });
            format!("({})", parts.collect::<Vec<_>>().join(" AND "))
        };
        keys.iter().map(row).collect::<Vec<_>>().join(" OR ")
    }

    /// Returns the statements of a transaction that replaces the copies of these rows, of which only
    /// those that match `copied` belong in the target yet. `keys` must be sorted. All deletes come
    /// first, because a unique value may have gone from one of the rows to another.
    pub(super) fn refresh(&self, keys: &[RowKey], copied: &str) -> RowCopy {
        let mut statements = Vec::new();
        let mut bookkeeping = Vec::new();
        let mut replaced = Vec::new();
        for condition in keys.chunks(KEYS_MAX).map(|keys| self.copies_of(keys)) {
            if let Some(dropped) = &self.dropped {
                statements.push(dropped.before_delete(&condition));
                bookkeeping.push(dropped.after_insert(&condition));
            }
            replaced.push(format!("FROM {} AS s WHERE {condition}", self.target));
            statements.push(format!("DELETE FROM {} WHERE {condition}", self.target));
        }
        let mut rows: Vec<RowKey> =
            keys.iter().map(|key| key[..self.primary().len()].to_vec()).collect();
        rows.dedup();
        let condition =
            |rows: &[RowKey]| format!("{} AND {copied}", self.source.rows.key.any_of(rows.iter()));
        RowCopy {
            replaced,
            deletes: statements,
            bookkeeping,
            ..self.copy(&self.conversion, rows.chunks(KEYS_MAX).map(condition).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::table;

    fn copy(identity: &[(&str, Option<&str>)]) -> CopySql {
        let column = |(name, collation): &(&str, Option<&str>)| IdentityColumn {
            source: (*name).into(),
            target: (*name).into(),
            collation: collation.map(Into::into),
        };
        let mapping = RowMapping {
            columns: vec![("id".into(), "id".into()), ("note".into(), "text".into())],
            constants: vec![("n".into(), "0".into())],
            identity: identity.iter().map(column).collect(),
            ..RowMapping::default()
        };
        CopySql {
            source: table(&[&["id"]]),
            target: "new".into(),
            mapping,
            conversion: Conversion::default(),
            dropped: None,
        }
    }

    #[test]
    fn changed_rows_are_deleted_and_copied_again() {
        let keys = [vec!["1".to_owned()], vec!["2".to_owned()]];
        let sql = copy(&[("id", None)]).refresh(&keys, "id < 9");
        assert_eq!(
            [sql.deletes, sql.inserts].concat(),
            [
                "DELETE FROM new WHERE `id` IN (1, 2)",
                "INSERT INTO new (`id`, `text`, `n`) SELECT `id`, `note`, 0 FROM `d`.`t` AS s \
                 FORCE INDEX (PRIMARY) WHERE `id` IN (1, 2) AND id < 9"
            ]
        );
    }

    #[test]
    fn a_row_whose_new_primary_key_changed_is_copied_once() {
        let keys = [["1", "'a'"], ["1", "'b'"]].map(|key| key.map(str::to_owned).to_vec());
        let sql = copy(&[("id", None), ("note", Some("utf8mb4_bin"))]).refresh(&keys, "1");
        assert!(sql.deletes[0].contains("`note` = CONVERT('b' USING utf8mb4) COLLATE utf8mb4_bin"));
        assert!(sql.inserts[0].ends_with("WHERE `id` IN (1) AND 1"), "{sql:?}");
    }
}
