// The SQL page: its tabs, and the top statement digests.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { has } from "../api/provided";
import type { Digest, Digests } from "../api/types";
import { useResource } from "../state/resource";
import { link, route } from "../state/route";
import { useStore } from "../state/store";
import { micros, moment, number, t } from "../text";
import { Badge, Card, Empty, Input, LoadingLines, Meter, Notice, Problem, Segments } from "../ui/basics";
import type { Commands } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { Explain } from "./explain";
import { SlowList } from "./slow";
import { Statement } from "./statement";
import { StatementRules } from "./statement_rules";

const DIGESTS_EVERY_MS = 5_000;
type Tab = "top" | "slow" | "rules" | "explain";
type Order = "time" | "calls" | "errors" | "p99";
const ORDERS: readonly Order[] = ["time", "calls", "p99", "errors"];
const COMMANDS: Record<Tab, Commands> = {
  top: { cli: "shardline sql-stats top", sql: "SELECT * FROM shardline.top_sql", http: { method: "GET", path: "/sql/digests?order=time&limit=50" } },
  slow: { cli: "shardline sql-stats slow", sql: "SELECT * FROM shardline.slow_sql", http: { method: "GET", path: "/sql/slow?limit=100" } },
  rules: { cli: "shardline rule list", http: { method: "GET", path: "/statement-rules" } },
  explain: { cli: "shardline explain --servers 'SELECT 1'", sql: "EXPLAIN SHARDING SELECT 1", http: { method: "POST", path: "/sql:explain", body: { database: null, sql: "SELECT 1", servers: true } } },
};

export function sql_tabs(): Tab[] {
  const paths: [Tab, string][] = [["top", "/sql/digests"], ["slow", "/sql/slow"], ["rules", "/statement-rules"], ["explain", "/sql:explain"]];
  return paths.filter(([, path]) => has(path)).map(([tab]) => tab);
}

export function Sql(): JSX.Element {
  const tabs = sql_tabs();
  const wanted = useStore(route).rest[0];
  const tab = tabs.find((one) => one === wanted) ?? tabs[0] ?? "top";
  return (
    <Page title={t("nav.sql")} lead={t("sql.lead")} commands={COMMANDS[tab]}
      actions={<Segments label={t("nav.sql")} value={tab} options={tabs.map((one) => ({ value: one, label: t(`sql.tab.${one}`) }))} choose={(one) => { location.hash = link("sql", one); }} />}>
      {tab === "top" ? <Top /> : tab === "slow" ? <SlowList /> : tab === "rules" ? <StatementRules /> : <Explain />}
    </Page>
  );
}

function Top(): JSX.Element {
  const [order, set_order] = useState<Order>("time");
  const [database, set_database] = useState("");
  const query = database === "" ? "" : `&database=${encodeURIComponent(database)}`;
  const found = useResource<Digests>(`/sql/digests?order=${order}&limit=50${query}`, DIGESTS_EVERY_MS);
  const rows = found.data?.items ?? [];
  const all = rows.reduce((sum, one) => sum + one.total_us, 0) + (found.data?.other?.total_us ?? 0);
  const columns: Column<Digest>[] = [
    { key: "text", label: t("sql.statement"), cell: (one) => <Statement text={one.text} digest={one.id} /> },
    { key: "database", label: t("database"), cell: (one) => one.database ?? <span class="muted">–</span> },
    { key: "share", label: t("sql.share"), cell: (one) => <span class="with-meter"><Meter share={all > 0 ? one.total_us / all : 0} label={t("sql.share")} /><span class="number">{number(all > 0 ? (one.total_us / all) * 100 : 0, 1)} %</span></span> },
    { key: "calls", label: t("sql.calls"), end: true, cell: (one) => number(one.calls) },
    { key: "p50", label: "p50", end: true, cell: (one) => micros(one.p50_us) },
    { key: "p99", label: "p99", end: true, cell: (one) => micros(one.p99_us) },
    { key: "shards", label: t("sql.shards"), end: true, cell: (one) => (one.shards_touched > 1.05 ? <Badge tone="warn" icon="topology">{number(one.shards_touched, 1)}</Badge> : one.shards_touched === 0 ? <span class="muted">–</span> : number(one.shards_touched, 1)) },
    { key: "copies", label: t("sql.table_copies"), end: true, cell: (one) => (one.table_copies > 0 ? <Badge tone="warn">{number(one.table_copies)}</Badge> : <span class="muted">0</span>) },
    { key: "errors", label: t("figure.errors"), end: true, cell: (one) => (one.errors > 0 ? <Badge tone="bad">{number(one.errors)}</Badge> : <span class="muted">0</span>) },
  ];
  const tools = (
    <>
      <label class="hidden-label" for="sql-database">{t("sql.only_database")}</label>
      <Input id="sql-database" value={database} onInput={set_database} placeholder={t("sql.only_database")} filter />
      <Segments label={t("sql.order")} value={order} options={ORDERS.map((one) => ({ value: one, label: t(`sql.order.${one}`) }))} choose={set_order} />
    </>
  );
  return (
    <Card title={t("sql.top")} note={found.data ? t("sql.since", { time: moment(found.data.since_unix_s) }) : undefined} tools={tools}>
      {found.error && !found.data ? <div class="card-body"><Problem error={found.error} /></div> : null}
      {found.data?.missing?.map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      {!found.data ? found.error ? null : <LoadingLines /> : (
        <Grid caption={t("sql.top")} columns={columns} rows={rows} id={(one) => one.id}
          empty={<Empty icon="sql" title={t("sql.none")}>{t("sql.none.hint")} <code>shardline sql bank -e "SELECT COUNT(*) FROM account"</code></Empty>} />
      )}
      {found.data?.other && found.data.other.calls > 0 ? <p class="table-foot">{t("sql.other", { calls: number(found.data.other.calls), time: micros(found.data.other.total_us) })}</p> : null}
    </Card>
  );
}
