//! Judges the responses to an [`UpsertAttempt`]. No I/O.

use shardline_error::{SqlError, failure::Failure};
use shardline_model::er;
use shardline_router::plan::{IndexRows, UpsertAttempt, Write};
use shardline_wire::OkPacket;

/// ER_NO_REFERENCED_ROW_2. A single server might have updated another row instead of inserting.
const NO_PARENT: u16 = er::NO_REFERENCED_ROW_2;

/// Returns the global index entries to insert, given the parts' responses in shard order.
///
/// # Errors
/// Only some rows of an upsert are new.
pub(super) fn new_entries<'p>(
    plan: &'p Write,
    done: &[OkPacket],
) -> Result<&'p [IndexRows], Failure> {
    let Some(attempt) = plan.upsert else { return Ok(&plan.indexes) };
    let parts = done.iter().zip(plan.rows.values());
    let new: Vec<_> = parts.map(|(ok, rows)| are_new(attempt, ok, rows.len() as u64)).collect();
    if new.iter().all(|new| *new == Some(true)) {
        Ok(&plan.indexes)
    } else if new.iter().all(|new| *new == Some(false)) {
        Ok(&[])
    } else {
        Err(needs_staging())
    }
}

/// Whether all of a part's rows were inserted, or none; `None` if only some may have been.
fn are_new(attempt: UpsertAttempt, ok: &OkPacket, rows: u64) -> Option<bool> {
    match attempt {
        UpsertAttempt::Ignores => {
            [0, rows].contains(&ok.affected_rows).then_some(ok.affected_rows > 0)
        }
        UpsertAttempt::Updates if ok.last_insert_id != UpsertAttempt::CONFLICT_ID => {
            (ok.affected_rows == rows).then_some(true)
        }
        UpsertAttempt::Updates => {
            let all = format!("Duplicates: {rows} ");
            let has_all = memchr::memmem::find(&ok.info, all.as_bytes()).is_some();
            (rows == 1 || ok.affected_rows == 0 || has_all).then_some(false)
        }
    }
}

/// Replaces the error of an attempt that a single server may not have raised.
pub(super) fn or_staged(plan: &Write, failure: Failure) -> Failure {
    match &failure {
        Failure::Sql(error)
            if plan.upsert.is_some() && [er::DUP_ENTRY, NO_PARENT].contains(&error.number) =>
        {
            needs_staging()
        }
        _ => failure,
    }
}

fn needs_staging() -> Failure {
    SqlError::needs_fallback("the upsert must run as a staged write".into()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_wire::Status;

    #[test]
    fn a_conflict_shows_in_the_insert_id() {
        let judge = |rows, affected_rows, conflicts: bool, info: &'static str| {
            let last_insert_id = if conflicts { UpsertAttempt::CONFLICT_ID } else { 7 };
            let ok = OkPacket {
                affected_rows,
                last_insert_id,
                info: info.into(),
                ..OkPacket::with_status(Status::NONE)
            };
            are_new(UpsertAttempt::Updates, &ok, rows)
        };
        assert_eq!((judge(1, 1, false, ""), judge(1, 1, true, "")), (Some(true), Some(false)));
        assert_eq!(judge(2, 4, true, "Records: 2  Duplicates: 2  Warnings: 0"), Some(false));
        assert_eq!(judge(2, 3, true, "Records: 2  Duplicates: 1  Warnings: 0"), None);
    }
}
