//! Whether a statement may read a server's own schemas.

use super::Template;
use crate::{
    bind::is_system_schema,
    lexer::{Lexer, contains_ignoring_case},
};

impl Template {
    /// Whether it has the name of such a schema, or `database` is one.
    pub fn names_system_schema(&self, sql: &[u8], database: Option<&str>) -> bool {
        *self.names_system_schema.get_or_init(|| {
            // Most statements need no second pass of the lexer.
            let has = |part: &[u8]| contains_ignoring_case(sql, part);
            let is_named = || {
                Lexer::tokenize(sql, self.mode).is_ok_and(|tokens| {
                    let mut names = (0..tokens.len()).filter_map(|at| tokens.identifier(at));
                    names.any(|name| is_system_schema(&name))
                })
            };
            database.is_some_and(is_system_schema)
                || ((has(b"_schema") || has(b"mysql")) && is_named())
        })
    }
}
