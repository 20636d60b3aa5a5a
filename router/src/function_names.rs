//! Calls of unqualified names that a stored function has. A server prefers its built-in function of such a
//! name, and only it knows which those are.

use crate::{
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    plan::Refusal,
    planner::shape,
    splice::{Edit, Splicer},
    template::alias,
};
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified},
};
use std::{collections::BTreeSet, ops::Range};

/// Words after which a name with a parenthesis is a table or an index. All are reserved, so no
/// column or alias can pass for one.
const BEFORE_OTHER_NAMES: &[&str] = &[
    "INSERT",
    "REPLACE",
    "IGNORE",
    "DELAYED",
    "LOW_PRIORITY",
    "INTO",
    "TABLE",
    "KEY",
    "INDEX",
    "REFERENCES",
];

/// A function's name as a call writes it. Quotes or a space can turn a keyword into a stored function's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallName {
    /// The name, without quotes.
    pub name: String,
    is_quoted: bool,
    has_space: bool,
}

impl CallName {
    /// Reads the name at `at`, if an unqualified call begins there.
    fn at(pieces: &Pieces<'_>, at: usize) -> Option<Self> {
        let open = pieces.get(at + 1).filter(|it| it.kind == TokenKind::LeftParen)?;
        let name = pieces.identifier(at).filter(|_| !pieces.is(at.wrapping_sub(1), TokenKind::Dot));
        Some(Self {
            name: name?.into_owned(),
            is_quoted: !pieces.is(at, TokenKind::Word),
            has_space: open.gap && !pieces.mode.ignore_space,
        })
    }

    /// Returns a call without arguments, for the default SQL mode.
    pub fn empty_call(&self) -> String {
        let name = if self.is_quoted { quote_identifier(&self.name) } else { self.name.clone() };
        format!("{name}{}()", if self.has_space { " " } else { "" })
    }
}

/// The names that are followed by an argument list.
pub(crate) fn called_names<'p>(pieces: &'p Pieces<'_>) -> impl Iterator<Item = Range<usize>> + 'p {
    let opens = (1..pieces.len()).filter(|at| pieces.is(*at, TokenKind::LeftParen));
    let names = opens.map(|end| match end >= 3 && pieces.is(end - 2, TokenKind::Dot) {
        true => end - 3..end,
        false => end - 1..end,
    });
    names.filter(|name| name.start == 0 || !pieces.is_any_word(name.start - 1, BEFORE_OTHER_NAMES))
}

/// Finds all that may be calls of functions, each with the database that qualifies it.
pub fn calls(sql: &[u8], mode: SqlMode) -> BTreeSet<(Option<String>, CallName)> {
    let Ok(pieces) = Pieces::of(sql, mode) else { return BTreeSet::new() };
    let call = |name: Range<usize>| match name.len() {
        1 => Some((None, CallName::at(&pieces, name.start)?)),
        _ => {
            let [database, name] = [name.start, name.end - 1].map(|at| pieces.identifier(at));
            let call = CallName { name: name?.into(), is_quoted: true, has_space: false };
            Some((Some(database?.into()), call))
        }
    };
    called_names(&pieces).filter_map(call).collect()
}

/// Finds the unqualified calls whose names are those of stored functions in `database`.
pub fn candidates(
    sql: &[u8],
    mode: SqlMode,
    database: &str,
    catalog: &Catalog,
) -> BTreeSet<CallName> {
    let Ok(pieces) = Pieces::of(sql, mode) else { return BTreeSet::new() };
    let calls = (0..pieces.len()).filter_map(|at| CallName::at(&pieces, at));
    calls.filter(|it| catalog.function(database, &it.name).is_some()).collect()
}

/// Qualifies the `stored` calls in what follows a view's name, since its SELECT is also inlined in other
/// databases. The columns keep their names.
///
/// # Errors
/// The text cannot be tokenized.
pub fn qualify_in_view(
    body: &str,
    mode: SqlMode,
    database: &str,
    stored: &BTreeSet<CallName>,
) -> Result<String, Refusal> {
    const HEAD: [&str; 3] = ["CREATE", "VIEW", "v"];
    let create = format!("{} {body}", HEAD.join(" "));
    let pieces = Pieces::of(create.as_bytes(), mode)?;
    let edit = |at: usize| {
        let call = CallName::at(&pieces, at).filter(|it| stored.contains(it))?;
        Some(Edit { pieces: at..at + 1, text: quote_qualified(database, &call.name).into_bytes() })
    };
    let mut edits = Vec::from_iter((HEAD.len()..pieces.len()).filter_map(edit));

    let mut renamed = shape::unnamed(&pieces);
    renamed.retain(|item| edits.iter().any(|edit| item.contains(&edit.pieces.start)));
    edits.extend(renamed.iter().map(|item| alias(&pieces, item)));
    let splicer = Splicer { pieces: &pieces, edits: edits.into(), params: None };
    Ok(String::from_utf8_lossy(&splicer.text(HEAD.len()..pieces.len())).into_owned())
}
