//! Endpoints for backups, backup schedules, the continuous archive and restores.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use shardline_admin::error::{OperationError, Problem};
use shardline_model::access::Scope;
use shardline_operations::{
    recovery::{
        archives::{ArchiveSettings, ArchiveView},
        backups::{BackupRequest, BackupView, VerifyRequest},
        restores::{RestorePlan, RestoreRequest, RestoreView},
        schedules::{Schedule, ScheduleView},
    },
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<BackupView>, _>("listBackups", "/backups", READ, list)
            .cli("backup list")
            .does("List backups, newest first"),
        Endpoint::post::<BackupRequest, BackupView, _>("createBackup", "/backups", CHANGE, create)
            .cli("backup create")
            .does("Start a consistent backup of all shards")
            .starts_job(),
        Endpoint::get::<BackupView, _>("getBackup", "/backups/{id}", READ, show)
            .cli("backup show")
            .does("Show a backup"),
        Endpoint::post::<VerifyRequest, BackupView, _>(
            "verifyBackup",
            "/backups/{id}:verify",
            OPERATE,
            verify,
        )
        .cli("backup verify")
        .does("Start verifying a backup's files, optionally with a test restore")
        .starts_job(),
        Endpoint::post::<Empty, BackupView, _>(
            "deleteBackup",
            "/backups/{id}:delete",
            CHANGE,
            delete,
        )
        .cli("backup delete")
        .does("Delete a backup and its files"),
        Endpoint::post::<Empty, BackupView, _>(
            "cancelBackup",
            "/backups/{id}:cancel",
            OPERATE,
            cancel_backup,
        )
        .cli("backup cancel")
        .does("Cancel a running backup"),
        Endpoint::get::<Listing<ScheduleView>, _>(
            "listBackupSchedules",
            "/backup-schedules",
            READ,
            schedules,
        )
        .cli("backup schedule list")
        .does("List backup schedules and their next run times"),
        Endpoint::post::<Schedule, ScheduleView, _>(
            "putBackupSchedule",
            "/backup-schedules",
            CHANGE,
            put_schedule,
        )
        .cli("backup schedule set")
        .does("Add or replace a backup schedule"),
        Endpoint::post::<Empty, ScheduleView, _>(
            "removeBackupSchedule",
            "/backup-schedules/{name}:remove",
            CHANGE,
            remove_schedule,
        )
        .cli("backup schedule remove")
        .does("Remove a backup schedule; its backups are kept"),
        Endpoint::get::<ArchiveView, _>("getBackupArchive", "/backup-archive", READ, archive)
            .cli("backup archive show")
            .does("Show the continuous archive and its point-in-time recovery window"),
        Endpoint::post::<ArchiveSettings, ArchiveView, _>(
            "setBackupArchive",
            "/backup-archive",
            CHANGE,
            set_archive,
        )
        .cli("backup archive set")
        .does("Start or reconfigure continuous archiving of all shards' binlogs"),
        Endpoint::post::<Empty, ArchiveView, _>(
            "endBackupArchive",
            "/backup-archive:end",
            CHANGE,
            end_archive,
        )
        .cli("backup archive end")
        .does("Stop continuous archiving; existing files are kept"),
        Endpoint::post::<RestoreRequest, RestorePlan, _>(
            "planRestore",
            "/restores:plan",
            OPERATE,
            plan,
        )
        .cli("restore plan")
        .does("Preview a restore without changing anything")
        .unaudited(),
        Endpoint::post::<RestoreRequest, RestoreView, _>(
            "startRestore",
            "/restores",
            CHANGE,
            start,
        )
        .cli("restore start")
        .does("Start restoring a backup")
        .starts_job(),
        Endpoint::get::<Listing<RestoreView>, _>("listRestores", "/restores", READ, restores)
            .cli("restore status")
            .does("List restores, newest first"),
        Endpoint::get::<RestoreView, _>("getRestore", "/restores/{id}", READ, restore)
            .cli("restore status")
            .does("Show a restore"),
        Endpoint::post::<Empty, RestoreView, _>(
            "cancelRestore",
            "/restores/{id}:cancel",
            CHANGE,
            cancel_restore,
        )
        .cli("restore cancel")
        .does("Cancel a running restore"),
    ]
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("BackupList", call.operations().recovery.backups().await))
}

async fn show(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recovery.backup(call.part("id")?).await?)
}

async fn create(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: BackupRequest = call.body()?;
    let backup = call.operations().recovery.create_backup(request).await?;
    call.audit_target(&format!("backup {}", backup.id));
    Reply::accepted(&backup)
}

async fn verify(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: VerifyRequest = call.body()?;
    Reply::accepted(&call.operations().recovery.verify_backup(call.part("id")?, request).await?)
}

async fn delete(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let backup = call.operations().recovery.delete_backup(call.part("id")?).await?;
    call.audit_before(&backup);
    Reply::of(&backup)
}

async fn schedules(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("BackupScheduleList", call.operations().recovery.schedules().await))
}

async fn put_schedule(call: Arc<Call>) -> Result<Reply, OperationError> {
    let schedule: Schedule = call.body()?;
    call.audit_target(&format!("backup schedule {}", schedule.name));
    Reply::of(&call.operations().recovery.put_schedule(schedule).await?)
}

async fn remove_schedule(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let schedule = call.operations().recovery.drop_schedule(call.part("name")?).await?;
    call.audit_before(&schedule);
    Reply::of(&schedule)
}

async fn archive(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recovery.archive().await?)
}

async fn set_archive(call: Arc<Call>) -> Result<Reply, OperationError> {
    let settings: ArchiveSettings = call.body()?;
    Reply::of(&call.operations().recovery.set_archive(settings).await?)
}

async fn end_archive(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let archive = call.operations().recovery.end_archive().await?;
    call.audit_before(&archive);
    Reply::of(&archive)
}

async fn plan(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: RestoreRequest = call.body()?;
    Reply::of(&call.operations().recovery.plan_restore(&request).await?)
}

async fn start(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: RestoreRequest = call.body()?;
    if request.configuration && !call.may(Scope::Access) {
        let message = "restoring the configuration includes users, so it requires the access scope";
        return Err(OperationError::new(Problem::Forbidden, "forbidden", message));
    }
    let restore = call.operations().recovery.start_restore(request).await?;
    call.audit_target(&format!("restore {}", restore.id));
    Reply::accepted(&restore)
}

async fn restores(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("RestoreList", call.operations().recovery.restores().await))
}

async fn restore(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recovery.restore(call.part("id")?).await?)
}

async fn cancel_backup(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recovery.cancel_backup(call.part("id")?).await?)
}

async fn cancel_restore(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().recovery.cancel_restore(call.part("id")?).await?)
}
