//! Writes a statement with the values of its variables, each in the form that its context needs.

use super::{Conversion, Frame, strings::Strings};
use crate::{
    interpreter::InvalidCopies,
    value::{DataType, Storage, TypedValue, null_like},
};
use shardline_model::catalog::{Catalog, Column};
use shardline_router::{
    lexer::push_space,
    procedure::{Part, SqlTemplate, ValueForm, VariableType},
};
use std::borrow::Cow;

/// One use of a variable.
pub(super) struct Occurrence<'f> {
    pub(super) variable: usize,
    pub(super) form: ValueForm,
    /// What the column that it is assigned to takes of it.
    pub(super) destination: Option<Storage>,
    /// Its value, or a sample of its type if it `is_null`.
    pub(super) value: Cow<'f, TypedValue>,
    is_null: bool,
}

impl Frame {
    pub(crate) fn invalid_copies(&self, text: &SqlTemplate, catalog: &Catalog) -> InvalidCopies {
        let variables = text.parts.iter().filter_map(|part| match part {
            Part::Value(variable, _) => Some(*variable),
            Part::Sql(_) => None,
        });
        let mut copies = InvalidCopies::default();
        for (variable, destination) in variables.zip(&text.destinations) {
            let value = &self.values[variable];
            let Some(destination) =
                destination.as_ref().filter(|_| value.is_error_value() || value.is_invalid_date())
            else {
                continue;
            };
            let Some(column) = destination.column(catalog, self.strings.database.as_deref()) else {
                continue;
            };
            let VariableType::Declared { text, .. } = &self.procedure.variables[variable].kind
            else {
                continue;
            };
            let declared = text.split(" CHARACTER SET ").next().unwrap_or_default();
            // The error value is the same in every ENUM.
            let are_enums = value.is_error_value() && column.type_name() == "enum";
            if !are_enums && !declared.eq_ignore_ascii_case(&column.column_type) {
                continue;
            }
            copies.add(column, value);
        }
        copies
    }

    /// Returns `text` as SQL, with the variables' current values substituted.
    pub fn written(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.substitute(text, catalog, std::iter::empty(), false)
    }

    /// Like [`Frame::written`], for a statement that may assign variables to columns.
    pub fn statement(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.statement_with(text, catalog, false)
    }

    /// Like [`Frame::statement`], without the conversions that are optional. A variable in the
    /// select list then has the type of its value.
    pub fn portable_statement(&self, text: &SqlTemplate, catalog: &Catalog) -> Vec<u8> {
        self.statement_with(text, catalog, true)
    }

    /// Returns an expression that has a variable's value and type.
    pub fn typed(&self, variable: usize) -> String {
        let value = &self.values[variable];
        self.sample(variable).map_or_else(|| value.typed(), |it| null_like(&it.typed()))
    }

    fn statement_with(&self, text: &SqlTemplate, catalog: &Catalog, is_portable: bool) -> Vec<u8> {
        let database = self.strings.database.as_deref();
        let columns = text.destinations.iter().map(|it| it.as_ref()?.column(catalog, database));
        self.substitute(
            text,
            catalog,
            columns.map(|column| Some(DataType::of(&column?.column_type).storage())),
            is_portable,
        )
    }

    fn substitute(
        &self,
        text: &SqlTemplate,
        catalog: &Catalog,
        mut destinations: impl Iterator<Item = Option<Storage>>,
        is_portable: bool,
    ) -> Vec<u8> {
        let occurrences = Vec::from_iter(text.parts.iter().filter_map(|part| {
            let &Part::Value(variable, form) = part else { return None };
            Some(self.occurrence(variable, form, destinations.next().flatten(), is_portable))
        }));
        let strings = Strings::of(self, &occurrences, text, catalog);

        let (mut sql, mut occurrences) = (Vec::new(), occurrences.iter());
        for part in &text.parts {
            if let Part::Sql(text) = part {
                sql.extend_from_slice(text);
            } else if let Some(it) = occurrences.next() {
                let value = self
                    .compared(it, text, catalog)
                    .or_else(|| strings.sql(it))
                    .unwrap_or_else(|| self.in_form(it));
                // Spaces separate the value from adjacent tokens.
                push_space(&mut sql);
                sql.extend(if it.is_null { null_like(&value) } else { value }.bytes());
                sql.push(b' ');
            }
        }
        sql
    }

    fn occurrence(
        &self,
        variable: usize,
        form: ValueForm,
        destination: Option<Storage>,
        is_portable: bool,
    ) -> Occurrence<'_> {
        use ValueForm::{Aggregated, Number, Shown, Text, Truth, Typed};
        let is_omitted =
            is_portable && self.conversion(variable).is_some_and(Conversion::is_optional);
        let form = if is_omitted && form == Shown { Typed } else { form };
        let needs_type =
            destination.is_none() && matches!(form, Typed | Aggregated | Number | Truth | Text);
        let sample = needs_type.then(|| self.sample(variable)).flatten();
        let is_null = sample.is_some();
        let value = sample.map_or(Cow::Borrowed(&self.values[variable]), Cow::Owned);
        Occurrence { variable, form, destination, value, is_null }
    }

    /// Returns another value of a variable's type, if it is NULL.
    fn sample(&self, variable: usize) -> Option<TypedValue> {
        let kind = &self.procedure.variables[variable].kind;
        self.values[variable]
            .is_null()
            .then(|| TypedValue::sample_of(kind, self.strings.is_mariadb))?
    }

    pub(super) fn conversion(&self, variable: usize) -> Option<&Conversion> {
        self.conversions.get(variable)?.as_ref()
    }

    /// Returns SQL for an operand of a comparison, unless its literal means the same.
    fn compared(
        &self,
        it: &Occurrence<'_>,
        text: &SqlTemplate,
        catalog: &Catalog,
    ) -> Option<String> {
        let pairs = text.compared_variables.iter().filter(|pair| pair.0 == it.variable);
        let variables = Vec::from_iter(pairs.map(|pair| &self.values[pair.1]));
        if it.form == ValueForm::Compared
            && let Some(sql) = it.value.compared_with_variables(&variables, self.strings.is_mariadb)
        {
            return Some(sql);
        }

        let others = Vec::from_iter(text.compared.iter().filter(|other| other.0 == it.variable));
        let columns = match (it.form, it.destination) {
            (ValueForm::Compared, None) => None,
            (ValueForm::Bare, None) if !others.is_empty() => {
                let database = self.strings.database.as_deref();
                others
                    .iter()
                    .map(|other| other.1.column(catalog, database))
                    .collect::<Option<Vec<&Column>>>()
            }
            _ => return None,
        };
        it.value.compared_with(&columns.unwrap_or_default())
    }

    fn in_form(&self, it: &Occurrence<'_>) -> String {
        let (value, settings) = (&it.value, &self.strings);
        let converted = || match self.conversion(it.variable) {
            Some(Conversion { function, .. }) => format!("{function}({})", value.typed()),
            None => value.typed(),
        };
        let (can_convert, is_mariadb) = (settings.has_conversions, settings.is_mariadb);
        match (it.form, it.destination) {
            (ValueForm::Bare | ValueForm::Compared, storage) => storage
                .and_then(|it| value.converted(it))
                .map_or_else(|| value.bare(), |it| it.sql()),
            (ValueForm::UnixTime, _) => value.unix_time(),
            (_, Some(storage)) => value.assigned(storage),
            (ValueForm::Aggregated, _) if can_convert && value.has_no_expression(is_mariadb) => {
                converted()
            }
            (ValueForm::Number, _) if can_convert && value.loses_scale(is_mariadb) => converted(),
            (ValueForm::Typed | ValueForm::Aggregated, _) => value.typed(),
            // MariaDB 11.8 tests the text of an ENUM variable or result, but the number of a column.
            (ValueForm::Truth, _)
                if can_convert
                    && is_mariadb
                    && value.is_member()
                    && it.variable >= self.row_columns =>
            {
                converted()
            }
            (ValueForm::Number | ValueForm::Truth, _) => value.operand(),
            (ValueForm::Text, _) => value.assigned(Storage::Text),
            (ValueForm::NewJson, _) if self.is_quoted_in_json(it) => {
                format!("CAST({} AS CHAR)", value.assigned(Storage::Text))
            }
            // The COLLATE clauses of two arguments would conflict.
            (ValueForm::Json | ValueForm::NewJson, _) => {
                TypedValue::clone(value).collated(None).json_argument()
            }
            (ValueForm::Shown, _) => converted(),
            (ValueForm::Sorted, _) => format!("(SELECT {})", value.typed()),
        }
    }

    /// MariaDB gives a numeric variable `latin1`, and makes it a string to convert it to the document's set.
    fn is_quoted_in_json(&self, it: &Occurrence<'_>) -> bool {
        self.strings.is_mariadb
            && it.value.is_number()
            && it.variable >= self.row_columns
            && !self.strings.connection_collation.starts_with("latin1")
    }
}
