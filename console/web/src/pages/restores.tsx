// Restores: the forms that start one, and the list of those that ran.
import type { JSX } from "preact";
import { fresh_key, post } from "../api/client";
import type { Restore, RestorePlan } from "../api/incidents";
import type { Backup, Listing } from "../api/types";
import { useResource } from "../state/resource";
import { known, moment, number, t } from "../text";
import { Badge, Card } from "../ui/basics";
import type { Form, FormField } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { command } from "../ui/shell";

const EVERY_MS = 2_000;

/** Plans the restore of a whole backup, and returns the form that starts it or restores one table. */
export async function restore_form(backup: Backup): Promise<Form> {
  const plan = backup.encrypted ? undefined : await post<RestorePlan>("/restores:plan", { backup: backup.id });
  const occupied = plan?.occupied ?? [];
  const one_table: FormField[] = [
    { name: "table", label: t("table"), note: t("restore.table.note"), required: true },
    { name: "rename", label: t("restore.rename"), note: t("restore.rename.note") },
  ];
  const identity: FormField[] = backup.encrypted ? [{ name: "identity", label: t("restore.identity"), required: true }] : [];
  return {
    initial: { what: occupied.length > 0 ? "table" : "all" },
    fields: (value) => [
      { name: "what", label: t("restore.what"), options: [
        { value: "all", label: t("restore.all") }, { value: "table", label: t("restore.one") },
      ] },
      ...(value("what") === "table" ? one_table : []), ...identity,
    ],
    change: (value) => {
      const is_table = value("what") === "table";
      const overwrite = !is_table && occupied.length > 0;
      const confirm = overwrite && plan ? { confirm: plan.cluster } : {};
      const body = { backup: backup.id, overwrite, ...confirm, identity: value("identity") || undefined, tables: is_table ? [value("table").trim()] : [], rename: (is_table && value("rename").trim()) || undefined };
      const what = is_table ? value("table") || t("restore.one") : backup.databases.join(", ");
      return {
        title: t("restore.title", { id: backup.id }), button: t("restore"), danger: overwrite, ...confirm,
        effects: [
          t("restore.effect", { what, time: moment(backup.moment_unix_s) }),
          overwrite ? t("restore.overwrite", { names: occupied.join(", ") }) : t("restore.safe"),
        ],
        commands: { cli: command(["restore", "start", backup.id], { overwrite, identity: body.identity, table: body.tables, as: body.rename }), http: { method: "POST", path: "/restores", body } },
        run: () => post("/restores", body, fresh_key()), done: t("restore.begun"),
      };
    },
  };
}

/** The form that builds a backup from the archive, as of a time in the browser's time zone. */
export function recovery_form(last_unix_s: number): Form {
  const text = (unix_ms: number): string => (Number.isNaN(unix_ms) ? "" : new Date(unix_ms).toISOString().slice(0, 19));
  const last_ms = last_unix_s * 1_000;
  return {
    initial: { at: text(last_ms - new Date(last_ms).getTimezoneOffset() * 60_000) },
    fields: () => [{ name: "at", kind: "datetime-local", label: t("restore.at"), note: Intl.DateTimeFormat().resolvedOptions().timeZone, required: true }],
    change: (value) => {
      const body = { at: text(new Date(value("at")).getTime()).replace("T", " ") };
      return {
        title: t("restore.point"), button: t("backups.create"),
        effects: [t("restore.point.effect"), t("restore.point.next")],
        commands: { cli: command(["backup", "create"], body), http: { method: "POST", path: "/backups", body } },
        run: () => post("/backups", body), done: t("backups.begun"),
      };
    },
  };
}

/** Lists the restores, or nothing if there was none. */
export function Restores(): JSX.Element | null {
  const rows = useResource<Listing<Restore>>("/restores", EVERY_MS).data?.items ?? [];
  if (rows.length === 0) return null;
  const columns: Column<Restore>[] = [
    { key: "when", label: t("table.when"), cell: (one) => <span class="nowrap">{moment(one.began_unix_s)}</span>, by: (one) => one.began_unix_s },
    { key: "state", label: t("table.state"), cell: (one) => (
      <>
        <Badge tone={one.state === "complete" ? "ok" : one.state === "running" ? "info" : "bad"}>{known("backup_state", one.state)}</Badge>
        {[...(one.error ? [one.error] : []), ...one.notes].map((note) => <div key={note} class="small">{note}</div>)}
      </>
    ) },
    { key: "backup", label: t("backup"), cell: (one) => one.backup },
    { key: "databases", label: t("nav.databases"), cell: (one) => one.databases.join(", ") },
    { key: "tables", label: t("nav.tables"), end: true, cell: (one) => number(one.tables) },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows) },
    { key: "by", label: t("user"), cell: (one) => one.by },
  ];
  return <Card title={t("restores")}><Grid caption={t("restores")} columns={columns} rows={rows} id={(one) => one.id} sorted={{ key: "when", down: true }} /></Card>;
}
