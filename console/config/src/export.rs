//! The catalog as a `cluster.yaml`. What is read from it again wants nothing else than what the catalog has.
//! Passwords are not in it: an account without one keeps the one that it has.

use crate::{SharedSettings, file::API_VERSION, step::Kind};
use shardline_model::{
    catalog::{Catalog, ServerAddress, TableRule, User},
    key::Literal,
    rights::{self, Grant, Privileges, Rights},
    roles::{Admission, Membership, Requirement},
    sql::quote_identifier,
};
use shardline_router::{
    clause::literal_value,
    plan::{ListClauseUnit, RangeClauseUnit, ShardingClause, TableName},
    rule,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

/// The first line.
const HEAD: &str =
    "# As the catalog has it. Passwords are not exported: an account without one keeps its own.";

/// The text of the file. Servers that one process runs for its cluster are a number of shards there.
///
/// # Errors
/// A rule says what the file has no words for.
pub fn text(catalog: &Catalog, local: bool) -> Result<String, String> {
    let mut text = format!("{HEAD}\napiVersion: {API_VERSION}\n");
    let mut line = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };
    if !catalog.cluster.is_empty() {
        line(format!("cluster: {}", scalar(&catalog.cluster)));
    }
    match local {
        true => line(format!("shards: {}", catalog.shards_for_rows())),
        false => shards(catalog, &mut line),
    }
    databases(catalog, &mut line)?;
    if !catalog.users.is_empty() {
        line("users:".to_owned());
        for (name, user) in &catalog.users {
            line(format!("  {}: {{{}}}", scalar(name), account(user)));
        }
    }
    let shared = SharedSettings::of(catalog).texts();
    for (kind, section) in [(Kind::Limit, "limits"), (Kind::Setting, "settings")] {
        let mut its = shared.iter().filter(|((one, _), _)| *one == kind).peekable();
        if its.peek().is_some() {
            line(format!("{section}:"));
        }
        // Numbers, booleans and words of our own, and certificates.
        let value = |text: &str| if text.contains('\n') { quoted(text) } else { text.to_owned() };
        its.for_each(|((_, name), text)| line(format!("  {name}: {}", value(text))));
    }
    line(format!("policies:\n  failover: {}", scalar(catalog.supervision.policy.name())));
    Ok(text)
}

/// What an account is besides its password.
fn account(user: &User) -> String {
    let mut fields = Vec::new();
    let Admission { is_role, is_locked, requires } = &user.admission;
    fields.extend(is_role.then(|| "role: true".to_owned()));
    fields.extend(is_locked.then(|| "locked: true".to_owned()));
    if *requires != Requirement::Nothing {
        fields.push(format!("require: {}", scalar(&requires.text())));
    }
    if user.rights != rights::EVERYTHING {
        let lines: Vec<String> = lines(&user.rights).iter().map(|line| scalar(line)).collect();
        fields.push(format!("rights: [{}]", lines.join(", ")));
    }
    fields.join(", ")
}

/// Rights as GRANT says them, each thing on a line of its own.
pub fn lines(rights: &Rights) -> Vec<String> {
    let line = |grant: &Grant| match grant.privileges.contains(Privileges::GRANT_OPTION) {
        true => format!("{grant} WITH GRANT OPTION"),
        false => grant.to_string(),
    };
    let role = |(name, membership): (&String, &Membership)| {
        let begin = if membership.is_default { "DEFAULT ROLE " } else { "" };
        let end = if membership.may_grant { " WITH ADMIN OPTION" } else { "" };
        format!("{begin}{}{end}", quote_identifier(name))
    };
    rights.grants().iter().map(line).chain(rights.roles.iter().map(role)).collect()
}

fn shards(catalog: &Catalog, line: &mut impl FnMut(String)) {
    if catalog.shards.is_empty() {
        return;
    }
    line("shards:".to_owned());
    for shard in catalog.shards.values() {
        let mut fields = vec![format!("primary: {}", scalar(&address(&shard.primary)))];
        if !shard.replicas.is_empty() {
            let replicas: Vec<String> =
                shard.replicas.iter().map(|one| scalar(&address(one))).collect();
            fields.push(format!("replicas: [{}]", replicas.join(", ")));
        }
        if let Some(socket) = &shard.primary.socket {
            fields.push(format!("socket: {}", scalar(&socket.replace('$', "$$"))));
        }
        if catalog.is_computing(shard.id) {
            fields.push("compute: true".to_owned());
        }
        line(format!("  {}: {{{}}}", scalar(&shard.name), fields.join(", ")));
    }
}

/// `host:port`; IPv6 addresses are in brackets.
pub fn address(server: &ServerAddress) -> String {
    match server.host.contains(':') {
        true => format!("[{}]:{}", server.host, server.port),
        false => format!("{}:{}", server.host, server.port),
    }
}

fn databases(catalog: &Catalog, line: &mut impl FnMut(String)) -> Result<(), String> {
    let mut rules: BTreeMap<&str, BTreeMap<&str, &TableRule>> = BTreeMap::new();
    for rule in &catalog.rules {
        rules.entry(&rule.database).or_default().entry(&rule.table).or_insert(rule);
    }
    let names: BTreeSet<&str> =
        catalog.databases.keys().map(String::as_str).chain(rules.keys().copied()).collect();
    if !names.is_empty() {
        line("databases:".to_owned());
    }
    for name in names {
        let Some(tables) = rules.get(name) else {
            line(format!("  {}: {{}}", scalar(name)));
            continue;
        };
        line(format!("  {}:", scalar(name)));
        if !name.contains('*') && !catalog.databases.contains_key(name) {
            // Its rules wait for it.
            line("    create: false".to_owned());
        }
        line("    tables:".to_owned());
        for (table, rule) in tables {
            let entry = entry(&rule.clause).map_err(|why| {
                format!("the rule of {name}.{table} has no form in cluster.yaml: {why}")
            })?;
            line(format!("      {}:{entry}", scalar(table)));
        }
    }
    Ok(())
}

/// A table's entry for a clause: what follows its name.
fn entry(clause: &str) -> Result<String, String> {
    let parsed = rule::parse(clause).map_err(|refusal| refusal.reason.clone())?;
    Ok(match &parsed {
        ShardingClause::Broadcast => " {broadcast: true}".to_owned(),
        ShardingClause::Single { shard: Some(shard) } => format!(" {{single: {}}}", scalar(shard)),
        ShardingClause::Single { shard: None } => return Err("it names no shard".to_owned()),
        ShardingClause::Hash { columns, colocate } => {
            sharded("hash", columns, colocate.as_ref(), String::new())?
        }
        ShardingClause::Range { columns, units, colocate } => {
            let units = units.iter().map(range_unit).collect::<Result<Vec<_>, _>>()?;
            sharded("range", columns, colocate.as_ref(), list("ranges", &units))?
        }
        ShardingClause::List { columns, units, default, colocate } => {
            let units = units.iter().map(list_unit).collect::<Result<Vec<_>, _>>()?;
            let mut more = list("lists", &units);
            if let Some(shard) = default {
                write!(more, "\n        default: {}", scalar(shard)).map_err(|e| e.to_string())?;
            }
            sharded("list", columns, colocate.as_ref(), more)?
        }
    })
}

/// One line where that is enough.
fn sharded(
    function: &str,
    columns: &[String],
    colocate: Option<&TableName>,
    more: String,
) -> Result<String, String> {
    if let Some(column) = columns.iter().find(|name| name.contains(',') || name.trim() != **name) {
        return Err(format!("the column {column:?} cannot be in shard_by"));
    }
    let shard_by = scalar(&format!("{function}({})", columns.join(", ")));
    match colocate {
        Some(other) if !other.database.is_empty() => {
            Err(format!("it is colocated with {}, of another database", other.table))
        }
        Some(other) => Ok(format!(" {{shard_by: {shard_by}, colocate: {}}}", scalar(&other.table))),
        None if more.is_empty() => Ok(format!(" {{shard_by: {shard_by}}}")),
        None => Ok(format!("\n        shard_by: {shard_by}{more}")),
    }
}

fn list(name: &str, units: &[String]) -> String {
    let mut text = String::new();
    if !units.is_empty() {
        text = format!("\n        {name}:");
        units.iter().for_each(|unit| text.push_str(&format!("\n          - {{{unit}}}")));
    }
    text
}

fn range_unit(unit: &RangeClauseUnit) -> Result<String, String> {
    let on = format!("on: {}", scalar(&unit.shard));
    match &unit.less_than {
        Some(key) => Ok(format!("less_than: {}, {on}", values(key)?)),
        None => Ok(on),
    }
}

fn list_unit(unit: &ListClauseUnit) -> Result<String, String> {
    let keys: Vec<String> = unit.values.iter().map(|key| values(key)).collect::<Result<_, _>>()?;
    Ok(format!("in: [{}], on: {}", keys.join(", "), scalar(&unit.shard)))
}

/// A key of one column or of several.
fn values(key: &[String]) -> Result<String, String> {
    let value = |text: &String| match literal_value(text) {
        Some(Literal::Integer(number)) => Ok(number.to_string()),
        Some(Literal::Text(text)) => Ok(quoted(&text)),
        Some(
            Literal::Null
            | Literal::Decimal(_)
            | Literal::Float(_)
            | Literal::Encoded(_)
            | Literal::Bytes(_)
            | Literal::Temporal(_),
        )
        | None => Err(format!("{text} is neither an integer nor a text")),
    };
    let values = key.iter().map(value).collect::<Result<Vec<_>, _>>()?;
    Ok(match values.as_slice() {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    })
}

/// A text as YAML has it, bare where every reader takes it for a text.
fn scalar(text: &str) -> String {
    const WORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || b"_-()".contains(&byte);
    let plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && text.bytes().all(inside)
        && !WORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if plain { text.to_owned() } else { quoted(text) }
}

/// A text in double quotes.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            // What a reader may not take, or may take for the end of a line.
            c if c.is_control() || ['\u{2028}', '\u{2029}', '\u{feff}'].contains(&c) => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
