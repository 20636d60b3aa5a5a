//! Zones: groups of machines that may fail together, such as one data center. Catalog records map
//! the address of a machine, or of one process on it, to a zone.

use crate::{catalog::Catalog, record::Record};

/// The record kind for zones.
pub const ZONE: &str = "zone";

impl Catalog {
    /// Returns the zone of the process at this address, falling back to that of its host.
    pub fn zone_of(&self, host: &str, port: u16) -> Option<&str> {
        let zones = self.records.get(ZONE)?;
        let zone = zones.get(&format!("{host}:{port}")).or_else(|| zones.get(host));
        zone.map(|Record { text, .. }| &**text)
    }

    /// Like [`Catalog::zone_of`] for `host:port`. Brackets around an IPv6 address are optional.
    pub fn zone_at(&self, place: &str) -> Option<&str> {
        let (host, port) = place.rsplit_once(':')?;
        self.zone_of(host.trim_matches(['[', ']']), port.parse().ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Change;

    #[test]
    fn a_process_may_be_elsewhere_than_its_machine() {
        let mut catalog = Catalog::default();
        for (name, zone) in [("10.0.0.1", "north"), ("10.0.0.1:3307", "south")] {
            let (kind, name, text) = (ZONE.to_owned(), name.to_owned(), zone.to_owned());
            catalog.apply(&Change::PutRecord { kind, name, from: None, text }).expect("applied");
        }
        assert_eq!(catalog.zone_of("10.0.0.1", 3306), Some("north"));
        assert_eq!(catalog.zone_of("10.0.0.1", 3307), Some("south"));
        assert_eq!(catalog.zone_at("10.0.0.1:3306"), Some("north"));
        assert_eq!(catalog.zone_of("10.0.0.2", 3306), None);
    }
}
