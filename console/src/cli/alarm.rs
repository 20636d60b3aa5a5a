//! The `shardline alarm` command.

use super::{
    access::{percent_encode, print_output},
    alarm_arguments::{
        AckArguments, AlarmListArguments, AlarmVerb, FormArgument, ReceiverArguments, ReceiverVerb,
        RuleArguments, RuleVerb, SilenceVerb,
    },
    shard::client,
    show::table,
};
use shardline_admin::{exit::Failure, time::format_utc};
use shardline_api::handlers::Empty;
use shardline_monitor::alarms::{
    Alarm, RuleSetting, Silence,
    receiver::{PayloadFormat, Receiver},
};
use shardline_operations::{
    monitoring::alarms::{AckRequest, RuleView, SilenceRequest},
    view::Listing,
};

pub(super) async fn run(verb: &AlarmVerb) -> Result<(), Failure> {
    match verb {
        AlarmVerb::List(arguments) => list(arguments).await,
        AlarmVerb::Ack(arguments) => acknowledge(arguments).await,
        AlarmVerb::Silence(verb) => silence(verb).await,
        AlarmVerb::Rule(RuleVerb::List(arguments)) => {
            let path = format!("/api/v1/alarm-rules?lang={}", arguments.lang.name());
            let all: Listing<RuleView> = client(&arguments.api)?.get(&path).await?;
            print_output(&all, arguments.api.output, || rules(&all.items))
        }
        AlarmVerb::Rule(RuleVerb::Set(arguments)) => set_rule(arguments).await,
        AlarmVerb::Receiver(verb) => receiver(verb).await,
    }
}

fn or_dash(text: Option<&String>) -> String {
    text.map_or_else(|| "-".to_owned(), Clone::clone)
}

async fn list(arguments: &AlarmListArguments) -> Result<(), Failure> {
    let state = if arguments.all { "all" } else { "open" };
    let path = format!("/api/v1/alarms?state={state}&lang={}", arguments.lang.name());
    let all: Listing<Alarm> = client(&arguments.api)?.get(&path).await?;
    print_output(&all, arguments.api.output, || {
        if all.items.is_empty() {
            return "No alarms".to_owned();
        }
        let header =
            ["ALARM", "LEVEL", "RAISED", "RESOLVED", "TITLE", "SUBJECT", "EVIDENCE", "OWNER"];
        let mut table = table(&header);
        for one in &all.items {
            let silenced = if one.silenced { " (silenced)" } else { "" };
            table.add_row([
                one.id.to_string(),
                format!("{}{silenced}", one.level),
                format_utc(one.raised_unix_s),
                one.resolved_unix_s.map_or_else(|| "-".to_owned(), format_utc),
                one.title.clone(),
                one.subject.clone(),
                one.evidence.chars().take(80).collect(),
                or_dash(one.owner.as_ref()),
            ]);
        }
        table.to_string()
    })
}

async fn acknowledge(arguments: &AckArguments) -> Result<(), Failure> {
    let request = AckRequest { owner: arguments.owner.clone(), note: arguments.note.clone() };
    let path = format!("/api/v1/alarms/{}:ack", arguments.id);
    let alarm: Alarm = client(&arguments.api)?.post(&path, &request).await?;
    print_output(&alarm, arguments.api.output, || {
        format!("✓ {} now owns alarm {}: {}", or_dash(alarm.owner.as_ref()), alarm.id, alarm.title)
    })
}

async fn silence(verb: &SilenceVerb) -> Result<(), Failure> {
    match verb {
        SilenceVerb::List(api) => {
            let all: Listing<Silence> = client(api)?.get("/api/v1/silences").await?;
            print_output(&all, api.output, || {
                let mut table = table(&["SILENCE", "RULE", "SUBJECT", "UNTIL", "BY", "NOTE"]);
                for one in &all.items {
                    table.add_row([
                        one.id.to_string(),
                        or_dash(one.rule.as_ref()),
                        or_dash(one.subject.as_ref()),
                        format_utc(one.until_unix_s),
                        one.owner.clone(),
                        or_dash(one.note.as_ref()),
                    ]);
                }
                table.to_string()
            })
        }
        SilenceVerb::Add(arguments) => {
            let request = SilenceRequest {
                rule: arguments.rule.clone(),
                subject: arguments.subject.clone(),
                minutes: arguments.minutes,
                note: arguments.note.clone(),
            };
            let made: Silence = client(&arguments.api)?.post("/api/v1/silences", &request).await?;
            print_output(&made, arguments.api.output, || {
                format!(
                    "✓ silence {} added; it expires at {}",
                    made.id,
                    format_utc(made.until_unix_s)
                )
            })
        }
        SilenceVerb::End(arguments) => {
            let path = format!("/api/v1/silences/{}:end", arguments.id);
            let done: Empty = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&done, arguments.api.output, || {
                format!("✓ silence {} ended", arguments.id)
            })
        }
    }
}

fn rules(all: &[RuleView]) -> String {
    let mut table = table(&["RULE", "ON", "LEVEL", "THRESHOLD", "DURATION", "MODIFIED", "TITLE"]);
    for one in all {
        let limit = match one.limit {
            0 => "-".to_owned(),
            limit => format!("{limit} {}", one.unit),
        };
        let word = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
        table.add_row([
            one.id.clone(),
            word(one.enabled),
            one.level.to_string(),
            limit,
            format!("{} s", one.for_s),
            word(one.changed),
            one.title.clone(),
        ]);
    }
    table.to_string()
}

async fn set_rule(arguments: &RuleArguments) -> Result<(), Failure> {
    let request = RuleSetting {
        enabled: arguments.enabled,
        level: arguments.level,
        limit: arguments.limit,
        for_s: arguments.for_s,
    };
    let path = format!("/api/v1/alarm-rules/{}:set", percent_encode(&arguments.id));
    let rule: RuleView = client(&arguments.api)?.post(&path, &request).await?;
    print_output(&rule, arguments.api.output, || rules(std::slice::from_ref(&rule)))
}

async fn receiver(verb: &ReceiverVerb) -> Result<(), Failure> {
    match verb {
        ReceiverVerb::List(api) => {
            let all: Listing<Receiver> = client(api)?.get("/api/v1/alarm-receivers").await?;
            print_output(&all, api.output, || {
                let mut table = table(&["RECEIVER", "FORMAT", "ADDRESS"]);
                for one in &all.items {
                    let form = format!("{:?}", one.form).to_lowercase();
                    table.add_row([&one.name, &form, &one.url]);
                }
                table.to_string()
            })
        }
        ReceiverVerb::Set(arguments) => set_receiver(arguments).await,
        ReceiverVerb::Remove(arguments) => {
            let path =
                format!("/api/v1/alarm-receivers/{}:remove", percent_encode(&arguments.name));
            let done: Empty = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&done, arguments.api.output, || {
                format!("✓ receiver {} removed", arguments.name)
            })
        }
        ReceiverVerb::Test(arguments) => {
            let path = format!("/api/v1/alarm-receivers/{}:test", percent_encode(&arguments.name));
            let done: Empty = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&done, arguments.api.output, || {
                format!("✓ test alert sent to {}", arguments.name)
            })
        }
    }
}

async fn set_receiver(arguments: &ReceiverArguments) -> Result<(), Failure> {
    let receiver = Receiver {
        name: arguments.name.clone(),
        url: match &arguments.secret {
            Some(secret) => {
                format!(
                    "{}#{}{secret}",
                    arguments.url,
                    shardline_monitor::alarms::chat_bot::SECRET_PREFIX
                )
            }
            None => arguments.url.clone(),
        },
        to: arguments.to.clone(),
        from: arguments.from.clone(),
        form: match arguments.form {
            FormArgument::Json => PayloadFormat::Json,
            FormArgument::Dingtalk => PayloadFormat::Dingtalk,
            FormArgument::Wecom => PayloadFormat::Wecom,
            FormArgument::Feishu => PayloadFormat::Feishu,
        },
        lang: Some(arguments.lang.name().to_owned()),
    };
    let path = "/api/v1/alarm-receivers";
    let set: Receiver = client(&arguments.api)?.post(path, &receiver).await?;
    print_output(&set, arguments.api.output, || {
        format!("✓ receiver {} saved; next: shardline alarm receiver test {}", set.name, set.name)
    })
}
