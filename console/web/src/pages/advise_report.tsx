// The result of the Sharding advice page: findings, each table's proposal and the cluster.yaml.
import type { JSX } from "preact";
import type { Advice, AdviceFinding, AdvisedTable } from "../api/types";
import { known, number, t } from "../text";
import { Badge, Button, Card, Empty, Figure, Notice } from "../ui/basics";
import { download } from "../ui/download";
import { Grid, type Column } from "../ui/grid";

const PLACEMENTS = ["sharded", "broadcast", "single"] as const;

/** Describes a finding in the chosen language. */
function sentence({ kind, object, detail }: AdviceFinding): string {
  return t(`advice_finding.${kind}`, { object, detail });
}

export function AdviceReport({ advice }: { advice: Advice }): JSX.Element {
  const notes = advice.findings.filter((one) => one.impact === "note");
  const general = notes.filter((one) => one.object === "");
  const findings = advice.findings.filter((one) => !general.includes(one));
  const save = <Button kind="primary" icon="down" label={t("advise.download")} onClick={() => download("cluster.yaml", advice.yaml, "application/yaml")} />;
  return (
    <>
      <section class="card" aria-label={t("advise.summary")}>
        <div class="figures">
          {PLACEMENTS.map((placement) => (
            <Figure key={placement} label={t(`advise.count.${placement}`)} value={number(advice.tables.filter((one) => one.placement === placement).length)} />
          ))}
          <Figure label={t("advise.count.statements")} value={number(advice.statements)} />
        </div>
      </section>
      {general.map((one) => <Notice key={`${one.kind} ${one.table}`} tone="info">{one.table ? <b>{one.table}: </b> : null}{sentence(one)}</Notice>)}
      <Card title="cluster.yaml" note={t("advise.yaml.note")} tools={save}>
        <div class="editor"><textarea aria-label="cluster.yaml" rows={advice.yaml.split("\n").length} wrap="off" readOnly value={advice.yaml} /></div>
      </Card>
      <Findings findings={findings} omitted={advice.findings_omitted} />
      <Tables tables={advice.tables} />
    </>
  );
}

function Findings({ findings, omitted }: { findings: readonly AdviceFinding[]; omitted: number }): JSX.Element {
  const tones = { unsupported: "bad", cross_shard: "warn", note: "info" } as const;
  const columns: Column<AdviceFinding>[] = [
    { key: "impact", label: t("advise.impact"), shrink: true, cell: (one) => <Badge tone={tones[one.impact]}>{t(`advice_impact.${one.impact}`)}</Badge>, by: (one) => Object.keys(tones).indexOf(one.impact) },
    { key: "table", label: t("advise.table"), cell: (one) => one.table, by: (one) => one.table },
    { key: "finding", label: t("advise.finding"), cell: sentence, by: (one) => one.kind },
  ];
  return (
    <Card title={t("advise.findings")} note={omitted > 0 ? t("advise.omitted", { n: omitted }) : undefined}>
      <Grid caption={t("advise.findings")} columns={columns} rows={findings} id={(one) => findings.indexOf(one)} empty={<Empty icon="check" title={t("advise.no_findings")} />} />
    </Card>
  );
}

function Tables({ tables }: { tables: readonly AdvisedTable[] }): JSX.Element {
  const name = (one: AdvisedTable): string => (one.database === "*" ? one.table : `${one.database}.${one.table}`);
  const columns: Column<AdvisedTable>[] = [
    { key: "table", label: t("advise.table"), cell: name, by: name },
    { key: "kind", label: t("table.kind"), cell: (one) => known("table_kind", one.placement), by: (one) => PLACEMENTS.indexOf(one.placement) },
    { key: "key", label: t("table.key"), cell: (one) => (one.shard_key === null ? "–" : <code>{one.shard_key}</code>) },
    { key: "colocate", label: t("table.colocated"), cell: (one) => one.colocate ?? "–", by: (one) => one.colocate ?? "" },
    { key: "reason", label: t("advise.reason"), cell: (one) => known("advice_reason", one.reason) },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows), by: (one) => one.rows ?? -1 },
  ];
  return (
    <Card title={t("advise.tables")}>
      <Grid caption={t("advise.tables")} columns={columns} rows={tables} id={name} sorted={{ key: "kind", down: false }} />
    </Card>
  );
}
