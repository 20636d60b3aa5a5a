//! The session variables, beside the time zone, on which a stored generated column may depend.

/// Reverts any of [`expression_settings`].
pub const DEFAULT_EXPRESSION_SETTINGS: &str = "div_precision_increment = DEFAULT, \
    default_week_format = DEFAULT, \
    sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";

/// The assignments to try one at a time, if a row's values cannot be computed again. The SQL modes
/// would also change its invalid dates.
pub fn expression_settings() -> Vec<String> {
    let modes = ["", ",NO_ZERO_DATE,NO_ZERO_IN_DATE"]
        .map(|it| format!("sql_mode = 'NO_AUTO_VALUE_ON_ZERO{it}'"));
    let digits = (0..=30).map(|it| format!("div_precision_increment = {it}"));
    let weeks = (0..=7).map(|it| format!("default_week_format = {it}"));
    modes.into_iter().chain(digits).chain(weeks).collect()
}
