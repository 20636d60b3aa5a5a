//! The functions that give a value a declared type, with the rounding and the errors of a server.

use crate::value::DataType;

/// Ends the name of a [lenient](Conversion::lenient) conversion.
pub(crate) const LENIENT: &str = "_lenient";

/// A stored function on all shards that converts a value to its parameter's declared type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conversion {
    /// The function name, qualified with its database.
    pub function: String,
    /// The declared type.
    pub declared: String,
    /// The SQL mode, which decides how values that do not fit are handled.
    pub sql_mode: String,
    /// What it takes.
    pub parameter: Parameter,
}

/// The parameter of a [`Conversion`]. A server assigns it under the caller's SQL mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// It has the declared type.
    Declared,
    /// It takes any value, which the function then adjusts as a statement with `IGNORE` does.
    Lenient,
    /// It is the Unix time of a `TIMESTAMP`.
    UnixTime,
}

impl Conversion {
    /// Whether a typed literal means the same as the converted value in every expression.
    pub fn is_optional(&self) -> bool {
        const ENDINGS: [&str; 12] = [
            "int",
            "integer",
            "bool",
            "boolean",
            "decimal",
            "numeric",
            "char",
            "text",
            "date",
            "time",
            "timestamp",
            "blob",
        ];
        let declared = self.declared.to_ascii_lowercase();
        let name = declared.split(['(', ' ']).next().unwrap_or_default();
        ENDINGS.iter().any(|it| name.ends_with(it))
            && !name.ends_with("point")
            && !declared.contains("zerofill")
    }

    /// Returns the conversion that adjusts the values which this one rejects.
    #[must_use]
    pub fn lenient(&self) -> Self {
        let function = format!("{}{LENIENT}", self.function);
        Self { function, parameter: Parameter::Lenient, ..self.clone() }
    }

    /// Returns the statements that create the function. They change the session's SQL mode.
    pub fn create(&self) -> Vec<String> {
        let Self { function, declared, sql_mode, .. } = self;
        let mut statements = vec![format!("SET SESSION sql_mode = {sql_mode}")];
        if self.parameter == Parameter::Lenient {
            // The other modes still decide which dates are valid, and how a fraction is rounded.
            let others = "REGEXP_REPLACE(@@sql_mode, 'STRICT_[A-Z_]+|TRADITIONAL', ',')";
            statements.push(format!("SET SESSION sql_mode = {others}"));
        }

        let head = format!("CREATE FUNCTION IF NOT EXISTS {function}");
        let traits = "DETERMINISTIC NO SQL SQL SECURITY INVOKER";
        if DataType::of(declared).encoded_members().is_some() {
            // A server stores a function's signature in utf8mb3, and only its body as it is written.
            let text = format!("LONGTEXT{}", declared.rsplit(')').next().unwrap_or_default());
            let is_binary = text.contains("CHARACTER SET binary");
            let given = if is_binary { "LONGBLOB" } else { "LONGTEXT CHARACTER SET utf8mb4" };
            statements.push(format!(
                "{head}(given {given}) RETURNS {text} {traits} \
                 BEGIN DECLARE v {declared}; SET v = given; RETURN v; END"
            ));
            return statements;
        }

        let (parameter, body) = match self.parameter {
            Parameter::Declared => (declared.as_str(), "RETURN v".to_owned()),
            Parameter::Lenient => (DataType::of(declared).widest(), "RETURN v".to_owned()),
            Parameter::UnixTime => {
                let convert =
                    "SET STATEMENT time_zone = '+00:00' FOR SELECT FROM_UNIXTIME(v) INTO t";
                ("DECIMAL(16,6)", format!("BEGIN DECLARE t {declared}; {convert}; RETURN t; END"))
            }
        };
        statements.push(format!("{head}(v {parameter}) RETURNS {declared} {traits} {body}"));
        statements
    }
}
