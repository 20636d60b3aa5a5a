//! Compiles the calls in an expression into steps that keep SQL's short-circuit evaluation. An operand
//! that decides whether a call happens is evaluated once and replaced by its value.

use super::{Calls, Program, RowInput, Step, Template};
use crate::{
    place::Place,
    tokens::{AGGREGATES, follows_value, parenthesized},
};
use shardline_router::lexer::{TokenKind, Tokens};
use std::{collections::BTreeSet, iter::successors, ops::Range};

/// Maximum nesting of expressions, which bounds the recursion.
const DEPTH_MAX: usize = 64;
/// The words after which a parenthesized query is a single value.
const BEFORE_SCALAR: &str = "SELECT DO CASE WHEN THEN ELSE AND OR XOR NOT";

/// The state of compiling one statement or select item. Ranges are token indexes unless noted.
pub(super) struct Compiler<'c> {
    tokens: &'c Tokens<'c>,
    calls: &'c Calls,
    /// For a select item, the lowercase names that may be columns of its row.
    columns: Option<&'c BTreeSet<String>>,
    program: Program,
    /// The bytes that slots have replaced so far, in textual order.
    holes: Vec<(Range<usize>, usize)>,
    /// The bytes of each call, with its slot.
    call_places: Vec<(Range<usize>, usize)>,
    inputs: Vec<RowInput>,
    depth: usize,
}

/// Builds `(a) suffix` or `(a=b) suffix` on slots.
fn test(slots: &[usize], suffix: &str) -> Template {
    let text = format!("({}) {suffix}", vec!["?"; slots.len()].join("=")).into_bytes();
    let holes = slots.iter().enumerate().map(|(at, slot)| (2 * at + 1..2 * at + 2, *slot));
    Template { text, holes: holes.collect() }
}

impl<'c> Compiler<'c> {
    pub(super) fn new(
        tokens: &'c Tokens<'c>,
        calls: &'c Calls,
        columns: Option<&'c BTreeSet<String>>,
    ) -> Self {
        let (holes, call_places, inputs) = Default::default();
        let program = Program::default();
        Self { tokens, calls, columns, program, holes, call_places, inputs, depth: 0 }
    }

    /// Returns the program for these bytes, and its inputs.
    pub(super) fn finish(mut self, bytes: Range<usize>) -> (Program, Vec<RowInput>) {
        self.program.result = self.template(bytes, &self.holes);
        (self.program, self.inputs)
    }

    /// Returns a compiled expression with only its outermost calls replaced.
    pub(super) fn shape(&self, range: Range<usize>) -> Template {
        self.template(self.bytes(&range), &self.call_places)
    }

    pub(super) fn has_call(&self, range: &Range<usize>) -> bool {
        !range.is_empty() && self.calls.range(range.clone()).next().is_some()
    }

    pub(super) fn has_variable(&self, range: &Range<usize>) -> bool {
        range.clone().any(|at| self.is(at, TokenKind::UserVariable))
    }

    /// Returns the tokens outside parentheses and CASE expressions, and the first ones of those.
    pub(super) fn top_level(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let end = range.end;
        successors(Some(range.start), move |at| (*at < end).then(|| self.after(*at)))
            .take_while(move |at| *at < end)
    }

    /// Compiles a statement without tables. `list` is its SELECT or DO.
    pub(super) fn statement(&mut self, range: Range<usize>, list: Option<usize>) -> Option<()> {
        if let Some(list) = list {
            self.operands(range.start..list)?;
            let is_separator = |at| self.is(at, TokenKind::Comma) || self.is_word(at, "SELECT");
            let items = self.split(list + 1..range.end, is_separator);
            return items.into_iter().try_for_each(|item| self.fragment(item));
        }
        self.list(range).into_iter().try_for_each(|item| {
            let assigns =
                |at: &usize| self.is(*at, TokenKind::Equal) || self.is(*at, TokenKind::Assign);
            let sign = self.top_level(item.clone()).find(assigns);
            self.operands(item.start..sign.unwrap_or(item.end))?;
            self.fragment(sign.map_or(item.end, |sign| sign + 1)..item.end)
        })
    }

    /// Compiles a complete expression.
    pub(super) fn expression(&mut self, range: Range<usize>) -> Option<()> {
        // The row would supply a rounded quotient.
        let divides =
            self.columns.is_some() && range.clone().any(|at| self.is(at, TokenKind::Slash));
        if self.has_call(&range) || self.has_variable(&range) || divides {
            return self.fragment(range);
        }
        if !range.clone().all(|at| self.tokens.kind(at).is_some_and(TokenKind::is_literal)) {
            self.input(range, false);
        }
        Some(())
    }

    /// Compiles tokens that may have more than an expression, such as the inside of a CAST.
    fn fragment(&mut self, mut range: Range<usize>) -> Option<()> {
        while range.len() > 2 && self.is(range.start + 1, TokenKind::Assign) {
            range.start += 2;
        }
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }
        let pipes = (!self.tokens.mode.pipes_as_concat).then_some(TokenKind::PipePipe);
        let operators = [
            ("OR", pipes, "IS NOT TRUE"),
            ("XOR", None, "IS NOT NULL"),
            ("AND", Some(TokenKind::AmpersandAmpersand), "IS NOT FALSE"),
        ];
        let chain = operators.into_iter().find_map(|(word, sign, continues)| {
            let mut in_between = false;
            let operands = self.split(range.clone(), |at| {
                in_between |= word == "AND" && self.is_word(at, "BETWEEN");
                (self.is_word(at, word) && !std::mem::take(&mut in_between))
                    || self.tokens.kind(at) == sign
            });
            (operands.len() > 1).then_some((operands, continues))
        });
        match chain {
            Some((operands, continues)) => self.chain(&operands, continues)?,
            None => self.operands(range)?,
        }
        self.depth -= 1;
        Some(())
    }

    /// Compiles operands that are evaluated for as long as the previous one passes `continues`.
    fn chain(&mut self, operands: &[Range<usize>], continues: &str) -> Option<()> {
        let (end, mut skips) = (operands.last()?.end, Vec::new());
        for operand in operands {
            if self.has_call(&(operand.end..end)) {
                let slot = self.decide(operand.clone())?;
                skips.push(self.skip_unless(test(&[slot], continues)));
            } else {
                self.fragment(operand.clone())?;
            }
        }
        self.resume(&skips);
        Some(())
    }

    /// Compiles the operands between operators that evaluate all of them.
    fn operands(&mut self, range: Range<usize>) -> Option<()> {
        let mut at = range.start;
        while at < range.end {
            let is_name = self.tokens.identifier(at).is_some();
            let last = (at..).step_by(2).find(|it| !is_name || !self.is(it + 1, TokenKind::Dot))?;
            at = if self.is_word(at, "CASE") {
                self.case(at..self.after(at))?
            } else if self.is(at, TokenKind::LeftParen) {
                self.parentheses(at..self.after(at))?
            } else if is_name && self.is(last + 1, TokenKind::LeftParen) {
                self.function(at, last + 1)?
            } else {
                if is_name && self.is_column(at, last) {
                    self.input(at..last + 1, true);
                }
                last + 1
            };
        }
        Some(())
    }

    fn is_column(&self, first: usize, last: usize) -> bool {
        let name = self.tokens.identifier(last).unwrap_or_default().to_lowercase();
        // After a value or AS, a word is a keyword, as in INTERVAL 1 DAY.
        let is_keyword =
            follows_value(self.tokens, first) || self.is_word(first.wrapping_sub(1), "AS");
        last > first || (!is_keyword && self.columns.is_some_and(|it| it.contains(&name)))
    }

    /// Compiles a parenthesized list or query. This and the next two return the token after it.
    fn parentheses(&mut self, range: Range<usize>) -> Option<usize> {
        let (inside, before) = (range.start + 1..range.end - 1, range.start.wrapping_sub(1));
        if !self.is_word(inside.start, "SELECT WITH") {
            self.list(inside).into_iter().try_for_each(|item| self.fragment(item))?;
            return Some(range.end);
        }
        let is_scalar = match self.tokens.kind(before) {
            Some(TokenKind::Word) => self.is_word(before, BEFORE_SCALAR),
            kind => {
                !matches!(kind, None | Some(TokenKind::QuotedIdentifier | TokenKind::RightParen))
            }
        };
        match (self.has_call(&range), is_scalar) {
            (true, true) if self.columns.is_none() => drop(self.evaluate(range.clone())),
            (true, _) => return None,
            (false, true) => self.input(range.clone(), true),
            (false, false) => {}
        }
        Some(range.end)
    }

    fn function(&mut self, name: usize, open: usize) -> Option<usize> {
        let mut end = self.after(open);
        let arguments = self.list(open + 1..end - 1);
        if let Some(called) = self.calls.get(&name) {
            let argument = |range: Range<usize>| {
                self.expression(range.clone())?;
                Some(self.take(&range))
            };
            let arguments = arguments.into_iter().map(argument).collect::<Option<_>>()?;
            let slot = self.replace(&(name..end));
            let bytes = self.bytes(&(name..end));
            self.call_places.retain(|(place, _)| place.start < bytes.start);
            self.call_places.push((bytes, slot));
            self.program.steps.push(Step::Call(slot, called.clone(), arguments));
            return Some(end);
        }
        let is_window = self.is_word(end, "OVER");
        if is_window || self.is_word(name, AGGREGATES) || self.is_word(name, "BENCHMARK EXISTS") {
            end = if is_window { self.after(end + 1) } else { end };
            self.input(name..end, true);
            return (!self.has_call(&(name..end))).then_some(end);
        }
        let branches = arguments.get(1..).filter(|_| self.has_call(&(open..end))).unwrap_or(&[]);
        let tests: Vec<String> = match branches.len() {
            1.. if self.is_word(name, "COALESCE IFNULL NVL") => {
                return self.chain(&arguments, "IS NULL").map(|()| end);
            }
            2 if self.is_word(name, "IF") => vec!["IS TRUE".into(), "IS NOT TRUE".into()],
            2 if self.is_word(name, "NVL2") => vec!["IS NOT NULL".into(), "IS NULL".into()],
            count @ 1.. if self.is_word(name, "ELT") => {
                (1..=count).map(|number| format!("| 0 = {number}")).collect()
            }
            _ => return self.parentheses(open..end),
        };
        let slot = self.decide(arguments[0].clone())?;
        for (branch, suffix) in branches.iter().zip(tests) {
            self.branch(test(&[slot], &suffix), branch.clone())?;
        }
        Some(end)
    }

    fn case(&mut self, range: Range<usize>) -> Option<usize> {
        if !self.has_call(&range) && !self.has_variable(&range) {
            self.input(range.clone(), true);
            return Some(range.end);
        }
        let end = range.end - 1;
        let mut parts = self.split(range.start + 1..end, |at| self.is_word(at, "WHEN THEN ELSE"));
        if !self.has_call(&range) {
            parts.into_iter().try_for_each(|part| self.fragment(part))?;
            return Some(range.end);
        }
        let (subject, mut skips) = (parts.remove(0), Vec::new());
        let subject = if subject.is_empty() { None } else { Some(self.decide(subject)?) };
        for pair in parts.chunks(2) {
            let ([when, then], true) = (pair, self.has_call(&(pair[0].start..end))) else {
                pair.iter().try_for_each(|part| self.expression(part.clone()))?;
                continue;
            };
            let slots: Vec<usize> =
                subject.into_iter().chain([self.decide(when.clone())?]).collect();
            self.branch(test(&slots, "IS TRUE"), then.clone())?;
            if self.has_call(&(then.end..end)) {
                skips.push(self.skip_unless(test(&slots, "IS NOT TRUE")));
            }
        }
        self.resume(&skips);
        Some(range.end)
    }

    /// Compiles an expression that is evaluated only under a condition.
    fn branch(&mut self, condition: Template, range: Range<usize>) -> Option<()> {
        let skip = self.has_call(&range).then(|| self.skip_unless(condition));
        self.expression(range)?;
        self.resume(skip.as_slice());
        Some(())
    }

    /// Compiles an operand on which later calls depend, and returns the slot of its value.
    fn decide(&mut self, range: Range<usize>) -> Option<usize> {
        // An assignment takes everything after it as its value.
        if range.is_empty()
            || self.top_level(range.clone()).any(|at| self.is(at, TokenKind::Assign))
        {
            return None;
        }
        self.expression(range.clone())?;
        match self.holes.last() {
            Some((place, slot)) if *place == self.bytes(&range) => Some(*slot),
            _ => Some(self.evaluate(range)),
        }
    }

    fn evaluate(&mut self, range: Range<usize>) -> usize {
        let value = self.take(&range);
        let slot = self.replace(&range);
        self.program.steps.push(Step::Evaluate(slot, value));
        slot
    }

    /// Has the row supply an operand. With `is_operand`, its collation may matter to a comparison.
    fn input(&mut self, range: Range<usize>, is_operand: bool) {
        use TokenKind::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual, NullSafeEqual};
        if self.columns.is_none() {
            return;
        }
        let compares = |at: usize| {
            let signs = [Equal, NullSafeEqual, NotEqual, Less, LessEqual, Greater, GreaterEqual];
            signs.iter().any(|sign| self.is(at, *sign))
                || self.is_word(at, "LIKE IN BETWEEN REGEXP RLIKE NOT")
        };
        let needs_collation =
            is_operand && (compares(range.start.wrapping_sub(1)) || compares(range.end));
        let (text, place) =
            (self.tokens.sql[self.bytes(&range)].to_vec(), Place::of(self.tokens, range.clone()));
        let slot = self.replace(&range);
        self.inputs.push(RowInput { slot, place, text, needs_collation });
    }

    fn skip_unless(&mut self, condition: Template) -> usize {
        self.program.steps.push(Step::SkipUnless(condition, 0));
        self.program.steps.len() - 1
    }

    /// Makes the skips at these indexes continue with the next step.
    fn resume(&mut self, skips: &[usize]) {
        let next = self.program.steps.len();
        for skip in skips {
            if let Step::SkipUnless(_, to) = &mut self.program.steps[*skip] {
                *to = next;
            }
        }
    }

    /// Replaces tokens by a new slot.
    fn replace(&mut self, range: &Range<usize>) -> usize {
        self.holes.push((self.bytes(range), self.program.slots));
        self.program.slots += 1;
        self.program.slots - 1
    }

    /// Returns the tokens that were compiled last, and forgets their holes.
    fn take(&mut self, range: &Range<usize>) -> Template {
        let bytes = self.bytes(range);
        let holes = self.holes.split_off(self.holes.partition_point(|it| it.0.start < bytes.start));
        self.template(bytes, &holes)
    }

    fn template(&self, bytes: Range<usize>, holes: &[(Range<usize>, usize)]) -> Template {
        let shifted = |it: &Range<usize>| it.start - bytes.start..it.end - bytes.start;
        let holes = holes.iter().map(|(place, slot)| (shifted(place), *slot)).collect();
        Template { text: self.tokens.sql[bytes].to_vec(), holes }
    }

    fn bytes(&self, range: &Range<usize>) -> Range<usize> {
        let span = |at: usize| self.tokens.get(at).map(|it| it.span.range()).unwrap_or_default();
        let start = span(range.start).start;
        start..span(range.end.saturating_sub(1)).end.max(start)
    }

    /// Returns the token after `at`, or after the parentheses or CASE expression that it opens.
    fn after(&self, at: usize) -> usize {
        if self.is(at, TokenKind::LeftParen) {
            return at + parenthesized(self.tokens, at);
        }
        let (mut open, mut next) = (usize::from(self.is_word(at, "CASE")), at + 1);
        while open > 0 && next < self.tokens.len() {
            open += usize::from(self.is_word(next, "CASE"));
            open -= usize::from(
                self.is_word(next, "END") && !self.is_word(next - 1, "CASE WHEN THEN ELSE"),
            );
            next += if self.is(next, TokenKind::LeftParen) {
                parenthesized(self.tokens, next)
            } else {
                1
            };
        }
        next
    }

    fn list(&self, range: Range<usize>) -> Vec<Range<usize>> {
        let items = self.split(range, |at| self.is(at, TokenKind::Comma));
        items.into_iter().filter(|item| !item.is_empty()).collect()
    }

    fn split(
        &self,
        range: Range<usize>,
        mut at_sign: impl FnMut(usize) -> bool,
    ) -> Vec<Range<usize>> {
        let signs: Vec<usize> = self.top_level(range.clone()).filter(|at| at_sign(*at)).collect();
        let starts = [range.start].into_iter().chain(signs.iter().map(|sign| sign + 1));
        starts.zip(signs.iter().chain([&range.end])).map(|(start, end)| start..*end).collect()
    }

    fn is(&self, at: usize, kind: TokenKind) -> bool {
        self.tokens.kind(at) == Some(kind)
    }

    /// Whether a token is one of the space-separated keywords.
    fn is_word(&self, at: usize, words: &str) -> bool {
        self.is(at, TokenKind::Word)
            && !self.is(at.wrapping_sub(1), TokenKind::Dot)
            && words.split_whitespace().any(|word| self.tokens.is_keyword(at, word))
    }
}
