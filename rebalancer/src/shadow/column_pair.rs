//! Decides which values of a column stay as they are when its type changes. No I/O.

use shardline_binlog::literal::quote_identifier as quoted;
use shardline_codec::{ColumnCodec, definition::ColumnSchema};

/// A column in both versions of the table.
#[derive(Clone, Debug)]
pub(super) struct ColumnPair {
    pub(super) source: ColumnSchema,
    pub(super) target: ColumnSchema,
    /// Whether the server's ALTER TABLE would keep the stored values, even those that the type would not accept.
    pub(super) is_in_place: bool,
}

impl ColumnPair {
    pub(super) fn is_unchanged(&self) -> bool {
        self.source.declared_type == self.target.declared_type && !self.rejects_null()
    }

    pub(super) fn rejects_null(&self) -> bool {
        self.source.is_nullable && !self.target.is_nullable
    }

    /// Whether the target type holds every value as it is, so that any statement copies it exactly.
    pub(super) fn is_widened(&self) -> bool {
        self.has_wider_type() && !self.rejects_null()
    }

    /// Whether an ENUM or SET only gains members at its end, so that every value keeps its number.
    fn appends_members(&self) -> bool {
        let [from, to] = [&self.source, &self.target].map(|it| it.declared_type.rsplit_once(')'));
        matches!(self.source.data_type.as_str(), "enum" | "set")
            && from.zip(to).is_some_and(|(from, to)| {
                from.1 == to.1 && to.0.starts_with(&format!("{},", from.0))
            })
    }

    fn has_wider_type(&self) -> bool {
        let (from, to) = (&self.source, &self.target);
        let is_unsigned = |it: &ColumnSchema| it.declared_type.contains("unsigned");
        let is_wider = match (capacity(from), capacity(to)) {
            (Some(old), Some(new)) => {
                old.0 < new.0 && old.1 <= new.1 && (is_unsigned(from) || !is_unsigned(to))
            }
            _ => holds_all_strings(from, to) || self.appends_members(),
        };
        self.is_in_place || from.declared_type == to.declared_type || is_wider
    }

    /// The condition for the values that any statement copies exactly. `None` if only ALTER TABLE can
    /// tell, as when it rounds or transcodes.
    pub(super) fn fits(&self) -> Option<String> {
        let (from, to) = (&self.source, &self.target);
        let name = quoted(&from.name);
        let is_text =
            |it: &ColumnSchema| it.data_type.ends_with("char") || it.data_type.ends_with("text");
        let condition = if let Some((old, new)) = capacity(from).zip(capacity(to)) {
            (old.1 <= new.1).then(|| format!("{name} BETWEEN {}", range(to, new)))?
        } else if is_text(from) && self.has_wider_type() {
            format!("{name} IS NOT NULL")
        } else if is_text(from) && to.data_type == "varchar" && keeps_bytes(from, to) {
            format!("CHAR_LENGTH({name}) <= {}", sizes(to).first()?)
        } else {
            return None;
        };
        Some(format!("({condition}) IS {}", if to.is_nullable { "NOT FALSE" } else { "TRUE" }))
    }
}

/// Whether a string type stores each value of another with the same bytes.
fn holds_all_strings(from: &ColumnSchema, to: &ColumnSchema) -> bool {
    const TEXTS: [&str; 4] = ["tinytext", "text", "mediumtext", "longtext"];
    let rank = |name: &str| TEXTS.iter().position(|it| *it == name);
    let is_long_enough = match (from.data_type.as_str(), to.data_type.as_str()) {
        ("varchar", "varchar") | ("char", "char") => sizes(from) <= sizes(to),
        ("varchar", to) => rank("text") <= rank(to),
        (from, to) => rank(from).is_some() && rank(from) <= rank(to),
    };
    is_long_enough && keeps_bytes(from, to)
}

fn keeps_bytes(from: &ColumnSchema, to: &ColumnSchema) -> bool {
    matches!((&from.codec, &to.codec), (ColumnCodec::String(old), ColumnCodec::String(new))
        if old == new || (old.starts_with("utf8") && new == "utf8mb4"))
}

/// The bounds of an exact number with this [`capacity`], as `least AND greatest`.
fn range(column: &ColumnSchema, (whole, scale): (u32, u32)) -> String {
    let is_unsigned = column.declared_type.contains("unsigned");
    let bits = match column.data_type.as_str() {
        "tinyint" => 8,
        "smallint" => 16,
        "mediumint" => 24,
        "int" => 32,
        "bigint" => 64,
        _ => {
            let most = format!("{}.{}", "9".repeat(whole as usize), "9".repeat(scale as usize));
            return if is_unsigned {
                format!("0 AND {most}")
            } else {
                format!("-{most} AND {most}")
            };
        }
    };
    let least = if is_unsigned { 0 } else { -(1_i128 << (bits - 1)) };
    // Decimal literals compare exactly with signed and unsigned columns.
    format!("{least}.0 AND {}.0", least + (1 << bits) - 1)
}

/// The numbers in a type's parentheses.
fn sizes(column: &ColumnSchema) -> Vec<u32> {
    let inside = column.declared_type.split(['(', ')']).nth(1).unwrap_or_default();
    inside.split(',').filter_map(|size| size.parse().ok()).collect()
}

/// The most digits that an exact number has before and after its point.
fn capacity(column: &ColumnSchema) -> Option<(u32, u32)> {
    Some(match (column.data_type.as_str(), &sizes(column)[..]) {
        ("tinyint", _) => (3, 0),
        ("smallint", _) => (5, 0),
        ("mediumint", _) => (7, 0),
        ("int", _) => (10, 0),
        ("bigint", _) => (19, 0),
        ("decimal", [precision, scale]) => (precision - scale, *scale),
        _ => return None,
    })
}
