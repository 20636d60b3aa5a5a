//! The `shardline approval` command.

use super::{
    access::print_output,
    approval_arguments::{ApprovalVerb, PolicyArguments},
    shard::client,
    show::table,
};
use shardline_admin::{exit::Failure, time::format_utc};
use shardline_api::handlers::Empty;
use shardline_operations::{
    access::approvals::{Approval, ApprovalPolicy},
    view::Listing,
};

pub(super) async fn run(verb: &ApprovalVerb) -> Result<(), Failure> {
    const PATH: &str = "/api/v1/approvals";
    let (arguments, answer) = match verb {
        ApprovalVerb::List(api) => {
            let all: Listing<Approval> = client(api)?.get(PATH).await?;
            return print_output(&all, api.output, || list(&all.items));
        }
        ApprovalVerb::Policy(arguments) => return policy(arguments).await,
        ApprovalVerb::Approve(arguments) => (arguments, "approve"),
        ApprovalVerb::Refuse(arguments) => (arguments, "refuse"),
    };
    let path = format!("{PATH}/{}:{answer}", arguments.id);
    let done: Approval = client(&arguments.api)?.post(&path, &Empty {}).await?;
    print_output(&done, arguments.api.output, || list(std::slice::from_ref(&done)))
}

async fn policy(arguments: &PolicyArguments) -> Result<(), Failure> {
    const PATH: &str = "/api/v1/approval-policy";
    let client = client(&arguments.api)?;
    let policy: ApprovalPolicy = match arguments.required {
        Some(required) => client.post(PATH, &ApprovalPolicy { required }).await?,
        None => client.get(PATH).await?,
    };
    print_output(&policy, arguments.api.output, || match policy.required {
        true => "Two-person approval is enabled".to_owned(),
        false => "Two-person approval is disabled".to_owned(),
    })
}

fn list(all: &[Approval]) -> String {
    let mut table =
        table(&["APPROVAL", "REQUESTED", "REQUESTER", "OPERATION", "TARGET", "STATE", "DETAIL"]);
    for one in all {
        let state = match &one.by {
            Some(by) => format!("{} by {by}", state(one)),
            None => state(one),
        };
        table.add_row([
            one.id.to_string(),
            format_utc(one.asked_unix_s),
            one.user.clone(),
            one.operation.clone(),
            one.target.clone(),
            state,
            one.detail.chars().take(60).collect(),
        ]);
    }
    table.to_string()
}

/// Returns the approval's state as the API spells it.
fn state(one: &Approval) -> String {
    format!("{:?}", one.state).to_ascii_lowercase()
}
