//! Verifies that both servers of a move have the same definitions and rows, and repairs the rows
//! after a failover of the sender.

pub use shardline_replicate::verify::DifferenceKind;

use crate::{
    JobThrottle,
    error::MoveError,
    flow::{self, endpoint},
    repair::RowRepair,
    session::{READING, Session},
    spec::MoveSpec,
    state::FlowStateSql,
    table::Table,
};
use shardline_codec::definition::TableSchema;
use shardline_replicate::verify::{
    Replication, Verifier, differing_element, missing_index, programs, row_hash,
    virtual_index::{REMEDY, find_local_index},
};
use std::{sync::Arc, time::Duration};

/// How often a differing row is copied again.
const REPAIRS_MAX: u32 = 7;
/// How often triggers are compared, and the pause in between. A new one reaches one server at a time.
const PROGRAM_CHECKS: u32 = 5;
const PROGRAM_PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of differing rows reported.
pub const DIFFERENCES_MAX: usize = 100;

/// A row that differs between the two servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// `database.table`.
    pub table: String,
    /// The row's primary key, formatted for messages.
    pub key: String,
    /// How the row differs.
    pub kind: DifferenceKind,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Difference { table, key, kind } = self;
        let how = match kind {
            DifferenceKind::Missing => "is missing on the receiving server",
            DifferenceKind::Extra => "exists only on the receiving server",
            DifferenceKind::Changed => "has different values",
        };
        write!(f, "row {key} of {table}, which {how}")
    }
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerificationReport {
    /// Number of rows compared.
    pub rows: u64,
    /// Number of chunks compared.
    pub pieces: u64,
    /// Number of chunks whose checksums differed at first, for example due to pending changes.
    pub rechecked: u64,
    /// Rows that differ, at most [`DIFFERENCES_MAX`].
    pub differences: Vec<Difference>,
    /// Number of rows that changed during every recheck, and so could not be verified.
    pub undecided: u64,
}

struct Servers<D> {
    sender: Session,
    receiver: Session,
    drained: D,
}

impl<D: Fn() -> F, F: Future<Output = Result<(), MoveError>>> Replication for Servers<D> {
    type Error = MoveError;
    type Session = Session;
    const RECHECKS: u32 = 8;

    fn sessions(&mut self) -> (&mut Session, &mut Session) {
        (&mut self.sender, &mut self.receiver)
    }

    async fn catch_up(&mut self) -> Result<(), MoveError> {
        (self.drained)().await
    }
}

/// Compares all moving rows. `drained` waits until the receiver has caught up with the sender. With
/// `repairs`, a row is reported only if copying it again does not help.
pub(crate) async fn verify<F>(
    spec: &MoveSpec,
    names: &FlowStateSql,
    pace: &JobThrottle,
    tables: &[Arc<Table>],
    repairs: bool,
    drained: impl Fn() -> F,
) -> Result<VerificationReport, MoveError>
where
    F: Future<Output = Result<(), MoveError>>,
{
    let from = flow::sender(names.direction);
    let sender = Session::open(from, endpoint(spec, from), READING).await?;
    let to = from.other();
    let receiver = Session::open(to, endpoint(spec, to), READING).await?;
    let mut verified = VerificationReport::default();
    let mut repair = match repairs {
        true => Some(RowRepair::open(to, endpoint(spec, to), names.clone()).await?),
        false => None,
    };
    let mut servers = Servers { sender, receiver, drained };
    for table in tables {
        let schema = compare_definitions(&mut servers.sender, &mut servers.receiver, table).await?;
        let received =
            Table::read(&mut servers.receiver, to, table.number, &spec.tables[table.number])
                .await?;
        if let Some(trigger) = received.definition.triggers.first() {
            let reason = format!(
                "the receiving server has its own trigger {trigger}; drop it, then resume the job"
            );
            return Err(MoveError::Row { table: table.name.clone(), reason });
        }
        compare_triggers(&mut servers.sender, &mut servers.receiver, table).await?;
        if let Some(problem) = find_local_index(&mut servers.sender, &schema, usize::MAX).await? {
            return Err(MoveError::Row {
                table: table.name.clone(),
                reason: format!("{problem}; {REMEDY}"),
            });
        }
        let mut verifier = Verifier::new(table.rows.clone(), row_hash(&schema));
        while let Some(mut compared) = verifier.next(&mut servers, pace).await? {
            verified.pieces += 1;
            verified.rows += compared.rows;
            verified.rechecked += u64::from(compared.was_rechecked);
            for _ in 0..REPAIRS_MAX {
                // A write to a broadcast table may have reached only one of its copies so far.
                if compared.differences.is_empty()
                    || (!repairs && spec.needs_transfer(names.direction))
                {
                    break;
                }
                let mut keys = compared.undecided;
                for (key, _) in compared.differences {
                    if let Some(repair) = &mut repair {
                        repair.copy(&mut servers.sender, table, &key).await?;
                    }
                    keys.push(key);
                }
                compared = verifier.recheck(&mut servers, keys).await?;
            }

            verified.undecided += compared.undecided.len() as u64;
            for (key, kind) in compared.differences {
                let key = table.rows.key.describe(&key);
                verified.differences.push(Difference { table: table.name.clone(), key, kind });
            }
            verified.differences.truncate(DIFFERENCES_MAX);
        }
    }
    Ok(verified)
}

/// Returns the definition. Fails if it has changed on one server since the checks before the move.
async fn compare_definitions(
    sender: &mut Session,
    receiver: &mut Session,
    table: &Table,
) -> Result<TableSchema, MoveError> {
    let (database, name) = (&table.definition.database, &table.definition.table);
    let (wanted, found) =
        tokio::join!(sender.read_table(database, name), receiver.read_table(database, name));
    let (wanted, found) = (wanted?, found?);
    let have_same_version = sender.version() == receiver.version();
    let element = missing_index(&wanted.create, &found.create)
        .or_else(|| differing_element(&wanted, &found, have_same_version));
    let Some(element) = element else {
        return Ok(wanted);
    };
    let reason = format!(
        "{element} is defined differently on the two servers; correct it, then resume the job"
    );
    Err(MoveError::Row { table: table.name.clone(), reason })
}

/// Fails if a write of a row would have other effects on the receiver.
async fn compare_triggers(
    sender: &mut Session,
    receiver: &mut Session,
    table: &Table,
) -> Result<(), MoveError> {
    let (database, name) = (&table.definition.database, &table.definition.table);
    let mut checks = 0;
    loop {
        let (wanted, found) =
            tokio::join!(programs::read(sender, database), programs::read(receiver, database));
        let [wanted, found] = [wanted?, found?].map(|it| programs::fired_by(&it, name));
        // Triggers sort after routines, which a missing trigger does not call.
        let Some(differing) = wanted.symmetric_difference(&found).last() else { return Ok(()) };
        checks += 1;
        if checks == PROGRAM_CHECKS {
            let reason = format!(
                "{} {} differs between the two servers; cancel the job, and create it again through a proxy",
                differing.kind, differing.name
            );
            return Err(MoveError::Row { table: table.name.clone(), reason });
        }
        tokio::time::sleep(PROGRAM_PAUSE).await;
    }
}
