//! Edits a definition that MySQL or MariaDB has printed, where the other would give it another meaning.

use super::{AttributeKind, ElementKind, ShownTable, shown::with_tokens, splice};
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

    /// Names what MySQL does not keep of a table from MariaDB.
    pub fn lost_on_mysql(&self) -> Vec<&'static str> {
        let marks = [
            (
                " CHECK (json_valid(`",
                "the JSON type of a column, which JSON functions then take for a string",
            ),
            (" COMPRESSED*/", "the compression of a column"),
        ];
        let lines = Vec::from_iter(self.columns().filter_map(|it| self.column_line(&it.name)));
        marks
            .into_iter()
            .filter(|(mark, _)| lines.iter().any(|it| it.contains(mark)))
            .map(|it| it.1)
            .collect()
    }

    /// The text with `JSON` for the columns that MariaDB prints as checked `LONGTEXT`, unless MySQL's type
    /// could not have their character set, their default or their index.
    pub fn with_json_types(&self) -> String {
        let (mut text, keys) = (self.text.to_owned(), self.keys());
        for column in self.columns().filter(|it| it.type_name == "longtext") {
            let name = format!("`{}`", column.name.replace('`', "``"));
            let Some(line) = self.column_line(&column.name) else { continue };
            let Some(unchecked) = line.strip_suffix(&format!(" CHECK (json_valid({name}))")) else {
                continue;
            };

            let mut typed =
                unchecked.replacen(&format!("{name} longtext"), &format!("{name} json"), 1);
            let mut charset = self.option("CHARSET").map(|it| &it.value);
            for attribute in &column.attributes {
                match &attribute.kind {
                    AttributeKind::Charset(own) => charset = Some(own),
                    AttributeKind::Collate(_) => {}
                    _ => continue,
                }
                typed = typed.replacen(&format!(" {}", &self.text[attribute.span.clone()]), "", 1);
            }
            let is_indexed = keys.iter().flat_map(|it| &it.parts).any(|it| it.0 == column.name);
            let has_default = column.default_value().is_some_and(|it| &self.text[it] != "NULL");
            if charset.is_some_and(|it| it == "utf8mb4") && !is_indexed && !has_default {
                text = text.replacen(line, &typed, 1);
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
