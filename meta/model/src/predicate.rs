//! Renders placements as SQL predicates that are true exactly for the rows that a shard owns. They
//! work on MariaDB and MySQL, under any session character set, SQL mode or time zone. Column names
//! are passed unquoted.
//!
//! Each column is reduced to the text that [`crate::hash::canonical_text`] produces. Integers and
//! decimals get `+ 0` (ZEROFILL prints leading zeros), PAD SPACE strings are right-trimmed,
//! `general_ci` strings become `WEIGHT_STRING`, and other columns are used as they are. Parts of a
//! composite key are cast to BINARY so that character sets do not mix. A NULL counts as the type's
//! [`KeyType::null_substitute`].

use crate::{
    hash,
    id::ShardId,
    key::{Key, KeyCharset, KeyCollation, KeyPart, KeyType, WHOLE_MAX},
    placement::{ListMap, Placement, RangeUnit, SLOTS, SlotMap, Units},
    sql::quote_identifier,
    temporal, uuid,
};
use data_encoding::HEXUPPER;

/// Returns a parenthesized SQL predicate that is true exactly for the rows that `shard` owns.
/// `columns` and `types` describe the table's key columns.
pub fn sql(placement: &Placement, types: &[KeyType], columns: &[&str], shard: ShardId) -> String {
    let columns: Vec<String> = columns.iter().map(|column| quote_identifier(column)).collect();
    sql_of(placement, types, &columns, shard)
}

/// Like [`sql`], but `columns` are SQL expressions, such as qualified names.
pub fn sql_of(
    placement: &Placement,
    types: &[KeyType],
    columns: &[String],
    shard: ShardId,
) -> String {
    let condition = match placement {
        Placement::Hash(map) => return hash_condition(map, types, columns, shard),
        Placement::Range(units) => range_condition(units, types, columns, shard),
        Placement::List(map) => list_condition(map, types, columns, shard),
    };
    with_null(condition, columns, placement.owner(&null_key(types), types) == Some(shard))
}

/// Returns an SQL expression for the number of the shard that owns a row, or -1 if none does.
/// `columns` are SQL already.
pub fn owner_sql(placement: &Placement, types: &[KeyType], columns: &[String]) -> String {
    let case = |shard: ShardId| {
        format!(" WHEN {} THEN {}", sql_of(placement, types, columns, shard), shard.0)
    };
    format!("CASE{} ELSE -1 END", placement.shards().into_iter().map(case).collect::<String>())
}

/// Returns a parenthesized SQL predicate that is true exactly for the rows of the units, and never
/// NULL. `columns` and `types` describe the table's key columns.
pub fn units_sql(units: &Units, types: &[KeyType], columns: &[&str]) -> String {
    let columns: Vec<String> = columns.iter().map(|column| quote_identifier(column)).collect();
    units_sql_of(units, types, &columns)
}

/// Like [`units_sql`], but `columns` are SQL expressions, such as qualified names.
pub fn units_sql_of(units: &Units, types: &[KeyType], columns: &[String]) -> String {
    let has_null = || units.contains(&null_key(types), types);
    match units {
        Units::Slots(runs) => {
            let slot = slot_expression(types, columns);
            let run = |run: &std::ops::Range<u16>| {
                format!("{slot} BETWEEN {} AND {}", run.start, run.end.saturating_sub(1))
            };
            any_of(&runs.iter().map(run).collect::<Vec<_>>())
        }
        Units::Interval { start, end } => {
            let bound = |key: &Option<Key>| key.as_ref().map(|key| tuple(key, types));
            let row = operands(types, columns);
            interval_condition(bound(start).as_deref(), bound(end).as_deref(), &row).map_or_else(
                || TRUE.to_owned(),
                |condition| with_null(format!("({condition})"), columns, has_null()),
            )
        }
        Units::Values(keys) if keys.is_empty() => FALSE.to_owned(),
        Units::OtherValues { but } if but.is_empty() => TRUE.to_owned(),
        Units::Values(keys) | Units::OtherValues { but: keys } => {
            let not = if matches!(units, Units::Values(_)) { "" } else { "NOT " };
            let condition =
                format!("({} {not}IN ({}))", operands(types, columns), tuples(keys, types));
            with_null(condition, columns, has_null())
        }
    }
}

fn null_key(types: &[KeyType]) -> Key {
    types.iter().map(KeyType::null_substitute).collect()
}

/// Makes a condition on one column true or false for NULL, in a way that can use an index.
fn with_null(condition: String, columns: &[String], is_included: bool) -> String {
    match columns {
        _ if condition == TRUE || condition == FALSE => condition,
        // IS NULL would also match a zero date.
        [column] if is_included => format!("({condition} OR {column} <=> NULL)"),
        [column] => format!("({condition} AND {column} IS NOT NULL)"),
        _ => condition,
    }
}

/// Returns the row of values that are compared with range bounds and listed keys.
fn operands(types: &[KeyType], columns: &[String]) -> String {
    let each = types.iter().zip(columns).map(|(key_type, column)| {
        let value = match key_type {
            KeyType::Enum(..) | KeyType::Timestamp(_) | KeyType::Numeric(..) => {
                text_expression(key_type, column)
            }
            _ => column.clone(),
        };
        let null = literal_sql(&key_type.null_substitute(), key_type);
        match key_type {
            _ if columns.len() == 1 => value,
            KeyType::Date => format!("IFNULL({value}, DATE {null})"),
            KeyType::DateTime { .. } => format!("IFNULL({value}, TIMESTAMP {null})"),
            KeyType::Time { .. } => format!("IFNULL({value}, TIME {null})"),
            KeyType::Uuid => format!("IFNULL({value}, CAST({null} AS UUID))"),
            _ => format!("IFNULL({value}, {null})"),
        }
    });
    row(&each.collect::<Vec<_>>())
}

/// Returns the SQL expression for a row's slot, `CRC32(..) MOD 16384`.
pub fn slot_sql(types: &[KeyType], columns: &[&str]) -> String {
    let columns: Vec<String> = columns.iter().map(|column| quote_identifier(column)).collect();
    slot_expression(types, &columns)
}

/// Renders a canonical value as an SQL literal that compares correctly with its column.
pub fn literal_sql(part: &KeyPart, key_type: &KeyType) -> String {
    match part {
        KeyPart::Integer(value) => value.to_string(),
        KeyPart::Decimal(value) => hash::decimal_text(*value, key_type),
        KeyPart::Text(bytes) => {
            let introducer = match key_type {
                KeyType::Text { charset: KeyCharset::Latin1, .. } => "_latin1",
                _ => "_utf8mb4",
            };
            format!("{introducer} {}", hex(bytes))
        }
        KeyPart::Bytes(bytes) if *key_type == KeyType::Uuid => {
            let mut text = Vec::new();
            uuid::print(bytes, &mut text);
            format!("'{}'", String::from_utf8_lossy(&text))
        }
        KeyPart::Collated(_, value) => format!("_utf8mb4 {}", hex(value.text.as_bytes())),
        KeyPart::Bytes(bytes) => hex(bytes),
        KeyPart::Temporal(value) => {
            let mut text = String::from("'");
            temporal::print(key_type, *value, &mut text);
            text.push('\'');
            text
        }
    }
}

fn hash_condition(map: &SlotMap, types: &[KeyType], columns: &[String], shard: ShardId) -> String {
    let slot = slot_expression(types, columns);
    let mut conditions = Vec::new();
    let mut start = 0;
    for run in map.runs() {
        if run.shard == shard {
            if run.end - start == SLOTS {
                return TRUE.to_owned();
            }
            conditions.push(format!("{slot} BETWEEN {start} AND {}", run.end - 1));
        }
        start = run.end;
    }
    any_of(&conditions)
}

fn slot_expression(types: &[KeyType], columns: &[String]) -> String {
    if let ([key_type], [column]) = (types, columns) {
        let (text, null) =
            (text_expression(key_type, column), hash::slot_of(&null_key(types), types));
        return format!("IFNULL(CRC32({text}) MOD {SLOTS}, {})", null.0);
    }
    let parts = types.iter().zip(columns).map(|(key_type, column)| {
        let key_type = std::slice::from_ref(key_type);
        let null = hex(&hash::canonical_text(&null_key(key_type), key_type));
        let bytes =
            format!("IFNULL(CAST({} AS BINARY), {null})", text_expression(&key_type[0], column));
        format!("CAST(LENGTH({bytes}) AS BINARY), x'3A', {bytes}")
    });
    format!("(CRC32(CONCAT({})) MOD {SLOTS})", parts.collect::<Vec<_>>().join(", "))
}

fn text_expression(key_type: &KeyType, column: &str) -> String {
    match key_type {
        KeyType::Integer { .. } | KeyType::Decimal { .. } | KeyType::Enum(..) => {
            format!("{column} + 0")
        }
        KeyType::Timestamp(_) => format!("IFNULL(FLOOR(UNIX_TIMESTAMP({column})), 0)"),
        KeyType::Numeric(_, declared) => {
            // MariaDB takes the column for signed, but not a constant that its optimizer puts in its place.
            let number = match declared.as_str() {
                "bit(64)" => format!(
                    "IF(VERSION() LIKE '%MariaDB%', CAST({column} AS SIGNED), {column} * 1e0)"
                ),
                _ => format!("{column} * 1e0"),
            };
            format!("CAST(FLOOR(GREATEST(LEAST({number}, {WHOLE_MAX}), -{WHOLE_MAX})) AS SIGNED)")
        }
        KeyType::Text { collation, .. } => match collation {
            KeyCollation::Bin => format!("RTRIM({column})"),
            KeyCollation::NopadBin => column.to_owned(),
            KeyCollation::GeneralCi | KeyCollation::AsciiCi => {
                format!("WEIGHT_STRING(RTRIM({column}))")
            }
        },
        KeyType::Collated(_, string) if string.trims() => {
            string.collation.hash_sql(&format!("RTRIM({column})"))
        }
        KeyType::Collated(_, string) => string.collation.hash_sql(column),
        // A cast to BINARY would give the raw bytes instead of the text form.
        KeyType::Uuid => format!("CONVERT({column} USING latin1)"),
        KeyType::Binary { .. }
        | KeyType::Date
        | KeyType::DateTime { .. }
        | KeyType::Time { .. } => column.to_owned(),
    }
}

fn range_condition(
    units: &[RangeUnit],
    types: &[KeyType],
    columns: &[String],
    shard: ShardId,
) -> String {
    let mut conditions = Vec::new();
    let mut start: Option<String> = None;
    let mut index = 0;
    while index < units.len() {
        // Merge adjacent units that have the same owner.
        let owner = units[index].shard;
        while units.get(index + 1).is_some_and(|next| next.shard == owner) {
            index += 1;
        }
        let end = units[index].less_than.as_ref().map(|key| tuple(key, types));
        if owner == shard {
            match interval_condition(start.as_deref(), end.as_deref(), &operands(types, columns)) {
                None => return TRUE.to_owned(),
                Some(condition) => conditions.push(condition),
            }
        }
        start = end;
        index += 1;
    }
    any_of(&conditions)
}

/// Returns the predicate for `start <= row < end`; `None` if both are unbounded.
fn interval_condition(start: Option<&str>, end: Option<&str>, row: &str) -> Option<String> {
    match (start, end) {
        (None, None) => None,
        (Some(start), None) => Some(format!("{row} >= {start}")),
        (None, Some(end)) => Some(format!("{row} < {end}")),
        (Some(start), Some(end)) => Some(format!("({row} >= {start} AND {row} < {end})")),
    }
}

fn list_condition(map: &ListMap, types: &[KeyType], columns: &[String], shard: ShardId) -> String {
    let is_default = map.default == Some(shard);
    // The DEFAULT shard owns every value that is not listed for another shard.
    let values: Vec<String> = map
        .values
        .iter()
        .filter(|(_, owner)| (**owner == shard) != is_default)
        .map(|(key, _)| tuple(key, types))
        .collect();
    match (values.is_empty(), is_default) {
        (true, true) => TRUE.to_owned(),
        (true, false) => FALSE.to_owned(),
        (false, true) => format!("({} NOT IN ({}))", operands(types, columns), values.join(", ")),
        (false, false) => format!("({} IN ({}))", operands(types, columns), values.join(", ")),
    }
}

const TRUE: &str = "(1 = 1)";
const FALSE: &str = "(1 = 0)";

fn any_of(conditions: &[String]) -> String {
    if conditions.is_empty() { FALSE.to_owned() } else { format!("({})", conditions.join(" OR ")) }
}

fn row(columns: &[String]) -> String {
    match columns {
        [column] => column.clone(),
        _ => format!("({})", columns.join(", ")),
    }
}

fn tuple(key: &[KeyPart], types: &[KeyType]) -> String {
    let literals: Vec<String> =
        key.iter().zip(types).map(|(part, key_type)| literal_sql(part, key_type)).collect();
    row(&literals)
}

fn tuples(keys: &[Key], types: &[KeyType]) -> String {
    keys.iter().map(|key| tuple(key, types)).collect::<Vec<_>>().join(", ")
}

fn hex(bytes: &[u8]) -> String {
    format!("x'{}'", HEXUPPER.encode(bytes))
}
