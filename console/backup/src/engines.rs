//! What backups must know about storage engines.

/// Engines whose rows belong to other tables or servers, in upper case.
pub(crate) const REMOTE_ENGINES: [&str; 4] = ["MRG_MYISAM", "FEDERATED", "SPIDER", "CONNECT"];
