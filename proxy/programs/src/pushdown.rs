//! Decides whether one shard can run a procedure's whole body, and builds the anonymous block for
//! it. A server cannot CALL the procedure itself, because the definer's account exists only in the
//! catalog. No I/O: the session plans the statements.

use crate::{
    frame::Frame,
    value::{DataType, Storage},
};
use shardline_backend::TextResult;
use shardline_model::{
    catalog::Catalog,
    id::ShardId,
    sql::{quote_identifier, select_float},
};
use shardline_router::{
    plan::{InsertId, Plan, SessionStatement, ShardSql, Single, Target},
    procedure::{
        self, Detail, DetailedColumn, Instruction, Outline, ParameterMode, Part, ProgramSql,
        TransactionControl,
    },
};

/// Maximum number of statements and expressions; each is planned for every call.
const STATEMENTS_MAX: usize = 256;
/// Stands for a variable whose value is unknown. No route can be derived from it.
const UNKNOWN: &[u8] = b"/**/ABS(0) ";

/// A body that one shard can run.
pub struct Pushdown {
    /// That shard.
    pub shard: ShardId,
    /// One compound statement.
    pub sql: Vec<u8>,
    /// What it ends by selecting, if anything.
    pub outputs: Outputs,
    /// Whether it leaves its COMMIT to the session, for the lock check.
    pub needs_commit: bool,
}

/// The results of a body that a shard has run.
#[derive(Default)]
pub struct Outputs {
    /// The OUT and INOUT parameters.
    pub parameters: Vec<usize>,
    /// The outputs whose details follow them.
    pub(crate) details: Vec<DetailedColumn>,
    /// Their values.
    pub result: TextResult,
    /// The affected rows.
    pub affected: u64,
}

/// What the plans of a body's statements have in common.
#[derive(Default)]
pub struct BodyPlan {
    shard: Option<ShardId>,
    /// The instructions that may write or lock rows.
    locking: Vec<usize>,
    control: TransactionControl,
    /// Whether a statement may change rows.
    pub writes: bool,
    /// Whether one sends rows to the client.
    pub returns_rows: bool,
}

/// Returns each statement of the body with its instruction's index. Parameters that the body never
/// assigns are replaced by their values.
pub fn statements(frame: &Frame, catalog: &Catalog) -> Option<Vec<(usize, Vec<u8>)>> {
    let Outline { statements, assigned } = frame.procedure.outline()?;
    let sets_user_variable = assigned.iter().any(|it| matches!(it, procedure::Target::User(_)));
    if sets_user_variable || statements.len() > STATEMENTS_MAX {
        return None;
    }
    let is_known = |variable: usize| {
        variable < frame.procedure.parameters.len()
            && !assigned.contains(&procedure::Target::Local(variable))
    };
    let text = |ProgramSql { at, prefix, template }| {
        let mut template = template.clone();
        for part in &mut template.parts {
            if matches!(part, Part::Value(variable, _) if !is_known(*variable)) {
                *part = Part::Sql(UNKNOWN.to_vec());
            }
        }
        (at, [prefix.as_bytes(), &frame.written(&template, catalog)].concat())
    };
    let sql =
        statements.into_iter().filter(|it| it.template.simple.is_none() || it.prefix.is_empty());
    Some(sql.map(text).collect())
}

impl BodyPlan {
    /// Adds the plan of the instruction `at`; `None` if it needs the proxy or another shard.
    pub fn add(&mut self, at: usize, instruction: &Instruction, plan: &Plan) -> Option<()> {
        use SessionStatement::{Begin, Commit, Rollback};
        let list = match plan {
            Plan::Session(Begin { read_only: false, consistent_snapshot: false }) => {
                &mut self.control.begins
            }
            Plan::Session(Commit { chain: false, release: false }) => &mut self.control.commits,
            Plan::Session(Rollback { chain: false, release: false }) => &mut self.control.rollbacks,
            Plan::Single(Single {
                target,
                sql: ShardSql::Unchanged,
                traits,
                insert_id: InsertId::None,
            }) if !traits.assigns_variables && !traits.locks_names => {
                if let Target::Shard(shard) = *target {
                    (*self.shard.get_or_insert(shard) == shard).then_some(())?;
                }
                self.returns_rows |=
                    traits.returns_rows && matches!(instruction, Instruction::Run(_));
                self.writes |= traits.writes;
                if !traits.writes && !traits.locks {
                    return Some(());
                }
                &mut self.locking
            }
            _ => return None,
        };
        list.push(at);
        Some(())
    }

    /// Builds the block. With `is_guarded`, a write must not commit without a lock check.
    pub fn finish(self, frame: &Frame, in_transaction: bool, is_guarded: bool) -> Option<Pushdown> {
        let procedure = &frame.procedure;
        let body = procedure.body.as_ref()?;
        // After a deadlock, a handler could continue outside the transaction.
        if in_transaction
            && (self.control != TransactionControl::default() || procedure.handles_errors())
        {
            return None;
        }
        let (mut text, needs_commit) = (body.text.clone(), is_guarded && !in_transaction);
        if needs_commit {
            let transaction = procedure.sole_transaction(&self.control)?;
            self.locking.iter().all(|at| transaction.contains(at)).then_some(())?;
            text.splice(body.last_commit.clone()?, *b"DO 0");
        }
        let (mut sql, mut outputs, mut selected) =
            (b"BEGIN NOT ATOMIC ".to_vec(), Vec::new(), Vec::new());
        let mut details = Vec::new();
        for (number, mode) in procedure.parameters.iter().enumerate() {
            let name = quote_identifier(&procedure.variables[number].name);
            let declared = &frame.conversions[number].as_ref()?.declared;
            let kind = DataType::of(declared);
            // Strict mode accepts no literal for the error value of such an ENUM.
            (kind.storage() != Storage::EmptyMember).then_some(())?;
            let value = frame.values[number].assigned(kind.storage());
            sql.extend(format!("DECLARE {name} {declared} DEFAULT {value}; ").bytes());
            if *mode == ParameterMode::In {
                continue;
            }
            selected.push(match kind.storage() {
                Storage::Float => select_float(&name),
                _ => kind.select(&name),
            });
            if kind.storage() == Storage::Timestamp {
                let (at, name) = (outputs.len(), Some(name));
                details.push(DetailedColumn { at, name, detail: Detail::UnixTime });
            }
            outputs.push(number);
        }
        selected.extend(details.iter().filter_map(|it| Some(it.detail.select(it.name.as_ref()?))));
        sql.extend(text);
        if !outputs.is_empty() {
            sql.extend(format!("; SELECT {}", selected.join(",")).bytes());
        }
        sql.extend(b"; END");
        (outputs.is_empty() || !self.returns_rows).then_some(())?;
        let outputs = Outputs { parameters: outputs, details, ..Outputs::default() };
        Some(Pushdown { shard: self.shard?, sql, outputs, needs_commit })
    }
}
