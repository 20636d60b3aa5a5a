//! Parser that compiles a stored procedure definition into a program.

mod branch;
mod declare;
mod plain;
mod rows;

use super::{
    Body, ConditionValue, Handler, Instruction, ParameterMode, Procedure, SqlTemplate, Variable,
    VariableType,
    text::{self, expression},
};
use crate::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind},
    plan::Refusal,
};
use std::{ops::Range, sync::Arc};

/// The jump target of RETURN.
pub const RETURNED: usize = usize::MAX;
/// Maximum nesting depth of statements.
const DEPTH_MAX: usize = 64;
/// Maximum number of instructions in one procedure.
const CODE_MAX: usize = 100_000;

/// Compiles `CREATE .. PROCEDURE`, or its text from the keyword PROCEDURE onwards.
///
/// # Errors
/// The definition is invalid or uses an unsupported feature. The servers check more.
pub fn read(sql: &[u8], mode: SqlMode) -> Result<Procedure, Refusal> {
    let tokens = Lexer::tokenize(sql, mode)?;
    let at = (0..tokens.len()).find(|index| tokens.is_keyword(*index, "PROCEDURE"));
    let mut reader = ProcedureParser::new(Cursor {
        tokens: &tokens,
        index: at.map_or(tokens.len(), |at| at + 1),
    });
    reader.head()?;
    reader.whole()
}

/// Compiles `CREATE .. FUNCTION`. RETURN assigns the variable after the parameters, and jumps to
/// [`RETURNED`].
///
/// # Errors
/// As for [`read`].
pub fn read_function(sql: &[u8], mode: SqlMode) -> Result<Procedure, Refusal> {
    let tokens = Lexer::tokenize(sql, mode)?;
    let at = (0..tokens.len()).find(|index| tokens.is_keyword(*index, "FUNCTION"));
    let index = at.map_or(tokens.len(), |at| at + 1);
    let mut reader = ProcedureParser::new(Cursor { tokens: &tokens, index });
    reader.is_function = true;
    reader.head()?;
    reader.whole()
}

/// Compiles a client's CALL into a one-instruction program.
///
/// # Errors
/// The statement is invalid.
pub fn read_call(sql: &[u8], mode: SqlMode) -> Result<Procedure, Refusal> {
    let tokens = Lexer::tokenize(sql, mode)?;
    ProcedureParser::new(Cursor::new(&tokens)).whole()
}

struct ProcedureParser<'t, 'a> {
    cursor: Cursor<'t, 'a>,
    procedure: Procedure,
    /// The declarations of the enclosing blocks, innermost last.
    scopes: Vec<Scope>,
    labels: Vec<Label>,
    /// Number of blocks open at the current instruction.
    open: usize,
    /// Current statement nesting depth.
    depth: usize,
    is_function: bool,
    /// The variables that are the parameters of each cursor.
    cursor_parameters: std::collections::BTreeMap<usize, Vec<usize>>,
    /// The tokens of the last COMMIT statement.
    last_commit: Option<Range<usize>>,
}

/// The declarations of one block.
#[derive(Default)]
struct Scope {
    variables: Vec<(String, usize)>,
    conditions: Vec<(String, ConditionValue)>,
    cursors: Vec<(String, usize)>,
    rows: Vec<(String, rows::RowFields)>,
    handlers: Vec<Handler>,
}

struct Label {
    name: Option<String>,
    /// Number of blocks that enclose the label.
    open: usize,
    /// The target of ITERATE; None for a block.
    again: Option<usize>,
    /// LEAVE jumps to patch when its end is known.
    leaving: Vec<usize>,
}

fn same(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

fn find<'s, T>(
    scopes: &'s [Scope],
    of: impl Fn(&'s Scope) -> &'s Vec<(String, T)>,
    name: &str,
) -> Option<&'s T> {
    let mut named = scopes.iter().rev().flat_map(|scope| of(scope).iter().rev());
    named.find(|(known, _)| same(known, name)).map(|(_, found)| found)
}

impl<'t, 'a> ProcedureParser<'t, 'a> {
    fn new(cursor: Cursor<'t, 'a>) -> Self {
        ProcedureParser {
            cursor,
            procedure: Procedure::default(),
            scopes: vec![Scope::default()],
            labels: Vec::new(),
            open: 0,
            depth: 0,
            is_function: false,
            cursor_parameters: Default::default(),
            last_commit: None,
        }
    }

    /// Parses one statement that must span the rest of the text.
    fn whole(mut self) -> Result<Procedure, Refusal> {
        let first = self.cursor.index;
        self.statement()?;
        let (text, start) = (self.cursor.source(first), self.cursor.span_from(first).range().start);
        // The text could start or end inside an executable comment.
        let is_whole = [&b"/*!"[..], b"/*M!"]
            .iter()
            .all(|opening| memchr::memmem::find(self.cursor.tokens.sql, opening).is_none());
        let last_commit = self.last_commit.take().map(|tokens| {
            let at_end = Cursor { tokens: self.cursor.tokens, index: tokens.end };
            let bytes = at_end.span_from(tokens.start).range();
            bytes.start - start..bytes.end - start
        });
        self.procedure.body = is_whole.then(|| Body { text: text.to_vec(), last_commit });
        self.cursor.accept_kind(TokenKind::Semicolon);
        match self.cursor.at_end() {
            true => Ok(self.procedure),
            false => Err(self.cursor.unexpected("the end of the procedure")),
        }
    }

    fn expect(&mut self, words: &str) -> Result<(), Refusal> {
        if self.cursor.accept(words) { Ok(()) } else { Err(self.cursor.unexpected(words)) }
    }

    fn kind(&mut self, kind: TokenKind, shown: &str) -> Result<(), Refusal> {
        if self.cursor.accept_kind(kind) { Ok(()) } else { Err(self.cursor.unexpected(shown)) }
    }

    fn name(&mut self, what: &str) -> Result<String, Refusal> {
        self.cursor.identifier().ok_or_else(|| self.cursor.unexpected(what))
    }

    fn add(&mut self, instruction: Instruction) -> Result<usize, Refusal> {
        if self.procedure.code.len() >= CODE_MAX {
            return Err(Refusal::not_supported("the procedure is too long", "split it"));
        }
        self.procedure.code.push(instruction);
        Ok(self.procedure.code.len() - 1)
    }

    fn here(&self) -> usize {
        self.procedure.code.len()
    }

    fn land(&mut self, jump: usize) {
        let here = self.here();
        if let Some(Instruction::Jump { to, .. } | Instruction::Unless { to, .. }) =
            self.procedure.code.get_mut(jump)
        {
            *to = here;
        }
    }

    fn variable(&self, name: &str) -> Option<usize> {
        find(&self.scopes, |scope| &scope.variables, name).copied()
    }

    fn declare(&mut self, name: String, kind: VariableType) -> usize {
        let variable = self.procedure.variables.len();
        self.procedure.variables.push(Variable { name: name.clone(), kind });
        if let Some(scope) = self.scopes.last_mut() {
            scope.variables.push((name, variable));
        }
        variable
    }

    /// Parses the name, parameters and characteristics.
    fn head(&mut self) -> Result<(), Refusal> {
        self.cursor.accept("IF NOT EXISTS");
        self.cursor.table(Some(""))?;
        self.kind(TokenKind::LeftParen, "(")?;
        while !self.cursor.accept_kind(TokenKind::RightParen) {
            let direction = if self.cursor.accept("INOUT") {
                ParameterMode::InOut
            } else if self.cursor.accept("OUT") {
                ParameterMode::Out
            } else {
                self.cursor.accept("IN");
                ParameterMode::In
            };
            let name = self.name("a parameter name")?;
            let kind = VariableType::read(&mut self.cursor, &[])?;
            self.declare(name, kind);
            self.procedure.parameters.push(direction);
            self.cursor.accept_kind(TokenKind::Comma);
        }
        if self.is_function {
            // The type ends at a characteristic or at the body, which may have a label.
            let ends = "READS MODIFIES NO CONTAINS NOT DETERMINISTIC SQL COMMENT LANGUAGE \
                        BEGIN RETURN IF CASE LOOP WHILE REPEAT FOR";
            let mut ends = Vec::from_iter(ends.split(' '));
            self.cursor.accept("RETURNS");
            let (tokens, start) = (self.cursor.tokens, self.cursor.index);
            let mut end = self.until(&ends).end;
            let label = tokens.identifier(end.saturating_sub(2));
            let label = label.filter(|_| tokens.text(end.saturating_sub(1)) == b":");
            end -= if label.is_some() { 2 } else { 0 };
            ends.extend(label.as_deref());
            self.cursor.index = start;
            let kind = VariableType::read(&mut self.cursor, &ends).unwrap_or(VariableType::Any);
            self.cursor.index = end;
            self.declare(String::new(), kind);
        }
        loop {
            if self.cursor.accept("COMMENT") {
                self.cursor.accept_kind(TokenKind::String);
            } else if !self.cursor.accept_any(&[
                "LANGUAGE SQL",
                "NOT DETERMINISTIC",
                "DETERMINISTIC",
                "CONTAINS SQL",
                "NO SQL",
                "READS SQL DATA",
                "MODIFIES SQL DATA",
                "SQL SECURITY DEFINER",
                "SQL SECURITY INVOKER",
            ]) {
                return Ok(());
            }
        }
    }

    /// Consumes tokens up to a semicolon, or up to one of `words` outside CASE .. END.
    fn until(&mut self, words: &[&str]) -> Range<usize> {
        let first = self.cursor.index;
        let mut cases = 0_usize;
        while !self.cursor.at_end() && self.cursor.kind() != Some(TokenKind::Semicolon) {
            if cases == 0 && words.iter().any(|word| self.cursor.is(word)) {
                break;
            }
            if self.cursor.is("CASE") {
                cases += 1;
            } else if cases > 0 && self.cursor.is("END") {
                cases -= 1;
            }
            self.cursor.index += 1;
        }
        first..self.cursor.index
    }

    fn source(&self, tokens: Range<usize>) -> &[u8] {
        Cursor { tokens: self.cursor.tokens, index: tokens.end }.source(tokens.start)
    }

    fn expression(&self, tokens: Range<usize>) -> Result<SqlTemplate, Refusal> {
        self.expression_of(self.source(tokens))
    }

    fn expression_of(&self, sql: &[u8]) -> Result<SqlTemplate, Refusal> {
        expression(&self.with_fields(sql), self.cursor.tokens.mode, &|name| self.variable(name))
    }

    /// Quotes each `row.field` as the one name that its variable has.
    fn with_fields(&self, sql: &[u8]) -> Vec<u8> {
        let Ok(tokens) = Lexer::tokenize(sql, self.cursor.tokens.mode) else { return sql.to_vec() };
        let (mut text, mut copied) = (Vec::new(), 0);
        for dot in (1..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::Dot)) {
            let name = tokens
                .identifier(dot - 1)
                .zip(tokens.identifier(dot + 1))
                .map(|(row, field)| format!("{row}.{field}"));
            let (first, last) =
                (tokens.get(dot - 1).map(|it| it.span.range()), tokens.get(dot + 1));
            if let (Some(name), Some(first), Some(last)) =
                (name, first.filter(|it| it.start >= copied), last)
                && self.variable(&name).is_some()
            {
                text.extend(
                    [
                        &sql[copied..first.start],
                        shardline_model::sql::quote_identifier(&name).as_bytes(),
                    ]
                    .concat(),
                );
                copied = last.span.range().end;
            }
        }
        [&text, &sql[copied..]].concat()
    }

    /// Consumes a variable's name, which may be `row.field`.
    fn variable_name(&mut self) -> Option<String> {
        let name = self.cursor.identifier()?;
        match self.cursor.accept_kind(TokenKind::Dot) {
            true => Some(format!("{name}.{}", self.cursor.identifier()?)),
            false => Some(name),
        }
    }

    fn sql(&self, sql: &[u8]) -> Result<SqlTemplate, Refusal> {
        let declared = |at: usize| self.procedure.variables[at].kind != VariableType::Any;
        let names = |name: &str| self.variable(name);
        text::statement(&self.with_fields(sql), self.cursor.tokens.mode, &names, &declared)
    }

    fn query(&self, sql: &[u8]) -> Result<SqlTemplate, Refusal> {
        text::query(&self.with_fields(sql), self.cursor.tokens.mode, &|name| self.variable(name))
    }

    fn statement(&mut self) -> Result<(), Refusal> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.cursor.unexpected("fewer nested statements"));
        }
        let label = match self.cursor.tokens.kind(self.cursor.index + 1) {
            Some(TokenKind::Colon) => self.cursor.identifier(),
            _ => None,
        };
        if label.is_some() {
            self.cursor.index += 1;
        }
        let done = self.labelled(label);
        self.depth -= 1;
        done
    }

    fn labelled(&mut self, label: Option<String>) -> Result<(), Refusal> {
        if self.cursor.accept("BEGIN") {
            self.cursor.accept("NOT ATOMIC");
            return self.block(label);
        }
        if self.cursor.accept("WHILE") {
            return self.looped(label, |reader| {
                let condition = reader.until(&["DO"]);
                let condition = reader.expression(condition)?;
                reader.expect("DO")?;
                let test = reader.add(Instruction::Unless { condition, to: 0, after: 0 })?;
                let top = test;
                reader.list(&["END"])?;
                reader.expect("END WHILE")?;
                reader.add(Instruction::Jump { to: top, leave: 0 })?;
                Ok(Some(test))
            });
        }
        if self.cursor.accept("LOOP") {
            return self.looped(label, |reader| {
                let top = reader.here();
                reader.list(&["END"])?;
                reader.expect("END LOOP")?;
                reader.add(Instruction::Jump { to: top, leave: 0 })?;
                Ok(None)
            });
        }
        if self.cursor.accept("REPEAT") {
            return self.looped(label, |reader| {
                let top = reader.here();
                reader.list(&["UNTIL"])?;
                reader.expect("UNTIL")?;
                let condition = reader.until(&["END"]);
                let condition = reader.expression(condition)?;
                reader.expect("END REPEAT")?;
                let after = reader.here() + 1;
                reader.add(Instruction::Unless { condition, to: top, after })?;
                Ok(None)
            });
        }
        if self.cursor.accept("FOR") {
            return self.for_loop(label);
        }
        if label.is_some() {
            return Err(self.cursor.unexpected("a block or a loop"));
        }
        self.plain()
    }

    /// Compiles a loop. `body` returns the index of its leading test instruction, if any.
    fn looped(
        &mut self,
        name: Option<String>,
        body: impl FnOnce(&mut Self) -> Result<Option<usize>, Refusal>,
    ) -> Result<(), Refusal> {
        let again = Some(self.here());
        self.labels.push(Label { name, open: self.open, again, leaving: Vec::new() });
        let test = body(self)?;
        let here = self.here();
        if let Some(Instruction::Unless { to, after, .. }) =
            test.and_then(|test| self.procedure.code.get_mut(test))
        {
            (*to, *after) = (here, here);
        }
        self.end_label()
    }

    fn end_label(&mut self) -> Result<(), Refusal> {
        if let Some(label) = self.labels.pop() {
            label.leaving.into_iter().for_each(|jump| self.land(jump));
        }
        if !matches!(self.cursor.kind(), None | Some(TokenKind::Semicolon)) {
            self.name("an end label or ;")?;
        }
        Ok(())
    }

    /// Parses statements up to one of the keywords in `ends`.
    fn list(&mut self, ends: &[&str]) -> Result<(), Refusal> {
        while !ends.iter().any(|end| self.cursor.is(end)) {
            self.statement()?;
            self.kind(TokenKind::Semicolon, ";")?;
        }
        Ok(())
    }

    fn block(&mut self, name: Option<String>) -> Result<(), Refusal> {
        let (handlers, cursors) = (Arc::default(), Arc::default());
        let enter = self.add(Instruction::Enter { handlers, cursors, end: 0 })?;
        self.labels.push(Label { name, open: self.open, again: None, leaving: Vec::new() });
        self.scopes.push(Scope::default());
        self.open += 1;
        while self.cursor.accept("DECLARE") {
            self.declaration()?;
            self.kind(TokenKind::Semicolon, ";")?;
        }
        self.list(&["END"])?;
        self.expect("END")?;
        self.open -= 1;
        self.add(Instruction::Leave)?;
        let here = self.here();
        let scope = self.scopes.pop().unwrap_or_default();
        if let Some(Instruction::Enter { handlers, cursors, end }) =
            self.procedure.code.get_mut(enter)
        {
            *handlers = scope.handlers.into();
            *cursors = scope.cursors.iter().map(|(_, cursor)| *cursor).collect();
            *end = here;
        }
        self.end_label()
    }
}
