// A table's columns and indexes.
import type { JSX } from "preact";
import type { Structure, TableColumn, TableIndex } from "../api/incidents";
import { useResource } from "../state/resource";
import { t } from "../text";
import { Badge, Card, Problem } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";

export function StructureCards({ path }: { path: string }): JSX.Element | null {
  const { data, error } = useResource<Structure>(`${path}/structure`);
  if (!data) return error ? <Problem error={error} /> : null;
  const columns: Column<TableColumn>[] = [
    { key: "name", label: t("structure.column"), cell: (one) => <span class="row"><b>{one.name}</b>{one.is_shard_key ? <Badge tone="info" icon="key">{t("table.key")}</Badge> : null}</span> },
    { key: "type", label: t("structure.type"), cell: (one) => <span class="mono small">{one.type}{one.nullable ? "" : " NOT NULL"}</span> },
    { key: "default", label: t("structure.default"), cell: (one) => <span class="mono small">{one.default ?? "–"}</span> },
  ];
  const indexes: Column<TableIndex>[] = [
    { key: "name", label: t("structure.index"), cell: (one) => <span class="row"><b>{one.name}</b>{one.unique ? <span class="tag">UNIQUE</span> : null}{one.global ? <span class="tag">GLOBAL</span> : null}</span> },
    { key: "columns", label: t("structure.columns"), cell: (one) => <span class="mono small">{one.columns.join(", ")}</span> },
  ];
  return (
    <div class="two">
      <Card title={t("structure.columns")}><Grid caption={t("structure.columns")} columns={columns} rows={data.columns} id={(one) => one.name} /></Card>
      <Card title={t("structure.indexes")}><Grid caption={t("structure.indexes")} columns={indexes} rows={data.indexes} id={(one) => `${one.name} ${one.global}`} /></Card>
    </div>
  );
}
