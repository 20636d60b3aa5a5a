//! Connects the session to the cluster binlog: the commands and statements of replicas, and the
//! schema changes that are not cluster jobs. See [`shardline_cdc`].

use crate::{
    execute::{Position, statement::Statement},
    session::Session,
};
use shardline_cdc::{
    CdcError,
    dump::{list::Selection, request::Request},
    identity,
    purge::PurgeBound,
    status::CATCH_UP_MAX,
    variables,
};
use shardline_ddl::{job::of_state, logged::with_definer};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_model::{binlog::Logged, catalog::Shard, er, privileges::Privileges};
use shardline_results::answer::{Protocol, Table};
use shardline_wire::{OkPacket, command::code, response};
use std::{sync::Arc, time::Instant};

/// Maximum number of shards listed in an error message.
const SHARDS_NAMED: usize = 5;

/// Converts an error for a statement.
pub(super) fn failed(error: CdcError) -> SqlError {
    SqlError::operation(&format!("cannot read the cluster binlog: {error}"), None)
}

/// Fails if the cluster binlog is disabled, or the account has none of the privileges.
fn check(session: &Session, any_of: &[(Privileges, &str)]) -> Result<(), SqlError> {
    let catalog = session.exec.catalog();
    if !catalog.has_binlog() {
        let address = |shard: &Arc<Shard>| {
            format!("{} at {}:{}", shard.name, shard.primary.host, shard.primary.port)
        };
        let shards: Vec<String> = catalog.shards.values().take(SHARDS_NAMED).map(address).collect();
        return Err(SqlError::not_supported(
            format!(
                "the cluster binlog is disabled, and each shard has its own binlog: {}",
                shards.join(", ")
            ),
            "run `shardline cdc enable`; or dump without --master-data, and read the binlogs that \
             `shardline cdc endpoints` lists",
        ));
    }
    match any_of.iter().any(|(privileges, _)| session.may(*privileges)) {
        true => Ok(()),
        false => Err(SqlError::denied_globally(&Vec::from_iter(any_of.iter().map(|it| it.1)))),
    }
}

/// Returns the empty result of SHOW BINARY LOGS, or else of SHOW MASTER STATUS.
pub(super) fn columns(files: bool, is_mariadb: bool) -> Table {
    let names: &[&str] = match files {
        true => &["Log_name", "File_size", "Encrypted"],
        false => &["File", "Position", "Binlog_Do_DB", "Binlog_Ignore_DB", "Executed_Gtid_Set"],
    };
    Table::of_text(&names[..names.len() - usize::from(is_mariadb)]).with_integer(1)
}

/// Runs SHOW BINARY LOGS, or else SHOW MASTER STATUS.
pub(super) async fn show(
    session: &mut Session,
    files: bool,
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    check(
        session,
        &[(Privileges::SUPER, "SUPER"), (Privileges::REPLICATION_CLIENT, "REPLICATION CLIENT")],
    )?;
    let binlog = session.exec.shared.binlog.clone();
    let status =
        async { if files { binlog.status().await } else { binlog.caught_up(CATCH_UP_MAX).await } };
    let status = session.exec.await_interruptibly(status).await?.map_err(failed)?;
    let mut table = columns(files, session.exec.mode().is_mariadb());
    for row in
        if files { status.binary_logs() } else { vec![status.master_status().map_err(failed)?] }
    {
        table.push(row.into_iter().take(table.columns.len()).map(Some).collect::<Vec<_>>());
    }
    session.exec.answer_table(&table, protocol, position)
}

/// Returns the empty result of SHOW BINLOG EVENTS.
pub(super) fn event_columns() -> Table {
    let names = ["Log_name", "Pos", "Event_type", "Server_id", "End_log_pos", "Info"];
    Table::of_text(&names).with_integer(1).with_integer(3).with_integer(4)
}

/// Runs SHOW BINLOG EVENTS, once the binlog has what was committed before.
pub(super) async fn list_events(
    session: &mut Session,
    wanted: Selection,
) -> Result<Table, Failure> {
    let needed = match session.exec.mode().is_mariadb() {
        true => (Privileges::REPLICATION_CLIENT, "BINLOG MONITOR"),
        false => (Privileges::REPLICATION_SLAVE, "REPLICATION SLAVE"),
    };
    check(session, &[needed])?;

    let binlog = session.exec.shared.binlog.clone();
    let listed = async {
        // The events of a binlog that has stopped are of interest too.
        if binlog.status().await?.head.problem.is_none() {
            binlog.caught_up(CATCH_UP_MAX).await?;
        }
        binlog.list_events(wanted).await
    };
    let rows = session.exec.await_interruptibly(listed).await?.map_err(|error| match error {
        CdcError::Invalid(reason) => {
            let text = format!("Error when executing command SHOW BINLOG EVENTS: {reason}");
            SqlError::of_program(er::ERROR_WHEN_EXECUTING_COMMAND, b"HY000", &text)
        }
        error => failed(error),
    })?;
    Ok(Table {
        rows: rows.into_iter().map(|row| row.map(Some).into()).collect(),
        ..event_columns()
    })
}

/// Runs PURGE BINARY LOGS.
pub(super) async fn purge(session: &mut Session, bound: PurgeBound) -> Result<(), Failure> {
    check(session, &[(Privileges::SUPER, "SUPER")])?;
    let binlog = session.exec.shared.binlog.clone();
    let purged = session.exec.await_interruptibly(binlog.purge(&bound)).await?;
    let refused =
        |error| SqlError::operation(&format!("cannot purge the cluster binlog: {error}"), None);
    if !purged.map_err(refused)? {
        let text = "Target log not found in binlog index";
        return Err(SqlError::of_program(er::UNKNOWN_TARGET_BINLOG, b"HY000", text).into());
    }
    Ok(())
}

/// Like [`purge`], for the expression after BEFORE.
pub(super) async fn purge_before(session: &mut Session, time: &[u8]) -> Result<(), Failure> {
    // UNIX_TIMESTAMP() is NULL or 0 outside the range of a TIMESTAMP.
    let sql = [
        b"SELECT UNIX_TIMESTAMP(LEAST(CAST((",
        time,
        b") AS DATETIME), TIMESTAMP'2038-01-18 00:00:00'))",
    ];
    let value = Box::pin(session.rows(&sql.concat())).await?.rows.concat().pop().flatten();
    let unix_s = value.and_then(|it| str::from_utf8(&it).ok()?.split('.').next()?.parse().ok());
    let invalid = || {
        SqlError::of_program(
            er::WRONG_ARGUMENTS,
            b"HY000",
            "Incorrect arguments to PURGE LOGS BEFORE",
        )
    };
    purge(session, PurgeBound::Before(unix_s.ok_or_else(invalid)?)).await
}

/// Whether a statement is SHOW VARIABLES, and some of them are the cluster binlog's.
pub(crate) fn shows_variables(session: &Session, sql: &[u8]) -> bool {
    session.exec.catalog().has_binlog() && variables::is_shown(sql, session.exec.mode())
}

/// Runs such a statement.
pub(crate) async fn show_variables(
    session: &mut Session,
    statement: Statement<'_>,
) -> Result<(), Failure> {
    let result = session.query_any_shard(statement.sql).await?;
    let rows = result
        .rows
        .iter()
        .map(|row| row.iter().map(|it| it.as_deref().map(<[u8]>::to_vec)).collect());
    let mut table = Table { rows: rows.collect(), columns: result.columns };
    let binlog = session.exec.shared.binlog.clone();
    session
        .exec
        .await_interruptibly(binlog.correct(statement.sql, &mut table.rows))
        .await?
        .map_err(failed)?;
    session.exec.answer_table(&table, statement.protocol, statement.position)
}

/// What the binlog gets for a statement that changes a routine, trigger or event.
pub(super) fn of_program(session: &Session, sql: &[u8]) -> Logged {
    let user = session.current_user().to_owned();
    Logged::Statement { sql: with_definer(sql, session.exec.mode(), &user), user }
}

/// Writes a statement that has changed an event. Other schema changes are jobs, which do that themselves.
pub(super) async fn log(session: &Session, sql: &[u8]) -> Result<(), Failure> {
    let logged = of_program(session, sql);
    let (binlog, settings) = (&session.exec.shared.binlog, of_state(session.exec.state()));
    binlog.log(identity::new_id(), &logged, &settings, Vec::new()).await.map_err(|error| {
        let reason =
            format!("the statement has run, but may be missing from the cluster binlog: {error}");
        SqlError::operation(&reason, Some("check whether its replicas have the change")).into()
    })
}

/// Handles COM_REGISTER_SLAVE, COM_BINLOG_DUMP or COM_BINLOG_DUMP_GTID.
pub(crate) async fn serve_replica(
    session: &mut Session,
    packet: &[u8],
    now: Instant,
) -> Result<(), Failure> {
    check(session, &[(Privileges::REPLICATION_SLAVE, "REPLICATION SLAVE")])?;
    if packet.first() == Some(&code::REGISTER_SLAVE) {
        return session.answer_ok();
    }
    let exec = &mut session.exec;
    let fatal = |error: CdcError| match error {
        CdcError::Invalid(reason) => SqlError::binlog_unreadable(&reason),
        error => failed(error),
    };
    let variable = |name: &str| {
        let mut all = exec.state().user_variables().filter(|(_, value)| !value.is_null());
        all.find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, it)| it.plain_text().into_owned())
    };
    let request = Request::decode(packet, variable).map_err(fatal)?;
    let prefix = request.event_prefix();
    let mut dump = exec.shared.binlog.dump(request).map_err(fatal)?;
    exec.registration.begin("Binlog Dump", b"", now);
    while let Some(events) = exec.await_interruptibly(dump.next()).await?.map_err(fatal)? {
        for event in events {
            exec.client.connection().queue_with(|out| {
                out.extend_from_slice(prefix);
                out.extend_from_slice(&event);
            });
        }
        exec.client.flush(&exec.registration.kill).await?;
        // A replica reconnects, to any proxy.
        if exec.registration.kill.is_draining() || exec.shared.check_lease(Instant::now()).is_err()
        {
            return Err(ClientLost::Quit.into());
        }
    }
    let (ok, capabilities) =
        (OkPacket::with_status(exec.status(Position::Only)), exec.client.capabilities());
    exec.client.connection().queue_with(|out| response::encode_rows_end(&ok, capabilities, out));
    Ok(())
}
