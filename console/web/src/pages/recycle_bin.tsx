// Lists dropped and truncated tables, and restores or purges them.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Recycled, RecycleBin as Bin, Table } from "../api/types";
import { useResource } from "../state/resource";
import { bytes, moment, t } from "../text";
import { Button, Card } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 10_000;
/** The longest table name, in characters. */
const NAME_MAX = 64;

/** Shows the recycle bin, or nothing if it is empty. */
export function RecycleBin(): JSX.Element | null {
  const bin = useResource<Bin>("/recycle-bin", EVERY_MS);
  const [change, set_change] = useState<Change>();
  if (!bin.data || (bin.data.items.length === 0 && !change)) return null;
  const columns: Column<Recycled>[] = [
    { key: "name", label: t("table"), cell: (one) => <b>{one.database}.{one.name}</b>, by: (one) => `${one.database}.${one.name}` },
    { key: "statement", label: t("bin.statement"), cell: (one) => <span class="mono small">{one.statement}</span> },
    { key: "dropped", label: t("bin.dropped"), cell: (one) => moment(one.dropped_unix_s), by: (one) => one.dropped_unix_s },
    { key: "expires", label: t("bin.expires"), cell: (one) => moment(one.expires_unix_s) },
    { key: "bytes", label: t("table.size"), end: true, cell: (one) => bytes(one.bytes), by: (one) => one.bytes },
    { key: "verbs", label: "", shrink: true, cell: (one) => <Verbs entry={one} ask={set_change} /> },
  ];
  return (
    <Card title={t("bin.title")} note={t("bin.note", { hours: bin.data.keep_hours })}>
      <Grid caption={t("bin.title")} columns={columns} rows={bin.data.items} id={(one) => String(one.id)} />
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); bin.refresh(); }} /> : null}
    </Card>
  );
}

function Verbs({ entry, ask }: { entry: Recycled; ask: (change: Change) => void }): JSX.Element {
  const tables = useResource<{ items: Table[] }>(`/databases/${encodeURIComponent(entry.database)}/tables`, EVERY_MS);
  const table = `${entry.database}.${entry.name}`;
  const suffix = `_restored_${entry.id}`;
  const is_taken = tables.data?.items.some((one) => one.name === entry.name) ?? false;
  const name = is_taken ? entry.name.slice(0, NAME_MAX - suffix.length) + suffix : entry.name;
  const [undrop_path, purge_path] = [`/recycle-bin/${entry.id}:undrop`, `/recycle-bin/${entry.id}:purge`];
  const body = is_taken ? { name } : {};
  const undrop: Change = {
    title: t("bin.undrop.title", { table }), button: t("bin.undrop"),
    effects: [is_taken ? t("bin.undrop.renamed", { name }) : t("bin.undrop.effect")],
    commands: { cli: `shardline table undrop ${table} --id ${entry.id}${is_taken ? ` --as ${name}` : ""}`, http: { method: "POST", path: undrop_path, body } },
    run: () => post(undrop_path, body), done: t("bin.undropped", { name }),
  };
  const purge: Change = {
    title: t("bin.purge.title", { table }), button: t("bin.purge"), effects: [t("bin.purge.effect")], danger: true, confirm: entry.name,
    commands: { cli: `shardline table purge ${table} --id ${entry.id}`, http: { method: "POST", path: purge_path } },
    run: () => post(purge_path), done: t("bin.purged", { table }),
  };
  const blocked = may("change") ? undefined : t("may.change");
  return (
    <span class="row">
      <Button slim label={t("bin.undrop")} blocked={blocked} onClick={() => ask(undrop)} />
      <Button slim label={t("bin.purge")} blocked={blocked} onClick={() => ask(purge)} />
    </span>
  );
}
