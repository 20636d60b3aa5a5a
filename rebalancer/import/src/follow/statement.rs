//! Decides what a statement in the origin's binlog means for the target. No I/O.

use crate::{
    dialect,
    job::{Name, ObjectKind},
    objects::KINDS,
};
use shardline_binlog::control::Query;
use shardline_router::lexer::{TokenKind, Tokens};

/// In an `ALTER TABLE` that adds or changes a column, these make the result depend on the time, the
/// session or the order of rows.
const UNSTEADY: &str = "CURRENT_TIMESTAMP NOW SYSDATE CURDATE CURRENT_DATE CURTIME CURRENT_TIME \
    LOCALTIME LOCALTIMESTAMP UTC_TIMESTAMP UNIX_TIMESTAMP TIMESTAMP UUID UUID_SHORT SYS_GUID RAND \
    NEXTVAL AUTO_INCREMENT SERIAL";

/// What to do about a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It does not concern the imported databases.
    Nothing,
    /// Run it; it changes these tables.
    Replay(Vec<Name>),
    /// Copy these tables again, or drop them.
    Copy(Vec<Name>),
    /// Replace these objects.
    Objects(ObjectKind, Vec<Name>),
    /// It creates, changes or drops this database.
    Database(String),
    /// It may have changed any row.
    Unknown,
}

struct Statement<'a> {
    tokens: Tokens<'a>,
    database: &'a str,
}

impl Statement<'_> {
    fn is(&self, at: usize, words: &str) -> bool {
        words.split_whitespace().any(|word| self.tokens.is_keyword(at, word))
    }

    fn find(&self, from: usize, words: &str) -> Option<usize> {
        (from..self.tokens.len()).find(|at| self.is(*at, words))
    }

    /// Reads a name after an optional `IF [NOT] EXISTS`, and returns it with the next position.
    fn name(&self, from: usize) -> Option<(Name, usize)> {
        let at = (from..).find(|at| !self.is(*at, "IF NOT EXISTS"))?;
        let first = self.tokens.identifier(at)?.into_owned();
        Some(match self.tokens.kind(at + 1) {
            Some(TokenKind::Dot) => (Name(first, self.tokens.identifier(at + 2)?.into()), at + 3),
            _ => (Name(self.database.to_owned(), first), at + 1),
        })
    }

    /// Reads the name at `from`, and those after each comma or `TO`.
    fn names(&self, from: usize) -> Vec<Name> {
        let starts = (from..self.tokens.len()).filter(|at| {
            *at == from
                || self.is(at - 1, "TO")
                || self.tokens.kind(at - 1) == Some(TokenKind::Comma)
        });
        starts.filter_map(|at| Some(self.name(at)?.0)).collect()
    }

    /// Whether it mentions one of the databases, or has one as its default.
    fn may_use(&self, databases: &[String]) -> bool {
        let names = (0..self.tokens.len()).filter_map(|at| self.tokens.identifier(at));
        names.chain([self.database.into()]).any(|name| databases.iter().any(|it| *it == name))
    }

    fn alter_table(&self, from: usize) -> Option<Effect> {
        let (table, rest) = self.name(from)?;
        let mut tables = vec![table];
        for at in rest..self.tokens.len() {
            if self.is(at, "RENAME") && !self.is(at + 1, "COLUMN INDEX KEY") {
                tables.push(self.name(at + 1 + usize::from(self.is(at + 1, "TO AS")))?.0);
            } else if self.is(at, "TABLE") {
                // A partition is exchanged with another table, or converted.
                return Some(Effect::Copy([tables, vec![self.name(at + 1)?.0]].concat()));
            }
        }
        let is_counter = |at: usize| {
            matches!(self.tokens.kind(at + 1), Some(TokenKind::Equal | TokenKind::Integer))
        };
        let is_unsteady =
            (rest..self.tokens.len()).any(|at| self.is(at, UNSTEADY) && !is_counter(at));
        let is_inexact = (is_unsteady && self.find(rest, "ADD MODIFY CHANGE").is_some())
            || self.find(rest, "TABLESPACE").is_some()
            || self.find(1, "IGNORE").is_some_and(|at| at < from);
        Some(if is_inexact { Effect::Copy(tables) } else { Effect::Replay(tables) })
    }

    /// `None` if it is not understood.
    fn effect(&self) -> Option<Effect> {
        // MariaDB logs `SET STATEMENT .. FOR` with its statement.
        let verb = if self.is(0, "SET") { self.find(0, "FOR").map_or(0, |at| at + 1) } else { 0 };
        if self.is(verb, "TRUNCATE") {
            let name = self.name(verb + 1 + usize::from(self.is(verb + 1, "TABLE")))?.0;
            return Some(Effect::Replay(vec![name]));
        }
        if self.is(verb, "GRANT REVOKE SET FLUSH ANALYZE OPTIMIZE REPAIR XA") {
            return Some(Effect::Nothing);
        }
        let kinds = "TABLE TABLES INDEX DATABASE SCHEMA SEQUENCE FUNCTION PROCEDURE VIEW TRIGGER \
                     EVENT TEMPORARY USER ROLE";
        let kind =
            self.find(verb + 1, kinds).filter(|_| self.is(verb, "CREATE ALTER DROP RENAME"))?;
        let object = KINDS.into_iter().find(|it| self.is(kind, it.word()));
        Some(match object {
            // An event's status does not matter on the target, and the import changes it itself.
            Some(ObjectKind::Event) if self.is(verb, "ALTER") && self.is_only_status(kind + 1) => {
                Effect::Nothing
            }
            Some(object) if self.is(verb, "DROP") => Effect::Objects(object, self.names(kind + 1)),
            Some(object) => Effect::Objects(object, vec![self.name(kind + 1)?.0]),
            None if self.is(kind, "TEMPORARY USER ROLE") => Effect::Nothing,
            None if self.is(kind, "DATABASE SCHEMA") => Effect::Database(self.database.to_owned()),
            None if self.is(kind, "INDEX") => {
                Effect::Replay(vec![self.name(self.find(kind, "ON")? + 1)?.0])
            }
            None if self.is(verb, "ALTER") => self.alter_table(kind + 1)?,
            None if self.is(verb, "RENAME") => Effect::Replay(self.names(kind + 1)),
            None if self.is(verb, "DROP") => Effect::Copy(self.names(kind + 1)),
            // The origin's definition has its defaults, such as the collation, spelled out.
            None => Effect::Copy(vec![self.name(kind + 1)?.0]),
        })
    }

    fn is_only_status(&self, name: usize) -> bool {
        self.name(name)
            .is_some_and(|(_, at)| self.is(at, "ENABLE DISABLE") && at + 1 == self.tokens.len())
    }
}

/// Classifies a statement for an import of `databases`.
pub(super) fn effect(query: &Query, databases: &[String]) -> Effect {
    let Some(tokens) = dialect::tokens(&query.sql, &dialect::lexical_modes(query.sql_mode)) else {
        return Effect::Unknown;
    };
    let statement = Statement { tokens, database: &query.database };
    if !statement.may_use(databases) {
        return Effect::Nothing;
    }
    let ours = |names: &[Name]| {
        Vec::from_iter(names.iter().filter(|it| databases.contains(&it.0)).cloned())
    };
    match statement.effect().unwrap_or(Effect::Unknown) {
        Effect::Replay(names) | Effect::Copy(names) | Effect::Objects(_, names)
            if ours(&names).is_empty() =>
        {
            Effect::Nothing
        }
        Effect::Replay(names) if ours(&names) == names => Effect::Replay(names),
        Effect::Replay(names) | Effect::Copy(names) => Effect::Copy(ours(&names)),
        Effect::Objects(kind, names) => Effect::Objects(kind, ours(&names)),
        Effect::Database(name) if !databases.contains(&name) => Effect::Nothing,
        effect => effect,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_and_their_effects() {
        let names = |names: &str| names.split(' ').map(|it| Name("d".into(), it.into())).collect();
        for (sql, expected) in [
            ("/* x */ alter table t add c int, add key (c)", Effect::Replay(names("t"))),
            ("ALTER TABLE t AUTO_INCREMENT = 7, ADD c INT", Effect::Replay(names("t"))),
            ("ALTER TABLE t ADD c DATETIME DEFAULT NOW()", Effect::Copy(names("t"))),
            ("ALTER TABLE t RENAME COLUMN a TO b, RENAME TO u", Effect::Replay(names("t u"))),
            ("ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u", Effect::Copy(names("t u"))),
            ("CREATE UNIQUE INDEX i ON d.`t` (a)", Effect::Replay(names("t"))),
            ("RENAME TABLE t TO u, v TO t", Effect::Replay(names("t u v t"))),
            ("RENAME TABLE t TO other.t", Effect::Copy(names("t"))),
            (
                "DROP TABLE IF EXISTS `t`,`o`.`u` /* generated by server */",
                Effect::Copy(names("t")),
            ),
            ("TRUNCATE t", Effect::Replay(names("t"))),
            ("CREATE TABLE o.t LIKE t", Effect::Nothing),
            ("DROP TEMPORARY TABLE t", Effect::Nothing),
            ("GRANT SELECT ON d.* TO x", Effect::Nothing),
            ("ALTER DEFINER=`a`@`%` EVENT `d`.`e` DISABLE", Effect::Nothing),
            (
                "CREATE DEFINER=`a`@`%` TRIGGER g BEFORE INSERT ON t FOR EACH ROW DO 1",
                Effect::Objects(ObjectKind::Trigger, names("g")),
            ),
            ("UPDATE t SET a = 1", Effect::Unknown),
        ] {
            let query = Query {
                thread_id: 1,
                error: 0,
                database: "d".into(),
                sql_mode: 0,
                sql: sql.into(),
            };
            assert_eq!(effect(&query, &["d".to_owned()]), expected, "{sql}");
        }
    }
}
