//! Narrows the tables that stored functions read to the rows that their arguments select. That is
//! possible for a table if each of its references has a condition `column = parameter`.

use super::{
    access::identifies_row,
    comparison::{key_literal, lookup_literal},
    fetch::key_owner,
    predicate_analysis::PredicateAnalyzer,
};
use crate::{
    bind,
    conjunct::ValueRef,
    lexer::SqlMode,
    parse::{self, Pieces},
    plan::{CallArgument, Compute, Fetch, KeyLiteral, ReferenceScan, SemiJoinFilter, TableName},
    procedure::{
        Charset, NativeValues, Outline, Part, ProgramSql, Target, ValueForm, VariableType,
        read::read_function,
    },
    table_refs,
};
use shardline_model::{
    catalog::{Catalog, Column, Table},
    key::{KeyType, Literal},
    sql::quote_identifier,
};
use std::{collections::BTreeMap, sync::Arc};

/// A stored function as SHOW CREATE FUNCTION describes it.
#[derive(Debug)]
pub struct FunctionDefinition {
    /// The CREATE statement.
    pub create: Vec<u8>,
    /// The SQL mode that it was created under.
    pub mode: SqlMode,
    /// The collation of string parameters that name none.
    pub database_collation: String,
}

/// One table reference in a function.
struct FunctionRead {
    table: Arc<Table>,
    /// Its columns that must equal a parameter, with the parameter's position and type.
    keys: Vec<(usize, usize, Column)>,
}

/// Returns the plan's fetches with the functions' scans narrowed; `None` if a function is not
/// understood. `catalog` is the one that the plan was made with.
pub fn narrow_function_reads(
    plan: &Compute,
    definitions: &BTreeMap<&TableName, FunctionDefinition>,
    catalog: &Catalog,
) -> Option<Vec<Fetch>> {
    let reads =
        definitions.iter().map(|(name, it)| Some((*name, reads_of(it, &name.database, catalog)?)));
    let reads: BTreeMap<&TableName, Vec<FunctionRead>> = reads.collect::<Option<_>>()?;
    let mut fetches = plan.fetches.clone();
    for fetch in &mut fetches {
        let Some(whole) = fetch.scans.last().filter(|scan| scan.is_of_functions) else { continue };
        let Some(table) = catalog.table(&fetch.table.database, &fetch.table.table) else {
            continue;
        };
        let scans = plan.calls.iter().flat_map(|call| {
            let own = reads.get(&call.function).into_iter().flatten();
            let own = own.filter(|read| read.table.id == table.id);
            own.map(|read| scans_of(read, &call.arguments, whole, fetch.head, catalog))
        });
        let Some(scans) = scans.collect::<Option<Vec<_>>>().map(|all| all.concat()) else {
            continue;
        };
        // Several scans need a key that keeps a row from being stored twice.
        if !scans.is_empty() && (scans.len() == 1 || identifies_row(table, |_| true)) {
            fetch.scans.pop();
            fetch.scans.extend(scans);
        }
    }
    Some(fetches)
}

fn reads_of(
    function: &FunctionDefinition,
    database: &str,
    catalog: &Catalog,
) -> Option<Vec<FunctionRead>> {
    let program = read_function(&function.create, function.mode).ok()?;
    let Outline { statements, assigned } = program.outline()?;
    let mut reads = Vec::new();
    for ProgramSql { prefix, template, .. } in statements {
        let (mut sql, mut variables) = (prefix.as_bytes().to_vec(), Vec::new());
        for part in &template.parts {
            match part {
                Part::Sql(text) => sql.extend_from_slice(text),
                Part::Value(variable, form) => {
                    let is_call = *form == ValueForm::UnixTime;
                    sql.extend(if is_call { " UNIX_TIMESTAMP(?) " } else { " ? " }.bytes());
                    variables.push(*variable);
                }
            }
        }
        let pieces = Pieces::of(&sql, function.mode).ok()?;
        if table_refs::tables(&pieces).is_empty() {
            continue;
        }
        let statement = parse::parse(&pieces).ok()?.statement;
        let facts = bind::bind(&statement, &pieces, catalog, Some(database)).ok()?;
        let found = PredicateAnalyzer::find(&statement, &facts, &pieces);
        for (instance, filters) in facts.instances.iter().zip(&found.filters) {
            let keys = filters.iter().filter_map(|filter| {
                let (column, ValueRef::Parameter { index, negative: false }) = filter.fixed()?
                else {
                    return None;
                };
                let variable = *variables.get(index as usize)?;
                let is_argument = variable < program.parameters.len()
                    && !assigned.contains(&Target::Local(variable));
                let kind = as_column(&program.variables[variable].kind, function)?;
                is_argument.then_some((column, variable, kind))
            });
            reads.push(FunctionRead { table: instance.table.clone()?, keys: keys.collect() });
        }
    }
    Some(reads)
}

/// Describes an integer or string parameter as a column, to compare its type with others.
fn as_column(kind: &VariableType, function: &FunctionDefinition) -> Option<Column> {
    let VariableType::Declared { text, plain, charset } = kind else { return None };
    let (column_type, collation) = match (plain, charset) {
        (_, Charset::None) => (text.to_lowercase(), None),
        (NativeValues::Texts(length), Charset::Database) => {
            (format!("varchar({length})"), Some(function.database_collation.clone()))
        }
        (NativeValues::Texts(length), Charset::Written { collation, .. }) => {
            (format!("varchar({length})"), Some(collation.as_ref()?.to_lowercase()))
        }
        _ => return None,
    };
    let (name, default) = Default::default();
    Some(Column {
        name,
        column_type,
        collation,
        nullable: false,
        default,
        generated: false,
        invisible: false,
    })
}

fn integer_range(column: &Column) -> Option<(i128, i128)> {
    match KeyType::of_column(column) {
        Ok(KeyType::Integer { min, max }) => Some((min, max)),
        _ => None,
    }
}

/// The declared length of a CHAR or VARCHAR.
fn length(column: &Column) -> Option<usize> {
    column.column_type.split_once("char(")?.1.split_once(')')?.0.parse().ok()
}

/// The scans for one reference and one call; `None` if no argument narrows it.
fn scans_of(
    read: &FunctionRead,
    arguments: &[Option<CallArgument>],
    whole: &ReferenceScan,
    head: usize,
    catalog: &Catalog,
) -> Option<Vec<ReferenceScan>> {
    read.keys.iter().find_map(|(position, parameter, kind)| {
        let (column, owner) =
            (&read.table.columns[*position], key_owner(&read.table, *position, catalog));
        let own =
            key_literal(kind).filter(|_| lookup_literal(column, kind) == key_literal(kind))?;
        let of_value = |literal: &KeyLiteral, value: &[u8]| {
            let mut condition = format!("{}=", quote_identifier(&column.name)).into_bytes();
            literal.write(value, &mut condition)?;
            let owner = owner.as_ref().and_then(|owner| owner.of(literal, value));
            let parts = whole.parts.iter().filter(|it| owner.is_none_or(|owner| owner == it.shard));
            let parts = parts.map(|part| part.with_condition(head, "", &condition)).collect();
            Some(ReferenceScan { parts, is_keyed: true, filters: 1, ..whole.clone() })
        };
        let of_number = |number: i128| of_value(&KeyLiteral::Number, number.to_string().as_bytes());
        let utf8 = KeyLiteral::Text("utf8mb4".to_owned());
        match (arguments.get(*parameter)?.as_ref()?, integer_range(kind)) {
            (CallArgument::Value(Literal::Null), _) => {
                Some(vec![ReferenceScan { parts: Vec::new(), is_keyed: true, ..whole.clone() }])
            }
            // Without strict mode, a value that does not fit becomes the nearest one that does.
            (CallArgument::Value(Literal::Integer(number)), Some((min, max))) => {
                Some(vec![of_number((*number).clamp(min, max))?])
            }
            (CallArgument::Value(Literal::Text(text)), None) => {
                let fits =
                    text.chars().count() <= length(kind)? && (text.is_ascii() || own == utf8);
                Some(vec![of_value(&utf8, text.as_bytes()).filter(|_| fits)?])
            }
            (CallArgument::Value(_), _) => None,
            (CallArgument::Column(of, source), range) => {
                let mut scans = Vec::new();
                if let Some((min, max)) = range {
                    let (least, most) = integer_range(source)?;
                    scans.extend(
                        [(least < min).then_some(min), (most > max).then_some(max)]
                            .into_iter()
                            .flatten()
                            .map(of_number)
                            .collect::<Option<Vec<_>>>()?,
                    );
                } else if key_literal(source)? != own || length(source)? > length(kind)? {
                    return None;
                }
                let (column, owner) = (column.name.clone(), owner.clone());
                let filter = SemiJoinFilter {
                    column,
                    of: *of,
                    literal: own,
                    owner,
                    index: None,
                    is_scalar: false,
                };
                scans.push(ReferenceScan { semi_join: vec![filter], ..whole.clone() });
                Some(scans)
            }
        }
    })
}
