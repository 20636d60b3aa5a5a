//! FOR loops, and ROW variables. Each field of a row is a variable named `row.field`.

use super::{ProcedureParser, find};
use crate::{
    lexer::TokenKind,
    plan::Refusal,
    procedure::{Instruction, RecordField, SqlTemplate, VariableType},
};
use std::sync::Arc;

impl ProcedureParser<'_, '_> {
    /// Declares variables of the type at the cursor, and returns them, or the fields of each row.
    pub(super) fn declare_typed(&mut self, names: Vec<String>) -> Result<Vec<usize>, Refusal> {
        if self.cursor.accept("ROW TYPE OF") {
            let cursor = self.opened().ok();
            self.until(&["DEFAULT"]);
            return Ok(names
                .iter()
                .flat_map(|name| self.declare_used_fields(name, cursor))
                .map(|it| it.1)
                .collect());
        }
        if !self.cursor.accept("ROW") {
            let kind = VariableType::read(&mut self.cursor, &["DEFAULT"])?;
            return Ok(names.into_iter().map(|name| self.declare(name, kind.clone())).collect());
        }
        let (fields, mut all) = (self.typed_list()?, Vec::new());
        for name in names {
            let each = fields
                .iter()
                .map(|(field, kind)| self.declare(format!("{name}.{field}"), kind.clone()));
            let variables: Vec<usize> = each.collect();
            all.extend(&variables);
            self.scopes.last_mut().into_iter().for_each(|scope| {
                scope.rows.push((name.clone(), RowFields::InOrder(variables.clone())))
            });
        }
        Ok(all)
    }

    /// Parses `(name type, ..)`.
    pub(super) fn typed_list(&mut self) -> Result<Vec<(String, VariableType)>, Refusal> {
        self.kind(TokenKind::LeftParen, "(")?;
        let mut list = Vec::new();
        while !self.cursor.accept_kind(TokenKind::RightParen) {
            self.cursor.accept("IN");
            list.push((self.name("a name")?, VariableType::read(&mut self.cursor, &[])?));
            self.cursor.accept_kind(TokenKind::Comma);
        }
        Ok(list)
    }

    /// Declares those fields of a cursor's row that the rest of the text names.
    fn declare_used_fields(&mut self, row: &str, cursor: Option<usize>) -> Vec<(String, usize)> {
        let (tokens, mut fields) = (self.cursor.tokens, Vec::<(String, usize)>::new());
        let end = (self.cursor.index..tokens.len()).scan(0_i32, |depth, at| {
            *depth += i32::from(tokens.is_keyword(at, "FOR") && tokens.is_keyword(at + 2, "IN"));
            *depth -= i32::from(tokens.is_keyword(at, "END") && tokens.is_keyword(at + 1, "FOR"));
            (*depth >= 0).then_some(at)
        });
        for at in end.filter(|at| tokens.kind(at + 1) == Some(TokenKind::Dot)) {
            let is_row = tokens.identifier(at).is_some_and(|name| super::same(&name, row));
            let field = tokens
                .identifier(at + 2)
                .filter(|field| is_row && !fields.iter().any(|it| super::same(&it.0, field)));
            if let Some(field) = field {
                let variable = self.declare(format!("{row}.{field}"), VariableType::Any);
                let anchor = |cursor| RecordField { variable, cursor, column: field.to_string() };
                self.procedure.record_fields.extend(cursor.map(anchor));
                fields.push((field.to_string(), variable));
            }
        }
        self.scopes
            .last_mut()
            .into_iter()
            .for_each(|scope| scope.rows.push((row.to_owned(), RowFields::ByName(fields.clone()))));
        fields
    }

    /// Consumes the name of a row variable, if that is next and no field follows.
    pub(super) fn row(&mut self) -> Option<RowFields> {
        let (tokens, at) = (self.cursor.tokens, self.cursor.index);
        let name = tokens.identifier(at).filter(|_| tokens.kind(at + 1) != Some(TokenKind::Dot))?;
        let fields = find(&self.scopes, |scope| &scope.rows, &name)?.clone();
        self.cursor.index += 1;
        Some(fields)
    }

    /// Compiles the rest of `FOR name IN .. DO .. END FOR`, in a block of its own.
    pub(super) fn for_loop(&mut self, label: Option<String>) -> Result<(), Refusal> {
        let name = self.name("a loop variable")?;
        self.expect("IN")?;
        let enter = self.add(Instruction::Enter {
            handlers: Arc::default(),
            cursors: Arc::default(),
            end: 0,
        })?;
        self.scopes.push(super::Scope::default());
        self.open += 1;
        let start = self.cursor.index;
        let head = self.until(&["DO"]);
        let text = self.source(head.clone()).to_vec();
        let mut cursors = Vec::new();
        match memchr::memmem::find(&text, b"..")
            .filter(|_| !self.cursor.tokens.is_keyword(start + 1, "SELECT"))
        {
            Some(dots) => self.counting_loop(label, &name, (&text[..dots], &text[dots + 2..]))?,
            None => {
                self.cursor.index = start;
                let cursor = match self.cursor.kind() == Some(TokenKind::LeftParen) {
                    true => {
                        let query = self.query(self.source(start + 1..head.end - 1))?;
                        self.procedure.cursors.push(query);
                        self.cursor.index = head.end;
                        self.add(Instruction::Open(self.procedure.cursors.len() - 1))?;
                        self.procedure.cursors.len() - 1
                    }
                    false => self.open_cursor()?,
                };
                cursors.push(cursor);
                let into = self.declare_used_fields(&name, Some(cursor));
                self.looped(label, |reader| {
                    let fetch = reader.add(Instruction::FetchFields { cursor, into, end: None })?;
                    reader.for_body(fetch)?;
                    let here = reader.here();
                    if let Some(Instruction::FetchFields { end, .. }) =
                        reader.procedure.code.get_mut(fetch)
                    {
                        *end = Some(here);
                    }
                    Ok(None)
                })?;
            }
        }
        self.open -= 1;
        self.scopes.pop();
        let end = self.add(Instruction::Leave)? + 1;
        self.procedure.code[enter] =
            Instruction::Enter { handlers: Arc::default(), cursors: cursors.into(), end };
        Ok(())
    }

    fn counting_loop(
        &mut self,
        label: Option<String>,
        name: &str,
        (first, last): (&[u8], &[u8]),
    ) -> Result<(), Refusal> {
        let reversed = first
            .get(..8)
            .filter(|word| word.eq_ignore_ascii_case(b"REVERSE "))
            .map(|_| &first[8..]);
        let (from, to, step, test) =
            reversed.map_or((first, last, '+', "<="), |first| (last, first, '-', ">="));
        let (from, to) = (self.expression_of(from)?, self.expression_of(to)?);
        let (own, bound) = (shardline_model::sql::quote_identifier(name), "`FOR bound`");
        let [variable, limit] =
            [name, "FOR bound"].map(|name| self.declare(name.to_owned(), VariableType::bigint()));
        self.add(Instruction::Set { variable, value: from })?;
        self.add(Instruction::Set { variable: limit, value: to })?;
        let first_test = self.add(Instruction::Jump { to: 0, leave: 0 })?;
        self.looped(label, |reader| {
            let value = reader.expression_of(format!("{own} {step} 1").as_bytes())?;
            let top = reader.add(Instruction::Set { variable, value })?;
            reader.land(first_test);
            let condition = reader.expression_of(format!("{own} {test} {bound}").as_bytes())?;
            let test = reader.add(Instruction::Unless { condition, to: 0, after: 0 })?;
            reader.for_body(top).map(|()| Some(test))
        })
    }

    fn for_body(&mut self, top: usize) -> Result<(), Refusal> {
        self.expect("DO")?;
        self.list(&["END"])?;
        self.expect("END FOR")?;
        self.add(Instruction::Jump { to: top, leave: 0 }).map(drop)
    }

    /// Compiles the cursor name and arguments of OPEN or FOR.
    pub(super) fn open_cursor(&mut self) -> Result<usize, Refusal> {
        let cursor = self.opened()?;
        let parameters = self.cursor_parameters.get(&cursor).cloned().unwrap_or_default();
        let values = self.expression_list()?;
        if values.len() != parameters.len() {
            return Err(Refusal::new(
                1582,
                "Incorrect parameter count to cursor",
                "give one value for each parameter",
            ));
        }
        for (variable, value) in parameters.into_iter().zip(values) {
            self.add(Instruction::Set { variable, value })?;
        }
        self.add(Instruction::Open(cursor)).map(|_| cursor)
    }

    /// Parses `(expression, ..)`, if that is next.
    pub(super) fn expression_list(&mut self) -> Result<Vec<SqlTemplate>, Refusal> {
        let (mut at, mut values) = (
            crate::cursor::Cursor { tokens: self.cursor.tokens, index: self.cursor.index + 1 },
            Vec::new(),
        );
        if self.cursor.kind() == Some(TokenKind::LeftParen) && self.cursor.skip_parentheses() {
            let close = self.cursor.index - 1;
            while at.index < close {
                let first = at.index;
                at.skip_to_comma_before(close);
                values.push(self.expression(first..at.index.min(close))?);
                at.index += 1;
            }
        }
        Ok(values)
    }

    /// Assigns `ROW(..)` or another row variable, at the cursor, to a row's fields.
    pub(super) fn assign_row(&mut self, fields: &[usize]) -> Result<(), Refusal> {
        let values = match self.row() {
            Some(RowFields::InOrder(other)) => {
                other.into_iter().map(SqlTemplate::of_variable).collect()
            }
            _ if self.cursor.accept("ROW") || self.cursor.kind() == Some(TokenKind::LeftParen) => {
                self.expression_list()?
            }
            _ => Vec::new(),
        };
        if values.len() != fields.len() {
            return Err(self.cursor.unexpected("a row with one value for each field"));
        }
        // Every value is computed before any field changes.
        let copies: Vec<usize> =
            values.iter().map(|_| self.declare(String::new(), VariableType::Any)).collect();
        let copied = copies.iter().map(|copy| SqlTemplate::of_variable(*copy));
        for (variable, value) in
            copies.iter().copied().zip(values).chain(fields.iter().copied().zip(copied))
        {
            self.add(Instruction::Set { variable, value })?;
        }
        Ok(())
    }
}

/// The variables for the fields of a row.
#[derive(Clone, Debug)]
pub(super) enum RowFields {
    /// All fields of a declared row.
    InOrder(Vec<usize>),
    /// The fields in use, of a row that has a cursor's columns.
    ByName(Vec<(String, usize)>),
}
