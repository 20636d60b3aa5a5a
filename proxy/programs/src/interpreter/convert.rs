//! Converts values to the types of procedure variables. Most already match. A server converts the
//! rest through a function with a parameter of that type, so errors match a single server's.

use super::{Interpreter, with_subquery_locks};
use crate::{
    Host, StepError,
    frame::{Condition, Conversion, Frame, Parameter},
    value::{DataType, Instant, ResultFormat, TypedValue, Value, variable_type},
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Column, er, sql::quote_identifier};
use shardline_router::{
    coercible,
    lexer::{Lexer, SqlMode},
    procedure::{
        Charset, Digits, Instruction, Part, SqlTemplate, Target, Variable, VariableType,
        may_divide, may_print_other_digits, read::RETURNED, with_digits,
    },
    reserved::{CONVERSIONS, OWN_SCHEMA},
};
use shardline_wire::{
    column::{ColumnDefinition, DECIMALS_NOT_FIXED},
    value::{ColumnType, Layout},
};
use xxhash_rust::xxh3::xxh3_64;

/// A value with its column.
#[derive(Clone, Debug)]
pub struct Cell {
    /// Its type.
    pub column: ColumnDefinition,
    /// Its text.
    pub value: Option<Bytes>,
}

impl Cell {
    /// Returns the value of a scalar query.
    pub fn only(mut rows: TextResult) -> Result<Self, SqlError> {
        if rows.rows.len() > 1 {
            let text = "Subquery returns more than 1 row";
            return Err(SqlError::of_program(1242, b"21000", text));
        }
        if rows.columns.len() != 1 {
            let text = "Operand should contain 1 column(s)";
            return Err(SqlError::of_program(1241, b"21000", text));
        }
        let value = rows.rows.pop().and_then(|mut row| row.pop()).flatten();
        Ok(Self { column: rows.columns.remove(0), value })
    }

    /// Returns a literal that compares like the value, for a number, date, datetime or NULL. `None`
    /// for strings, whose collation matters.
    pub fn compared(&self) -> Option<String> {
        let kind = self.column.kind;
        let is_number = matches!(kind, ColumnType::Decimal | ColumnType::NewDecimal)
            || (kind == ColumnType::Double && self.column.decimals >= DECIMALS_NOT_FIXED)
            || matches!(
                kind.layout(),
                Some(Layout::Int1 | Layout::Int2 | Layout::Int4 | Layout::Int8)
            );
        let is_moment = matches!(kind, ColumnType::Date | ColumnType::DateTime);
        let compares = self.value.is_none() || is_number || is_moment;
        compares.then(|| self.literal())
    }

    /// Returns the value as an SQL literal.
    pub fn literal(&self) -> String {
        TypedValue::of_result(&self.column, self.value.as_deref(), None)
            .user_variable()
            .as_str()
            .to_owned()
    }
}

/// Builds a query for an expression's value. A parenthesized subquery is unwrapped, so that its
/// rows need not be fetched to a compute node.
pub fn as_query(expression: &[u8], mode: SqlMode) -> Vec<u8> {
    let inner = || {
        let tokens = Lexer::tokenize(expression, mode).ok()?;
        let close = tokens.closing(0).filter(|it| it + 1 == tokens.len())?;
        let inside = tokens[1].span.range().start..tokens[close].span.range().start;
        expression.get(inside).filter(|_| tokens.is_keyword(1, "SELECT"))
    };
    match inner() {
        Some(query) => query.to_vec(),
        None => [b"SELECT ", expression].concat(),
    }
}

/// Has a server assign a query's quotients to user variables, which keep more digits than a result.
pub(super) fn into_user_variables(query: &[u8], into: &[Target], mode: SqlMode) -> Option<Vec<u8>> {
    let names = into.iter().map(|target| match target {
        Target::User(name) => Some(format!("@{}", quote_identifier(name))),
        Target::Local(_) => None,
    });
    let names = names.collect::<Option<Vec<_>>>()?;
    may_divide(query).then(|| with_digits(query, mode, &vec![Digits::All; into.len()]))??;
    Some([query, b"\nINTO ", names.join(", ").as_bytes()].concat())
}

impl<H: Host> Interpreter<'_, H> {
    /// Evaluates an expression for a variable of this type.
    pub(super) async fn value_for(
        &mut self,
        kind: &VariableType,
        frame: &Frame,
        expression: &SqlTemplate,
    ) -> Result<TypedValue, StepError> {
        if let Some(number) = frame.computed(expression) {
            return Ok(TypedValue::of_integer(number));
        }
        if let Some(variable) = expression.variable() {
            return Ok(frame.value(variable));
        }
        let expression = frame.written(expression, &self.host.catalog());
        if let VariableType::Declared { text, .. } = kind
            && let Some(number) = Value::of_bit_literal(&expression, DataType::of(text))
        {
            return Ok(number.into());
        }
        let value = self.evaluate_as(kind, &expression, H::Context::default()).await?;
        if *kind == VariableType::Any {
            return Box::pin(self.with_collation(value, &expression)).await;
        }
        self.check_strict_mode().await?;
        Ok(value)
    }

    /// Evaluates SQL with as many digits as a variable of this type can take.
    pub(super) async fn evaluate_as(
        &mut self,
        kind: &VariableType,
        expression: &[u8],
        whole: H::Context,
    ) -> Result<TypedValue, StepError> {
        let query = as_query(expression, self.mode());
        let wanted = self.digits_for(kind, &query).await;
        let query = with_digits(&query, self.mode(), &[wanted]).unwrap_or(query);
        with_subquery_locks(self.host, (&query, whole), async |host, sql| {
            Interpreter::new(host).exact_value_for(sql, whole).await
        })
        .await
    }

    /// Returns what a variable of this type takes of a quotient in `query`.
    pub(super) async fn digits_for(&self, kind: &VariableType, query: &[u8]) -> Digits {
        if kind.is_numeric() {
            return Digits::All;
        }
        let is_string = |it: &Conversion| DataType::of(&it.declared).is_string();
        let may_differ = may_print_other_digits(query) && self.has_conversions();
        match may_differ.then(|| self.conversion(kind)).flatten().filter(is_string) {
            Some(conversion) => Digits::StoredBy(self.prepared_function(conversion).await),
            None => Digits::Printed,
        }
    }

    /// Returns the name of a function that converts its argument as storing it in the column does.
    pub async fn column_conversion(&self, column: &Column, ignores_errors: bool) -> String {
        let conversion = conversion_to(variable_type(column), self.sql_mode_literal());
        self.prepared_function(if ignores_errors { conversion.lenient() } else { conversion }).await
    }

    /// Returns what a column stores for a value. With `ignores_errors`, one that does not fit is adjusted.
    pub async fn convert_for_column(
        &mut self,
        value: Value,
        column: &Column,
        ignores_errors: bool,
    ) -> Result<Value, StepError> {
        let conversion = conversion_to(variable_type(column), self.sql_mode_literal());
        let converted = self.convert_value(&conversion, &value.into(), ignores_errors).await;
        Ok(converted.map_err(|error| error.about(&column.name))?.for_mode(self.mode()))
    }

    /// Creates the functions with which a statement gives strings a collation.
    pub async fn prepare_collations(&self, sql: &[u8]) {
        for collation in coercible::collations_in(sql, self.mode()) {
            let charset = coercible::charset_of(&collation);
            let declared = format!("LONGTEXT CHARACTER SET {charset} COLLATE `{collation}`");
            let function = coercible::function(&collation);
            self.prepared_function(Conversion { function, ..conversion_to(declared, "''".into()) })
                .await;
        }
    }

    async fn prepared_function(&self, conversion: Conversion) -> String {
        let function = conversion.function.clone();
        Box::pin(self.prepare_conversions(&[Some(conversion)])).await;
        function
    }

    fn sql_mode_literal(&self) -> String {
        self.state().variable("sql_mode").map_or("DEFAULT", |it| it.as_str()).to_owned()
    }

    /// Keeps the instants of `TIMESTAMP` variables, which hold local times, after the session has left
    /// the time zone `old`.
    pub(super) async fn follow_time_zone(
        &mut self,
        frame: &mut Frame,
        old: Option<&str>,
    ) -> Result<(), StepError> {
        let old = old.unwrap_or("@@global.time_zone");
        for (at, variable) in frame.procedure.clone().variables.iter().enumerate() {
            if let VariableType::Declared { text, .. } = &variable.kind
                && text.to_ascii_lowercase().starts_with("timestamp")
            {
                if let Value::Instant(mut instant) = frame.values[at].clone().into_literal() {
                    let sql = format!("SELECT FROM_UNIXTIME({})", instant.unix_time);
                    if let Value::Text(local) | Value::Instant(Instant { local, .. }) =
                        self.exact_value(sql.as_bytes()).await?.into_literal()
                    {
                        instant.local = local;
                        frame.set(at, Value::Instant(instant), self.mode().is_mariadb());
                    }
                    continue;
                }
                let time = frame.values[at].typed();
                let sql = format!("SELECT CONVERT_TZ({time}, {old}, @@time_zone)");
                let moved = self.exact_value(sql.as_bytes()).await?;
                // The zero value is the same in every zone.
                if moved.clone().into_literal() != Value::Null {
                    self.store(frame, at, moved, true).await?;
                }
            }
        }
        Ok(())
    }

    /// Evaluates a CALL's arguments for the numbered parameters. Their subqueries share a snapshot.
    pub(super) async fn argument_values(
        &mut self,
        caller: &Frame,
        inputs: &[(usize, &VariableType, &SqlTemplate)],
    ) -> Result<Vec<(Target, TypedValue)>, StepError> {
        let is_query = |part: &Part| matches!(part, Part::Sql(sql) if sql.windows(6).any(|it| it.eq_ignore_ascii_case(b"SELECT")));
        let needs_scope = !self.host.status().is_transactional
            && inputs.iter().filter(|(_, _, value)| value.parts.iter().any(is_query)).count() > 1;
        let scope = needs_scope.then(|| self.host.begin_scope(true)).transpose()?;
        let values = async {
            let mut values = Vec::new();
            for (number, kind, value) in inputs {
                values.push((Target::Local(*number), self.value_for(kind, caller, value).await?));
            }
            Ok(values)
        };
        let values = values.await;
        let Some(scope) = scope else { return values };
        let ended = Box::pin(self.host.end_scope(scope, values.map_err(Failure::from))).await;
        ended.map_err(|failure| self.raise(failure))
    }

    /// Assigns values to variables, converting them as needed.
    pub(super) async fn put(
        &mut self,
        frame: &mut Frame,
        values: Vec<(Target, TypedValue)>,
    ) -> Result<(), StepError> {
        for (target, value) in values {
            match target {
                Target::User(name) => self.set_user(&name, &value)?,
                Target::Local(variable) => {
                    self.declare_field(frame, variable).await?;
                    self.put_local(frame, variable, value).await?;
                }
            }
        }
        Ok(())
    }

    /// Like [`Self::put`], and then raises the note for a rounded `DECIMAL`, which a handler may catch.
    pub(super) async fn put_noting_rounding(
        &mut self,
        frame: &mut Frame,
        values: Vec<(Target, TypedValue)>,
    ) -> Result<(), StepError> {
        let procedure = frame.procedure.clone();
        let rounded = values.iter().find_map(|(target, value)| {
            let Target::Local(at) = target else { return None };
            Some(&procedure.variables[*at]).filter(|it| value.is_rounded_in(&it.kind))
        });
        self.put(frame, values).await?;

        let has_returned =
            matches!(procedure.code.get(frame.at), Some(Instruction::Jump { to: RETURNED, .. }));
        let Some(Variable { name, .. }) = rounded.filter(|_| !has_returned) else { return Ok(()) };
        let text = format!("Data truncated for column '{name}' at row 1");
        let error = SqlError::of_program(er::WARN_DATA_TRUNCATED, b"01000", &text);
        Err(StepError::Raised(Condition { error, is_warning: true }))
    }

    pub(super) async fn put_local(
        &mut self,
        frame: &mut Frame,
        variable: usize,
        value: TypedValue,
    ) -> Result<(), StepError> {
        let stored = self.store(frame, variable, value, false).await;
        stored.inspect_err(|_| frame.fail_assignment(variable))?;
        frame.assigned.insert(variable);
        Ok(())
    }

    /// Sets a local variable. With `ignores_errors`, a value that does not fit is adjusted.
    pub(super) async fn store(
        &mut self,
        frame: &mut Frame,
        variable: usize,
        value: TypedValue,
        ignores_errors: bool,
    ) -> Result<(), StepError> {
        let Variable { name, kind } = &frame.procedure.variables[variable];
        let literal = match value.stored_in(kind) {
            Some(literal) => literal,
            None => {
                let Some(conversion) = self.conversion(kind) else {
                    frame.values[variable] = value;
                    return Ok(());
                };
                let converted = self.convert_value(&conversion, &value, ignores_errors).await;
                converted.map_err(|stopped| stopped.about(name))?
            }
        };
        frame.set(variable, literal, self.mode().is_mariadb());
        Ok(())
    }

    pub(super) fn set_user(&mut self, name: &str, value: &TypedValue) -> Result<(), SqlError> {
        let set = self.state_mut().set_user_variable(&name.to_lowercase(), value.user_variable());
        set.map_err(|error| {
            SqlError::not_supported(error.to_string(), "set fewer or shorter variables")
        })
    }

    /// Whether statements on the current database can call conversions. An import's source has none.
    pub(super) fn has_conversions(&self) -> bool {
        let catalog = self.host.catalog();
        let passes_through =
            |name| catalog.import_routes().any(|(it, _)| it.is_passing() && it.has(name));
        !self.state().database().is_some_and(passes_through)
    }

    /// Returns the conversion to a type under the current settings.
    pub(super) fn conversion(&self, kind: &VariableType) -> Option<Conversion> {
        let VariableType::Declared { text, charset, .. } = kind else { return None };
        let collation = &self.host.programs().text_collation;
        let declared = match charset {
            Charset::Database if !collation.is_empty() => {
                let charset = coercible::charset_of(collation);
                format!("{text} CHARACTER SET {charset} COLLATE {collation}")
            }
            Charset::DatabaseBinary if !collation.is_empty() => {
                format!("{text} CHARACTER SET {} BINARY", coercible::charset_of(collation))
            }
            Charset::DatabaseDefault if !collation.is_empty() => {
                format!("{text} CHARACTER SET {}", coercible::charset_of(collation))
            }
            Charset::Database
            | Charset::DatabaseBinary
            | Charset::DatabaseDefault
            | Charset::None
            | Charset::Written { .. } => text.clone(),
        };
        Some(conversion_to(declared, self.sql_mode_literal()))
    }

    async fn convert_value(
        &mut self,
        conversion: &Conversion,
        value: &TypedValue,
        ignores_errors: bool,
    ) -> Result<Value, StepError> {
        let converted = self.call_conversion(conversion, value).await;
        if ignores_errors && matches!(converted, Err(StepError::Raised(_))) {
            return self.call_conversion(&conversion.lenient(), value).await;
        }
        converted
    }

    async fn call_conversion(
        &mut self,
        conversion: &Conversion,
        value: &TypedValue,
    ) -> Result<Value, StepError> {
        self.prepare_conversions(&[Some(conversion.clone())]).await;
        let declared = DataType::of(&conversion.declared);
        let call = format!("{}({})", conversion.function, value.assigned(declared.storage()));
        let sql = format!("SELECT {}", declared.select(&call));
        let format =
            ResultFormat::of(conversion.declared.as_bytes(), &self.host.catalog(), self.mode());
        let names = format.apply(self.state_mut())?;
        let mut asked = self.host.query_own_shard(sql.as_bytes()).await;
        if let Err(Failure::Sql(error)) = &asked
            && lacks_conversion(error)
        {
            let made = self.make_conversions(std::slice::from_ref(conversion)).await;
            asked = match made {
                Ok(()) => self.host.query_own_shard(sql.as_bytes()).await,
                Err(error) => Err(error.into()),
            };
        }
        self.state_mut().set_names(names);
        let found = match asked {
            Ok(found) => found,
            Err(Failure::Sql(error)) if !self.host.status().is_interrupted_by(&error) => {
                return Err(error.into());
            }
            Err(failure) => return Err(StepError::Ended(failure)),
        };
        let column = found.columns.into_iter().next();
        let column =
            column.ok_or_else(|| SqlError::internal("a type conversion returned no column"))?;
        let value = found.rows.into_iter().next().and_then(|row| row.into_iter().next()).flatten();
        let printed = TypedValue::of_result(&column, value.as_deref(), None).into_literal();
        let Some((other, is_other)) = declared.lookalike(&printed, &call) else {
            return Ok(printed);
        };
        let sql = format!("SELECT 1 FROM DUAL WHERE {is_other} LIMIT 1");
        let found = Box::pin(self.host.query_own_shard(sql.as_bytes())).await;
        Ok(if found.map_err(StepError::Ended)?.rows.is_empty() { printed } else { other })
    }

    /// Creates conversion functions on all shards, outside any open transaction.
    /// A shard that is down does not keep them from the others.
    pub(super) async fn make_conversions(&self, all: &[Conversion]) -> Result<(), SqlError> {
        let (shards, mut outcome) = (self.host.catalog().shard_ids(), Ok(()));
        for shard in shards {
            outcome = outcome.and(self.host.create_functions(shard, all).await);
        }
        outcome
    }
}

fn conversion_to(declared: String, sql_mode: String) -> Conversion {
    let hash = xxh3_64(format!("{declared}\n{sql_mode}").as_bytes());
    Conversion {
        function: format!("{OWN_SCHEMA}.{CONVERSIONS}{hash:016x}"),
        declared,
        sql_mode,
        parameter: Parameter::Declared,
    }
}

impl StepError {
    /// Replaces the conversion function's parameter name with the variable's in an error.
    fn about(self, variable: &str) -> Self {
        match self {
            StepError::Raised(mut condition) => {
                let text = condition.error.message_text().replace("'v'", &format!("'{variable}'"));
                condition.error.message = text.into_bytes();
                StepError::Raised(condition)
            }
            StepError::Ended(failure) => StepError::Ended(failure),
        }
    }
}

/// Whether the error says that a shard lacks a conversion function.
pub fn lacks_conversion(error: &SqlError) -> bool {
    // An account that may not execute it, such as an import's on its source, gets the second error.
    [er::SP_DOES_NOT_EXIST, er::PROCACCESS_DENIED_ERROR].contains(&error.number)
        && error.message_text().contains(&format!("{OWN_SCHEMA}.{CONVERSIONS}"))
}
