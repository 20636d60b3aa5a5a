//! DECLARE of variables, conditions, cursors and handlers.

use super::{ConditionValue, Handler, Instruction, ProcedureParser, SqlTemplate, find};
use crate::{lexer::TokenKind, plan::Refusal, procedure::IntegerExpr};

impl ProcedureParser<'_, '_> {
    pub(super) fn declaration(&mut self) -> Result<(), Refusal> {
        let exits = self.cursor.accept("EXIT HANDLER FOR");
        if exits || self.cursor.accept("CONTINUE HANDLER FOR") {
            return self.handler(exits);
        }
        let first = self.name("a name")?;
        if self.cursor.accept("CURSOR") {
            let has_list = self.cursor.kind() == Some(TokenKind::LeftParen);
            let parameters = if has_list { self.typed_list()? } else { Vec::new() };
            self.expect("FOR")?;
            self.scopes.push(super::Scope::default());
            let parameters =
                parameters.into_iter().map(|(name, kind)| self.declare(name, kind)).collect();
            let query = self.until(&[]);
            let query = self.query(self.source(query))?;
            self.scopes.pop();
            let cursor = self.procedure.cursors.len();
            self.cursor_parameters.insert(cursor, parameters);
            self.procedure.cursors.push(query);
            if let Some(scope) = self.scopes.last_mut() {
                scope.cursors.push((first, cursor));
            }
            return Ok(());
        }
        if self.cursor.accept("CONDITION FOR") {
            let caught = self.caught()?;
            if let Some(scope) = self.scopes.last_mut() {
                scope.conditions.push((first, caught));
            }
            return Ok(());
        }
        let mut names = vec![first];
        while self.cursor.accept_kind(TokenKind::Comma) {
            names.push(self.name("a variable name")?);
        }
        let (is_row, count) = (self.cursor.is("ROW"), names.len());
        // The default cannot see the variables themselves.
        self.scopes.push(super::Scope::default());
        let variables = self.declare_typed(names)?;
        let declared = self.scopes.pop().unwrap_or_default();
        self.declare_defaults(&variables, is_row.then_some(count))?;
        if let Some(scope) = self.scopes.last_mut() {
            scope.variables.extend(declared.variables);
            scope.rows.extend(declared.rows);
        }
        Ok(())
    }

    /// Compiles the DEFAULT clause of variables, or of the fields of this many rows.
    fn declare_defaults(
        &mut self,
        variables: &[usize],
        rows: Option<usize>,
    ) -> Result<(), Refusal> {
        if let Some(rows) = rows.filter(|_| self.cursor.accept("DEFAULT")) {
            let start = self.cursor.index;
            return variables.chunks((variables.len() / rows).max(1)).try_for_each(|fields| {
                self.cursor.index = start;
                self.assign_row(fields)
            });
        }
        let value = match self.cursor.accept("DEFAULT") {
            true => {
                let value = self.until(&[]);
                self.expression(value)?
            }
            false => SqlTemplate {
                simple: Some(IntegerExpr::Number(None)),
                ..SqlTemplate::plain(b"NULL")
            },
        };
        for variable in variables.iter().copied() {
            self.add(Instruction::Set { variable, value: value.clone() })?;
        }
        Ok(())
    }

    fn handler(&mut self, exits: bool) -> Result<(), Refusal> {
        let mut catches = vec![self.caught()?];
        while self.cursor.accept_kind(TokenKind::Comma) {
            catches.push(self.caught()?);
        }
        let over = self.add(Instruction::Jump { to: 0, leave: 0 })?;
        let at = self.here();
        // A handler body cannot refer to enclosing labels.
        let labels = std::mem::take(&mut self.labels);
        self.statement()?;
        self.labels = labels;
        self.add(Instruction::Handled)?;
        self.land(over);
        if let Some(scope) = self.scopes.last_mut() {
            scope.handlers.push(Handler { catches, exits, at });
        }
        Ok(())
    }

    fn state(&mut self) -> Result<[u8; 5], Refusal> {
        self.cursor.accept("VALUE");
        let state = self.cursor.string().and_then(|state| state.into_bytes().try_into().ok());
        state.ok_or_else(|| self.cursor.unexpected("a 5-character SQLSTATE"))
    }

    pub(super) fn caught(&mut self) -> Result<ConditionValue, Refusal> {
        if self.cursor.accept("SQLSTATE") {
            return self.state().map(ConditionValue::State);
        }
        if self.cursor.accept("NOT FOUND") {
            return Ok(ConditionValue::NotFound);
        }
        if self.cursor.accept("SQLEXCEPTION") {
            return Ok(ConditionValue::Exceptions);
        }
        if self.cursor.accept("SQLWARNING") {
            return Ok(ConditionValue::Warnings);
        }
        if let Some(number) = self.cursor.integer() {
            let number = u16::try_from(number).ok();
            return number
                .map(ConditionValue::Number)
                .ok_or_else(|| self.cursor.unexpected("an error number"));
        }
        let name = self.name("a condition")?;
        let found = find(&self.scopes, |scope| &scope.conditions, &name).copied();
        found.ok_or_else(|| self.cursor.unexpected("a declared condition"))
    }
}
