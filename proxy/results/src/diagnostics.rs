//! The diagnostics area behind SHOW WARNINGS and SHOW ERRORS. No I/O.

use super::answer::Table;
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_model::er;
use shardline_router::lexer::{Lexer, SqlMode};
use shardline_wire::value::ColumnType;

/// Maximum conditions stored per statement, regardless of `max_error_count`.
const CONDITIONS_MAX: usize = 4_096;
/// Capacity of the condition list that is retained between statements.
const CONDITIONS_ROOM: usize = 64;
/// Statements for which MariaDB keeps earlier conditions, unless they read a table or raise one.
const KEEPING: [&str; 14] = [
    "SELECT",
    "DO",
    "SET",
    "USE",
    "BEGIN",
    "START",
    "COMMIT",
    "ROLLBACK",
    "SAVEPOINT",
    "RELEASE",
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
    "KILL",
];

/// The severity of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The statement failed.
    Error,
    /// The statement did something that may be unintended.
    Warning,
    /// Informational.
    Note,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Error => "Error",
            Level::Warning => "Warning",
            Level::Note => "Note",
        }
    }

    fn of(name: &[u8]) -> Self {
        match name {
            b"Error" => Level::Error,
            b"Note" => Level::Note,
            _ => Level::Warning,
        }
    }
}

/// One row of SHOW WARNINGS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The severity.
    pub level: Level,
    /// The error number.
    pub code: u16,
    /// The message text.
    pub message: Vec<u8>,
    /// The SQLSTATE, which servers do not report for warnings.
    state: Option<[u8; 5]>,
    /// The statement's row that the condition refers to, or an earlier row; 0 if unknown.
    row: u64,
}

impl Condition {
    fn to_error(&self) -> SqlError {
        let state = self.state.unwrap_or_else(|| *state_of(self.code));
        SqlError::from_server(self.code, state, self.message.clone())
    }
}

/// The conditions of the most recent statement that cleared the diagnostics area.
#[derive(Clone, Debug, Default)]
pub struct Diagnostics {
    conditions: Vec<Condition>,
    /// The total number of conditions, including those not stored.
    count: usize,
    /// The conditions are an earlier statement's, and are cleared when this one raises any.
    are_earlier: bool,
}

impl Diagnostics {
    fn own(&self) -> impl DoubleEndedIterator<Item = &Condition> {
        self.conditions.iter().filter(|_| !self.are_earlier)
    }

    /// Returns the number of the error that the last statement failed with.
    pub fn last_error(&self) -> Option<u16> {
        self.own().rfind(|one| one.level == Level::Error).map(|one| one.code)
    }

    /// The last warning, or else the last note that `SQLWARNING` covers: its number and text.
    pub fn last_warning(&self) -> Option<(u16, &[u8])> {
        let is_note =
            |one: &&Condition| one.level == Level::Note && state_of(one.code).starts_with(b"01");
        let last = self
            .own()
            .rfind(|one| one.level == Level::Warning)
            .or_else(|| self.own().rfind(is_note))?;
        Some((last.code, &last.message))
    }

    /// The first warning that is an error in strict mode: its number, SQLSTATE and text.
    pub fn strict_violation(&self, is_mariadb: bool) -> Option<(u16, [u8; 5], Vec<u8>)> {
        let is_violation = |code: u16| {
            let is_too_long = matches!(code, 1256 | 1260 | 1301);
            let is_out_of_range = matches!(code, 1264 | 1365 | 1441 | 1916);
            let is_incorrect = matches!(code, 1292 | 1411 | 1958 | 1977);
            let is_invalid_json = matches!(code, 4035..=4051);
            is_too_long || is_out_of_range || is_incorrect || is_invalid_json
        };
        // MariaDB lets a CAST cut a string, but not a number or a date.
        let is_cut_string = |message: &[u8]| {
            let cast = ["CHAR(", "BINARY("].map(|it| format!("Truncated incorrect {it}"));
            let value = message.splitn(2, |it| *it == b'\'').nth(1).unwrap_or_default();
            cast.iter().any(|it| message.starts_with(it.as_bytes()))
                && value.iter().any(|it| !b"0123456789+-.:e '".contains(it))
        };
        let mut violations =
            self.own().filter(|it| it.level == Level::Warning && is_violation(it.code));
        let first = violations.find(|it| !(is_mariadb && is_cut_string(&it.message)))?;
        Some((first.code, *state_of(first.code), first.message.to_vec()))
    }

    /// Starts a new statement, clearing the conditions unless `sql` preserves them.
    #[inline]
    pub fn begin(&mut self, sql: &[u8], mode: SqlMode) {
        match self.count {
            0 => {}
            _ if keeps_conditions(sql, mode) => self.are_earlier = true,
            _ => self.clear(),
        }
    }

    /// Removes all conditions.
    pub fn clear(&mut self) {
        self.conditions.clear();
        self.conditions.shrink_to(CONDITIONS_ROOM);
        (self.count, self.are_earlier) = (0, false);
    }

    /// Returns the last statement's warning count, for its OK packet.
    pub fn count(&self) -> u16 {
        if self.are_earlier { 0 } else { self.counts().0 }
    }

    /// `@@warning_count` and `@@error_count`.
    pub fn counts(&self) -> (u16, u16) {
        let errors = self.conditions.iter().filter(|one| one.level == Level::Error).count();
        let clip = |count| u16::try_from(count).unwrap_or(u16::MAX);
        (clip(self.count), clip(errors))
    }

    /// Whether the statement has raised a condition with this number.
    pub fn has(&self, code: u16) -> bool {
        self.own().any(|one| one.code == code)
    }

    /// Removes the conditions with this number.
    pub fn remove(&mut self, code: u16) {
        let before = self.conditions.len();
        self.conditions.retain(|one| one.code != code);
        self.count = self.count.saturating_sub(before - self.conditions.len());
    }

    /// Adds a condition.
    pub fn push(&mut self, level: Level, code: u16, message: impl Into<Vec<u8>>) {
        self.count_only(1);
        if self.conditions.len() < CONDITIONS_MAX {
            self.conditions.push(Condition {
                level,
                code,
                message: message.into(),
                state: None,
                row: 0,
            });
        }
    }

    /// Records the statement's error.
    pub fn error(&mut self, error: &SqlError) {
        self.push(Level::Error, error.number, error.message.clone());
        if let Some(last) = self.conditions.last_mut().filter(|last| last.code == error.number) {
            last.state = Some(error.state);
        }
    }

    /// Counts the conditions that report a value which was converted or cut to fit.
    pub fn adjustments(&self) -> usize {
        const CODES: [u16; 10] = [
            er::BAD_NULL_ERROR,
            er::WARN_NULL_TO_NOTNULL,
            er::WARN_DATA_OUT_OF_RANGE,
            er::WARN_DATA_TRUNCATED,
            er::TRUNCATED_WRONG_VALUE,
            er::WARN_INVALID_TIMESTAMP,
            er::NO_DEFAULT_FOR_FIELD,
            er::DIVISION_BY_ZERO,
            er::TRUNCATED_WRONG_VALUE_FOR_FIELD,
            er::DATA_TOO_LONG,
        ];
        self.own().filter(|it| CODES.contains(&it.code)).count()
    }

    /// Returns the conditions as GET DIAGNOSTICS reads them.
    pub fn conditions(&self) -> Vec<SqlError> {
        self.conditions.iter().map(Condition::to_error).collect()
    }

    /// Like [`Self::conditions`], without notes.
    pub fn warnings(&self) -> impl Iterator<Item = SqlError> {
        self.conditions.iter().filter(|it| it.level != Level::Note).map(Condition::to_error)
    }

    /// Adds the rows of a shard's SHOW WARNINGS.
    pub fn extend(&mut self, result: TextResult) {
        for row in result.rows {
            let mut values = row.into_iter().map(Option::unwrap_or_default);
            let (level, code, message) = (values.next(), values.next(), values.next());
            let level = Level::of(&level.unwrap_or_default());
            let code =
                code.as_deref().and_then(|code| std::str::from_utf8(code).ok()?.parse().ok());
            self.push(level, code.unwrap_or(0), message.unwrap_or_default().to_vec());
        }
    }

    /// Appends the conditions of another part of the statement.
    pub fn append(&mut self, other: &Diagnostics) {
        let room = CONDITIONS_MAX.saturating_sub(self.conditions.len());
        self.conditions.extend(other.conditions.iter().take(room).cloned());
        self.count += other.count;
    }

    /// Returns the number of stored conditions.
    pub fn len(&self) -> usize {
        self.conditions.len()
    }

    /// Whether no condition is stored.
    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Maps the row numbers in the conditions from index `first` on. `numbers` gives each row of a
    /// partial statement its number in the whole statement.
    pub fn renumber(&mut self, first: usize, numbers: &[u64]) {
        let mut row = numbers.first().copied().unwrap_or(0);
        for condition in self.conditions.iter_mut().skip(first) {
            row = renumber(&mut condition.message, numbers).unwrap_or(row);
            condition.row = row;
        }
    }

    /// Sorts the conditions from index `first` on, which come from several parts, by row number.
    pub fn order_by_rows(&mut self, first: usize) {
        if let Some(conditions) = self.conditions.get_mut(first..) {
            conditions.sort_by_key(|condition| condition.row);
        }
    }

    /// Keeps only the first `count` conditions.
    pub fn keep_first(&mut self, count: usize) {
        self.conditions.truncate(count);
    }

    /// Counts conditions whose text could not be fetched.
    pub fn count_only(&mut self, count: u16) {
        if self.are_earlier && count > 0 {
            self.clear();
        }
        self.count += usize::from(count);
    }

    /// Builds the result of SHOW WARNINGS or SHOW ERRORS.
    pub fn table(&self, errors_only: bool, offset: u64, limit: Option<u64>) -> Table {
        let table = Table::of_text(&["Level", "Code", "Message"]);
        let mut table = table.with_kind(1, ColumnType::Long, true);
        let wanted = |condition: &&Condition| !errors_only || condition.level == Level::Error;
        let clip = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let chosen = self.conditions.iter().filter(wanted).skip(clip(offset));
        for condition in chosen.take(clip(limit.unwrap_or(u64::MAX))) {
            table.rows.push(vec![
                Some(condition.level.name().into()),
                Some(condition.code.to_string().into_bytes()),
                Some(condition.message.clone()),
            ]);
        }
        table
    }

    /// Builds the result of SHOW COUNT(*) WARNINGS or ERRORS.
    pub fn count_table(&self, errors_only: bool) -> Table {
        let (name, count) = if errors_only {
            let errors = self.conditions.iter().filter(|found| found.level == Level::Error);
            ("@@session.error_count", errors.count())
        } else {
            ("@@session.warning_count", self.count)
        };
        let mut table = Table::of_text(&[name]).with_integer(0);
        table.push([Some(count.to_string())]);
        table
    }
}

/// Returns the SQLSTATE of a warning.
fn state_of(code: u16) -> &'static [u8; 5] {
    match code {
        1048 | 1062 | 1451 | 1452 => b"23000",
        1050 => b"42S01",
        1051 | 1146 => b"42S02",
        1264 | 1690 | 1916 => b"22003",
        1265 | 1642 => b"01000",
        1292 | 1366 => b"22007",
        1305 => b"42000",
        1329 => b"02000",
        1365 => b"22012",
        1441 => b"22008",
        1758 => b"35000",
        _ => b"HY000",
    }
}

/// Whether a statement preserves earlier conditions. On MySQL it must also read their count.
fn keeps_conditions(sql: &[u8], mode: SqlMode) -> bool {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return false };
    let reads = |at| tokens.is_keyword(at, "FROM") && !tokens.is_keyword(at + 1, "DUAL");
    let counts = |at| {
        let name = tokens.text(at).to_ascii_lowercase();
        name.starts_with(b"@@")
            && (name.ends_with(b"warning_count") || name.ends_with(b"error_count"))
    };
    tokens.is_keyword(0, "GET")
        || tokens.is_any_keyword(0, &KEEPING)
            && !(0..tokens.len()).any(reads)
            && (mode.is_mariadb() || (0..tokens.len()).any(counts))
}

/// Rewrites the row number in `message` to its number in the whole statement, and returns it.
/// `numbers` holds those numbers for the rows that the server received.
pub fn renumber(message: &mut Vec<u8>, numbers: &[u64]) -> Option<u64> {
    const BEFORE: &[u8] = b" at row ";
    let start = match memchr::memmem::rfind(message, BEFORE) {
        Some(at) => at + BEFORE.len(),
        None if message.starts_with(b"Row ") => b"Row ".len(),
        None => return None,
    };
    let end = start + message[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let row: usize = std::str::from_utf8(&message[start..end]).ok()?.parse().ok()?;
    let number = *numbers.get(row.checked_sub(1)?)?;
    message.splice(start..end, number.to_string().into_bytes());
    Some(number)
}

/// Sums the counts in the info strings of several shards' OK packets (`Records: 2  Duplicates: 0
/// Warnings: 0`); `None` if their labels differ.
pub fn add_infos(infos: &[Bytes]) -> Option<String> {
    let words = |info: &Bytes| -> Option<Vec<String>> {
        Some(std::str::from_utf8(info).ok()?.split_whitespace().map(str::to_owned).collect())
    };
    let mut total: Vec<String> = words(infos.first()?)?;
    for info in &infos[1..] {
        let other = words(info)?;
        if other.len() != total.len() {
            return None;
        }
        for (sum, word) in total.iter_mut().zip(other) {
            match (sum.parse::<u64>(), word.parse::<u64>()) {
                (Ok(one), Ok(two)) => *sum = one.saturating_add(two).to_string(),
                _ if *sum == word => {}
                _ => return None,
            }
        }
    }
    let mut text = String::new();
    for word in total {
        let after_number = text.ends_with(|last: char| last.is_ascii_digit());
        if !text.is_empty() {
            text.push_str(if after_number { "  " } else { " " });
        }
        text.push_str(&word);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn infos_are_added_by_their_figures() {
        let infos = [
            Bytes::from_static(b"Rows matched: 2  Changed: 1  Warnings: 0"),
            Bytes::from_static(b"Rows matched: 3  Changed: 3  Warnings: 1"),
        ];
        let total = add_infos(&infos).unwrap();
        assert_eq!(total, "Rows matched: 5  Changed: 4  Warnings: 1");
        let other = [infos[0].clone(), Bytes::from_static(b"Records: 1")];
        assert_eq!(add_infos(&other), None);
        assert_eq!(add_infos(&[]), None);
    }

    #[test]
    fn rows_have_their_numbers_in_the_whole_statement() {
        let mut diagnostics = Diagnostics::default();
        let texts =
            ["x at row 1", "Data truncated for column 'a' at row 2", "Row 1 is short", "no row"];
        for text in texts {
            diagnostics.push(Level::Warning, 1265, text);
        }
        diagnostics.renumber(1, &[7, 9]);
        let message =
            |row: &Vec<Option<Vec<u8>>>| String::from_utf8(row[2].clone().unwrap()).unwrap();
        let messages: Vec<String> =
            diagnostics.table(false, 0, None).rows.iter().map(message).collect();
        let expected =
            ["x at row 1", "Data truncated for column 'a' at row 9", "Row 7 is short", "no row"];
        assert_eq!(messages, expected);
    }

    #[test]
    fn conditions_are_bounded_and_counted() {
        let mut diagnostics = Diagnostics::default();
        for _ in 0..5_000 {
            diagnostics.push(Level::Warning, 1265, "Data truncated");
        }
        diagnostics.push(Level::Error, 1062, "Duplicate entry");
        assert_eq!(diagnostics.count(), 5_001);
        assert_eq!(diagnostics.len(), CONDITIONS_MAX);
        diagnostics.keep_first(64);
        assert_eq!(diagnostics.table(false, 60, Some(10)).rows.len(), 4);
        assert_eq!(diagnostics.count_table(false).rows[0][0], Some(b"5001".to_vec()));
    }
}
