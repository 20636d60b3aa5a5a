//! Lets a recovery go on without a view or stored program that a server cannot create from its own
//! text. The binlog is in row format, so no later row depends on it. No I/O.

use shardline_model::{er, sql::quote_qualified};
use shardline_router::lexer::{Lexer, SqlMode, Tokens};
use std::collections::BTreeMap;

const KINDS: [&str; 6] = ["FUNCTION", "PROCEDURE", "PACKAGE", "TRIGGER", "EVENT", "VIEW"];
/// The words that may precede a kind, unless they are part of a definer.
const MODIFIERS: &str = "OR REPLACE AGGREGATE ALGORITHM UNDEFINED MERGE TEMPTABLE DEFINER CURRENT_USER \
     SQL SECURITY INVOKER";
/// A statement has its object's name within this many tokens.
const HEAD_TOKENS: usize = 26;

/// A view or a stored program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// Its keyword, such as `TRIGGER`.
    pub kind: String,
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
}

impl ObjectName {
    /// What to tell the operator if it is omitted because of a server's `error`.
    pub fn warning(&self, error: &str) -> String {
        format!(
            "{} {} was not recovered; before you admit clients, drop it and create it again. \
             The server rejects its stored text: {error}",
            self.kind,
            quote_qualified(&self.database, &self.name)
        )
    }
}

/// The object that a statement creates, alters or drops.
struct Target {
    is_drop: bool,
    object: ObjectName,
    /// The name as it is written; for a `DROP`, all names.
    names: Vec<u8>,
}

/// Follows the statements of one shard's recovery.
#[derive(Default)]
pub(super) struct OmittedObjects {
    /// Why each object is missing.
    pub(super) reasons: BTreeMap<ObjectName, String>,
    /// The last `USE` statement.
    database: Vec<u8>,
    /// On MySQL, the statement that has set the current GTID.
    set_gtid: Option<Vec<u8>>,
}

impl OmittedObjects {
    /// Notes a statement that has succeeded.
    pub(super) fn observe(&mut self, sql: &[u8]) {
        let starts_with =
            |head: &[u8]| sql.get(..head.len()).is_some_and(|it| it.eq_ignore_ascii_case(head));
        if starts_with(b"USE ") {
            self.database = sql.to_vec();
        } else if starts_with(b"SET @@SESSION.GTID_NEXT") {
            self.set_gtid = Some(sql.to_vec());
        } else if !self.reasons.is_empty()
            && let Some(target) = self.target(sql)
        {
            self.reasons.remove(&target.object);
        }
    }

    /// Returns what to run in place of a statement that has failed, if the recovery can go on. That
    /// takes the statement's GTID, and drops any earlier version of its object.
    pub(super) fn omit(&mut self, sql: &[u8], code: u16, message: &str) -> Option<Vec<Vec<u8>>> {
        let Target { is_drop, object, names } = self.target(sql)?;
        let drop = [format!("DROP {} IF EXISTS ", object.kind).into_bytes(), names].concat();
        // Dumps of earlier releases lack packages, and may have a trigger that names a dropped column.
        let is_unloadable = [er::PARSE_ERROR, er::DUPLICATED_VALUE_IN_TYPE, er::SP_DOES_NOT_EXIST]
            .contains(&code)
            || (code == er::BAD_FIELD_ERROR && object.kind == "TRIGGER");
        if !is_unloadable && !self.reasons.contains_key(&object) {
            return None;
        }
        if is_drop {
            self.reasons.remove(&object);
        } else {
            self.reasons.entry(object).or_insert_with(|| message.to_owned());
        }
        let steps = [Some(b"ROLLBACK".to_vec()), self.set_gtid.clone(), Some(drop)];
        Some(steps.into_iter().flatten().collect())
    }

    fn target(&self, sql: &[u8]) -> Option<Target> {
        let tokens = head(sql);
        let is_drop = tokens.is_keyword(0, "DROP");
        if !is_drop && !tokens.is_keyword(0, "CREATE") && !tokens.is_keyword(0, "ALTER") {
            return None;
        }
        let is_modifier = |at: &usize| {
            !tokens.text(*at).iter().all(u8::is_ascii_alphabetic)
                || MODIFIERS.split(' ').any(|word| tokens.is_keyword(*at, word))
        };
        let mut at = (1..tokens.len()).find(|at| !is_modifier(at))?;
        let mut kind = (*KINDS.iter().find(|kind| tokens.is_keyword(at, kind))?).to_owned();
        if kind == "PACKAGE" && tokens.is_keyword(at + 1, "BODY") {
            (kind, at) = (kind + " BODY", at + 1);
        }
        let is_condition = |at: &usize| tokens.is_any_keyword(*at, &["IF", "NOT", "EXISTS"]);
        let first = (at + 1..tokens.len()).find(|at| !is_condition(at))?;
        let last = if tokens.text(first + 1) == b"." { first + 2 } else { first };

        let name = |tokens: &Tokens<'_>, at: usize| {
            let lossy = || String::from_utf8_lossy(tokens.text(at)).into_owned();
            tokens.identifier(at).map_or_else(lossy, Into::into)
        };
        let database =
            if last > first { name(&tokens, first) } else { name(&head(&self.database), 1) };
        let object = ObjectName { kind, database, name: name(&tokens, last) };
        let end = if is_drop { sql.len() } else { tokens.get(last)?.span.end as usize };
        Some(Target {
            is_drop,
            object,
            names: sql[tokens[first].span.start as usize..end].to_vec(),
        })
    }
}

/// The first tokens of a statement whose rest may be malformed.
fn head(sql: &[u8]) -> Tokens<'_> {
    Lexer::leading_tokens(sql, SqlMode { ansi_quotes: true, ..SqlMode::default() }, HEAD_TOKENS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_step(objects: &mut OmittedObjects, sql: &str, code: u16) -> Option<String> {
        String::from_utf8(objects.omit(sql.as_bytes(), code, "why")?.pop()?).ok()
    }

    #[test]
    fn an_object_is_reported_until_it_is_dropped_or_created() {
        let mut objects = OmittedObjects::default();
        objects.observe(b"use `d`");
        for (sql, drop) in [
            (
                "CREATE OR REPLACE DEFINER=`a`@`%` FUNCTION `f`() RETURN 'a",
                "FUNCTION IF EXISTS `f`",
            ),
            (
                "/*!50003 CREATE*/ /*!50003 TRIGGER IF NOT EXISTS e.g BEFORE",
                "TRIGGER IF EXISTS e.g",
            ),
            ("CREATE DEFINER=\"a\"@\"%\" PACKAGE BODY \"k\" AS", "PACKAGE BODY IF EXISTS \"k\""),
        ] {
            assert_eq!(last_step(&mut objects, sql, er::PARSE_ERROR), Some(format!("DROP {drop}")));
        }
        assert_eq!(objects.reasons.len(), 3);
        assert!(last_step(&mut objects, "DROP TRIGGER e.g", 1360).is_some());
        objects.observe(b"CREATE FUNCTION d.f() RETURNS INT RETURN 1");
        let left = Vec::from_iter(objects.reasons.iter().map(|it| it.0.warning(it.1)));
        assert!(left.len() == 1 && left[0].starts_with("PACKAGE BODY `d`.`k` was not"), "{left:?}");
    }

    #[test]
    fn other_failures_end_the_recovery() {
        let mut objects = OmittedObjects::default();
        for (sql, code) in [
            ("CREATE TABLE event (view INT", er::PARSE_ERROR),
            ("ALTER TABLE t ADD view INT", er::PARSE_ERROR),
            ("CREATE INDEX event ON t (", er::PARSE_ERROR),
            ("CREATE TRIGGER g BEFORE INSERT ON lost FOR EACH ROW DO 1", 1146),
        ] {
            assert_eq!(last_step(&mut objects, sql, code), None, "{sql}");
        }
    }
}
