//! Tests that each check detects its own problem and reports nothing on a healthy cluster.

use super::all;
use crate::inspection::{Facts, check::FixLocation, facts::*, report::inspect};
use std::collections::{BTreeMap, BTreeSet};

fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn server(shard: &str, id: u32, primary: bool) -> ServerFacts {
    let id = id.to_string();
    ServerFacts {
        shard: shard.to_owned(),
        primary,
        place: format!("10.0.0.{id}:3306"),
        variables: texts(&[
            ("version", "10.11.19-MariaDB-log"),
            ("server_id", &id),
            ("sql_mode", "STRICT_TRANS_TABLES"),
            ("time_zone", "SYSTEM"),
            ("system_time_zone", "UTC"),
            ("tx_isolation", "REPEATABLE-READ"),
            ("max_allowed_packet", "268435456"),
            ("log_bin", "ON"),
            ("binlog_format", "ROW"),
            ("binlog_row_image", "FULL"),
            ("binlog_row_metadata", "FULL"),
            ("binlog_expire_logs_seconds", "259200"),
            ("gtid_strict_mode", "ON"),
            ("log_slave_updates", "ON"),
            ("innodb_flush_log_at_trx_commit", "1"),
            ("sync_binlog", "1"),
            ("innodb_doublewrite", "ON"),
            ("innodb_snapshot_isolation", "ON"),
            ("innodb_buffer_pool_size", "67108864"),
            ("max_connections", "1000"),
            ("read_only", if primary { "OFF" } else { "ON" }),
            ("rpl_semi_sync_master_enabled", if primary { "ON" } else { "OFF" }),
            ("rpl_semi_sync_master_timeout", "31536000000"),
        ]),
        status: texts(&[("max_used_connections", "10"), ("uptime", "1000000")]),
        clock_ahead_ms: Some(3),
        disk: Some(DiskFacts { free: 80, size: 100 }),
        replication: (!primary).then(|| ReplicationFacts {
            runs: true,
            lag_s: Some(0),
            ..Default::default()
        }),
        oldest_transaction_s: Some(1),
        accounts: vec![AccountFacts { guarded: true, ..AccountFacts::default() }],
        tables: vec![ServerTable {
            collations: 0,
            database: "shop".to_owned(),
            name: "orders".to_owned(),
            engine: "InnoDB".to_owned(),
            rows: 1_000_000,
            bytes: 2_000_000_000,
            next_number: Some(1_000_001),
            columns: "42".to_owned(),
        }],
        tables_whole: true,
        indexes: vec![index("PRIMARY", &["id"], true), index("by_day", &["day"], false)],
        used_indexes: Some(vec![["shop", "orders", "by_day"].map(str::to_owned)]),
        ..ServerFacts::default()
    }
}

fn index(name: &str, columns: &[&str], unique: bool) -> ServerIndex {
    ServerIndex {
        database: "shop".to_owned(),
        table: "orders".to_owned(),
        name: name.to_owned(),
        unique,
        kind: "BTREE".to_owned(),
        columns: columns.iter().map(|name| (*name).to_owned()).collect(),
    }
}

/// Facts of a healthy cluster.
fn good() -> Facts {
    let shard = |name: &str| ShardFacts {
        name: name.to_owned(),
        state: "serving".to_owned(),
        replicas: 2,
        handover: None,
    };
    let mut servers = Vec::new();
    for (name, first) in [("s1", 1), ("s2", 4)] {
        servers.extend((0..3).map(|place| server(name, first + place, place == 0)));
    }
    let proxy = |id: u32| ProxyFacts {
        id: format!("p{id}"),
        version: "0.1.0".to_owned(),
        renewed_ms_ago: Some(500),
        ..ProxyFacts::default()
    };
    Facts {
        now_unix_s: 1_000_000,
        shards: vec![shard("s1"), shard("s2")],
        servers,
        tables: vec![TableFacts {
            database: "shop".to_owned(),
            name: "orders".to_owned(),
            sharded: true,
            shard_key: vec!["id".to_owned()],
            shards: vec!["s1".to_owned(), "s2".to_owned()],
            numbered: Some(AutoIncrementColumn {
                name: "id".to_owned(),
                column_type: "int(11)".to_owned(),
            }),
            primary_key: true,
            ..TableFacts::default()
        }],
        nodes: (1..=3).map(|id| NodeFacts { id, behind: Some(0), ..Default::default() }).collect(),
        proxies: vec![proxy(1), proxy(2)],
        statements: StatementFacts {
            digests: vec![DigestFacts { calls: 5_000, p99_ms: 3, ..DigestFacts::default() }],
            ..StatementFacts::default()
        },
        certificates: vec![CertificateFacts {
            name: "server.pem".to_owned(),
            until_unix_s: Some(1_000_000 + 90 * 86_400),
        }],
        failover: "auto".to_owned(),
        ..Facts::default()
    }
}

/// A check id and a mutation that should trigger only that check.
type Case = (&'static str, fn(&mut Facts));

fn set(facts: &mut Facts, name: &str, value: &str) {
    facts.servers[0].variables.insert(name.to_owned(), value.to_owned());
}

fn job(phase: &str) -> JobFacts {
    JobFacts { id: 3, phase: phase.to_owned(), age_s: 90_000, ..JobFacts::default() }
}

fn transaction(state: &str) -> TransactionFacts {
    TransactionFacts {
        xid: "1-2".to_owned(),
        state: state.to_owned(),
        age_s: 90,
        ..Default::default()
    }
}

fn digest(facts: &mut Facts) -> &mut DigestFacts {
    &mut facts.statements.digests[0]
}

const SETTINGS: &[Case] = &[
    ("sql_mode_differs", |facts| set(facts, "sql_mode", "ANSI")),
    ("charset_differs", |facts| set_everywhere_but_first(facts, "character_set_server")),
    ("name_case_differs", |facts| set_everywhere_but_first(facts, "lower_case_table_names")),
    ("time_zone_differs", |facts| set(facts, "system_time_zone", "CST")),
    ("version_differs", |facts| set(facts, "version", "10.6.2-MariaDB")),
    ("isolation_differs", |facts| set(facts, "tx_isolation", "READ-COMMITTED")),
    ("packet_size_differs", |facts| set(facts, "max_allowed_packet", "1")),
    ("results_differ", |facts| set_everywhere_but_first(facts, "div_precision_increment")),
    ("lock_wait_differs", |facts| set_everywhere_but_first(facts, "innodb_lock_wait_timeout")),
    ("timestamp_defaults_differ", |facts| {
        set_everywhere_but_first(facts, "explicit_defaults_for_timestamp");
    }),
    ("binlog_off", |facts| set(facts, "log_bin", "OFF")),
    ("binlog_filter", |facts| facts.servers[0].unlogged_databases.push("d".into())),
    ("binlog_format", |facts| set(facts, "binlog_format", "MIXED")),
    ("binlog_row_image", |facts| set(facts, "binlog_row_image", "MINIMAL")),
    ("binlog_row_metadata", |facts| set(facts, "binlog_row_metadata", "NO_LOG")),
    ("gtid_off", |facts| set(facts, "gtid_strict_mode", "OFF")),
    ("binlog_too_short", |facts| set(facts, "binlog_expire_logs_seconds", "3600")),
    ("binlog_never_ends", |facts| set(facts, "binlog_expire_logs_seconds", "0")),
    ("commit_not_durable", |facts| set(facts, "innodb_flush_log_at_trx_commit", "2")),
    ("binlog_not_durable", |facts| set(facts, "sync_binlog", "0")),
    ("doublewrite_off", |facts| set(facts, "innodb_doublewrite", "OFF")),
    ("snapshot_isolation_off", |facts| set(facts, "innodb_snapshot_isolation", "OFF")),
    ("replica_writes_no_log", |facts| set(facts, "log_slave_updates", "OFF")),
    ("server_id_twice", |facts| set(facts, "server_id", "2")),
];

fn set_everywhere_but_first(facts: &mut Facts, name: &str) {
    for (place, server) in facts.servers.iter_mut().enumerate() {
        let value = if place == 0 { "1" } else { "4" };
        server.variables.insert(name.to_owned(), value.to_owned());
    }
}

const SERVERS: &[Case] = &[
    ("no_replica", |facts| facts.shards[0].replicas = 0),
    ("one_replica", |facts| facts.shards[0].replicas = 1),
    ("semi_sync_off", |facts| set(facts, "rpl_semi_sync_master_enabled", "OFF")),
    ("semi_sync_gives_up", |facts| set(facts, "rpl_semi_sync_master_timeout", "10000")),
    ("replica_broken", |facts| facts.servers[1].replication = None),
    ("replica_behind", |facts| {
        facts.servers[1].replication =
            Some(ReplicationFacts { runs: true, lag_s: Some(60), ..Default::default() });
    }),
    ("replica_takes_writes", |facts| {
        facts.servers[1].variables.insert("read_only".to_owned(), "OFF".to_owned());
    }),
    ("failover_not_automatic", |facts| facts.failover = "off".to_owned()),
    ("handover_open", |facts| facts.shards[0].handover = Some("failover".to_owned())),
    ("server_down", |facts| facts.servers[2].problem = Some("refused".to_owned())),
    ("disk_full", |facts| facts.servers[0].disk = Some(DiskFacts { free: 5, size: 100 })),
    ("disk_filling", |facts| facts.servers[0].disk = Some(DiskFacts { free: 20, size: 100 })),
    ("disk_unknown", |facts| facts.servers[0].disk = None),
    ("connections_short", |facts| set(facts, "max_connections", "11")),
    ("cache_too_small", |facts| {
        facts.servers[0].status.extend(texts(&[
            ("innodb_buffer_pool_read_requests", "2000000"),
            ("innodb_buffer_pool_reads", "1000000"),
        ]));
    }),
    ("transaction_open_long", |facts| facts.servers[0].oldest_transaction_s = Some(7_200)),
    ("clock_differs", |facts| facts.servers[0].clock_ahead_ms = Some(-5_000)),
    ("server_account_open", |facts| facts.servers[0].accounts[0].guarded = false),
    ("server_account_from_anywhere", |facts| {
        let account = &mut facts.servers[0].accounts[0];
        (account.host, account.has_super) = ("%".to_owned(), true);
    }),
];

const TABLES: &[Case] = &[
    ("collation_differs", |facts| facts.tables[0].collations = 1),
    ("view_without_definer", |facts| facts.tables[0].lacks_definer = true),
    ("no_primary_key", |facts| facts.tables[0].primary_key = false),
    ("not_innodb", |facts| facts.servers[0].tables[0].engine = "Aria".to_owned()),
    ("numbers_end", |facts| facts.servers[0].tables[0].next_number = Some(2_000_000_000)),
    ("table_missing", |facts| {
        let mut table = facts.tables[0].clone();
        (table.name, table.sharded) = ("lost".to_owned(), false);
        facts.tables.push(table);
    }),
    ("table_unknown", |facts| {
        let mut table = facts.servers[0].tables[0].clone();
        table.name = "left".to_owned();
        facts.servers[0].tables.push(table);
    }),
    ("definitions_differ", |facts| facts.servers[0].tables[0].columns = "7".to_owned()),
    ("index_twice", |facts| {
        facts.servers[0].indexes.push(index("by_day_and_id", &["day", "id"], true));
    }),
    ("index_unused", |facts| {
        for server in &mut facts.servers {
            server.used_indexes = Some(Vec::new());
        }
    }),
    ("rows_uneven", |facts| facts.servers[0].tables[0].rows = 9_000_000),
    ("bytes_uneven", |facts| facts.servers[0].tables[0].bytes = 90_000_000_000),
];

const CLUSTER: &[Case] = &[
    ("transaction_undecided", |facts| facts.transactions.push(transaction("undecided"))),
    ("reads_not_atomic", |facts| facts.has_old_read_default = true),
    ("backup_old", |facts| facts.backup_age_s = Some(None)),
    ("transaction_stuck", |facts| facts.transactions.push(transaction("stuck"))),
    ("transaction_broken", |facts| facts.transactions.push(transaction("violation"))),
    ("job_failed", |facts| facts.jobs.push(job("failed"))),
    ("job_forgotten", |facts| facts.jobs.push(job("paused"))),
    ("job_unfinished", |facts| facts.jobs.push(job("watching"))),
    ("shard_apart", |facts| facts.shards[0].state = "joining".to_owned()),
    ("nodes_too_few", |facts| facts.nodes.truncate(1)),
    ("nodes_even", |facts| facts.nodes.truncate(2)),
    ("node_behind", |facts| facts.nodes[2].behind = Some(5_000)),
    ("shard_in_one_zone", |facts| {
        place(facts);
        facts.servers[1].zone = Some("a".to_owned());
        facts.servers[2].zone = Some("a".to_owned());
    }),
    ("metadata_in_one_zone", |facts| {
        place(facts);
        facts.nodes[1].zone = Some("a".to_owned());
    }),
    ("data_inconsistent", |facts| facts.inconsistent_data.push(Default::default())),
    ("one_proxy", |facts| facts.proxies.truncate(1)),
    ("lease_late", |facts| facts.proxies[1].renewed_ms_ago = Some(9_000)),
    ("proxy_versions_differ", |facts| facts.proxies[1].version = "0.0.9".to_owned()),
    ("proxy_not_fenced", |facts| facts.unfenced = 1),
    ("slow_statement", |facts| digest(facts).p99_ms = 2_000),
    ("failing_statement", |facts| digest(facts).errors = 2_000),
    ("scattered_statements", |facts| digest(facts).several_shards = 4_000),
    ("certificate_ends", |facts| facts.certificates[0].until_unix_s = Some(1_086_400)),
    ("client_account_open", |facts| facts.open_accounts.push("root".to_owned())),
    ("audit_broken", |facts| facts.audit_broken_at = Some(12)),
];

/// Distributes servers and metadata nodes over three zones.
fn place(facts: &mut Facts) {
    let zones = || ["a", "b", "c"].into_iter().cycle().map(|zone| Some(zone.to_owned()));
    facts.servers.iter_mut().zip(zones()).for_each(|(server, zone)| server.zone = zone);
    facts.nodes.iter_mut().zip(zones()).for_each(|(node, zone)| node.zone = zone);
}

fn found(facts: &Facts) -> BTreeSet<String> {
    let report = inspect(facts, &[]).expect("inspected");
    report.findings.into_iter().map(|finding| finding.check).collect()
}

#[test]
fn a_good_cluster_has_no_findings() {
    assert_eq!(found(&good()), BTreeSet::new());
    let mut placed = good();
    place(&mut placed);
    assert_eq!(found(&placed), BTreeSet::new());
    assert_eq!(found(&Facts::default()), BTreeSet::new(), "what is not known is not wrong");
}

#[test]
fn each_check_finds_what_it_is_for_and_nothing_else_does() {
    let cases: Vec<&Case> = [SETTINGS, SERVERS, TABLES, CLUSTER].into_iter().flatten().collect();
    for (check, broken) in &cases {
        let mut facts = good();
        broken(&mut facts);
        assert_eq!(found(&facts), BTreeSet::from([(*check).to_owned()]));
    }
    let tested: BTreeSet<&str> = cases.iter().map(|(check, _)| *check).collect();
    let known: BTreeSet<&str> = all().map(|check| check.id).collect();
    assert_eq!(tested, known, "each check has a case");
    assert_eq!(known.len(), all().count(), "no id is used twice");
    assert!(known.len() >= 40);
}

#[test]
fn a_fix_names_what_most_servers_have() {
    let mut facts = good();
    set(&mut facts, "sql_mode", "ANSI");
    let report = inspect(&facts, &["sql_mode_differs".to_owned()]).expect("inspected");
    let [one] = &report.findings[..] else { panic!("{report:?}") };
    assert_eq!(one.subject, "s1 10.0.0.1:3306");
    assert_eq!(one.evidence, "sql_mode = ANSI (STRICT_TRANS_TABLES)");
    assert_eq!(one.fix.text, "SET GLOBAL sql_mode = 'STRICT_TRANS_TABLES'");
    assert_eq!((one.fix.place, report.checks), (FixLocation::Server, 1));
    set(&mut facts, "system_time_zone", "CST");
    let report = inspect(&facts, &["time_zone_differs".to_owned()]).expect("inspected");
    assert_eq!(report.findings[0].fix.text, "SET GLOBAL time_zone = '+00:00'");
    set(&mut facts, "time_zone", "+00:00");
    assert_eq!(found(&facts), BTreeSet::from(["sql_mode_differs".to_owned()]));
    assert!(inspect(&facts, &["nothing".to_owned()]).is_err());
}

#[test]
fn reports_are_compared_and_bounded() {
    let mut facts = good();
    facts.failover = "off".to_owned();
    let older = inspect(&facts, &[]).expect("inspected");
    (facts.failover, facts.unfenced) = ("auto".to_owned(), 1);
    let newer = inspect(&facts, &[]).expect("inspected");
    let difference = older.compare(&newer);
    let ids = |all: &[crate::inspection::Finding]| -> Vec<String> {
        all.iter().map(|finding| finding.check.clone()).collect()
    };
    assert_eq!(ids(&difference.appeared), ["proxy_not_fenced"]);
    assert_eq!(
        (ids(&difference.gone), difference.stayed),
        (vec!["failover_not_automatic".into()], 0)
    );

    let failed = |id| JobFacts { id, error: "x".repeat(9_000), ..job("failed") };
    facts.jobs = (0..9_000).map(failed).collect();
    let report = inspect(&facts, &[]).expect("inspected");
    assert!(serde_json::to_string(&report).expect("written").len() < 100_000);
    assert_eq!(report.count(crate::inspection::Level::High), 9_000);
}
