// Shard key candidates for a single table, and the statement that shards it.
import type { JSX } from "preact";
import type { KeyAdvice, KeyCandidate } from "../api/types";
import { useResource } from "../state/resource";
import { number, t } from "../text";
import { Badge, Card, LoadingLines, Problem } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";

export function KeyCard({ path }: { path: string }): JSX.Element {
  const found = useResource<KeyAdvice>(`${path}/keys`, 0);
  const advice = found.data;
  const problem = advice?.candidates[0]?.problem;
  const columns: Column<KeyCandidate>[] = [
    { key: "column", label: t("keys.column"), cell: (one) => <b class="mono">{one.column}</b> },
    { key: "one", label: t("keys.one_shard"), end: true, cell: (one) => `${number(one.on_one_shard * 100, 1)} %` },
    { key: "values", label: t("keys.values"), end: true, cell: (one) => (one.few_values ? <Badge tone="warn">{t("keys.few", { n: number(one.values) })}</Badge> : number(one.values)) },
    { key: "clause", label: t("table.clause"), cell: (one) => <span class="mono small">{one.clause}</span> },
  ];
  return (
    <Card title={t("keys")} note={advice ? t("keys.note", { n: number(advice.calls) }) : undefined}>
      {found.error && !advice ? <div class="card-body"><Problem error={found.error} /></div> : null}
      {!advice ? found.error ? null : <LoadingLines /> : (
        <>
          <Grid caption={t("keys")} columns={columns} rows={advice.candidates} id={(one) => one.column} empty={<div class="empty"><p>{t("keys.none")}</p></div>} />
          <div class="card-body">{advice.statement ? <p>{t("keys.best")} <code>{advice.statement};</code></p> : <p class="muted">{problem ?? t("keys.wait")}</p>}</div>
        </>
      )}
    </Card>
  );
}
