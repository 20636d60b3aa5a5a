//! Property tests on random catalogs: an export plans no steps, and applying a file converges.

use super::{tests::server, *};
use crate::{
    CollectorSpec, NetworkSpec, clause, export,
    file::{KeyValue, ListSpec, RangeSpec, TableSpec},
    parse,
    settings::{ReadLevel, ReadSource},
};
use proptest::{collection::vec, option, prelude::*};
use shardline_model::{
    catalog::User,
    change::Change,
    roles::{LoginPolicy, Membership, Requirement},
};

/// Generates names with unusual characters that servers allow.
fn name() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9_ .`'\"$#:{}\\\\éß中*-]{0,8}[a-z0-9é中]"
}

fn column() -> impl Strategy<Value = String> {
    "[a-zé_][a-z0-9_ `'\"-]{0,6}[a-z]"
}

fn value() -> impl Strategy<Value = KeyValue> {
    prop_oneof![
        any::<i64>().prop_map(|number| KeyValue::Integer(number.into())),
        "[a-z0-9 '\"\\\\:é-]{0,8}x".prop_map(KeyValue::Text),
    ]
}

fn key(columns: usize) -> BoxedStrategy<KeyValue> {
    match columns {
        1 => value().boxed(),
        _ => vec(value(), columns).prop_map(KeyValue::Many).boxed(),
    }
}

fn shard() -> impl Strategy<Value = String> {
    "s[1-3]"
}

fn ranges(columns: Vec<String>) -> BoxedStrategy<TableSpec> {
    let unit = (option::of(key(columns.len())), shard());
    let unit = unit.prop_map(|(less_than, on)| RangeSpec { less_than, on });
    let shard_by = Some(format!("range({})", columns.join(", ")));
    vec(unit, 0..4)
        .prop_map(move |ranges| TableSpec {
            shard_by: shard_by.clone(),
            ranges,
            ..TableSpec::default()
        })
        .boxed()
}

fn lists(columns: Vec<String>) -> BoxedStrategy<TableSpec> {
    let unit = (vec(key(columns.len()), 1..4), shard());
    let unit = unit.prop_map(|(values, on)| ListSpec { values, on });
    let shard_by = Some(format!("list({})", columns.join(", ")));
    (vec(unit, 0..4), option::of(shard()))
        .prop_map(move |(lists, default)| TableSpec {
            shard_by: shard_by.clone(),
            lists,
            default,
            ..TableSpec::default()
        })
        .boxed()
}

fn table() -> impl Strategy<Value = TableSpec> {
    let hashed = |(column, colocate): (String, Option<String>)| TableSpec {
        shard_by: Some(format!("hash({column})")),
        colocate,
        ..TableSpec::default()
    };
    prop_oneof![
        Just(TableSpec { broadcast: true, ..TableSpec::default() }),
        shard().prop_map(|shard| TableSpec { single: Some(shard), ..TableSpec::default() }),
        (column(), option::of(name())).prop_map(hashed),
        vec(column(), 1..3).prop_flat_map(ranges),
        vec(column(), 1..3).prop_flat_map(lists),
    ]
}

fn shared() -> impl Strategy<Value = SharedSettings> {
    let levels = [ReadLevel::Local, ReadLevel::Atomic, ReadLevel::Strict];
    let level = option::of(proptest::sample::select(levels.to_vec()));
    let source = option::of(proptest::sample::select(vec![
        ReadSource::Primary,
        ReadSource::Replica,
        ReadSource::Nearest,
    ]));
    let reads = (level, source);
    let switches = (any::<Option<bool>>(), any::<Option<bool>>());
    let network = (any::<std::net::Ipv4Addr>(), 0..=32_u32)
        .prop_map(|(first, bits)| NetworkSpec::try_from(format!("{first}/{bits}")).unwrap());
    let networks = option::of(vec(network, 0..3));
    (any::<Option<u32>>(), any::<Option<u16>>(), reads, switches, networks).prop_map(
        |(
            sessions,
            wait_ms,
            (read_consistency, read_from),
            (auditor, local_infile),
            proxy_protocol_from,
        )| {
            SharedSettings {
                limits: Limits {
                    sessions_max: sessions.map(|count| count as usize),
                    checkout_timeout_ms: wait_ms.map(Into::into),
                    ..Limits::default()
                },
                settings: SettingsSpec {
                    read_consistency,
                    read_from,
                    auditor,
                    local_infile,
                    proxy_protocol_from,
                    client_authority: sessions.map(|number| format!("-----\n\"{number}\"\n")),
                    traces_to: wait_ms.map(|port| {
                        CollectorSpec::try_from(format!("http://collector:{port}")).unwrap()
                    }),
                },
            }
        },
    )
}

/// Generates a catalog that uses everything `cluster.yaml` can express.
fn catalog() -> impl Strategy<Value = Catalog> {
    let rules = vec((name(), name(), table()), 0..8);
    let policy = proptest::sample::select(vec![
        FailoverPolicy::Auto,
        FailoverPolicy::Suggest,
        FailoverPolicy::Off,
    ]);
    (name(), 1_u16..4, vec(name(), 0..3), rules, vec(name(), 1..4), shared(), policy).prop_map(
        |(cluster, shards, databases, rules, users, shared, policy)| {
            let mut catalog = Catalog::default();
            let mut changes =
                vec![Change::SetCluster { name: cluster }, Change::SetFailoverPolicy(policy)];
            changes.extend((1..=shards).map(|number| Change::AddShard {
                name: format!("s{number}"),
                primary: server(number),
                replicas: vec![server(number + 100)],
            }));
            changes.extend(databases.into_iter().map(|name| Change::CreateDatabase {
                name,
                home: None,
                collation: "utf8mb4_bin".to_owned(),
            }));
            let mut rules: Vec<TableRule> = rules
                .into_iter()
                .map(|(database, table, spec)| TableRule {
                    database,
                    table,
                    clause: clause::render(&spec).expect("a clause"),
                })
                .collect();
            seed::order(&mut rules);
            changes.push(Change::SetRules(rules));
            changes.extend(users.into_iter().map(|name| {
                let subject = (name.len() % 3 == 0).then(|| "/CN=it's".to_owned());
                let mut rights = AccountPrivileges::all();
                if name.len() % 2 == 0 {
                    let membership = Membership { is_default: true, may_grant: subject.is_some() };
                    rights.roles.insert("a role".to_owned(), membership);
                }
                let admission = LoginPolicy {
                    limits: shardline_model::account::AccountLimits {
                        connections_max: u32::from(name.len() % 3 == 0) * 20,
                        ..Default::default()
                    },
                    password_lifetime_days: (name.len() % 4 == 0).then_some(90),
                    is_role: false,
                    is_locked: name.len() % 5 == 0,
                    requires: match subject {
                        None => Requirement::Nothing,
                        subject => Requirement::Certificate { subject, issuer: None },
                    },
                };
                let native_verifier = vec![1];
                Change::PutUser(User {
                    name,
                    native_verifier,
                    rights,
                    admission,
                    ..User::default()
                })
            }));
            changes.extend(shared.change(&catalog));
            for change in &changes {
                // Generated database names may collide.
                let _ = catalog.apply(change);
            }
            catalog
        },
    )
}

fn wanted(text: &str) -> ClusterFile {
    parse(text, |_| None).unwrap_or_else(|fault| panic!("{fault:?}\n{text}"))
}

/// Applies the changes that affect only the catalog.
fn settle(catalog: &mut Catalog, wish: &DesiredState<'_>) {
    let mut changes = vec![Change::SetRules(rules(catalog, wish).expect("rules"))];
    changes.extend(shared_change(catalog, wish));
    let name = wish.file.name().to_owned();
    changes.push(Change::SetCluster { name });
    changes.extend(wish.file.policies.failover.map(|one| Change::SetFailoverPolicy(one.into())));
    for change in &changes {
        catalog.apply(change).expect("valid");
    }
}

fn shared_change(catalog: &Catalog, wish: &DesiredState<'_>) -> Option<Change> {
    super::shared(catalog, wish).change(catalog)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn an_export_wants_nothing(catalog in catalog(), local: bool) {
        let text = export::text(&catalog, local, export::Extent::Declared).expect("a text");
        let file = wanted(&text);
        for whole in [false, true] {
            let steps = plan(&catalog, &DesiredState { file: &file, prune: whole, whole, local });
            prop_assert_eq!(steps, Ok(Vec::new()), "{}", text);
        }
    }

    #[test]
    fn what_is_wanted_is_there_afterwards(mut now in catalog(), then in catalog()) {
        let file = wanted(&export::text(&then, true, export::Extent::Declared).expect("a text"));
        let wish = DesiredState { file: &file, prune: true, whole: true, local: true };
        settle(&mut now, &wish);
        let left = plan(&now, &wish).expect("a plan");
        let others = [StepKind::User, StepKind::Shard, StepKind::Database];
        prop_assert!(left.iter().all(|step| others.contains(&step.kind)), "{:?}", left);
        prop_assert_eq!(SharedSettings::of(&now), SharedSettings::of(&then));
    }
}
