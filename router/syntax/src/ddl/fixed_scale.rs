//! `FLOAT(m,d)` and `DOUBLE(m,d)`. An in-place `ALTER TABLE` to such a type keeps the digits that an
//! `INSERT` would round away. A copy loads those values without the scale, and then does the same.

use super::{Column, ShownTable};
use shardline_model::sql::quote_identifier;

/// A stored column of such a type.
#[derive(Clone, Debug)]
pub struct FixedScaleColumn {
    /// Its name.
    pub name: String,
    is_float: bool,
    digits: i32,
    scale: i32,
}

impl FixedScaleColumn {
    /// Whether an `INSERT` would store another value than this number, as it computes them.
    pub fn would_round(&self, literal: &[u8]) -> bool {
        let value = str::from_utf8(literal).ok().and_then(|it| it.parse::<f64>().ok());
        let Some(value) = value else { return false };
        let power = |exponent: i32| format!("1e{exponent}").parse().unwrap_or(f64::MAX);
        let unit = power(self.scale);
        let highest = power(self.digits - self.scale) - 1.0 / unit;
        let rounded = ((value - value.floor()) * unit).round_ties_even() / unit + value.floor();
        let stored = rounded.clamp(-highest, highest);
        match self.is_float {
            true => stored as f32 != value as f32,
            false => stored != value,
        }
    }
}

/// The statements around the load of such columns.
#[derive(Debug)]
pub struct DeferredScales {
    /// The table's definition without the scales.
    pub create: String,
    /// The statement that removes them from the table.
    pub remove: String,
    /// The statement that gives them back.
    pub restore: String,
}

impl ShownTable<'_> {
    /// Returns the columns of such a type that a statement can write.
    pub fn fixed_scale_columns(&self) -> Vec<FixedScaleColumn> {
        let of = |column: &Column| {
            let [digits, scale] = &column.arguments[..] else { return None };
            let is_floating = ["float", "double"].contains(&&*column.type_name);
            (is_floating && column.expression().is_none()).then_some(FixedScaleColumn {
                name: column.name.clone(),
                is_float: column.type_name == "float",
                digits: self.text[digits.clone()].parse().ok()?,
                scale: self.text[scale.clone()].parse().ok()?,
            })
        };
        self.columns().filter_map(of).collect()
    }

    /// `table` is the name for the statements. They omit the `kept` columns, and one that more than
    /// an index uses, since a server may refuse to change it, or rebuild the table.
    /// `None` if no column is left.
    pub fn defer_scales(&self, table: &str, kept: &[&str]) -> Option<DeferredScales> {
        let is_unused = |name: &String| {
            let rest = self.without(|it| {
                it.column().is_some_and(|it| it.name == *name)
                    || it.index().is_some_and(|it| it.expressions.is_empty())
            });
            !rest[self.name.span.end..].contains(&quote_identifier(name))
                && self.columns_without_default().chain(kept.iter().copied()).all(|it| it != name)
        };
        let names = self.fixed_scale_columns().into_iter().map(|it| it.name);
        let names = Vec::from_iter(names.filter(is_unused));
        if names.is_empty() || !self.is_plain_innodb() {
            return None;
        }

        let (mut lines, mut removed, mut restored) = (Vec::new(), Vec::new(), Vec::new());
        for element in &self.elements {
            let mut line = self.line(element).to_owned();
            if let Some(column) = element.column().filter(|it| names.contains(&it.name)) {
                restored.push(format!("MODIFY {line}"));
                let (first, last) = (column.arguments.first()?, column.arguments.last()?);
                let start = element.span.start;
                line.replace_range(first.start - start - 1..=last.end - start, "");
                removed.push(format!("MODIFY {line}"));
            }
            lines.push(line);
        }
        let others = self.without(|it| it.column().is_some_and(|it| names.contains(&it.name)));
        let defaults = ShownTable::parse(&others).kept_defaults();
        let [remove, restore] = [removed, restored]
            .map(|it| format!("ALTER TABLE {table} {}{defaults}", it.join(", ")));
        let create = self.with_lines(&Vec::from_iter(lines.iter().map(String::as_str)));
        Some(DeferredScales { create, remove, restore })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATE: &str = "CREATE TABLE `t` (\n  `d` double(12,2) DEFAULT 1.50,\n  \
                          `f` float(7,2) NOT NULL,\n  KEY `k` (`d`),\n  CHECK (`f` > 0)\n) ENGINE=InnoDB";

    #[test]
    fn only_hidden_digits_would_be_rounded() {
        let columns = ShownTable::parse(CREATE).fixed_scale_columns();
        for (at, literal, expected) in [
            (0, "1.25e0", false),
            (0, "NULL", false),
            (0, "9999999999.99", false),
            (0, "1.2345678e0", true),
            (0, "-1e17", true),
            (1, "0.10000000149011612e0", false),
            (1, "0.125", true),
        ] {
            assert_eq!(columns[at].would_round(literal.as_bytes()), expected, "{literal}");
        }
    }

    #[test]
    fn a_column_in_an_expression_keeps_its_scale() {
        let deferred = ShownTable::parse(CREATE).defer_scales("t", &[]).expect("a column");
        assert_eq!(deferred.create, CREATE.replace("(12,2)", ""));
        assert_eq!(deferred.remove, "ALTER TABLE t MODIFY `d` double DEFAULT 1.50");
        assert_eq!(deferred.restore, "ALTER TABLE t MODIFY `d` double(12,2) DEFAULT 1.50");
    }
}
