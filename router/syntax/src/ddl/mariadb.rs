//! Edits a definition that MySQL has printed, where MariaDB would give it another meaning.

use super::{ElementKind, ShownTable, shown::with_tokens, splice};
use shardline_lexer::{SqlMode, TokenKind, literal::unquote};

/// MariaDB skips comments for MySQL 5.7 and later.
const INVISIBLE: &str = "/*!80023 INVISIBLE */";
pub(super) const NOT_ENFORCED: &str = "/*!80016 NOT ENFORCED */";

impl ShownTable<'_> {
    /// Names what [`Self::for_mariadb`] loses of a table from MySQL.
    pub fn lost_on_mariadb(&self) -> Vec<&'static str> {
        let marks = [
            (NOT_ENFORCED, "its CHECK constraints that are not enforced"),
            (" /*!80003 SRID ", "the restriction of a column to one SRID"),
            (" /*!80000 INVISIBLE */", "the invisibility of an index"),
        ];
        marks.into_iter().filter(|(mark, _)| self.text.contains(mark)).map(|it| it.1).collect()
    }

    /// The text with `JSON` for the columns that MariaDB prints as checked `LONGTEXT`, unless MySQL's type
    /// could not have their default or their index.
    pub fn with_json_types(&self) -> String {
        const TEXT: &str = " longtext CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
        let (mut text, keys) = (self.text.to_owned(), self.keys());
        for column in self.columns() {
            let check = format!(" CHECK (json_valid(`{}`))", column.name.replace('`', "``"));
            let Some(line) = self.column_line(&column.name) else { continue };
            let is_indexed = keys.iter().flat_map(|it| &it.parts).any(|it| it.0 == column.name);
            let has_default = column.default_value().is_some_and(|it| &self.text[it] != "NULL");
            if let Some(unchecked) = line.strip_suffix(&check)
                && unchecked.contains(TEXT)
                && !is_indexed
                && !has_default
            {
                text = text.replacen(line, &unchecked.replacen(TEXT, " json", 1), 1);
            }
        }
        text
    }

    /// The text for a utf8mb4 session on MariaDB. It has no CHECK that is not enforced.
    pub fn for_mariadb(&self) -> String {
        let text = if self.text.contains(NOT_ENFORCED) {
            self.without(|it| {
                matches!(it.kind, ElementKind::Check { .. })
                    && self.line(it).ends_with(NOT_ENFORCED)
            })
        } else {
            self.text.to_owned()
        };
        let edits: Vec<_> = with_tokens(text.as_bytes(), |sql| {
            let tokens = sql.tokens();
            let is_comment = |at: &usize| !tokens.iter().any(|it| it.span.range().contains(at));
            let comments = text.match_indices(INVISIBLE).map(|(at, _)| at).filter(is_comment);
            let strings = (1..tokens.len()).filter(|at| tokens[*at].kind == TokenKind::String);
            let strings = strings.filter_map(|at| {
                let [introducer, string] = [at - 1, at].map(|it| tokens[it].span.range());
                let whole = introducer.start..string.end;
                Some((
                    whole,
                    without_introducer(text[introducer].strip_prefix('_')?, &text[string])?,
                ))
            });
            comments
                .map(|at| (at..at + INVISIBLE.len(), "INVISIBLE".to_owned()))
                .chain(strings)
                .collect()
        });
        String::from_utf8_lossy(&splice(text.as_bytes(), edits)).into_owned()
    }
}

/// MariaDB stores a string after an introducer with escapes that it does not read back.
fn without_introducer(charset: &str, string: &str) -> Option<String> {
    let value = unquote(string.as_bytes(), SqlMode::default());
    if value.iter().all(|byte| (b' '..=b'~').contains(byte) && !b"'\\".contains(byte)) {
        None
    } else if charset.starts_with("utf8") || (value.is_ascii() && charset == "latin1") {
        Some(string.to_owned())
    } else {
        let digits = Vec::from_iter(value.iter().map(|byte| format!("{byte:02x}"))).concat();
        Some(format!("CONVERT(x'{digits}' USING {charset})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_introducers_keep_their_meaning() {
        let mysql = "CREATE TABLE t (a text DEFAULT (_utf8mb4'é') /*!80023 INVISIBLE */, \
            b int COMMENT '/*!80023 INVISIBLE */', CHECK (a <> _latin1'é'), CHECK (b) /*!80016 NOT ENFORCED */)";
        assert_eq!(ShownTable::parse(mysql).lost_on_mariadb().len(), 1);
        assert_eq!(
            ShownTable::parse(mysql).for_mariadb(),
            "CREATE TABLE t (\n  a text DEFAULT ('é') INVISIBLE,\n  b int COMMENT '/*!80023 INVISIBLE */',\n  \
             CHECK (a <> CONVERT(x'c3a9' USING latin1))\n)"
        );
    }
}
