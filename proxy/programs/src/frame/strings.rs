//! Writes the string variables of a statement so that they compare and convert as on a server. A
//! literal is kept wherever it means the same, because only that can select a shard.

use super::{Conversion, Frame, substitution::Occurrence};
use crate::value::{Collation, Storage, TypedValue, Value};
use shardline_model::catalog::Catalog;
use shardline_router::procedure::{SqlTemplate, ValueForm, VariableType};

/// What the strings of a running program depend on.
#[derive(Clone, Debug, Default)]
pub struct StringSettings {
    /// The program's database.
    pub database: Option<String>,
    /// The default collation of that database when the program was created.
    pub database_collation: String,
    /// `collation_connection`.
    pub connection_collation: String,
    /// Whether the shards run MariaDB.
    pub is_mariadb: bool,
    /// Whether its statements run on servers that have the functions of [`Conversion`].
    pub has_conversions: bool,
}

/// The string variables of one statement.
pub(super) struct Strings<'a> {
    frame: &'a Frame,
    text: &'a SqlTemplate,
    catalog: &'a Catalog,
    /// Whether a literal could mean something else than one of them.
    need_collations: bool,
    /// Whether a `COLLATE` clause on each would meet only literals and its own collation.
    may_be_explicit: bool,
}

impl Frame {
    /// Returns the value of a variable, with the collation that it may have from its database.
    pub fn value(&self, variable: usize) -> TypedValue {
        self.with_collation(variable, &self.values[variable])
    }

    fn with_collation(&self, variable: usize, value: &TypedValue) -> TypedValue {
        match self.collation_of(variable, value).as_ref().and_then(Collation::name) {
            Some(name) if name != "binary" => value.clone().collated(Some(name)),
            _ => value.clone(),
        }
    }

    /// `None` unless the variable's value is a string.
    fn collation_of(&self, variable: usize, value: &TypedValue) -> Option<Collation> {
        value.string()?;
        match &self.procedure.variables[variable].kind {
            VariableType::Any => value.collation().map(Collation::named),
            kind => Collation::of_variable(
                kind,
                &self.strings.database_collation,
                self.strings.is_mariadb,
            ),
        }
    }
}

/// Returns a string without an introducer, which has the connection's collation, if it can be written so.
fn quoted(value: &TypedValue) -> Option<String> {
    let is_filled = |it: &&Value| matches!(it, Value::Text(text) if !text.is_empty());
    value.string().filter(is_filled).map(Value::sql).filter(|it| it.starts_with('\''))
}

impl<'a> Strings<'a> {
    pub(super) fn of(
        frame: &'a Frame,
        occurrences: &[Occurrence<'_>],
        text: &'a SqlTemplate,
        catalog: &'a Catalog,
    ) -> Self {
        let variables = occurrences
            .iter()
            .filter_map(|it| Some((&*it.value, frame.collation_of(it.variable, &it.value)?)));
        let variables = Vec::from_iter(variables);
        let differs = |(value, collation): &(&TypedValue, Collation)| {
            let is_usual = collation.name() == Some(&frame.strings.connection_collation)
                && quoted(value).is_some();
            !is_usual && !matches!(value.string(), Some(Value::Binary(_)))
        };
        let need_collations = text.has_system_strings || variables.iter().any(differs);
        let may_be_explicit =
            !text.has_other_collations && variables.iter().all(|it| it.1 == variables[0].1);
        Self { frame, text, catalog, need_collations, may_be_explicit }
    }

    /// Returns the SQL for a variable; `None` if it is no string, or its collation does not matter.
    pub(super) fn sql(&self, it: &Occurrence<'_>) -> Option<String> {
        let (variable, form, destination, value) =
            (it.variable, it.form, it.destination, &*it.value);
        let collation = self.frame.collation_of(variable, value)?;
        let plain = || value.clone().collated(None);
        let sql = match (form, destination) {
            (
                ValueForm::Number
                | ValueForm::Truth
                | ValueForm::UnixTime
                | ValueForm::Json
                | ValueForm::NewJson
                | ValueForm::Shown,
                _,
            ) => {
                return None;
            }
            // The bytes of a string depend on its character set.
            (_, Some(Storage::Binary | Storage::Varbinary)) if !collation.has_literal_bytes() => {
                self.frame.with_collation(variable, value).typed()
            }
            (_, Some(storage)) => plain().assigned(storage),
            (ValueForm::Bare, None) => match self.prevails(variable, &collation) {
                Some(false) => plain().bare(),
                Some(true) => self.collated(it, &collation, true),
                None if self.need_collations => self.collated(it, &collation, false),
                None => plain().bare(),
            },
            _ if self.prevails(variable, &collation) == Some(true) => {
                self.collated(it, &collation, true)
            }
            _ if self.need_collations => self.collated(it, &collation, self.may_be_explicit),
            _ => quoted(value).unwrap_or_else(|| plain().typed()),
        };
        Some(if form == ValueForm::Sorted { format!("(SELECT {sql})") } else { sql })
    }

    /// Whether the variable's collation prevails over those of the columns that it is compared with.
    /// `None` if they differ in that, or one is unknown.
    fn prevails(&self, variable: usize, collation: &Collation) -> Option<bool> {
        let mut outcomes = Vec::new();
        for (_, column) in self.text.compared.iter().filter(|it| it.0 == variable) {
            let known = outcomes.len();
            let candidates =
                column.candidates(self.catalog, self.frame.strings.database.as_deref());
            outcomes.extend(candidates.map(|it| collation.prevails_over(it)));
            (outcomes.len() > known).then_some(())?;
        }
        outcomes.first().copied().filter(|first| outcomes.iter().all(|it| it == first))
    }

    /// MySQL has no function for some collations. A `COLLATE` clause then stands in if it
    /// `may_be_explicit`, and otherwise a derived table, whose column has a variable's coercibility.
    fn collated(
        &self,
        it: &Occurrence<'_>,
        collation: &Collation,
        may_be_explicit: bool,
    ) -> String {
        let (settings, value) = (&self.frame.strings, &*it.value);
        let implicit = value.string().and_then(|it| {
            collation.implicit(it, settings.is_mariadb, &settings.connection_collation)
        });
        let conversion = self.frame.conversion(it.variable);
        implicit.unwrap_or_else(|| match conversion.filter(|_| !may_be_explicit) {
            Some(Conversion { function, .. }) => {
                format!("(SELECT v FROM (SELECT {function}({}) AS v) AS d)", value.bare())
            }
            None => self.frame.with_collation(it.variable, value).bare(),
        })
    }
}
