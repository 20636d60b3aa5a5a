// The API response types that the console uses. Field names match the API's JSON.

export interface Listing<T> { kind: string; items: T[]; missing?: string[] }
export interface Session { user: string; role: string; scopes: string[]; csrf: string; via: string; open?: boolean }
export interface Shard {
  id: number; name: string; address: string; state: "serving" | "joining" | "draining" | "computing"; up: boolean; problem: string | null;
  slots: number; intervals_and_values: number; home_of: string[]; single_tables: string[];
  rows: number | null; bytes: number | null; moves: number;
}
export interface Move {
  id: number; job: number; state: string; tables: string[]; what: string; from: string; to: string;
  rows_copied: number; rows_estimated: number | null; bytes_copied: number; copied: boolean;
  rows_per_second: number | null; bytes_per_second: number | null; eta_s: number | null; lag_ms: number | null;
  pause_ms: number | null; attempts: number | null; waits_for: string; last_error: string | null;
}
export interface Job {
  id: number; kind: string; summary: string; phase: string; wish: string; created_unix_s: number;
  percent: number; rows_copied: number; rows_estimated: number | null; bytes_copied: number;
  rows_per_second: number; bytes_per_second: number; eta_s: number | null; lag_ms: number | null; lag_gate_ms: number;
  pause_ms: number | null; attempts: number; waits_for: string; last_error: string | null;
  max_mbps: number | null; lag_max_ms: number | null; window: string | null;
  is_over: boolean; verbs: string[]; next_steps: string[]; moves: Move[];
}
export interface JobEvent { unix_s: number; job: number; text: string }
export interface PlannedMove { tables: string[]; what: string; from_name: string; to_name: string; rows: number; bytes: number }
export interface Plan { goal: string; epoch: number; moves: PlannedMove[]; rows: number; bytes: number; minutes: number; notes: string[] }
export interface Started { job: Job | null; table_jobs: number[]; plan: Plan }
export interface Count { up: number; all: number }
export interface Reason { code: string; text: string; link: string }
export interface Cluster {
  name: string; version: string; epoch: number; health: { level: "ok" | "warn" | "bad"; sentence: string; reasons: Reason[] };
  cluster_version: { active: number; supported: number }; shards: Count; proxies: Count; meta_nodes: Count; leader: number | null;
  jobs_running: number; databases: number; tables: number; uptime_s: number; now: Point | null; environment?: string | null;
}
export interface Server {
  shard: string; role: string; address: string; up: boolean; problem: string | null; version: string | null; uptime_s: number | null;
  connections: number | null; connections_max: number | null; lag_ms: number | null; read_only: boolean | null;
}
export interface Proxy {
  id: number; incarnation: number; address: string; version: string; state: string; acknowledged_epoch: number | null;
  renewed_ms_ago: number | null; here: boolean; sessions: number | null;
}
/** An entry in the supervisor's journal. */
export interface Note { number: number; unix_s: number; shard: string; kind: string; text: string }
export interface Failover { policy: string }
export interface Switched { shard: string; from: string; to: string; pause_ms: number }
/** A zone and its members. A null name groups the members that have no zone. */
export interface Zone { name: string | null; primaries: string[]; replicas: string[]; proxies: string[]; meta_nodes: string[] }
export interface ZoneSwitched { switched: Switched[]; left: { shard: string; reason: string }[] }
export interface MetaNode { id: number; address: string; role: string; matched_index: number | null; last_index: number | null }
export interface Database { name: string; home: string; collation: string; tables: number; guard: string | null }
export interface TablePart { shard: string; rows: number | null; bytes: number | null; share: string; problem: string | null }
export interface Table {
  database: string; name: string; kind: string; method: string | null; shard_key: string[]; clause: string | null; group: number | null;
  colocated_with: string[]; shards: TablePart[]; rows: number | null; bytes: number | null; skew: number | null; moving: boolean;
}
/** Statements per second on one key range of a table, with one value per time step. */
export interface HeatPart { what: string; shards: string[]; per_s: number[] }
export interface Heat { tables: string[]; from_unix_s: number; step_s: number; parts: HeatPart[]; everywhere: number[]; missing: string[] }
export interface KeyCandidate { column: string; clause: string; on_one_shard: number; values: number | null; rows: number | null; few_values: boolean; problem: string | null }
export interface KeyAdvice { calls: number; statement: string | null; candidates: KeyCandidate[] }
export interface Approval { id: number; user: string; operation: string; target: string; detail: string; asked_unix_s: number; state: string; by: string | null }
export interface ApprovalPolicy { required: boolean }
export interface Disk { shard: string; address: string; size: number | null; free: number | null; per_day: number | null; days_left: number | null }
export interface InspectionSchedule { schedule: { every_h: number; at_minute: number } | null; next_unix_s: number | null }
export interface Point {
  unix_s: number; statements_per_s: number; errors_per_s: number; p50_us: number | null; p99_us: number | null;
  sessions: number; running: number;
}
export interface Series { step_s: number; points: Point[]; missing: string[] }
export interface SqlSession {
  id: number; proxy: number; user: string; host: string; database: string | null; command: string; elapsed_ms: number;
  state: string; statement: string | null; digest: string | null; pinned_by: string | null;
}
export interface Digest {
  id: string; database: string | null; text: string | null; calls: number; errors: number; total_us: number; mean_us: number;
  p50_us: number | null; p99_us: number | null; max_us: number; shards_touched: number; several_shards: number; table_copies: number;
  rows: number; rows_fetched: number;
}
export interface Digests extends Listing<Digest> { since_unix_s: number; other: Digest | null }
export interface ServerPlan { shard: string; statement: string; columns: string[]; rows: (string | null)[][]; problem: string | null }
export interface Plan { plan: string[]; servers: ServerPlan[] }
export interface Slow {
  number: number; proxy: number; unix_s: number; ms: number; digest: string; text: string | null; sample: string | null; database: string | null;
  user: string; host: string; session: number;
  error: number | null; shards: { shard: string; ms: number | null }[]; rows: number;
  timings: Record<"connection_ms" | "locks_ms" | "shards_ms" | "compute_ms" | "merge_ms" | "commit_ms", number>;
}
export interface Config { format: string; text: string; epoch: number; version?: number | null; drift?: ConfigStep[] }
export interface ConfigStep {
  sign: "+" | "~" | "-"; kind: string; name: string; before: string | null; after: string | null; by: "apply" | "move" | "hand";
  command: string | null; destroys: boolean; reversible: string; cost: { rows: number; bytes: number; minutes: number } | null;
}
export interface ConfigRequest { yaml?: string; version?: number; prune?: boolean }
export interface ConfigPlan { epoch: number; steps: ConfigStep[] }
export interface ConfigApplied {
  version: number | null; done: ConfigStep[]; left: ConfigStep[]; jobs: number[];
  failed: { step: ConfigStep; error: { code: string; message: string; hint: string | null } } | null;
}
export interface ConfigVersion {
  version: number; unix_s: number; user: string; message: string; state: string; steps: ConfigStep[]; yaml: string | null;
}
export interface AuditEntry {
  seq: number; unix_s: number; user: string; via: string; source: string; operation: string; target: string; phase: string;
  before: string | null; after: string | null; detail: string; hash: string;
}
export interface AuditCheck { intact: boolean; entries: number; head: string; broken_at: number | null }
export interface User { name: string; role: string; created_unix_s: number; disabled: boolean; has_password: boolean }
export interface Token {
  id: string; name: string; user: string; scopes: string[]; created_unix_s: number; expires_unix_s: number | null;
  last_used_unix_s: number | null; secret?: string;
}
export interface Role { name: string; scopes: string[] }
export type Level = "high" | "medium" | "low";
export interface Finding {
  check: string; level: Level; title?: string; subject: string; evidence: string; impact?: string; fix: { place: string; text: string };
}
export interface Inspection {
  id: number; unix_s: number; checks: number; servers: number; unseen: string[]; findings: Finding[]; left_out: Record<string, number>;
}
export interface InspectionLine { id: number; unix_s: number; checks: number; high: number; medium: number; low: number }
export interface Difference { from: number; to: number; appeared: Finding[]; gone: Finding[]; stayed: number }
export interface ReportDocument { name: string; html: string }
export interface Alarm {
  id: number; rule: string; level: Level; subject: string; evidence: string; raised_unix_s: number; resolved_unix_s: number | null;
  owner: string | null; note: string | null; title?: string; advice?: string; page?: string; silenced?: boolean;
}
export interface AlarmRule { id: string; enabled: boolean; level: Level; title: string; advice: string; limit: number; unit: string; for_s: number; changed: boolean }
export interface Silence { id: number; rule: string | null; subject: string | null; until_unix_s: number; owner: string; note: string | null }
export interface Receiver { name: string; url: string; form: string; lang: string | null }
export interface BackupProgress { step: string; rows: number; rows_expected: number; bytes: number }
export interface BackupSchedule {
  schedule: { name: string; every_h: number; at_minute: number; keep: number; to: string | null; databases: string[]; check: boolean };
  next_unix_s: number; last: string | null; overdue_s: number | null;
}
export interface BackupArchive {
  settings: { to: string | null; dump_every_h: number; keep_days: number } | null;
  first_unix_s: number | null; last_unix_s: number | null; behind_s: number | null; bytes: number; trouble: string | null;
  gaps?: { after_unix_s: number; before_unix_s: number }[];
}
export interface BackupCheck { state: string; began_unix_s: number; took_ms: number | null; recovery_ms: number | null; findings: string[] }
export interface Backup {
  id: string; state: string; place: string; encrypted: boolean; began_unix_s: number; moment_unix_s: number | null; age_s: number | null; took_ms: number | null;
  databases: string[]; tables: number; rows: number; bytes: number; error: string | null; verification: BackupCheck | null; progress: BackupProgress | null;
}
export interface AdvisedTable {
  database: string; table: string; placement: "sharded" | "broadcast" | "single"; shard_key: string | null; colocate: string | null; reason: string; rows: number | null;
}
export interface AdviceFinding {
  impact: "unsupported" | "cross_shard" | "note"; table: string; object: string; detail: string;
  kind: "engine" | "system_versioning" | "no_key" | "full_text" | "column" | "sharding_clause" | "xa" | "scatter" | "join" | "foreign_key" | "global_index" | "trigger"
    | "sizes_unknown" | "database_unknown" | "no_workload" | "workload_truncated" | "few_values" | "nullable_key";
}
export interface Advice { yaml: string; tables: AdvisedTable[]; findings: AdviceFinding[]; findings_omitted: number; statements: number }

export interface Recycled { id: number; database: string; name: string; statement: string; dropped_unix_s: number; expires_unix_s: number; bytes: number }
export interface RecycleBin { keep_hours: number; free_percent_min: number; items: Recycled[] }
