//! Finds a restarted MariaDB replica whose binary log is older than its tables, as after the loss of that
//! volume, or a power cut without `sync_binlog`. Its log could serve no replica and no compensation.

use crate::{
    log_events::{FIRST_EVENT, gtid_of},
    log_gaps::has_effect,
    member::{Member, MemberError},
};
use shardline_admin::dialect::Dialect;
use shardline_binlog::Position;
use std::ops::ControlFlow;

/// Whether the replica has passed transactions that it has not logged. It never logs empty ones, so those
/// that its relay log shows to be empty do not count.
pub(super) async fn is_behind(replica: &mut Member) -> Result<bool, MemberError> {
    if replica.dialect == Dialect::Mysql {
        return Ok(false);
    }
    // In this order, a running SQL thread causes no difference.
    let passed = replica.applier_position().await?;
    let logged = replica.status().await?.history;
    let mut unexplained = passed.count_after(&logged);
    if unexplained == 0 {
        return Ok(false);
    }

    let Ok(Some(file)) = replica.first_relay_log().await else { return Ok(true) };
    let (mut is_unlogged, mut has_changes) = (false, false);
    let visit = |event: &[String]| {
        let [_, _, kind, _, _, info] = event else { return ControlFlow::Continue(()) };
        if kind == "Gtid" {
            is_unlogged = gtid_of(info)
                .is_some_and(|it| it.count_after(&logged) > 0 && it.count_after(&passed) == 0);
            unexplained = unexplained.saturating_sub(is_unlogged.into());
        }
        has_changes = is_unlogged && changes_data(kind, info);
        if has_changes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let searched =
        replica.visit_events("RELAYLOG", Position { file, offset: FIRST_EVENT }, visit).await;
    Ok(searched.is_err() || has_changes || unexplained > 0)
}

/// Takes the type and the description of an event, as `SHOW RELAYLOG EVENTS` prints them.
fn changes_data(kind: &str, info: &str) -> bool {
    let sql =
        info.strip_prefix("use `").and_then(|it| it.split_once("`; ")).map_or(info, |it| it.1);
    kind == "Table_map" || (kind.starts_with("Query") && has_effect(sql.as_bytes()))
}
