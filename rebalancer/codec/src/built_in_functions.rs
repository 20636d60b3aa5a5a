//! Asks a server what an unqualified call means. Its built-in functions hide stored ones of the same name,
//! and differ by version, so a definition can call another function on another server.

use crate::query::Query;
use std::collections::BTreeSet;

/// What a server takes a called name for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// A stored function.
    Stored,
    /// A built-in or loadable function.
    Native,
    /// A keyword, which may be a function with its own syntax.
    Keyword,
}

impl Resolution {
    /// The query that resolves a call without arguments. The default database must have no functions.
    pub fn query(call: &str) -> String {
        format!("SELECT IF(0, {call}, 0)")
    }

    /// Interprets the error of that query; `None` if it has another cause.
    pub fn of_error(number: u16) -> Option<Self> {
        match number {
            1044 | 1046 | 1305 | 1370 | 1630 => Some(Self::Stored),
            1123 | 1210 | 1235 | 1582 | 3566 | 4078 => Some(Self::Native),
            1064 => Some(Self::Keyword),
            _ => None,
        }
    }
}

/// Resolves an unquoted name. It changes the session's default database.
///
/// # Errors
/// A query fails. `number` returns the server's number of such an error.
pub async fn resolve<Q: Query>(
    server: &mut Q,
    name: &str,
    number: fn(&Q::Error) -> Option<u16>,
) -> Result<Resolution, Q::Error> {
    let is_word = name.starts_with(|it: char| it.is_ascii_alphabetic())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    if !is_word {
        return Ok(Resolution::Stored);
    }
    server.query(b"USE information_schema").await?;
    match server.query(Resolution::query(&format!("{name}()")).as_bytes()).await {
        Ok(_) => Ok(Resolution::Native),
        Err(error) => number(&error).and_then(Resolution::of_error).ok_or(error),
    }
}

/// Returns those names of stored functions that the server hides, in lowercase. See [`resolve`].
///
/// # Errors
/// A query fails.
pub async fn hidden<Q: Query>(
    server: &mut Q,
    names: &BTreeSet<String>,
    number: fn(&Q::Error) -> Option<u16>,
) -> Result<BTreeSet<String>, Q::Error> {
    let mut hidden = BTreeSet::new();
    for name in names {
        if resolve(server, name, number).await? != Resolution::Stored {
            hidden.insert(name.to_lowercase());
        }
    }
    Ok(hidden)
}
