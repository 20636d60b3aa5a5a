//! Tests that after a field or variant is added, old data loads and old builds misread nothing.

use super::CodecError;
use crate::codec;
use serde::{Deserialize, Serialize};
use shardline_model::{
    catalog::Catalog,
    id::Epoch,
    version::{ClusterVersion, Requires, Since},
};

const NEXT: ClusterVersion = ClusterVersion(ClusterVersion::CURRENT.0 + 1);

/// The catalog as the next version might extend it. A struct adds no bytes of its own, so this is
/// the layout of `Catalog` with one more field.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct NextCatalog {
    catalog: Catalog,
    #[serde(default, with = "Since::<{ NEXT.0 }>")]
    tenants: Vec<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum NextChange {
    Old(u32),
    AddTenant(Requires<{ NEXT.0 }>, String),
}

fn catalog(version: ClusterVersion) -> Catalog {
    Catalog { version, epoch: Epoch(7), cluster: "bank".to_owned(), ..Catalog::default() }
}

#[test]
fn old_data_loads_after_a_catalog_field_is_added() {
    for version in [ClusterVersion::FIRST, ClusterVersion::CURRENT] {
        let old = codec::encode(&catalog(version)).expect("encoded");
        assert_eq!(old.version, version);
        let next: NextCatalog = codec::decode(old.version, &old.bytes).expect("decoded");
        assert_eq!(next, NextCatalog { catalog: catalog(version), tenants: Vec::new() });
        // Until the field is used, the next build writes exactly what this one does.
        assert_eq!(codec::encode(&next).expect("encoded"), old);
    }
}

#[test]
fn a_value_that_uses_a_new_field_or_variant_has_the_new_version() {
    let next = NextCatalog { tenants: vec!["a".to_owned()], ..NextCatalog::default() };
    assert_eq!(codec::encode(&next).expect("encoded").version, NEXT);
    let version_of = |change| codec::encode(&change).expect("encoded").version;
    assert_eq!(version_of(NextChange::Old(1)), ClusterVersion::FIRST);
    assert_eq!(version_of(NextChange::AddTenant(Requires, String::new())), NEXT);
}

#[test]
fn newer_data_is_refused_with_both_versions() {
    let newer = codec::encode(&catalog(NEXT)).expect("encoded");
    let refused = codec::decode::<Catalog>(newer.version, &newer.bytes).expect_err("newer");
    let CodecError::Newer(refused) = refused else { panic!("{refused}") };
    assert_eq!((refused.found, refused.supported), (NEXT.0, ClusterVersion::CURRENT.0));
}

#[test]
fn a_new_variant_does_not_decode_in_an_old_version() {
    let new = codec::encode(&NextChange::AddTenant(Requires, String::new())).expect("encoded");
    let refused = codec::decode::<NextChange>(ClusterVersion::FIRST, &new.bytes);
    assert!(matches!(refused, Err(CodecError::Mismarked(_))), "{refused:?}");
}
