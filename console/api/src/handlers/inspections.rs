//! Endpoints to run, read, compare and schedule inspections.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_monitor::inspection::{
    Language, Report,
    checks::{self, CheckView},
    report::ReportDiff,
};
use shardline_operations::{
    data_check::report::{DataCheckView, DataRepairRequest},
    monitoring::{
        inspection_schedule::{InspectionSchedule, InspectionScheduleView},
        inspections::{InspectRequest, ReportDocument, ReportLine},
    },
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

const LANGUAGE: QueryParameter =
    QueryParameter { name: "lang", kind: "string", text: "Report language: en or zh" };

pub(super) fn table() -> Vec<Endpoint> {
    const COMPARED: &[QueryParameter] = &[
        QueryParameter { name: "from", kind: "string", text: "Older report (default: previous)" },
        QueryParameter { name: "to", kind: "string", text: "Newer report (default: latest)" },
        LANGUAGE,
    ];
    vec![
        Endpoint::post::<InspectRequest, Report, _>("runInspection", "/inspections", OPERATE, run)
            .query(&[LANGUAGE])
            .cli("inspect run")
            .does("Run an inspection and store the report"),
        Endpoint::get::<Listing<ReportLine>, _>("listInspections", "/inspections", READ, list)
            .cli("inspect list")
            .does("List stored inspection reports, newest first"),
        Endpoint::get::<ReportDiff, _>("diffInspections", "/inspections:diff", READ, compare)
            .query(COMPARED)
            .cli("inspect diff")
            .does("Compare two inspection reports"),
        Endpoint::get::<Report, _>("getInspection", "/inspections/{id}", READ, show)
            .query(&[LANGUAGE])
            .cli("inspect show")
            .does("Show an inspection report; use the id latest for the newest"),
        Endpoint::get::<ReportDocument, _>(
            "getInspectionDocument",
            "/inspections/{id}/document",
            READ,
            document,
        )
        .query(&[LANGUAGE])
        .cli("inspect show")
        .does("Get an inspection report as printable HTML"),
        Endpoint::get::<Listing<CheckView>, _>("listChecks", "/checks", READ, all_checks)
            .query(&[LANGUAGE])
            .cli("inspect checks")
            .does("List all inspection checks"),
        Endpoint::get::<InspectionScheduleView, _>(
            "getInspectionSchedule",
            "/inspection-schedule",
            READ,
            schedule,
        )
        .cli("inspect schedule show")
        .does("Show the inspection schedule"),
        Endpoint::post::<InspectionSchedule, InspectionScheduleView, _>(
            "setInspectionSchedule",
            "/inspection-schedule",
            OPERATE,
            set_schedule,
        )
        .cli("inspect schedule set")
        .does("Schedule recurring inspections"),
        Endpoint::post::<Empty, InspectionScheduleView, _>(
            "removeInspectionSchedule",
            "/inspection-schedule:remove",
            OPERATE,
            remove_schedule,
        )
        .cli("inspect schedule remove")
        .does("Remove the inspection schedule; reports are kept"),
        Endpoint::post::<Empty, DataCheckView, _>("checkData", "/data-check", OPERATE, check_data)
            .cli("inspect data check")
            .does("Start comparing global indexes, broadcast copies and foreign keys"),
        Endpoint::post::<DataRepairRequest, DataCheckView, _>(
            "repairData",
            "/data-check:repair",
            CHANGE,
            repair_data,
        )
        .cli("inspect data repair")
        .does("Start a data check that repairs what has one right answer"),
        // The report has the keys of rows.
        Endpoint::get::<DataCheckView, _>("getDataCheck", "/data-check", OPERATE, data_check)
            .cli("inspect data show")
            .does("Show the report of the last data check"),
    ]
}

/// Parses the `lang` query parameter; the default is English.
pub(super) fn language(call: &Call) -> Result<Language, OperationError> {
    call.query("lang").map_or(Ok(Language::English), str::parse).map_err(OperationError::usage)
}

async fn run(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (request, language): (InspectRequest, _) = (call.body()?, language(&call)?);
    let report = call.operations().monitoring.inspect(&request).await?;
    call.audit_target(&format!("inspection {}", report.id));
    Reply::of(&report.told(language))
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("InspectionList", call.operations().monitoring.report_lines()))
}

async fn show(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().monitoring.report(call.part("id")?)?.told(language(&call)?))
}

async fn document(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().monitoring.report_document(call.part("id")?, language(&call)?)?)
}

async fn compare(call: Arc<Call>) -> Result<Reply, OperationError> {
    let compared =
        call.operations().monitoring.compare_reports(call.query("from"), call.query("to"))?;
    Reply::of(&compared.told(language(&call)?))
}

async fn all_checks(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("CheckList", checks::views(language(&call)?)))
}

async fn schedule(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().monitoring.inspection_schedule())
}

async fn set_schedule(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().monitoring.set_inspection_schedule(call.body()?).await?)
}

async fn remove_schedule(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().monitoring.remove_inspection_schedule().await?)
}

async fn check_data(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    Reply::of(&call.operations().control.start_data_check(None).await?)
}

async fn repair_data(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().repair_data(call.body()?).await?)
}

async fn data_check(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().control.data_check())
}
