// The SQL audit page: logins and statements of all proxies, and the state of their hash chains.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, may } from "../api/client";
import type { Policies, SqlAuditEntry, SqlAuditStatus, SqlAuditVerdict } from "../api/incidents";
import type { Listing } from "../api/types";
import { useResource } from "../state/resource";
import { useWork } from "../state/work";
import { known, moment, number, t } from "../text";
import { Badge, Button, Card, Empty, LoadingLines, Notice, Problem } from "../ui/basics";
import { useFilters } from "../ui/filters";
import { FormDrawer, type Form } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { sql_audit_form } from "./policy_forms";
import { Statement } from "./statement";

const EVERY_MS = 10_000;

export function SqlAudit(): JSX.Element {
  const { query, bar } = useFilters({ search: t("filter.search"), user: t("account"), table: t("table"), event: t("sql_audit.event") });
  const found = useResource<Listing<SqlAuditEntry>>(`/sql-audit?limit=200${query}`, EVERY_MS);
  const status = useResource<Listing<SqlAuditStatus>>("/sql-audit/status", EVERY_MS);
  const policies = useResource<Policies>("/policies");
  const [form, set_form] = useState<Form>();
  const [verdicts, set_verdicts] = useState<Listing<SqlAuditVerdict>>();
  const { busy, error, run } = useWork();
  const policy = policies.data?.sql_audit;
  const columns: Column<SqlAuditEntry>[] = [
    { key: "when", label: t("table.when"), cell: (one) => <span class="number nowrap">{moment(one.unix_ms / 1_000)}</span>, by: (one) => one.unix_ms },
    { key: "user", label: t("account"), cell: (one) => <><b>{one.user ?? "–"}</b><div class="mono small muted">{one.host}</div></>, by: (one) => one.user ?? "" },
    { key: "event", label: t("sql_audit.event"), cell: (one) => <span class="tag">{one.class ?? one.event}</span>, by: (one) => one.class ?? one.event },
    { key: "sql", label: t("sql.statement"), cell: (one) => (one.sql === undefined ? null : <Statement text={one.sql_with_values ?? one.sql} />) },
    { key: "tables", label: t("nav.tables"), cell: (one) => one.tables?.join(", ") },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows) },
    { key: "error", label: t("table.state"), cell: (one) => (one.user === undefined ? null : one.error === undefined ? <Badge tone="ok">{known("audit_phase", "done")}</Badge> : <Badge tone="bad">{one.error}</Badge>) },
    { key: "proxy", label: t("proxy"), end: true, cell: (one) => one.proxy },
  ];
  const actions = (
    <>
      <Button icon="check" label={t("sql_audit.verify")} busy={busy} onClick={() => void run(async () => set_verdicts(await get("/sql-audit:verify")))} />
      {policy ? <Button kind="primary" label={t("policies.audit")} blocked={may("access") ? undefined : t("may.access")} onClick={() => set_form(sql_audit_form(policy))} /> : null}
    </>
  );
  const is_off = policy && !policy.logins && policy.statements.length === 0;
  const problem = error ?? (found.data ? undefined : found.error);
  return (
    <Page title={t("nav.sql_audit")} lead={t("sql_audit.lead")} actions={actions}
      commands={{ cli: "shardline sql-audit list", http: { method: "GET", path: `/sql-audit?limit=200${query}` } }}>
      {problem ? <Problem error={problem} /> : null}
      {is_off ? <Notice tone="info">{t("sql_audit.off")}</Notice> : null}
      {status.data?.items.filter((one) => one.problem !== null).map((one) => <Notice key={one.proxy} tone="bad" role="alert"><b>{t("proxy")} {one.proxy}</b><div>{one.problem}</div></Notice>)}
      {[...(found.data?.missing ?? []), ...(verdicts?.missing ?? [])].map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      {verdicts?.items.map((one) => (
        <Notice key={one.proxy} tone={one.broken_at === null ? "ok" : "bad"} role="status">{t("proxy")} {one.proxy}: {one.broken_at ?? t("audit.intact", { n: number(one.entries) })}</Notice>
      ))}
      <Card title={t("sql_audit.entries")}>
        {bar}
        {found.data ? (
          <Grid caption={t("nav.sql_audit")} columns={columns} rows={found.data.items} id={(one) => `${one.proxy} ${one.seq}`} sorted={{ key: "when", down: true }}
            empty={<Empty icon="audit" title={t("filter.none")} />} />
        ) : found.error ? null : <LoadingLines />}
      </Card>
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); policies.refresh(); found.refresh(); }} /> : null}
    </Page>
  );
}
