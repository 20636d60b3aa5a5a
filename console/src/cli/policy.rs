//! The `shardline rule` and `shardline policy` commands.

use super::{
    access::{percent_encode, print_output},
    diagnosis::warn,
    live::{maybe, rows},
    policy_arguments::{
        PolicyVerb, RemoveRuleArguments, RuleVerb, SetPolicyArguments, SetRuleArguments,
    },
    shard::client,
};
use serde_json::{Value, json};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_api::handlers::Empty;
use shardline_base::unix_s;
use shardline_operations::{policies::StatementRuleView, view::Listing};

const RULES: &str = "/api/v1/statement-rules";
const POLICIES: &str = "/api/v1/policies";

pub(super) async fn rule(verb: &RuleVerb) -> Result<(), Failure> {
    match verb {
        RuleVerb::List(api) => {
            let all: Listing<StatementRuleView> = client(api)?.get(RULES).await?;
            warn(&all.missing);
            print_output(&all, api.output, || rules(&all.items))
        }
        RuleVerb::Set(arguments) => {
            let SetRuleArguments {
                name,
                action,
                limit,
                digest,
                account,
                database,
                table,
                dry_run,
                duration_s,
                note,
                api,
            } = arguments;
            let rule = json!({
                "digest": digest, "account": account, "database": database, "table": table,
                "action": action, "limit": limit, "dry_run": dry_run, "note": note,
                "expires_unix_s": duration_s.map(|seconds| unix_s() + seconds),
            });
            let set: StatementRuleView =
                client(api)?.post(&format!("{RULES}/{}:set", percent_encode(name)), &rule).await?;
            print_output(&set, api.output, || rules(std::slice::from_ref(&set)))
        }
        RuleVerb::Remove(RemoveRuleArguments { name, api }) => {
            let done: Empty = client(api)?
                .post(&format!("{RULES}/{}:remove", percent_encode(name)), &Empty {})
                .await?;
            print_output(&done, api.output, || format!("✓ removed rule {name}"))
        }
    }
}

fn rules(all: &[StatementRuleView]) -> String {
    let row = |StatementRuleView { name, rule, state, matched, stopped }: &StatementRuleView| {
        let conditions = [
            ("digest", &rule.digest),
            ("account", &rule.account),
            ("database", &rule.database),
            ("table", &rule.table),
        ];
        let conditions = conditions
            .iter()
            .filter_map(|(what, value)| Some(format!("{what} {}", value.as_ref()?)));
        vec![
            name.clone(),
            Vec::from_iter(conditions).join(", "),
            rule.action.name().to_owned(),
            maybe(rule.limit),
            state.replace('_', " "),
            maybe(rule.expires_unix_s.map(format_utc)),
            matched.to_string(),
            stopped.to_string(),
        ]
    };
    rows(
        &["RULE", "STATEMENTS", "ACTION", "LIMIT", "STATE", "EXPIRES", "MATCHED", "STOPPED"],
        all.iter().map(row),
    )
}

pub(super) async fn policy(verb: &PolicyVerb) -> Result<(), Failure> {
    let (all, only, api): (Value, _, _) = match verb {
        PolicyVerb::Show(api) => (client(api)?.get(POLICIES).await?, None, api),
        PolicyVerb::Set(SetPolicyArguments { name, options, api }) => {
            let mut policy = match options.is_empty() {
                true => json!({}),
                false => client(api)?.get::<Value>(POLICIES).await?[name].take(),
            };
            for option in options {
                let wrong =
                    || Failure::new(ExitReason::Usage, format!("{option:?} is not KEY=VALUE"));
                let (key, value) = option.split_once('=').ok_or_else(wrong)?;
                policy[key] = serde_json::from_str(value).unwrap_or_else(|_| value.into());
            }
            (client(api)?.post(&format!("{POLICIES}/{name}:set"), &policy).await?, Some(name), api)
        }
    };
    let policies = all
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, _)| only.is_none_or(|only| only == *name));
    let options = policies.flat_map(|(name, policy)| {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        policy
            .as_object()
            .into_iter()
            .flatten()
            .map(move |(key, value)| vec![name.clone(), key.clone(), text(value)])
    });
    let table = rows(&["POLICY", "KEY", "VALUE"], options);
    print_output(&all, api.output, || table.clone())
}
