//! Endpoints for alarms, alarm rules, silences and receivers.

use super::{Empty, inspections::language};
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint, QueryParameter},
};
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_monitor::alarms::{
    Alarm, RuleSetting, Silence,
    receiver::{PayloadFormat, Receiver},
};
use shardline_operations::{
    monitoring::alarms::{AckRequest, RuleView, SilenceRequest},
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    const ALARMS: &[QueryParameter] = &[
        QueryParameter { name: "state", kind: "string", text: "open (default) or all" },
        QueryParameter { name: "lang", kind: "string", text: "en or zh" },
    ];
    let mut all = vec![
        Endpoint::get::<Listing<Alarm>, _>("listAlarms", "/alarms", READ, list)
            .query(ALARMS)
            .cli("alarm list")
            .does("List alarms, newest first"),
        Endpoint::post::<AckRequest, Alarm, _>("ackAlarm", "/alarms/{id}:ack", OPERATE, ack)
            .cli("alarm ack")
            .does("Acknowledge an alarm and record its owner"),
        Endpoint::get::<Listing<RuleView>, _>("listAlarmRules", "/alarm-rules", READ, rules)
            .query(&[QueryParameter { name: "lang", kind: "string", text: "en or zh" }])
            .cli("alarm rule list")
            .does("List alarm rules"),
        Endpoint::post::<RuleSetting, RuleView, _>(
            "setAlarmRule",
            "/alarm-rules/{name}:set",
            CHANGE,
            set_rule,
        )
        .cli("alarm rule set")
        .does("Update an alarm rule; an empty request restores its defaults"),
        Endpoint::get::<Listing<Silence>, _>("listSilences", "/silences", READ, silences)
            .cli("alarm silence list")
            .does("List active silences"),
        Endpoint::post::<SilenceRequest, Silence, _>("addSilence", "/silences", OPERATE, silence)
            .cli("alarm silence add")
            .does("Silence notifications for matching alarms temporarily"),
        Endpoint::post::<Empty, Empty, _>("endSilence", "/silences/{id}:end", OPERATE, end_silence)
            .cli("alarm silence end")
            .does("End a silence"),
    ];
    all.extend(receivers());
    all
}

fn receivers() -> [Endpoint; 4] {
    [
        Endpoint::get::<Listing<Receiver>, _>(
            "listReceivers",
            "/alarm-receivers",
            READ,
            list_receivers,
        )
        .cli("alarm receiver list")
        .does("List alarm receivers"),
        Endpoint::post::<Receiver, Receiver, _>(
            "setReceiver",
            "/alarm-receivers",
            CHANGE,
            set_receiver,
        )
        .cli("alarm receiver set")
        .does("Add or update an alarm receiver"),
        Endpoint::post::<Empty, Empty, _>(
            "removeReceiver",
            "/alarm-receivers/{name}:remove",
            CHANGE,
            remove_receiver,
        )
        .cli("alarm receiver remove")
        .does("Remove an alarm receiver"),
        Endpoint::post::<Empty, Empty, _>(
            "testReceiver",
            "/alarm-receivers/{name}:test",
            CHANGE,
            test_receiver,
        )
        .cli("alarm receiver test")
        .does("Send a test alarm to a receiver"),
    ]
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    let over_too = match call.query("state").unwrap_or("open") {
        "open" => false,
        "all" => true,
        _ => return Err(OperationError::usage("state must be open or all")),
    };
    Reply::of(&Listing::of(
        "AlarmList",
        call.operations().monitoring.alarms(over_too, language(&call)?),
    ))
}

async fn ack(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (request, id): (AckRequest, _) = (call.body()?, call.number("id")?);
    Reply::of(
        &call.operations().monitoring.acknowledge_alarm(id, &call.identity.user, request).await?,
    )
}

async fn rules(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of(
        "AlarmRuleList",
        call.operations().monitoring.alarm_rules(language(&call)?),
    ))
}

async fn set_rule(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: RuleSetting = call.body()?;
    let rule = call.operations().monitoring.set_alarm_rule(call.part("name")?, request).await?;
    call.audit_after(&rule);
    Reply::of(&rule)
}

async fn silences(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("SilenceList", call.operations().monitoring.silences()))
}

async fn silence(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: SilenceRequest = call.body()?;
    let silence = call.operations().monitoring.add_silence(&call.identity.user, request).await?;
    call.audit_target(&format!("silence {}", silence.id));
    Reply::of(&silence)
}

async fn end_silence(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    call.operations().monitoring.end_silence(call.number("id")?).await?;
    Reply::of(&Empty {})
}

/// Masks the secrets in a receiver's URL: the query, the fragment, the user info and, for a Feishu
/// bot, the last path segment.
fn mask_receiver_url(mut receiver: Receiver) -> Receiver {
    if let Some(at) = receiver.url.find(['?', '#']) {
        receiver.url.truncate(at + 1);
        receiver.url.push_str("...");
    }
    if let Some((scheme, rest)) = receiver.url.split_once("://") {
        let (place, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let place = match place.rsplit_once('@') {
            Some((_, host)) => format!("...@{host}"),
            None => place.to_owned(),
        };
        let path = match path.rsplit_once('/').filter(|_| receiver.form == PayloadFormat::Feishu) {
            Some((path, _)) => format!("{path}/..."),
            None => path.to_owned(),
        };
        receiver.url = format!("{scheme}://{place}{path}");
    }
    receiver
}

async fn list_receivers(call: Arc<Call>) -> Result<Reply, OperationError> {
    let all = call.operations().monitoring.receivers().into_iter().map(mask_receiver_url).collect();
    Reply::of(&Listing::of("ReceiverList", all))
}

async fn set_receiver(call: Arc<Call>) -> Result<Reply, OperationError> {
    let receiver: Receiver = call.body()?;
    call.audit_target(&receiver.name);
    call.operations().monitoring.set_receiver(&receiver).await?;
    Reply::of(&mask_receiver_url(receiver))
}

async fn remove_receiver(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    call.operations().monitoring.remove_receiver(call.part("name")?).await?;
    Reply::of(&Empty {})
}

async fn test_receiver(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    call.operations().monitoring.test_receiver(call.part("name")?).await?;
    Reply::of(&Empty {})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_of_addresses_are_not_shown() {
        let shown = |url: &str, form| {
            mask_receiver_url(Receiver { url: url.into(), form, ..Receiver::default() }).url
        };
        assert_eq!(shown("https://a/b@c?key=s3", PayloadFormat::Wecom), "https://a/b@c?...");
        assert_eq!(shown("https://a/b#secret=s3", PayloadFormat::Dingtalk), "https://a/b#...");
        assert_eq!(shown("smtps://u:s3@mail:465", PayloadFormat::Json), "smtps://...@mail:465");
        assert_eq!(shown("https://f.cn/hook/s3", PayloadFormat::Feishu), "https://f.cn/hook/...");
    }
}
