//! The stable text form of plans, printed by EXPLAIN SHARDING and the golden tests: a summary line
//! followed by indented details.

use crate::plan::{
    AffectedRows, BitFold, ColumnRef, Compute, Ddl, FullCopyLocation, InsertId, Merge,
    MergeFunction, OrderKey, Plan, ReferenceScan, Refusal, RowChoice, RowLocator, Scatter,
    SemiJoinFilter, SessionStatement, ShardSql, ShardStatement, Single, SortColumn, StagedWrite,
    StatementTraits, TableName, Target, Write,
};
use shardline_model::{catalog::Catalog, id::ShardId};
use std::fmt::{self, Display, Formatter};

/// Maps a shard id to its display name.
type Names<'a> = &'a dyn Fn(ShardId) -> String;

/// Prints shard ids, since no catalog is available.
impl Display for Plan {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.explain(f, &|shard| shard.to_string())
    }
}

impl Plan {
    /// Renders the plan with the shard names from `catalog`.
    pub fn describe(&self, catalog: &Catalog) -> String {
        let name = |id: ShardId| match catalog.shards.get(&id) {
            Some(shard) => shard.name.clone(),
            None => id.to_string(),
        };
        fmt::from_fn(|f| self.explain(f, &name)).to_string()
    }

    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        match self {
            Self::Single(single) => single.explain(f, name),
            Self::Scatter(scatter) => scatter.explain(f, name),
            Self::Compute(compute) => compute.explain(f, name),
            Self::Write(write) => write.explain(f, name),
            Self::StagedWrite(rehearsal) => rehearsal.explain(f, name),
            Self::Steps(plan) => plan.fmt(f),
            Self::Ddl(ddl) => ddl.fmt(f),
            Self::Session(SessionStatement::ShowWhere { show, condition }) => {
                let [show, condition] = [show, condition].map(|text| String::from_utf8_lossy(text));
                write!(f, "session: of the rows of {show}, those with {condition}")
            }
            Self::Session(statement) => write!(f, "session: {statement:?}"),
            Self::Rewrite(_, refusal) | Self::Refuse(refusal) => refusal.fmt(f),
        }
    }
}

impl Single {
    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        match self.target {
            Target::Shard(shard) => write!(f, "single on {}", name(shard))?,
            Target::Any => write!(f, "single on any shard")?,
        }
        traits(f, self.traits)?;
        insert_id(f, self.insert_id)?;
        match &self.sql {
            ShardSql::Unchanged => Ok(()),
            ShardSql::Edited { sql, keeps_parameters } => {
                let kept = if *keeps_parameters { "" } else { " (parameters as literals)" };
                write!(f, "\n  sql{kept}: {}", one_line(sql))
            }
        }
    }
}

impl Scatter {
    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        write!(f, "scatter over {}: {}", shards(self.parts.len()), self.reason)?;
        traits(f, self.traits)?;
        locator(f, self.locator.as_deref())?;
        choice(f, "  ", self.choice.as_deref())?;
        parts(f, name, &self.parts)?;
        self.merge.fmt(f)
    }
}

impl Compute {
    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        match self.home {
            Some(shard) => write!(f, "compute on the server of {}", name(shard))?,
            None => write!(f, "compute on the server of any shard")?,
        }
        traits(f, self.statement.traits)?;
        if !self.reason.is_empty() {
            write!(f, "\n  because {}", self.reason)?;
        }
        if let ShardSql::Edited { sql, .. } = &self.statement.sql {
            write!(f, "\n  sql: {}", one_line(sql))?;
        }
        self.explain_fetches(f, name)?;
        for groups in &self.groups {
            let TableName { database, table } = &groups.table;
            write!(f, "\n  fill {database}.{table} with groups")?;
            parts(f, name, &groups.scatter.parts)?;
            groups.scatter.merge.fmt(f)?;
        }
        for (TableName { database, table }, _) in &self.views {
            write!(f, "\n  fill {database}.{table} with the view's rows")?;
        }
        Ok(())
    }
}

impl StagedWrite {
    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        write!(f, "rehearse on the server of any shard: {}", self.reason)?;
        traits(f, self.compute.statement.traits)?;
        if let ShardSql::Edited { sql, .. } = &self.compute.statement.sql {
            write!(f, "\n  sql: {}", one_line(sql))?;
        }
        self.compute.explain_fetches(f, name)?;
        if let Some(conflicts) = &self.conflicts {
            let rows = match (&conflicts.known, &conflicts.probe) {
                (Some(known), _) => known,
                (None, Some(_)) => {
                    "those with the keys that the compute node finds in the new rows"
                }
                (None, None) => {
                    "all, because the keys of the new rows cannot be determined in advance"
                }
            };
            write!(f, "\n  lock and add the rows that may conflict: {rows}")?;
        }
        for outcome in &self.outcomes {
            let TableName { database, table } = &outcome.table;
            let to: Vec<String> = outcome.shards.iter().map(|shard| name(*shard)).collect();
            write!(f, "\n  then write {database}.{table} on {}", to.join(", "))?;
        }
        Ok(())
    }
}

impl Compute {
    fn explain_fetches(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        for fetch in &self.fetches {
            let TableName { database, table } = &fetch.table;
            write!(f, "\n  fill {database}.{table}")?;
            match fetch.whole {
                _ if self.statement.traits.writes => {}
                FullCopyLocation::Nowhere => {}
                FullCopyLocation::On(shard)
                    if self
                        .fetches_from(shard, |(_, it)| it.whole == FullCopyLocation::Nowhere) => {}
                FullCopyLocation::On(shard) => write!(f, " unless that is {}", name(shard))?,
                FullCopyLocation::Everywhere => write!(f, " when in a transaction")?,
            }
            if fetch.scans.is_empty() {
                fill(f, name, &fetch.parts)?;
            }
            for (number, scan) in fetch.scans.iter().enumerate() {
                if fetch.scans.len() > 1 {
                    write!(f, "\n    for reference {}", number + 1)?;
                }
                self.portion(f, name, scan)?;
            }
        }
        Ok(())
    }

    fn portion(
        &self,
        f: &mut Formatter<'_>,
        name: Names<'_>,
        portion: &ReferenceScan,
    ) -> fmt::Result {
        let top = portion.top.as_ref().map(|top| top.clauses(false, top.count)).unwrap_or_default();
        let lock = portion.lock.as_ref().map(|lock| format!(" {lock}")).unwrap_or_default();
        for part in &portion.parts {
            write!(f, "\n    {}: {}{top}{lock}", name(part.shard), one_line(&part.sql))?;
        }
        if portion.top.as_ref().is_some_and(|top| top.enough.is_some()) {
            write!(f, "\n    the limit grows until the join returns enough rows")?;
        }
        if portion.is_of_functions && !self.calls.is_empty() {
            write!(
                f,
                "\n    if the functions look rows up by a parameter: only those of their arguments"
            )?;
        }
        choice(f, "    ", portion.top.as_ref().and_then(|top| top.choice.as_deref()))?;
        for SemiJoinFilter { column, of, index, .. } in &portion.semi_join {
            let Some(fetch) = self.fetches.get(of.fetch) else { continue };
            let Some(other) = fetch.columns.get(of.column) else { continue };
            write!(f, "\n    if few: only {column} among {}.{}", fetch.table.table, other.name)?;
            if fetch.scans.len() > 1 {
                write!(f, " for reference {}", of.portion + 1)?;
            }
            if let Some(index) = index {
                write!(f, ", on the shards found in global index {}", index.name)?;
            }
        }
        Ok(())
    }
}

fn locator(f: &mut Formatter<'_>, locator: Option<&RowLocator>) -> fmt::Result {
    let Some(RowLocator { key, .. }) = locator else { return Ok(()) };
    write!(f, "\n  in a transaction, only on the shards that have the values of key {key}")
}

fn choice(f: &mut Formatter<'_>, indent: &str, choice: Option<&RowChoice>) -> fmt::Result {
    let Some(RowChoice { count, by_key, .. }) = choice else { return Ok(()) };
    let which = if by_key.is_some() { "unlocked rows" } else { "rows" };
    write!(f, "\n{indent}first find and lock the first {count} {which} of all shards")
}

fn fill(f: &mut Formatter<'_>, name: Names<'_>, parts: &[ShardStatement]) -> fmt::Result {
    for part in parts {
        write!(f, "\n    {}: {}", name(part.shard), one_line(&part.sql))?;
    }
    Ok(())
}

impl Write {
    fn explain(&self, f: &mut Formatter<'_>, name: Names<'_>) -> fmt::Result {
        write!(f, "write on {}: {}", shards(self.parts.len()), self.reason)?;
        insert_id(f, self.insert_id)?;
        match self.affected {
            AffectedRows::Sum => write!(f, "\n  affected rows: the sum")?,
            AffectedRows::Copies => write!(f, "\n  affected rows: of one copy")?,
        }
        locator(f, self.locator.as_deref())?;
        choice(f, "  ", self.choice.as_deref())?;
        parts(f, name, &self.parts)?;
        for index in &self.indexes {
            write!(f, "\n  then global index {}", index.index)?;
            parts(f, name, &index.parts)?;
        }
        if self.upsert.is_some() {
            write!(
                f,
                "\n  as a staged write if a global index conflicts, or only some rows are new"
            )?;
        }
        for follow in &self.follows {
            write!(
                f,
                "\n  global index {} follows",
                follow.outcome.index.as_deref().unwrap_or("")
            )?;
        }
        Ok(())
    }
}

impl Display for Ddl {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ddl on all shards: {:?}\n  sql: {}", self.kind, one_line(&self.sql))
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "refused ({}): {}", self.code, self.reason)?;
        if self.hint.is_empty() { Ok(()) } else { write!(f, "\n  hint: {}", self.hint) }
    }
}

impl Display for Merge {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(grouping) = &self.grouping {
            match grouping.keys.as_slice() {
                [] => write!(f, "\n  merge into one group")?,
                keys => write!(f, "\n  merge groups by {}", list(keys))?,
            }
            for aggregate in &grouping.aggregates {
                write!(f, "\n    {} = {}", aggregate.column, aggregate.function)?;
            }
        }
        if let Some(columns) = &self.distinct {
            write!(f, "\n  distinct by {}", list(columns))?;
        }
        if !self.order_by.is_empty() {
            write!(f, "\n  order by {}", list(&self.order_by))?;
        }
        match (self.offset, self.limit) {
            (0, None) => {}
            (0, Some(limit)) => write!(f, "\n  limit {limit}")?,
            (offset, None) => write!(f, "\n  offset {offset}")?,
            (offset, Some(limit)) => write!(f, "\n  limit {limit} offset {offset}")?,
        }
        if self.hidden > 0 { write!(f, "\n  hidden columns: {}", self.hidden) } else { Ok(()) }
    }
}

impl Display for ColumnRef {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Visible(index) => write!(f, "column {}", index + 1),
            Self::Hidden(index) => write!(f, "hidden {}", index + 1),
        }
    }
}

impl Display for SortColumn {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.value)?;
        if let Some(weight) = self.weight {
            write!(f, " weighed by {weight}")?;
        }
        if let Some(pad) = self.pad {
            write!(f, " padded by {pad}")?;
        }
        Ok(())
    }
}

impl Display for OrderKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.column, if self.descending { " desc" } else { "" })
    }
}

impl Display for MergeFunction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::SumOfCounts => write!(f, "sum of counts"),
            Self::Sum => write!(f, "sum"),
            Self::SumOf(column) => write!(f, "sum of {column}"),
            Self::Average { sum, count } => write!(f, "{sum} / {count}"),
            Self::Min { by } => write!(f, "min by {by}"),
            Self::Max { by } => write!(f, "max by {by}"),
            Self::Bits(BitFold::And) => write!(f, "and of bits"),
            Self::Bits(BitFold::Or) => write!(f, "or of bits"),
            Self::Bits(BitFold::Xor) => write!(f, "xor of bits"),
            Self::CountDistinct { values } => write!(f, "count of distinct {}", list(values)),
            Self::SumDistinct { value } => write!(f, "sum of distinct {value}"),
            Self::AverageDistinct { value } => write!(f, "average of distinct {value}"),
            Self::Dispersion(kind, of) => {
                let name = if kind.root { "deviation" } else { "variance" };
                write!(
                    f,
                    "{name} of parts with count {}, mean {}, variance {}",
                    of.count, of.mean, of.variance
                )
            }
            Self::Concatenation(texts) => write!(f, "texts in order of {}", list(&texts.order_by)),
        }
    }
}

fn shards(count: usize) -> String {
    if count == 1 { "1 shard".into() } else { format!("{count} shards") }
}

fn list<T: Display>(items: &[T]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn parts(f: &mut Formatter<'_>, name: Names<'_>, parts: &[ShardStatement]) -> fmt::Result {
    for part in parts {
        write!(f, "\n  {}: {}", name(part.shard), one_line(&part.sql))?;
    }
    Ok(())
}

/// Prints the traits that are not obvious from the statement itself.
fn traits(f: &mut Formatter<'_>, traits: StatementTraits) -> fmt::Result {
    let words = [
        (traits.writes, "writes"),
        (traits.locks, "locks"),
        (traits.assigns_variables, "assigns variables"),
        (traits.locks_names, "locks names"),
    ];
    let words: Vec<_> = words.iter().filter(|(is, _)| *is).map(|(_, word)| *word).collect();
    if words.is_empty() { Ok(()) } else { write!(f, " [{}]", words.join(", ")) }
}

fn insert_id(f: &mut Formatter<'_>, id: InsertId) -> fmt::Result {
    match id {
        InsertId::None => Ok(()),
        InsertId::FromServer | InsertId::IfGenerated { .. } => {
            write!(f, "\n  insert id: the server's")
        }
        InsertId::Generated(first) => write!(f, "\n  insert id: generated from {first}"),
        InsertId::Offered { first, .. } => {
            write!(f, "\n  insert id: that of the first new row, from {first}")
        }
        InsertId::Explicit { shown, high, table, .. } => {
            write!(f, "\n  insert id: given {shown}, highest {high} of {table}")
        }
    }
}

fn one_line(sql: &[u8]) -> String {
    String::from_utf8_lossy(sql).replace(['\n', '\r'], " ")
}
