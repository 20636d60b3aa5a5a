// The slow queries: their history with filters, and where each one's time went.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, may } from "../api/client";
import type { CsvFile, Policies } from "../api/incidents";
import type { Listing, Slow } from "../api/types";
import { live_slow } from "../state/live";
import { useResource } from "../state/resource";
import { useStore } from "../state/store";
import { useWork } from "../state/work";
import { millis, moment, number, t } from "../text";
import { Badge, Button, Card, Empty, LoadingLines, Meter, Notice, Problem } from "../ui/basics";
import { download } from "../ui/download";
import { useFilters } from "../ui/filters";
import { FormDrawer, type Form } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { explain_this } from "./explain";
import { slow_sql_form } from "./policy_forms";
import { Statement } from "./statement";

const EVERY_MS = 5_000;
const PHASES = ["connection", "locks", "shards", "compute", "merge", "commit"] as const;
/** Phases below this share of the latency are named in the tooltip only. */
const SHARE_NAMED = 0.1;

export function SlowList(): JSX.Element {
  const live = useStore(live_slow);
  const { query, bar } = useFilters({ search: t("filter.search"), user: t("account"), database: t("database"), shard: t("shard") });
  const found = useResource<Listing<Slow>>(`/sql/slow?limit=200${query}`, EVERY_MS);
  const policies = useResource<Policies>("/policies");
  const [form, set_form] = useState<Form>();
  const { busy, error, run } = useWork();
  const rows = [...new Map([...(found.data?.items ?? []), ...(query === "" ? live : [])].map((one) => [key_of(one), one])).values()];
  const save = (): Promise<void> => run(async () => {
    const file = await get<CsvFile>(`/sql/slow:export?limit=10000${query}`);
    download(file.name, file.csv, "text/csv");
  });
  const policy = policies.data?.slow_sql;
  const tools = (
    <>
      {policy ? <Button slim label={t("slow.threshold", { time: millis(policy.threshold_ms) })} blocked={may("operate") ? undefined : t("may.operate")} onClick={() => set_form(slow_sql_form(policy))} /> : null}
      <Button slim icon="down" label={t("slow.export")} busy={busy} onClick={() => void save()} />
    </>
  );
  const problem = error ?? (found.data ? undefined : found.error);
  return (
    <Card title={t("sql.slow")} note={t("sql.slow.note")} tools={tools}>
      {bar}
      {problem ? <div class="card-body"><Problem error={problem} /></div> : null}
      {found.data?.missing?.map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      {found.data ? <SlowTable rows={rows} /> : found.error ? null : <LoadingLines />}
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); policies.refresh(); }} /> : null}
    </Card>
  );
}

function key_of(slow: Slow): string {
  return `${slow.proxy} ${slow.number} ${slow.unix_s}`;
}

export function SlowTable({ rows }: { rows: readonly Slow[] }): JSX.Element {
  const columns: Column<Slow>[] = [
    { key: "at", label: t("table.when"), cell: (one) => <span class="number small">{moment(one.unix_s)}</span>, by: (one) => one.unix_s },
    { key: "ms", label: t("sql.took"), end: true, cell: (one) => <><b>{millis(one.ms)}</b>{one.error === null ? null : <div title={t("sql.error")}><Badge tone="bad">{one.error}</Badge></div>}</>, by: (one) => one.ms },
    { key: "text", label: t("sql.statement"), cell: (one) => <Statement text={one.sample ?? one.text} digest={one.digest} /> },
    { key: "phases", label: t("slow.phases"), cell: (one) => <Phases slow={one} /> },
    { key: "shards", label: t("sql.per_shard"), cell: (one) => <PerShard slow={one} /> },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows), by: (one) => one.rows },
    { key: "user", label: t("account"), cell: (one) => <>{one.user}<div class="small muted">{one.database}</div></>, by: (one) => one.user },
    { key: "plan", label: "", shrink: true, cell: (one) => <Button slim label={t("sql.plan")} blocked={one.sample === null ? t("sql.plan.no_values") : undefined} onClick={() => explain_this(one)} /> },
  ];
  return (
    <Grid caption={t("sql.slow")} columns={columns} rows={rows} id={key_of} sorted={{ key: "at", down: true }}
      empty={<Empty icon="check" title={t("sql.slow.none")}>{t("sql.slow.none.hint")} <code>SELECT SLEEP(2);</code></Empty>} />
  );
}

function Phases({ slow }: { slow: Slow }): JSX.Element {
  const phases = PHASES.map((name, index) => ({ name, colour: index + 1, ms: slow.timings[`${name}_ms`] })).filter((one) => one.ms > 0);
  const text = (one: (typeof phases)[number]): string => `${t(`timing.${one.name}`)} ${millis(one.ms)}`;
  const label = phases.map(text).join(", ");
  return (
    <div title={label}>
      <span class="spread" role="img" aria-label={label || "–"}>
        {phases.map((one) => <i key={one.name} class={`fill-${one.colour}`} style={{ width: `${(one.ms / slow.ms) * 100}%` }} />)}
      </span>
      {phases.filter((one) => one.ms >= slow.ms * SHARE_NAMED).map((one) => <div key={one.name} class="small muted nowrap">{text(one)}</div>)}
    </div>
  );
}

function PerShard({ slow }: { slow: Slow }): JSX.Element {
  if (slow.shards.length === 0) return <span class="muted">–</span>;
  const most = Math.max(1, ...slow.shards.map((one) => one.ms ?? 0));
  return (
    <span class="per-shard">
      {slow.shards.map((one) => (
        <span key={one.shard} class="with-meter"><Meter share={(one.ms ?? 0) / most} label={t("sql.time_on", { shard: one.shard })} /><span class="number small nowrap">{one.shard} {one.ms === null ? t("slow.unfinished") : millis(one.ms)}</span></span>
      ))}
    </span>
  );
}
