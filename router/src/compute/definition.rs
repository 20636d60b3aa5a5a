//! Rewrites a table definition without the features that temporary tables do not support:
//! partitions, FULLTEXT keys, foreign keys and system versioning. No I/O.

use crate::plan::TempTableSpec;
use shardline_syntax::ddl::{
    AttributeKind, Element, ElementKind, IndexKind, SYSTEM_VERSIONING, ShownTable,
};

/// Replaces the generation clause of a period column.
const MOMENT: &str = "NOT NULL DEFAULT 0";

/// Converts SHOW CREATE TABLE output into CREATE TEMPORARY TABLE `full_name`. Returns `None` if it
/// is not a table. Without `checks` it accepts rows that lack some columns.
pub fn temporary(
    shown: &str,
    full_name: &str,
    spec: &TempTableSpec,
    checks: bool,
) -> Option<String> {
    let table = Some(ShownTable::parse(shown)).filter(|table| !table.options.is_empty())?;
    let declares_period = table.elements.iter().any(|it| it.kind == ElementKind::SystemPeriod);
    let adds_period = spec.has_periods && table.is_versioned() && !declares_period;
    let is_kept = |element: &&Element| match &element.kind {
        ElementKind::Index(index) => index.kind != IndexKind::FullText,
        ElementKind::Check { .. } => checks,
        ElementKind::ForeignKey(_) | ElementKind::SystemPeriod => false,
        ElementKind::Column(_) | ElementKind::ApplicationPeriod | ElementKind::Malformed => true,
    };
    let kept = table.elements.iter().filter(is_kept);
    let mut lines: Vec<_> = kept.map(|it| adapted(&table, it, spec, adds_period)).collect();
    if adds_period {
        lines.extend(
            ["row_start", "row_end"].map(|name| format!("{name} timestamp(6) {MOMENT} INVISIBLE")),
        );
    }
    let options =
        table.options.iter().filter(|it| it.name != SYSTEM_VERSIONING && it.name != "TABLESPACE");
    let options: Vec<_> = options.map(|option| &shown[option.span.clone()]).collect();
    Some(format!("CREATE TEMPORARY TABLE {full_name} ({}) {}", lines.join(","), options.join(" ")))
}

fn adapted(
    table: &ShownTable<'_>,
    element: &Element,
    spec: &TempTableSpec,
    adds_period: bool,
) -> String {
    let (mut line, start) = (table.line(element).to_owned(), element.span.start);
    if let Some(index) = element.index().filter(|index| adds_period && index.kind.is_unique()) {
        line.insert_str(index.parts_end - start, ",row_end");
    }
    let Some(column) = element.column() else { return line };
    for attribute in column.attributes.iter().rev() {
        let replacement = match &attribute.kind {
            AttributeKind::RowStart | AttributeKind::RowEnd => MOMENT.to_owned(),
            AttributeKind::Unversioned => String::new(),
            AttributeKind::Generated(_) if spec.is_materialized => "NULL".to_owned(),
            AttributeKind::Stored | AttributeKind::Virtual if spec.is_materialized => String::new(),
            // Unlike a literal, an expression keeps its digits through ALTER TABLE.
            AttributeKind::DefaultLiteral(value)
                if spec.needs_exact_defaults && column.type_name == "float" =>
            {
                format!("DEFAULT ({} + 0e0)", &table.text[value.clone()])
            }
            _ => continue,
        };
        line.replace_range(attribute.span.start - start..attribute.span.end - start, &replacement);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_temporary_table_cannot_have_is_left_out() {
        let shown = "CREATE TABLE `a b` (\n  `id` int(11) NOT NULL AUTO_INCREMENT,\n  \
             `t` text DEFAULT NULL COMMENT ') ENGINE\\n',\n  PRIMARY KEY (`id`),\n  \
             FULLTEXT KEY `f` (`t`),\n  CONSTRAINT `x` FOREIGN KEY (`id`) REFERENCES `c` (`id`),\n  \
             CONSTRAINT `k` CHECK (`id` > 0)\n) ENGINE=InnoDB AUTO_INCREMENT=7 DEFAULT \
             CHARSET=utf8mb4 WITH SYSTEM VERSIONING\n PARTITION BY HASH (`id`)\nPARTITIONS 3";
        let expected = "CREATE TEMPORARY TABLE `d`.`a b` (`id` int(11) NOT NULL AUTO_INCREMENT,`t` \
             text DEFAULT NULL COMMENT ') ENGINE\\n',PRIMARY KEY (`id`),CONSTRAINT `k` CHECK (`id` > \
             0)) ENGINE=InnoDB AUTO_INCREMENT=7 DEFAULT CHARSET=utf8mb4";
        assert_eq!(
            temporary(shown, "`d`.`a b`", &TempTableSpec::default(), true).as_deref(),
            Some(expected)
        );
        assert_eq!(
            temporary("CREATE VIEW `v` AS SELECT 1", "`d`.`v`", &TempTableSpec::default(), true),
            None
        );
        assert_eq!(
            temporary("CREATE TABLE `v` (\n  `id` int", "`d`.`v`", &TempTableSpec::default(), true),
            None
        );
    }
}
