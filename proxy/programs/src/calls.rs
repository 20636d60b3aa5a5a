//! Plans the calls of stored functions with side effects, for statements that no one shard can run.
//! The proxy interprets each call as often as one server would evaluate it, and puts the results
//! into the SQL text. No I/O.

mod compiler;

use crate::{place::Place, tokens::column_names};
use compiler::Compiler;
use shardline_model::catalog::Catalog;
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    naming,
    plan::TableName,
    side_effects,
    write_statement::Sql,
};
use std::{collections::BTreeMap, ops::Range};

/// The name of the column that precedes each [`RowItem`]'s inputs.
pub const MARKER: &str = "shardline item";

/// SQL text in which some byte ranges are replaced by the values of slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    text: Sql,
    /// In textual order.
    holes: Vec<(Range<usize>, usize)>,
}

/// One step of a [`Program`]. It fills a slot with a value in SQL form, or skips steps.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Has a server evaluate an expression.
    Evaluate(usize, Template),
    /// Interprets a function with these arguments.
    Call(usize, TableName, Vec<Template>),
    /// Continues at the step with this index unless the condition is true.
    SkipUnless(Template, usize),
}

/// The steps that make the calls of an expression or a statement.
#[derive(Debug, Default)]
pub struct Program {
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// The number of slots. One that no step fills is NULL.
    pub slots: usize,
    /// The expression or statement, without calls.
    pub result: Template,
    /// Whether the calls' results need their declared types. A write is routed by plain literals.
    pub needs_types: bool,
}

/// An operand that takes two columns of the row: its value, and its collation or NULL.
#[derive(Debug)]
pub struct RowInput {
    /// The slot that it fills.
    pub slot: usize,
    /// Where the item has it.
    pub place: Place,
    text: Sql,
    needs_collation: bool,
}

impl RowInput {
    /// Returns its two select items, each followed by a comma. A `FLOAT` has all its digits as a `DOUBLE`.
    fn selected(&self, as_double: bool) -> Sql {
        let value =
            if as_double { [b"(", &self.text[..], b")+0e0"].concat() } else { self.text.clone() };
        let collation = if self.needs_collation {
            [b"COLLATION(", &self.text[..], b")"].concat()
        } else {
            b"NULL".to_vec()
        };
        [&value[..], b",", &collation, b","].concat()
    }
}

/// A select item that is evaluated for each result row.
#[derive(Debug)]
pub struct RowItem {
    /// Its steps.
    pub program: Program,
    /// The operands that the row supplies.
    pub inputs: Vec<RowInput>,
    /// Whether its type is independent of user variables, and so is known without a row.
    pub has_fixed_type: bool,
    /// Its bytes in the statement, without the alias.
    place: Range<usize>,
    /// The item with only its calls as holes.
    shape: Template,
}

/// How often a statement evaluates its calls.
#[derive(Debug)]
pub enum Evaluation {
    /// At most once each.
    Once(Program),
    /// For every row of the [`row_query`].
    PerRow(Vec<RowItem>),
    /// The statement is a write that must run row by row.
    InWrite,
}

impl Template {
    /// Returns its slot, if it has nothing else.
    pub fn only_slot(&self) -> Option<usize> {
        let [(place, slot)] = &self.holes[..] else { return None };
        (place.len() == self.text.len()).then_some(*slot)
    }

    /// Returns the holes with their values.
    pub fn edits(&self, slots: &[String]) -> Vec<(Range<usize>, Sql)> {
        self.holes
            .iter()
            .map(|(place, slot)| (place.clone(), slots[*slot].clone().into()))
            .collect()
    }

    /// Returns the text with the slots' values.
    pub fn fill(&self, slots: &[String]) -> Sql {
        let (mut sql, mut copied) = (Vec::new(), 0);
        for (place, value) in self.edits(slots) {
            sql.extend_from_slice(&self.text[copied..place.start]);
            shardline_router::lexer::push_space(&mut sql);
            sql.extend([&value[..], b" "].concat());
            copied = place.end;
        }
        [&sql, &self.text[copied..]].concat()
    }
}

impl Program {
    /// Returns the functions that it may call, each with the slot for its result.
    pub fn calls(&self) -> impl Iterator<Item = (usize, &TableName)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Call(slot, name, _) => Some((*slot, name)),
            Step::Evaluate(..) | Step::SkipUnless(..) => None,
        })
    }
}

/// Builds the query for the rows. In place of each item it returns a [`MARKER`] column, the item's
/// inputs, and a NULL with the item's name and type. `nulls` has each item's slots as typed NULLs.
/// `are_floats` tells for each input whether its text would be rounded.
pub fn row_query(
    sql: &[u8],
    mode: SqlMode,
    items: &[RowItem],
    nulls: &[Vec<String>],
    are_floats: &[bool],
) -> Sql {
    let mut are_floats = are_floats.iter();
    let edits = items.iter().zip(nulls).map(|(item, nulls)| {
        let inputs =
            item.inputs.iter().flat_map(|it| it.selected(are_floats.next() == Some(&true)));
        let selected = Sql::from_iter(inputs);
        let typed = match item.has_fixed_type {
            true => [b"IF(0,", &item.shape.fill(nulls)[..], b",NULL)"].concat(),
            false => b"NULL".to_vec(),
        };
        let marker = format!("0 AS `{MARKER}`,");
        (item.place.clone(), [marker.as_bytes(), &selected, &typed].concat())
    });
    naming::replace_keeping_names(sql, mode, edits.collect())
}

/// Whether a statement calls a function with side effects.
pub fn has_calls(sql: &[u8], mode: SqlMode, database: Option<&str>, catalog: &Catalog) -> bool {
    let is_wanted = |name: &TableName| side_effects::has_any(name, catalog);
    Lexer::tokenize(sql, mode).is_ok_and(|it| !find_calls(&it, database, is_wanted).is_empty())
}

/// Plans the calls of a query without a FROM clause, if one of them only reads tables.
pub(crate) fn reading_calls(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> Option<Program> {
    let tokens = catalog.has_functions().then(|| Lexer::tokenize(sql, mode))?.ok()?;
    let has_effects = |name: &TableName| side_effects::has_any(name, catalog);
    let calls = find_calls(&tokens, database, |it| {
        side_effects::reads_tables(it, catalog) || has_effects(it)
    });
    calls.values().find(|it| !has_effects(it))?;
    match plan(&tokens, &calls, catalog)? {
        Evaluation::Once(program) => Some(program),
        Evaluation::PerRow(_) | Evaluation::InWrite => None,
    }
}

/// Returns `None` if the statement has no such calls, or if their number depends on the server's
/// execution plan, as in a WHERE clause.
pub fn evaluation(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &Catalog,
) -> Option<Evaluation> {
    let tokens = Lexer::tokenize(sql, mode).ok()?;
    let has_effects = |name: &TableName| side_effects::has_any(name, catalog);
    let needed = plan(&tokens, &find_calls(&tokens, database, has_effects), catalog)?;
    // A function that reads tables sees what the calls before it have written, and nothing else.
    let with_readers = find_calls(&tokens, database, |name| {
        has_effects(name) || side_effects::reads_tables(name, catalog)
    });
    plan(&tokens, &with_readers, catalog).or(Some(needed))
}

/// The calls of a statement, by the index of their first token.
type Calls = BTreeMap<usize, TableName>;

fn plan(tokens: &Tokens<'_>, calls: &Calls, catalog: &Catalog) -> Option<Evaluation> {
    let (&last, _) = calls.last_key_value()?;
    let end = tokens.len() - usize::from(tokens.kind(tokens.len() - 1)? == TokenKind::Semicolon);
    let mut whole = Compiler::new(tokens, calls, None);
    let outer: Vec<usize> = whole.top_level(0..end).collect();
    let find = |words: &[&str]| {
        outer.iter().copied().find(|at| words.iter().any(|word| tokens.is_keyword(*at, word)))
    };
    let Some(from) = find(&["FROM", "WHERE", "HAVING", "UPDATE", "DELETE", "LOAD"]) else {
        if whole.statement(0..end, find(&["SELECT", "DO"])).is_none() {
            // Its query may be in parentheses.
            let inserts = tokens.is_any_keyword(0, &["INSERT", "REPLACE"])
                && find(&["VALUES", "VALUE", "SET"]).is_none();
            return inserts.then_some(Evaluation::InWrite);
        }
        let needs_types = tokens.is_keyword(0, "SELECT");
        let program = Program { needs_types, ..whole.finish(0..tokens.sql.len()).0 };
        return Some(Evaluation::Once(program));
    };
    if !tokens.is_keyword(0, "SELECT") {
        return Some(Evaluation::InWrite);
    }
    let reshapes = ["DISTINCT", "DISTINCTROW", "UNION", "EXCEPT", "INTERSECT", "INTO"];
    if last > from || find(&reshapes).is_some() {
        return None;
    }
    // The added columns would shift the positions that ORDER BY and GROUP BY name.
    let is_position = |at: &usize| {
        tokens.kind(*at) == Some(TokenKind::Integer)
            && (tokens.is_keyword(at - 1, "BY") || tokens.kind(at - 1) == Some(TokenKind::Comma))
            && find(&["LIMIT"]).is_none_or(|limit| *at < limit)
    };
    if outer.iter().filter(|at| **at > from).any(is_position) {
        return None;
    }
    let (columns, mut items) = (column_names(tokens, catalog), Vec::new());
    let starts: Vec<usize> = tokens.iter().map(|token| token.span.range().start).collect();
    for (place, alias) in naming::select_items(tokens.sql, tokens.mode)? {
        let range = starts.partition_point(|at| *at < place.start)
            ..starts.partition_point(|at| *at < place.end);
        let names = |at: usize| tokens.identifier(at).zip(alias.as_ref());
        let is_used = (from..end).filter_map(names).any(|(one, own)| one.eq_ignore_ascii_case(own));
        let mut compiler = Compiler::new(tokens, calls, Some(&columns));
        // A function may assign the variables that another item reads.
        let has_fixed_type = !compiler.has_variable(&range);
        match (compiler.has_call(&range), is_used) {
            (true, true) => return None,
            (false, _) if is_used || has_fixed_type => continue,
            _ => compiler.expression(range.clone())?,
        }
        let shape = compiler.shape(range);
        let (program, inputs) = compiler.finish(place.clone());
        let program = Program { needs_types: true, ..program };
        items.push(RowItem { program, inputs, has_fixed_type, place, shape });
    }
    Some(Evaluation::PerRow(items))
}

fn find_calls(
    tokens: &Tokens<'_>,
    database: Option<&str>,
    is_wanted: impl Fn(&TableName) -> bool,
) -> Calls {
    let call = |open: usize| {
        let is_qualified = open >= 3 && tokens.kind(open - 2) == Some(TokenKind::Dot);
        let first = open - if is_qualified { 3 } else { 1 };
        let database = if is_qualified { tokens.identifier(first)? } else { database?.into() };
        let name =
            TableName { database: database.into(), table: tokens.identifier(open - 1)?.into() };
        let names_other = |word: &&str| tokens.is_keyword(first.wrapping_sub(1), word);
        (!["INTO", "CALL"].iter().any(names_other) && is_wanted(&name)).then_some((first, name))
    };
    let opens = (1..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::LeftParen));
    opens.filter_map(call).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the plan of a statement in which `f` has side effects. `$n` is slot n.
    fn describe(sql: &str) -> Option<String> {
        let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
        let name = TableName { database: "d".into(), table: "f".into() };
        let calls = (0..tokens.len()).filter(|at| tokens.text(*at) == b"f");
        let calls: Calls = calls.map(|at| (at, name.clone())).collect();
        let slots: Vec<String> = (0..20).map(|slot| format!("${slot}")).collect();
        let text = |sql: Sql| String::from_utf8(sql).unwrap().replace(' ', "");
        let steps = |program: &Program| {
            let step = |step: &Step| match step {
                Step::Evaluate(slot, value) => format!("${slot}={} ", text(value.fill(&slots))),
                Step::Call(slot, _, arguments) => {
                    let arguments: Vec<_> = arguments.iter().map(|it| it.fill(&slots)).collect();
                    format!("${slot}=f({}) ", text(arguments.join(&b',')))
                }
                Step::SkipUnless(test, to) => format!("{}?{to} ", text(test.fill(&slots))),
            };
            program.steps.iter().map(step).collect::<String>() + &text(program.result.fill(&slots))
        };
        Some(match plan(&tokens, &calls, &Catalog::default())? {
            Evaluation::Once(program) => steps(&program),
            Evaluation::InWrite => "in write".into(),
            Evaluation::PerRow(items) => {
                let selected =
                    |it: &RowItem| it.inputs.iter().flat_map(|it| it.selected(false)).collect();
                let item = |it: &RowItem| text(selected(it)) + " " + &steps(&it.program);
                items.iter().map(item).collect::<Vec<_>>().join("; ")
            }
        })
    }

    #[test]
    fn a_conditional_call_follows_its_condition() {
        for (sql, plan) in [
            ("DO f(f(1), 2)", "$0=f(1) $1=f($0,2) DO$1"),
            ("SET @a = COALESCE(@b, f())", "$0=@b ($0)ISNULL?3 $1=f() SET@a=COALESCE($0,$1)"),
            ("DO 1 BETWEEN 0 AND 2 AND f()", "$0=1BETWEEN0AND2 ($0)ISNOTFALSE?3 $1=f() DO$0AND$1"),
            (
                "DO CASE @a WHEN 1 THEN 2 ELSE f() END",
                "$0=@a $1=1 ($0=$1)ISNOTTRUE?4 $2=f() DOCASE$0WHEN$1THEN2ELSE$2END",
            ),
            ("DO 1 + (SELECT f(a) FROM t)", "$0=(SELECTf(a)FROMt) DO1+$0"),
        ] {
            assert_eq!(describe(sql).as_deref(), Some(plan), "{sql}");
        }
    }

    #[test]
    fn each_row_supplies_the_operands() {
        let plan = describe("SELECT t.a, f(t.a + 1) * COUNT(*) n, @v FROM t GROUP BY t.a");
        assert_eq!(plan.unwrap(), "t.a+1,NULL,COUNT(*),NULL, $1=f($0) $1*$2;  @v");
    }

    #[test]
    fn calls_that_depend_on_the_execution_plan_are_rejected() {
        for sql in [
            "SELECT 1 FROM t WHERE f(a)",
            "SELECT SUM(f(a)) FROM t",
            "SELECT f(a) AS n FROM t ORDER BY n",
            "SELECT b, f(a) FROM t ORDER BY 1",
            "SELECT DISTINCT f(a) FROM t",
            "SELECT (SELECT f(1)) FROM t",
            "SELECT 1 IN (SELECT f(a) FROM t)",
            "DO BENCHMARK(2, f())",
            &format!("DO {}f(){}", "(".repeat(10_000), ")".repeat(10_000)),
        ] {
            assert_eq!(describe(sql), None, "{sql:.60}");
        }
    }
}
