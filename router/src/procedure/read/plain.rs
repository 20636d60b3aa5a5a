//! Procedure statements other than blocks and loops.

use super::rows::RowFields;
use super::{ConditionValue, Instruction, ProcedureParser, SqlTemplate, find, same};
use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    plan::Refusal,
    procedure::{Argument, DiagnosticsItem, Target},
};
use std::ops::Range;

impl ProcedureParser<'_, '_> {
    pub(super) fn plain(&mut self) -> Result<(), Refusal> {
        if self.cursor.accept("IF") {
            return self.choice();
        }
        if self.cursor.accept("CASE") {
            return self.case();
        }
        if self.cursor.accept("LEAVE") {
            return self.jump(false);
        }
        if self.cursor.accept("ITERATE") {
            return self.jump(true);
        }
        if self.cursor.accept("SET") {
            return self.set();
        }
        if self.cursor.accept("OPEN") {
            return self.open_cursor().map(drop);
        }
        if self.cursor.accept("CLOSE") {
            let cursor = self.opened()?;
            return self.add(Instruction::Close(cursor)).map(drop);
        }
        if self.cursor.accept("FETCH") {
            self.cursor.accept("NEXT");
            self.cursor.accept("FROM");
            let cursor = self.opened()?;
            self.expect("INTO")?;
            let (start, mut into) = (self.cursor.index, Vec::new());
            if let Some(RowFields::ByName(into)) = self.row() {
                return self.add(Instruction::FetchFields { cursor, into, end: None }).map(drop);
            }
            self.cursor.index = start;
            for target in self.targets()? {
                match target {
                    Target::Local(variable) => into.push(variable),
                    Target::User(_) => return Err(self.cursor.unexpected("a local variable")),
                }
            }
            return self.add(Instruction::Fetch { cursor, into }).map(drop);
        }
        if self.cursor.accept("CALL") {
            return self.call();
        }
        let again = self.cursor.accept("RESIGNAL");
        if again || self.cursor.accept("SIGNAL") {
            return self.signal(again);
        }
        if self.cursor.accept_any(&[
            "GET CURRENT DIAGNOSTICS",
            "GET STACKED DIAGNOSTICS",
            "GET DIAGNOSTICS",
        ]) {
            return self.diagnose();
        }
        if self.is_function && self.cursor.accept("RETURN") {
            let value = self.until(&[]);
            let (value, variable) = (self.expression(value)?, self.procedure.parameters.len());
            self.add(Instruction::Set { variable, value })?;
            return self.add(Instruction::Jump { to: super::RETURNED, leave: 0 }).map(drop);
        }
        if self.cursor.is("RETURN") || self.cursor.is("DECLARE") {
            return Err(self.cursor.unexpected("a statement"));
        }
        let starts = ["SELECT", "WITH", "VALUES"];
        let reads = self.cursor.kind() == Some(TokenKind::LeftParen)
            || starts.iter().any(|word| self.cursor.is(word));
        let statement = self.until(&[]);
        if statement.is_empty() {
            return Err(self.cursor.unexpected("a statement"));
        }
        if self.cursor.tokens.is_keyword(statement.start, "COMMIT") {
            self.last_commit = Some(statement.clone());
        }
        if reads && let Some(select) = self.select(statement.clone())? {
            return self.add(select).map(drop);
        }
        let text = self.sql(self.source(statement))?;
        self.add(Instruction::Run(text)).map(drop)
    }

    /// `SELECT .. INTO variables ..`; None without INTO.
    fn select(&mut self, statement: Range<usize>) -> Result<Option<Instruction>, Refusal> {
        let mut at = Cursor { tokens: self.cursor.tokens, index: statement.start };
        while at.index < statement.end && !at.is("INTO") {
            if at.kind() != Some(TokenKind::LeftParen) || !at.skip_parentheses() {
                at.index += 1;
            }
        }
        let into = at.index;
        if into >= statement.end || at.are("INTO OUTFILE") || at.are("INTO DUMPFILE") {
            return Ok(None);
        }
        let end = std::mem::replace(&mut self.cursor.index, into + 1);
        let targets = self.targets()?;
        let behind = std::mem::replace(&mut self.cursor.index, end);
        let query =
            [self.source(statement.start..into), b" ", self.source(behind..statement.end)].concat();
        Ok(Some(Instruction::Select { query: self.query(&query)?, into: targets }))
    }

    fn target(&mut self) -> Result<Target, Refusal> {
        if self.cursor.kind() == Some(TokenKind::UserVariable) {
            let name =
                String::from_utf8_lossy(self.cursor.tokens.text(self.cursor.index)).into_owned();
            self.cursor.index += 1;
            let name = name.trim_start_matches('@');
            let quote = name.chars().next().filter(|first| ['`', '\'', '"'].contains(first));
            let inner = quote.and_then(|quote| name.strip_prefix(quote)?.strip_suffix(quote));
            return Ok(Target::User(inner.unwrap_or(name).to_owned()));
        }
        let name = self.variable_name().ok_or_else(|| self.cursor.unexpected("a variable"))?;
        let variable = self.variable(&name);
        variable.map(Target::Local).ok_or_else(|| {
            Refusal::syntax(
                format!("undeclared variable '{name}'"),
                "DECLARE it at the beginning of its block",
            )
        })
    }

    fn targets(&mut self) -> Result<Vec<Target>, Refusal> {
        match self.row() {
            Some(RowFields::InOrder(fields)) => {
                return Ok(fields.into_iter().map(Target::Local).collect());
            }
            // The row of a table gets its fields when the procedure is called.
            Some(RowFields::ByName(_)) => return Ok(Vec::new()),
            None => {}
        }
        let mut targets = vec![self.target()?];
        while self.cursor.accept_kind(TokenKind::Comma) {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    pub(super) fn opened(&mut self) -> Result<usize, Refusal> {
        let name = self.name("a cursor")?;
        let found = find(&self.scopes, |scope| &scope.cursors, &name).copied();
        found.ok_or_else(|| {
            Refusal::syntax(
                format!("undeclared cursor '{name}'"),
                "DECLARE it at the beginning of its block",
            )
        })
    }

    fn set(&mut self) -> Result<(), Refusal> {
        let all = self.until(&[]);
        let mut at = Cursor { tokens: self.cursor.tokens, index: all.start };
        while at.index < all.end {
            let start = at.index;
            at.skip_to_comma_before(all.end);
            let end = at.index.min(all.end);
            at.index = end + 1;
            let assigns = |index: &usize| {
                matches!(
                    self.cursor.tokens.kind(*index),
                    Some(TokenKind::Equal | TokenKind::Assign)
                )
            };
            let Some(equals) = (start..end).find(assigns) else {
                // SET NAMES, SET TRANSACTION ..
                let text = [b"SET ", self.source(start..all.end)].concat();
                return self.add(Instruction::Run(SqlTemplate::plain(&text))).map(drop);
            };
            let after = std::mem::replace(&mut self.cursor.index, start);
            if let Some(RowFields::InOrder(fields)) = self.row() {
                self.cursor.index = equals + 1;
                self.assign_row(&fields)?;
                self.cursor.index = after;
                continue;
            }
            let name = self.variable_name().filter(|_| self.cursor.index == equals);
            self.cursor.index = after;
            let value = self.expression(equals + 1..end);
            if let Some(variable) = name.and_then(|name| self.variable(&name)) {
                self.add(Instruction::Set { variable, value: value? })?;
                continue;
            }
            let head = [b"SET ", self.source(start..equals + 1), b" "].concat();
            let text = match value {
                Ok(value) => SqlTemplate { simple: None, ..value.behind(&head) },
                // A value that is not an expression, as in `SET sql_mode = ANSI`.
                Err(_) => SqlTemplate::plain(&[b"SET ", self.source(start..end)].concat()),
            };
            self.add(Instruction::Run(text))?;
        }
        Ok(())
    }

    fn call(&mut self) -> Result<(), Refusal> {
        let called = self.cursor.table(Some(""))?;
        let database = Some(called.database).filter(|database| !database.is_empty());
        let mut arguments = Vec::new();
        if self.cursor.accept_kind(TokenKind::LeftParen) {
            while !self.cursor.accept_kind(TokenKind::RightParen) {
                let first = self.cursor.index;
                while !matches!(
                    self.cursor.kind(),
                    None | Some(TokenKind::Comma | TokenKind::RightParen)
                ) {
                    if self.cursor.kind() != Some(TokenKind::LeftParen)
                        || !self.cursor.skip_parentheses()
                    {
                        self.cursor.index += 1;
                    }
                }
                let end = self.cursor.index;
                let value = self.expression(first..end)?;
                let user = end == first + 1
                    && self.cursor.tokens.kind(first) == Some(TokenKind::UserVariable);
                let target = match value.variable() {
                    Some(variable) => Some(Target::Local(variable)),
                    None if user => {
                        self.cursor.index = first;
                        Some(self.target()?)
                    }
                    None => None,
                };
                arguments.push(Argument { value, target });
                self.cursor.accept_kind(TokenKind::Comma);
            }
        }
        self.add(Instruction::Call { database, name: called.table, arguments }).map(drop)
    }

    fn signal(&mut self, again: bool) -> Result<(), Refusal> {
        let ends = matches!(self.cursor.kind(), None | Some(TokenKind::Semicolon));
        let state = if ends || self.cursor.is("SET") {
            None
        } else {
            match self.caught()? {
                ConditionValue::State(state) => Some(state),
                _ => return Err(self.cursor.unexpected("an SQLSTATE or an SQLSTATE condition")),
            }
        };
        let (mut message, mut number) = (None, None);
        if self.cursor.accept("SET") {
            loop {
                let item = self.name("MESSAGE_TEXT or MYSQL_ERRNO")?;
                self.kind(TokenKind::Equal, "=")?;
                let first = self.cursor.index;
                self.cursor.index += 1;
                let value = self.expression(first..first + 1)?;
                if same(&item, "MESSAGE_TEXT") {
                    message = Some(value);
                } else if same(&item, "MYSQL_ERRNO") {
                    number = Some(value);
                }
                if !self.cursor.accept_kind(TokenKind::Comma) {
                    break;
                }
            }
        }
        self.add(Instruction::Signal { again, state, message, number }).map(drop)
    }

    fn diagnose(&mut self) -> Result<(), Refusal> {
        let mut number = None;
        if self.cursor.accept("CONDITION") {
            self.cursor.index += 1;
            number = Some(self.sql(self.cursor.source(self.cursor.index - 1))?);
        }
        let mut asked = Vec::new();
        loop {
            let target = self.target()?;
            self.kind(TokenKind::Equal, "=")?;
            let item = self.name("an information item name")?;
            let items = [
                ("NUMBER", DiagnosticsItem::Number),
                ("ROW_COUNT", DiagnosticsItem::RowCount),
                ("RETURNED_SQLSTATE", DiagnosticsItem::State),
                ("MESSAGE_TEXT", DiagnosticsItem::Message),
                ("MYSQL_ERRNO", DiagnosticsItem::Errno),
            ];
            let is_empty = ["_NAME", "_ORIGIN", "_CATALOG", "_SCHEMA"]
                .iter()
                .any(|end| item.to_ascii_uppercase().ends_with(end));
            let known = items.into_iter().find(|(name, _)| same(name, &item)).map(|it| it.1);
            let item = known.or(is_empty.then_some(DiagnosticsItem::Empty));
            let item = item.ok_or_else(|| self.cursor.unexpected("an information item name"))?;
            asked.push((target, item));
            if !self.cursor.accept_kind(TokenKind::Comma) {
                break;
            }
        }
        self.add(Instruction::Diagnose(number, asked)).map(drop)
    }
}
