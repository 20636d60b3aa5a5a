//! Finds what a statement in the binlog changes. No I/O.

use shardline_binlog::{control::Query, undo::definition::CLIENT_ONLY_TRIGGER_PREFIX};
use shardline_replicate::logged::LoggedStatement;
use shardline_syntax::ddl::{AlterSpec, AlterTable, DropKind, Name, Subject};

/// What a statement does to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It changes the definition, or renames or drops the table.
    Definition,
    /// It removes all rows.
    Truncation,
    /// It may write rows, which are not logged.
    Rows,
}

/// Returns the effect of a logged statement on one table, if any. Names match in any letter case.
pub(crate) fn effect_on(query: &Query, database: &str, table: &str) -> Option<Effect> {
    let (database, table) = (database.to_lowercase(), table.to_lowercase());
    let Some(LoggedStatement { subject, mentioned }) = LoggedStatement::read(query) else {
        let text = String::from_utf8_lossy(&query.sql).to_lowercase();
        return text.contains(&table).then_some(Effect::Definition);
    };
    if subject == Subject::Rows {
        return mentioned.contains(&(database, table)).then_some(Effect::Rows);
    }
    if let Subject::Database { dropped, .. } = subject {
        return (dropped?.to_lowercase() == database).then_some(Effect::Definition);
    }

    // A trigger that a proxy has created skips moved rows, and a verification compares the triggers.
    if matches!(subject, Subject::Objects { .. })
        && String::from_utf8_lossy(&query.sql).contains(CLIENT_ONLY_TRIGGER_PREFIX)
    {
        return None;
    }

    let is_table = |name: &Name| {
        name.database.as_deref().unwrap_or(&query.database).to_lowercase() == database
            && name.table.to_lowercase() == table
    };
    let effect = if matches!(subject, Subject::Truncate(_)) {
        Effect::Truncation
    } else {
        Effect::Definition
    };
    (subject.tables().into_iter().any(is_table) && !only_moves_foreign_keys(query))
        .then_some(effect)
}

/// Whether a statement only drops or adds foreign keys, as the cutover of their parent does. That changes
/// no row, and a verification compares the keys.
fn only_moves_foreign_keys(query: &Query) -> bool {
    let is_harmless = |spec: &AlterSpec| {
        matches!(spec, AlterSpec::Drop { kind: DropKind::ForeignKey, .. })
            || matches!(spec, AlterSpec::Add(element) if element.is_foreign_key())
            || matches!(spec, AlterSpec::RenameIndex(old, new) if old == new)
    };
    let alter = AlterTable::parse(&query.sql, Default::default());
    alter.is_some_and(|it| !it.ignores && !it.specs.is_empty() && it.specs.iter().all(is_harmless))
}
