//! The session variables, beside the time zone, on which a stored generated column may depend.

/// Reverts any of [`expression_settings`].
pub const DEFAULT_EXPRESSION_SETTINGS: &str = "div_precision_increment = DEFAULT, \
    default_week_format = DEFAULT, lc_time_names = DEFAULT, \
    sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";

/// Without it, a difference of unsigned integers may be an error.
pub const SIGNED_SUBTRACTION: &str =
    "sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_UNSIGNED_SUBTRACTION'";

/// The assignments to try one at a time, if a row's values cannot be computed again. The first SQL modes
/// would also change its invalid dates.
pub fn expression_settings() -> Vec<String> {
    let modes = ["", ",NO_ZERO_DATE,NO_ZERO_IN_DATE"]
        .map(|it| format!("sql_mode = 'NO_AUTO_VALUE_ON_ZERO{it}'"));
    // Each family has the mode that changes its own treatment of fractional seconds.
    let fractions = "/*!80000 ',TIME_TRUNCATE_FRACTIONAL' */ /*M! ',TIME_ROUND_FRACTIONAL' */";
    let added = ["',PAD_CHAR_TO_FULL_LENGTH'", fractions]
        .map(|it| format!("sql_mode = ('{}' {it})", super::SQL_MODE));
    let digits = (0..=30).map(|it| format!("div_precision_increment = {it}"));
    let weeks = (0..=7).map(|it| format!("default_week_format = {it}"));
    let locales = (0..=110).map(|it| format!("lc_time_names = {it}"));
    modes
        .into_iter()
        .chain(digits)
        .chain(weeks)
        .chain(added)
        .chain([SIGNED_SUBTRACTION.to_owned()])
        .chain(locales)
        .collect()
}
