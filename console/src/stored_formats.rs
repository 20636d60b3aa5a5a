//! Tests of stored formats: layouts are frozen per version, files from the released build are read
//! without loss, and files from a later version are rejected as newer.

use crate::{
    cli::{configuration as config_plan, rebalance as rebalance_plan},
    deploy::{files, plan as host},
};
use serde_json::{Value, json};
use shardline_admin::format::PLAN_FORMAT;
use shardline_backup::logical::server_settings::ServerSettings;
use shardline_backup::{
    archive::{directory::ArchiveDir, generation, record as archive},
    logical::{configuration::Item, manifest},
};
use shardline_config as config;
use shardline_formats::{Walker, fixture, layout};
use shardline_local::directory::{self as folder, ClusterDir, ClusterDirState, RunState};
use shardline_meta_client::timeline;
use shardline_model::version::ClusterVersion;
use shardline_rebalancer::plan::RebalancePlan;
use std::{fmt::Display, fs, path::Path};

/// Valid input for the fields that parse their text.
const VALUES: &[(&str, &str)] = &[
    ("address", "192.0.2.1"),
    ("listen", "192.0.2.1:3311"),
    ("content", "1:00000000000000000000000000000000"),
    ("start", "0-1-1"),
    ("has", "0-1-1"),
    ("gtid", "0-1-1"),
];

#[test]
fn a_manifest_with_server_settings_reads_as_recorded() {
    let text = shardline_formats::fixture::bytes("golden/backup-server-settings-1.json");
    let manifest = manifest::Manifest::from_json(&text).expect("a manifest");
    let stopwords = manifest.tables[0].stopwords.as_ref().map(ToString::to_string);
    assert_eq!(stopwords.as_deref(), Some("the stopwords of d/words"));
    assert_eq!(manifest.to_json().expect("JSON"), text.trim_ascii_end());
}

#[test]
fn no_stored_type_changes_without_a_new_version() {
    let walker = || Walker::json(VALUES);
    let up = walker().layout::<(ClusterDirState, RunState)>();
    layout::check("up-directory", folder::FORMAT, &up);
    layout::check("backup", manifest::FORMAT, &walker().layout::<(manifest::Manifest, Item)>());
    layout::check("backup-server-settings", 1, &walker().layout::<ServerSettings>());
    let archive = walker().layout::<(
        archive::ArchiveHeader,
        archive::BinlogRun,
        archive::BaseDump,
        archive::RecoveryPoint,
    )>();
    layout::check("archive", archive::LAYOUT, &archive);
    layout::check("catalog-copy", 1, &format!("{}\n", crate::catalog_copy::table::CREATE));
    let timelines =
        Walker::json(&[]).layout::<(timeline::TimelineHistory, timeline::SequenceCheck)>();
    layout::check("timelines", 1, &timelines);
    let index = walker().layout::<generation::GenerationIndex>();
    layout::check("archive-copy", generation::INDEX_FORMAT, &index);
    layout::check("host", host::FORMAT, &walker().layout::<host::HostWriteRequest>());
    let plans = Walker::json(&[]).layout::<(RebalancePlan, config_plan::SavedPlan)>();
    layout::check("plan-files", PLAN_FORMAT, &plans);
}

/// Returns a fixture without its format version, which the readers check and some then discard.
fn recorded(name: &str) -> Value {
    let mut value = fixture::json_lines(name).remove(0);
    value.as_object_mut().expect("an object").remove("format");
    value
}

/// Copies fixtures into a new directory, each under its file name.
fn directory_with(names: &[&str]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for path in names.iter().map(|name| fixture::path(name)) {
        fs::copy(&path, directory.path().join(path.file_name().expect("a name"))).expect("copied");
    }
    directory
}

#[test]
fn the_released_up_directory_reads_whole() {
    for release in fixture::RELEASES {
        let directory = directory_with(&[
            &format!("{release}/up/shardline.json"),
            &format!("{release}/up/run.json"),
        ]);
        let folder =
            ClusterDir::open(directory.path()).expect("readable").expect("an up directory");
        let state = folder.state().expect("readable").expect("present");
        fixture::assert_contains(&state, &recorded(&format!("{release}/up/shardline.json")));
        assert_eq!(state.data_shard_names(), ["s1", "s2", "s3"]);
        let run = folder.run_state().expect("readable").expect("present");
        fixture::assert_contains(&run, &recorded(&format!("{release}/up/run.json")));
    }
}

#[test]
fn the_released_host_file_reads_whole() {
    for release in fixture::RELEASES {
        let plan = files::read_plan(&fixture::path(&format!("{release}/host.json")))
            .expect("readable")
            .expect("present");
        fixture::assert_contains(&plan, &recorded(&format!("{release}/host.json")));
        assert_eq!((plan.format, plan.members.len(), plan.servers[0].server_id), (1, 3, 7));
    }
}

#[test]
fn the_released_plan_files_read_whole() {
    for release in fixture::RELEASES {
        let plan = rebalance_plan::read(&fixture::path(&format!("{release}/rebalance-plan.json")))
            .expect("readable");
        fixture::assert_contains(&plan, &recorded(&format!("{release}/rebalance-plan.json")));
        assert!(!plan.moves.is_empty() && plan.moves.iter().all(|planned| planned.to_name == "s3"));
        let plan =
            config_plan::read_plan_file(&fixture::path(&format!("{release}/config-plan.json")))
                .expect("readable");
        fixture::assert_contains(&plan, &recorded(&format!("{release}/config-plan.json")));
    }
}

#[test]
fn the_released_cluster_file_reads_whole() {
    let file = config::load(&fixture::path("../record/cluster.yaml"), |_| None).expect("valid");
    let tables = &file.databases["bank"].value.tables;
    assert_eq!((file.name(), tables.len(), file.users.len()), ("bank", 6, 2));
    assert_eq!(tables["entry"].value.colocate.as_deref(), Some("account"));
    assert_eq!(tables["ledger"].value.ranges.len(), 2);
    assert_eq!(file.limits.shard_connections_max, Some(32));
}

/// Writes a file with format version 99 and contents that this build cannot parse.
fn from_the_future(path: &Path) {
    fs::write(path, json!({"format": 99, "version": 99, "shards": "all"}).to_string())
        .expect("written");
}

#[track_caller]
fn assert_newer<T>(outcome: Result<T, impl Display>, supported: u32) {
    let text = outcome.err().expect("it is refused").to_string();
    assert!(
        text.contains("version 99") && text.contains(&format!("version {supported}")),
        "{text}"
    );
    assert!(!text.contains("damaged"), "{text}");
}

#[test]
fn newer_files_are_refused_with_both_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path();
    for name in ["shardline.json", "run.json", "archive.json", "catalog-1.json", "other.json"] {
        from_the_future(&root.join(name));
    }
    let folder = ClusterDir::open(root).expect("readable").expect("an up directory");
    assert_newer(folder.state(), folder::FORMAT);
    assert_newer(folder.run_state(), folder::FORMAT);
    let archive = ArchiveDir::at(root).expect("absolute");
    assert_newer(archive.about(), archive::FORMAT);
    assert_newer(archive.catalog(1), ClusterVersion::CURRENT.0);
    let other = root.join("other.json");
    assert_newer(files::read_plan(&other), host::FORMAT);
    assert_newer(rebalance_plan::read(&other), PLAN_FORMAT);
    assert_newer(config_plan::read_plan_file(&other), PLAN_FORMAT);
}

#[test]
fn a_newer_cluster_file_is_refused_with_both_versions_and_not_for_its_keys() {
    let fault =
        config::parse("tenants: 3\napiVersion: shardline/v2\n", |_| None).expect_err("newer");
    assert!(fault.message.contains("shardline/v2") && fault.message.contains("shardline/v1"));
    assert_eq!(fault.place.0, 2);
}
