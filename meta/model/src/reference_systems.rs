//! MySQL's user-defined spatial reference systems. Without its system, a geometry is read with swapped
//! axes, or not at all.

use std::collections::BTreeSet;

/// The name of the [result setting](crate::result_settings) that lists them.
pub const SETTING: &str = "user-defined spatial reference systems";
/// The `FROM` and `WHERE` clauses for them. The built-in ones have EPSG's ids in the reserved ranges.
pub const USER_DEFINED: &str = "FROM information_schema.st_spatial_reference_systems WHERE srs_id <> 0 \
     AND NOT (organization <=> 'EPSG' AND organization_coordsys_id <=> srs_id \
     AND (srs_id <= 32767 OR srs_id BETWEEN 60000000 AND 69999999))";
/// Selects the statement that creates such a system.
pub const CREATE_STATEMENT: &str = "CONCAT('CREATE OR REPLACE SPATIAL REFERENCE SYSTEM ', srs_id, \
     ' NAME ', QUOTE(srs_name), ' DEFINITION ', QUOTE(definition), \
     IFNULL(CONCAT(' ORGANIZATION ', QUOTE(organization), ' IDENTIFIED BY ', organization_coordsys_id), ''), \
     IF(description IS NULL, '', CONCAT(' DESCRIPTION ', QUOTE(description))))";

/// The systems of some servers, each as its id and a checksum of its definition.
#[derive(Clone, Debug, Default)]
pub struct ReferenceSystems(Vec<BTreeSet<String>>);

impl ReferenceSystems {
    /// The query for those of one MySQL server.
    pub fn query() -> String {
        format!("SELECT CONCAT(srs_id, ':', HEX(CRC32(definition))) {USER_DEFINED}")
    }

    /// Adds a server's rows.
    pub fn add(&mut self, rows: impl IntoIterator<Item = impl AsRef<[String]>>) {
        self.0.push(rows.into_iter().map(|row| row.as_ref().concat()).collect());
    }

    /// The setting's name and value, with the systems that a copy of these servers needs.
    pub fn on_any_server(&self) -> [String; 2] {
        self.setting(|_| true)
    }

    /// The same with the systems that rows can use wherever they are placed.
    pub fn on_every_server(&self) -> [String; 2] {
        self.setting(|system| self.0.iter().all(|own| own.contains(system)))
    }

    fn setting(&self, is_wanted: impl Fn(&str) -> bool) -> [String; 2] {
        let all = BTreeSet::from_iter(self.0.iter().flatten().map(String::as_str));
        [SETTING.to_owned(), Vec::from_iter(all.into_iter().filter(|it| is_wanted(it))).join(",")]
    }
}

/// Returns the systems in the setting's value `wanted` that the value `found` lacks.
pub fn missing<'a>(wanted: &'a str, found: &str) -> Vec<&'a str> {
    wanted.split_terminator(',').filter(|system| found.split(',').all(|it| it != *system)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_is_missing_if_one_server_lacks_it_or_defines_it_differently() {
        let mut systems = ReferenceSystems::default();
        for own in [&["1:A", "2:B", "3:C"][..], &["1:A", "3:D"]] {
            systems.add(own.iter().map(|it| [(*it).to_owned()]));
        }
        let ([_, wanted], [_, found]) = (systems.on_any_server(), systems.on_every_server());
        assert_eq!(missing(&wanted, &found), ["2:B", "3:C", "3:D"]);
    }
}
