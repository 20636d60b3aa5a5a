// The API types of imports. Field names match the API's JSON.

export type ImportState = "preparing" | "copying" | "catching_up" | "verifying" | "ready" | "cut_over" | "finished" | "cancelled";

export interface ImportRequest {
  from: string; user: string; password: string; databases: string[];
  tls_ca?: string; primary?: string; accounts: boolean; advise: boolean;
}
export interface ImportFinding { severity: "obstacle" | "warning"; topic: string; message: string; fix: string }
export interface CheckedTable { name: string; rows: number; bytes: number; sharding: string }
export interface ImportCheck { version: string; tables: CheckedTable[]; objects: number; findings: ImportFinding[] }
export interface DifferingRow { table: string; key: string; difference: string }
export interface RehearsedDigest {
  digest: string; is_write: boolean; samples: number; equal: number; different: number; unstable: number; failed: number;
  error: number | null; source_us: number; cluster_us: number; shards_max: number; cross_shard: number;
}
export interface Import {
  id: number; from: string; databases: string[]; state: ImportState; passes_through: boolean; created_unix_s: number;
  table: string | null; tables_done: number; tables: number; rows_done: number; rows: number;
  position: string | null; lag_s: number; pending: string | null; failure: string | null; problem: string | null;
  pause_ms: number | null; made_read_only: boolean;
  verification: { at_unix_s: number; rows: number; differing: number; repaired: number; examples: DifferingRow[] } | null;
  left_out: { kind: string; name: string; reason: string }[]; notes: string[];
  rehearsal: { passed: number; digests: RehearsedDigest[] };
}
