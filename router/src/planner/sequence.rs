//! MariaDB sequence calls. A session's last value is kept in a user variable, which is restored on
//! whichever backend connection the session uses.

use crate::{
    bind::find_table,
    lexer::TokenKind,
    parse::Pieces,
    plan::Refusal,
    planner::{functions, session_call::SessionCall},
    table_refs,
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::TableId,
};
use std::{ops::Range, sync::Arc};

/// One call to a sequence function.
pub(crate) struct SequenceCall {
    pub(crate) pieces: Range<usize>,
    pub(crate) name: Range<usize>,
    verb: Verb,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Next,
    Last,
    Set,
}

/// The user variable that has a session's last value of a sequence.
pub fn last_value_variable(sequence: TableId) -> String {
    format!("@`_shardline_last_{sequence}`")
}

/// All sequence calls in a statement.
pub(crate) fn calls(pieces: &Pieces<'_>) -> impl Iterator<Item = SequenceCall> {
    let end = if functions::has_special_words(pieces) { pieces.len() } else { 0 };
    (0..end).filter_map(|index| SequenceCall::at(pieces, index))
}

/// Whether a statement changes a sequence.
pub(crate) fn is_changed(pieces: &Pieces<'_>) -> bool {
    calls(pieces).any(|call| call.changes())
}

/// Refuses a sequence that the catalog lacks. A server may have it, and no privilege would protect it.
pub(crate) fn check_known(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Result<(), Refusal> {
    for call in calls(pieces) {
        let before = call.pieces.start.saturating_sub(1);
        let is_other_name = pieces.is(before, TokenKind::Dot)
            || pieces.is_any_word(before, &["INTO", "INSERT", "REPLACE", "IGNORE", "WITH"]);
        if let Some((database, name)) = table_refs::named(pieces, &call.name, database)
            && !is_other_name
            && find_table(catalog, &database, &name).is_none()
        {
            return Err(Refusal::unknown_table(&database, &name));
        }
    }
    Ok(())
}

impl SequenceCall {
    /// Parses the call that starts at token `start`.
    pub(crate) fn at(pieces: &Pieces<'_>, start: usize) -> Option<Self> {
        let semi_join =
            |words: &[(&str, Verb)]| Some(words.iter().find(|one| pieces.is_word(start, one.0))?.1);
        if pieces.are_words(start + 1, &["VALUE", "FOR"]) {
            let verb = semi_join(&[("NEXT", Verb::Next), ("PREVIOUS", Verb::Last)])?;
            let name = table_refs::name_at(pieces, start + 3)?;
            return Some(Self { pieces: start..name.end.min(pieces.len()), name, verb });
        }
        let verb =
            semi_join(&[("NEXTVAL", Verb::Next), ("LASTVAL", Verb::Last), ("SETVAL", Verb::Set)])?;
        // MySQL has no sequences; there these names are stored functions.
        if !pieces.is(start + 1, TokenKind::LeftParen) || !pieces.mode.is_mariadb() {
            return None;
        }
        let end = pieces.after_parenthesis(start + 1).min(pieces.len());
        Some(Self { pieces: start..end, name: table_refs::name_at(pieces, start + 2)?, verb })
    }

    pub(crate) fn is_next(&self) -> bool {
        self.verb == Verb::Next
    }

    pub(crate) fn changes(&self) -> bool {
        self.verb != Verb::Last
    }

    pub(crate) fn sequence(
        &self,
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<Arc<Table>> {
        let (database, name) = table_refs::named(pieces, &self.name, database)?;
        find_table(catalog, &database, &name)
    }

    /// The call's replacement; `None` for SETVAL or an unknown sequence.
    pub(crate) fn written(
        self,
        pieces: &Pieces<'_>,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<SessionCall> {
        let variable = last_value_variable(self.sequence(pieces, catalog, database)?.id);
        let name: Vec<u8> = self.name.flat_map(|at| pieces.text(at)).copied().collect();
        let text = match self.verb {
            Verb::Next => format!("({variable} := NEXTVAL({}))", String::from_utf8_lossy(&name)),
            Verb::Last => format!("CAST({variable} AS SIGNED)"),
            Verb::Set => return None,
        };
        Some(SessionCall::written(self.pieces, text))
    }
}
