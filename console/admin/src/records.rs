//! Kinds of the catalog records that several crates use.

/// Limits and settings.
pub const SETTINGS: &str = "config";

/// Rotation rules.
pub const ROTATION: &str = "rotation";

/// Tables that were restored under another name.
pub const RESTORED_TABLES: &str = "restored-table";

/// The last accepted loss of commits. A record's name is its shard's number.
pub const ACCEPTED_LOSSES: &str = "accepted-loss";

/// High-water marks of counters. A record's name is its shard's number.
pub const COUNTER_MARKS: &str = "counter-marks";

/// The settings that a cluster was created with, and uses where none is set.
pub const DEFAULTS: &str = "config-defaults";

/// Overrides of alarm rules.
pub const RULE_SETTINGS: &str = "alarm-rule";

/// Alarm receivers.
pub const RECEIVERS: &str = "alarm-receiver";

/// Backup schedules.
pub const SCHEDULES: &str = "backup-schedule";

/// The two-person approval policy.
pub const APPROVAL_POLICY: &str = "approval-policy";

/// The inspection schedule.
pub const INSPECTION_SCHEDULE: &str = "inspection-schedule";
