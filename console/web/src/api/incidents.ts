// The API response types for diagnosis, statement rules, policies, SQL accounts and restores.
import type { Digest, Plan, SqlSession } from "./types";

export interface DigestPoint { unix_s: number; calls_per_s: number; errors_per_s: number; mean_us: number; rows: number; rows_fetched: number; shards: number }
export interface StatementAdvice { kind: string; database: string; table: string; text: string; command: string | null }
export interface Diagnosis {
  digest: Digest; running: number; step_s: number; points: DigestPoint[]; plan: Plan | null; plan_problem: string | null;
  rows_examined: number | null; advice: StatementAdvice[]; missing: string[];
}
export interface CsvFile { name: string; csv: string }

export type RuleAction = "warn" | "limit_concurrency" | "limit_rate" | "timeout" | "block" | "refuse_scatter" | "refuse_table_copy";
export interface StatementRule {
  digest?: string; account?: string; database?: string; table?: string; action: RuleAction; limit?: number;
  dry_run?: boolean; expires_unix_s?: number; note?: string;
}
export interface RuleView { name: string; rule: StatementRule; state: string; matched: number; stopped: number }

export interface AuditFilter { accounts?: string[]; tables?: string[]; classes?: string[] }
export interface Policies {
  slow_sql: { threshold_ms: number; history_max: number };
  statement_time: { statement_ms: number; select_ms: number };
  passwords: { length_min: number; character_classes_min: number; lifetime_days: number; failed_logins_max: number; lockout_s: number };
  sql_audit: { logins: boolean; statements: AuditFilter[]; values: boolean; syslog?: string; keep_days: number; max_mib: number; on_failure: string };
}

export interface LockParty { thread: number; session: SqlSession | null }
export interface LockWait { shard: string; waiter: LockParty; blocker: LockParty; is_head: boolean; blocked: number }
export interface Transaction { xid: string; state: string; anchor: string | null; shards: string | null; age: string | null; waits_for: string | null }

export interface ServerPoint {
  unix_s: number; statements_per_s: number | null; connections: number | null; lag_s: number | null; buffer_pool_used_percent: number | null;
  buffer_pool_hit_percent: number | null; lock_waits_per_s: number | null; disk_used_percent: number | null;
}
export interface ShardPoint { shard: string; unix_s: number; statements_per_s: number; mean_us: number }
export interface Mark { unix_s: number; kind: string; text: string }
export interface LoadHistory { shards: ShardPoint[]; servers: { shard: string; address: string; points: ServerPoint[] }[]; marks: Mark[]; missing: string[] }

export interface Account { user: string; host: string; state: string; privileges: string[]; connections_max: number; statement_ms_max: number; rows_max: number }
export interface SqlAuditEntry {
  proxy: number; seq: number; unix_ms: number; event: string; user?: string; host?: string; class?: string; tables?: string[];
  sql?: string; sql_with_values?: string; error?: number; rows?: number;
}
export interface SqlAuditStatus { proxy: number; lost: number; problem: string | null }
export interface SqlAuditVerdict { proxy: number | null; entries: number; broken_at: string | null }

export interface TableColumn { name: string; type: string; nullable: boolean; default: string | null; is_shard_key: boolean }
export interface TableIndex { name: string; columns: string[]; unique: boolean; global: boolean }
export interface Structure { columns: TableColumn[]; indexes: TableIndex[] }

export interface RestorePlan { cluster: string; moment_unix_s: number; databases: string[]; occupied: string[]; tables: number; rows: number; bytes: number }
export interface Restore { id: string; backup: string; state: string; by: string; began_unix_s: number; databases: string[]; tables: number; rows: number; error: string | null; notes: string[] }
