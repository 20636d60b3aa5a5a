//! The session variables, beside the time zone, with which a server evaluates generated columns, their
//! indexes and CHECK constraints.

use std::fmt;

const VARIABLES: [&str; 3] = ["default_week_format", "div_precision_increment", "lc_time_names"];
const MODES: [&str; 4] = [
    "no_unsigned_subtraction",
    "pad_char_to_full_length",
    "time_round_fractional",
    "time_truncate_fractional",
];

/// The settings of a writing session that a compensation does not have by itself. They are logged as a
/// list of `variable:value` and SQL modes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpressionSettings {
    variables: Vec<(&'static str, String)>,
    modes: Vec<&'static str>,
}

impl ExpressionSettings {
    /// Takes them from a session. `value_of` returns a variable that the session has set.
    pub fn of_session<V: fmt::Display>(value_of: impl Fn(&str) -> Option<V>) -> Self {
        let variables =
            VARIABLES.iter().filter_map(|name| Some(format!("{name}:{}", value_of(name)?)));
        let items = variables.chain(value_of("sql_mode").map(|it| it.to_string()));
        Self::parse(&Vec::from_iter(items).join(","))
    }

    /// Reads a logged list or a value of `sql_mode`, and ignores the items that do not matter.
    pub fn parse(list: &str) -> Self {
        let find = |names: &[&'static str], name: &str| {
            names.iter().copied().find(|it| it.eq_ignore_ascii_case(name))
        };
        let mut settings = Self::default();
        for item in list.split(',') {
            settings.modes.extend(find(&MODES, item));
            if let Some((name, value)) = item.split_once(':')
                && !value.is_empty()
                && value.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
            {
                settings
                    .variables
                    .extend(find(&VARIABLES, name).map(|it| (it, value.to_lowercase())));
            }
        }
        settings
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.variables.is_empty() && self.modes.is_empty()
    }

    /// Adds the SQL modes of `other`.
    #[must_use]
    pub fn with_modes_of(mut self, other: &Self) -> Self {
        self.modes.extend(&other.modes);
        self
    }

    /// The statement that gives a session these settings and no others, on top of `sql_mode`.
    pub fn statement(&self, sql_mode: &str) -> String {
        let mut sql =
            format!("SET sql_mode = '{}'", [&[sql_mode], &self.modes[..]].concat().join(","));
        for name in VARIABLES {
            let value = self.variables.iter().find(|it| it.0 == name);
            sql.extend([", ", name, " = ", value.map_or("DEFAULT", |it| &it.1)]);
        }
        sql
    }
}

impl fmt::Display for ExpressionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let variables = self.variables.iter().map(|(name, value)| format!("{name}:{value}"));
        let items = variables.chain(self.modes.iter().map(|it| (*it).to_owned()));
        f.write_str(&Vec::from_iter(items).join(","))
    }
}
