//! The `shardline audit` command: lists the audit log and verifies its hash chain.

use super::{
    access::{percent_encode, print_output},
    access_arguments::{AuditListArguments, AuditVerb, AuditVerifyArguments},
    shard::client,
    show::table,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    secret::hex,
    time::format_utc,
};
use shardline_api::handlers::audit::{AuditVerdict, AuditView};
use shardline_model::{access::AuditLine, audit};
use shardline_operations::view::Listing;
use std::{collections::BTreeMap, path::Path};

pub(super) async fn run(verb: &AuditVerb) -> Result<(), Failure> {
    match verb {
        AuditVerb::List(arguments) => list(arguments).await,
        AuditVerb::Verify(arguments) => verify(arguments).await,
    }
}

async fn list(arguments: &AuditListArguments) -> Result<(), Failure> {
    let mut path = format!("/api/v1/audit?limit={}", arguments.limit);
    for (name, value) in [("user", &arguments.user), ("operation", &arguments.operation)] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", percent_encode(value)));
        }
    }
    let all: Listing<AuditView> = client(&arguments.api)?.get(&path).await?;
    print_output(&all, arguments.api.output, || {
        let mut table =
            table(&["SEQ", "TIME", "USER", "SOURCE", "OPERATION", "TARGET", "", "DETAIL"]);
        for line in &all.items {
            table.add_row([
                line.seq.to_string(),
                format_utc(line.unix_s),
                format!("{} ({})", line.user, line.via),
                line.source.clone(),
                line.operation.clone(),
                line.target.clone(),
                line.phase.clone(),
                line.detail.chars().take(60).collect(),
            ]);
        }
        table.to_string()
    })
}

async fn verify(arguments: &AuditVerifyArguments) -> Result<(), Failure> {
    let verdict = match &arguments.file {
        Some(path) => verify_file(path)?,
        None => client(&arguments.api)?.get::<AuditVerdict>("/api/v1/audit:verify").await?,
    };
    let AuditVerdict { entries, first_seq, last_seq, head, .. } = &verdict;
    print_output(&verdict, arguments.api.output, || match verdict.broken_at {
        None => format!(
            "✓ {entries} entries ({first_seq} to {last_seq}) are intact; the latest hash is {head}"
        ),
        Some(seq) => {
            format!("✗ entry {seq} was modified, or entries before it are missing")
        }
    })?;
    match verdict.broken_at {
        None => Ok(()),
        Some(seq) => Err(Failure::new(
            ExitReason::Findings,
            format!("audit log verification failed at entry {seq}"),
        )),
    }
}

/// Verifies exported entries. The first is trusted if its predecessor is not in the file.
fn verify_file(path: &Path) -> Result<AuditVerdict, Failure> {
    let wrong = |error: String| {
        Failure::new(ExitReason::Usage, format!("cannot load {}: {error}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
    let mut lines: BTreeMap<u64, AuditLine> = BTreeMap::new();
    let prints = serde_json::Deserializer::from_str(&text).into_iter::<Listing<AuditView>>();
    for print in prints {
        for view in print.map_err(|error| wrong(error.to_string()))?.items {
            let line =
                view.line().ok_or_else(|| wrong(format!("entry {} is invalid", view.seq)))?;
            // If an entry appears twice with different content, one copy was modified.
            if lines.get(&line.seq).is_some_and(|known| *known != line) {
                return Ok(verdict(&lines, Some(line.seq)));
            }
            lines.insert(line.seq, line);
        }
    }
    let Some(first) = lines.values().next().cloned() else {
        return Err(wrong("it contains no audit entries".to_owned()));
    };
    let begins = first.seq == 1;
    let before = if begins { [0; 32] } else { first.hash };
    let rest = lines.values().skip(usize::from(!begins));
    let checked = audit::verify(before, first.seq + u64::from(!begins), rest);
    Ok(verdict(&lines, checked.err()))
}

fn verdict(lines: &BTreeMap<u64, AuditLine>, broken_at: Option<u64>) -> AuditVerdict {
    let last = lines.values().next_back();
    AuditVerdict {
        intact: broken_at.is_none(),
        entries: lines.len() as u64,
        first_seq: lines.keys().next().copied().unwrap_or_default(),
        last_seq: last.map_or(0, |line| line.seq),
        head: last.map_or_else(String::new, |line| hex(&line.hash)),
        broken_at,
    }
}
