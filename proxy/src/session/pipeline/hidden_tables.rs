//! A foreign key always connects base tables, but the proxy's checks and cascades name their tables in
//! SQL. So they cannot reach one that a temporary table hides.

use crate::execute::Executor;
use shardline_error::SqlError;
use shardline_model::{catalog::Table, details::ReferentialAction};
use shardline_router::{
    lexer::Lexer,
    plan::{TableName, WriteEffects},
    template::Template,
};
use std::collections::BTreeSet;

/// Refuses a write whose foreign keys lead to a hidden table.
pub(super) fn check(
    exec: &Executor,
    (template, sql): (&Template, &[u8]),
    effects: Option<&WriteEffects>,
) -> Result<(), SqlError> {
    let catalog = exec.catalog();
    if !exec.temporary().hide_any(&catalog) {
        return Ok(());
    }
    let is_hidden = |it: &Table| {
        exec.is_temporary(&TableName { database: it.database.clone(), table: it.name.clone() })
    };
    let is_plain_insert = Lexer::tokenize(sql, exec.mode()).is_ok_and(|tokens| {
        tokens.is_keyword(0, "INSERT")
            && !(0..tokens.len()).any(|at| tokens.is_keyword(at, "DUPLICATE"))
    });

    let indirect = effects.into_iter().flat_map(|it| it.related.iter().chain(&it.colocated));
    let only_inserts = is_plain_insert && indirect.clone().next().is_none();
    let written =
        template.written_tables().iter().filter_map(|it| catalog.table(&it.database, &it.table));
    let mut open = Vec::from_iter(written.chain(indirect).filter(|it| !is_hidden(it)));
    let mut seen = BTreeSet::new();
    while let Some(table) = open.pop() {
        let parents = table.foreign_keys().iter().filter_map(|key| catalog.parent_of(key));
        let children = if only_inserts { Vec::new() } else { catalog.children_of(table) };
        if let Some(hidden) = parents.chain(children.iter().map(|it| it.0)).find(|it| is_hidden(it))
        {
            return Err(SqlError::not_supported(
                format!(
                    "a temporary table hides '{}', which a foreign key connects with '{}'",
                    hidden.name, table.name
                ),
                "give the temporary table another name",
            ));
        }
        let changed = children
            .into_iter()
            .filter(|(_, key)| [key.on_delete, key.on_update] != [ReferentialAction::Restrict; 2]);
        open.extend(changed.map(|it| it.0).filter(|it| seen.insert(it.id)));
    }
    Ok(())
}
