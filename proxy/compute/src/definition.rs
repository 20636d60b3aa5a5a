//! Rewrites a table definition without the features that temporary tables do not support:
//! partitions, FULLTEXT keys, foreign keys and system versioning. No I/O.

/// The prefix of the line that holds the table options.
const OPTIONS: &str = ") ";
const VERSIONING: &str = " WITH SYSTEM VERSIONING";
const PERIOD: &str = "PERIOD FOR SYSTEM_TIME ";
const MOMENT: &str = " NOT NULL DEFAULT 0";
/// Column clauses of system-versioned tables, and their replacements.
const OF_VERSIONS: [(&str, &str); 3] = [
    (" GENERATED ALWAYS AS ROW START", MOMENT),
    (" GENERATED ALWAYS AS ROW END", MOMENT),
    (" WITHOUT SYSTEM VERSIONING", ""),
];

/// Converts SHOW CREATE TABLE output (`shown`, one column or key per line) into CREATE TEMPORARY
/// TABLE `full_name`. Returns `None` if it is not a table. With `has_periods` the table accepts all
/// row versions; without `checks` it accepts rows that lack some columns.
pub fn temporary(shown: &str, full_name: &str, has_periods: bool, checks: bool) -> Option<String> {
    let mut lines = shown.lines();
    let first = lines.next()?;
    if !first.starts_with("CREATE TABLE ") || !first.ends_with(" (") {
        return None;
    }
    let adds_period = has_periods && shown.contains(VERSIONING) && !shown.contains(PERIOD);
    let mut parts: Vec<String> = Vec::new();
    let options = loop {
        let line = lines.next()?;
        if line.starts_with(OPTIONS) {
            break line;
        }
        let part = line.trim_start().trim_end_matches(',');
        let foreign = part.starts_with("CONSTRAINT ") && part.contains(" FOREIGN KEY (");
        let unchecked = !checks && part.starts_with("CONSTRAINT ");
        if part.starts_with("FULLTEXT KEY ") || part.starts_with(PERIOD) || foreign || unchecked {
            continue;
        }
        let mut part =
            OF_VERSIONS.iter().fold(part.to_owned(), |part, (old, new)| part.replace(old, new));
        if adds_period && (part.starts_with("PRIMARY KEY ") || part.starts_with("UNIQUE KEY ")) {
            let columns = part.split(" COMMENT '").next()?;
            part.insert_str(columns.rfind(')')?, ",row_end");
        }
        parts.push(part);
    };
    if adds_period {
        parts.extend(
            ["row_start", "row_end"].map(|name| format!("{name} timestamp(6){MOMENT} INVISIBLE")),
        );
    }
    let options = options.replace(VERSIONING, "");
    Some(format!("CREATE TEMPORARY TABLE {full_name} ({}{options}", parts.join(",")))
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
        assert_eq!(temporary(shown, "`d`.`a b`", false, true).as_deref(), Some(expected));
        assert_eq!(temporary("CREATE VIEW `v` AS SELECT 1", "`d`.`v`", false, true), None);
        assert_eq!(temporary("CREATE TABLE `v` (\n  `id` int", "`d`.`v`", false, true), None);
    }
}
