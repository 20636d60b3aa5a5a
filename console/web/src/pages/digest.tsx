// A digest's page: its load over time, its plan, advice, and the rules that limit it.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may } from "../api/client";
import type { Diagnosis, DigestPoint, RuleView } from "../api/incidents";
import type { Listing, Slow } from "../api/types";
import { useResource } from "../state/resource";
import { link } from "../state/route";
import { known, micros, number, rate, t } from "../text";
import { Badge, Button, Card, Figure, Loading, Notice, Problem } from "../ui/basics";
import { FormDrawer, type Form } from "../ui/form";
import { Lines, type Line } from "../ui/lines";
import { Page } from "../ui/page";
import { command } from "../ui/shell";
import { PlanCards } from "./explain";
import { SlowTable } from "./slow";
import { rule_form, RULES_EVERY_MS, RuleTable } from "./statement_rules";

const EVERY_MS = 10_000;
/** The proposed limit. Unlike the other actions, a timeout also stops statements that already run. */
const TIMEOUT_MS = 1_000;

export function DigestPage({ id }: { id: string }): JSX.Element {
  const path = `/sql/digests/${encodeURIComponent(id)}/diagnosis`;
  const found = useResource<Diagnosis>(path, EVERY_MS);
  const all_rules = useResource<Listing<RuleView>>("/statement-rules", RULES_EVERY_MS);
  const slow = useResource<Listing<Slow>>(`/sql/slow?limit=5&digest=${encodeURIComponent(id)}`, EVERY_MS).data?.items ?? [];
  const [form, set_form] = useState<Form>();
  const rules = all_rules.data?.items.filter((one) => one.rule.digest === id) ?? [];
  const diagnosis = found.data;
  const limit = (): void => set_form(rule_form(`limit-${id.slice(0, 8)}`, { digest: id, action: "timeout", limit: TIMEOUT_MS }, { scoped: true, minutes: "60" }));
  return (
    <Page title={`${t("digest")} ${id}`} above={<a href={link("sql")}>{t("nav.sql")}</a>}
      beside={diagnosis?.running ? <Badge tone="warn" icon="play">{t("digest.running", { n: diagnosis.running })}</Badge> : null}
      actions={<Button kind="primary" icon="stop" label={t("digest.limit")} blocked={may("operate") ? undefined : t("may.operate")} onClick={limit} />}
      commands={{ cli: command(["sql-stats", "diagnose", id]), http: { method: "GET", path } }}>
      {found.error && !diagnosis ? <Problem error={found.error} /> : null}
      {diagnosis ? <Summary diagnosis={diagnosis} /> : found.error ? null : <Loading />}
      {rules.length > 0 ? <Card title={t("rules")}><RuleTable rules={rules} ask={set_form} /></Card> : null}
      {diagnosis ? <Charts points={diagnosis.points} /> : null}
      {diagnosis?.plan ? <PlanCards note={t("digest.plan.note")} plan={{ ...diagnosis.plan, servers: diagnosis.plan.servers.slice(0, 1) }} /> : null}
      {diagnosis?.plan_problem ? <Notice tone="info"><b>{t("digest.no_plan")}</b><div>{diagnosis.plan_problem}</div></Notice> : null}
      {slow.length > 0 ? <Card title={t("sql.slow")}><SlowTable rows={slow} /></Card> : null}
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); all_rules.refresh(); }} /> : null}
    </Page>
  );
}

function Summary({ diagnosis }: { diagnosis: Diagnosis }): JSX.Element {
  const { digest, advice, missing } = diagnosis;
  const has_calls = digest.calls > 0;
  const per_call = t("digest.per_call");
  return (
    <>
      {missing.map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      <Card title={t("sql.statement")} note={digest.database}>
        <pre class="diff wrapped" tabIndex={0}>{digest.text ?? t("sql.hidden")}</pre>
        <div class="figures">
          <Figure label={t("sql.calls")} value={number(digest.calls)} note={`${t("figure.errors")}: ${number(digest.errors)}`} />
          <Figure label={t("figure.p99")} value={micros(digest.p99_us)} note={t("figure.half_below", { time: micros(digest.p50_us) })} />
          <Figure label={t("digest.examined")} value={number(diagnosis.rows_examined)} note={t("digest.examined.note")} />
          <Figure label={t("digest.returned")} value={rate(has_calls ? digest.rows / digest.calls : null)} note={per_call} />
          <Figure label={t("sql.shards")} value={rate(has_calls ? digest.shards_touched : null)} note={per_call} />
        </div>
      </Card>
      {advice.map((one) => (
        <Notice key={one.kind + one.table} tone="warn">
          <b>{known("statement_advice", one.kind)}: {one.database}.{one.table}</b>
          <div>{one.text}</div>
          {one.command ? <code>{one.command}</code> : null}
        </Notice>
      ))}
    </>
  );
}

function Charts({ points }: { points: readonly DigestPoint[] }): JSX.Element | null {
  if (points.length < 2) return null;
  const line = (label: string, colour: Line["colour"], key: keyof DigestPoint): Line => ({ label, colour, values: points.map((point) => point[key]) });
  const common = { times: points.map((point) => point.unix_s), waiting: t("chart.waiting"), height: 150 };
  return (
    <div class="two">
      <Lines {...common} title={t("sql.calls")} note={t("chart.load.note")} format={rate} lines={[line(t("sql.calls"), 1, "calls_per_s"), line(t("figure.errors"), 4, "errors_per_s")]} />
      <Lines {...common} title={t("chart.latency")} note={t("digest.per_call")} format={micros} lines={[line(t("chart.mean"), 1, "mean_us")]} />
      <Lines {...common} title={t("table.rows")} note={t("digest.per_call")} format={rate} lines={[line(t("digest.fetched"), 2, "rows_fetched"), line(t("digest.returned"), 1, "rows")]} />
      <Lines {...common} title={t("sql.shards")} note={t("digest.per_call")} format={rate} lines={[line(t("sql.shards"), 1, "shards")]} />
    </div>
  );
}
