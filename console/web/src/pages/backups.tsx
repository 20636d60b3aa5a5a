// The Backups page: backups and their verification, schedules, and point-in-time recovery.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Backup, BackupArchive, BackupSchedule, Listing } from "../api/types";
import { useResource } from "../state/resource";
import { useWork } from "../state/work";
import { bytes, known, millis, moment, number, seconds, t } from "../text";
import { Badge, Button, Card, Empty, Loading, Meter, Notice, Problem, type Tone } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { FormDrawer, type Form } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { recovery_form, restore_form, Restores } from "./restores";

const EVERY_MS = 2_000;
const TONES: Record<string, Tone> = { complete: "ok", passed: "ok", running: "info", failed: "bad", interrupted: "bad" };

function State({ name }: { name: string }): JSX.Element {
  return <Badge tone={TONES[name] ?? "quiet"}>{known("backup_state", name)}</Badge>;
}

function create(): Change {
  return {
    title: t("backups.create"), button: t("backups.create"), effects: [t("backups.create.moment"), t("backups.create.place")],
    commands: { cli: "shardline backup create", http: { method: "POST", path: "/backups" } },
    run: () => post("/backups"), done: t("backups.begun"),
  };
}

function verify(id: string, restore: boolean): Change {
  const key = restore ? "backups.prove" : "backups.verify";
  return {
    title: t(key), button: t(key), effects: [t(restore ? "backups.prove.effect" : "backups.verify.effect")],
    commands: { cli: `shardline backup verify ${id}${restore ? " --restore" : ""}`, http: { method: "POST", path: `/backups/${id}:verify`, body: { restore } } },
    run: () => post(`/backups/${id}:verify`, { restore }), done: t("backups.begun"),
  };
}

function remove(id: string): Change {
  return {
    title: t("backups.remove.title", { id }), button: t("remove.button"), danger: true, confirm: id, effects: [t("backups.remove.effect")],
    commands: { cli: `shardline backup delete ${id}`, http: { method: "POST", path: `/backups/${id}:delete` } },
    run: () => post(`/backups/${id}:delete`), done: t("backups.removed", { id }),
  };
}

/** Creates the default schedule: a nightly backup, keeping the last 7. */
function nightly(): Change {
  const body = { name: "daily", every_h: 24, at_minute: 120, keep: 7 };
  return {
    title: t("schedules.add"), button: t("schedules.add"), effects: [t("schedules.add.effect"), t("backups.create.place")],
    commands: { cli: "shardline backup schedule set daily --every-h 24 --at 02:00 --keep 7", http: { method: "POST", path: "/backup-schedules", body } },
    run: () => post("/backup-schedules", body), done: t("schedules.added"),
  };
}

function end(name: string): Change {
  return {
    title: t("schedules.end.title", { name }), button: t("schedules.end"), danger: true, effects: [t("schedules.end.effect")],
    commands: { cli: `shardline backup schedule remove ${name}`, http: { method: "POST", path: `/backup-schedules/${name}:remove` } },
    run: () => post(`/backup-schedules/${name}:remove`), done: t("schedules.ended", { name }),
  };
}

/** Enables archiving with the defaults: a daily dump and 7 days of retention. */
function keep_archive(): Change {
  const body = { dump_every_h: 24, keep_days: 7 };
  return {
    title: t("archive.begin"), button: t("archive.begin"), effects: [t("archive.begin.effect"), t("backups.create.place")],
    commands: { cli: "shardline backup archive set --keep-days 7", http: { method: "POST", path: "/backup-archive", body } },
    run: () => post("/backup-archive", body), done: t("archive.begun"),
  };
}

function end_archive(): Change {
  return {
    title: t("archive.end"), button: t("archive.end"), danger: true, effects: [t("archive.end.effect")],
    commands: { cli: "shardline backup archive end", http: { method: "POST", path: "/backup-archive:end" } },
    run: () => post("/backup-archive:end"), done: t("archive.ended"),
  };
}

/** Shows the point-in-time recovery window. */
function Archive({ ask, fill, blocked }: { ask: (change: Change) => void; fill: (form: Form) => void; blocked: string | undefined }): JSX.Element | null {
  const archive = useResource<BackupArchive>("/backup-archive", EVERY_MS).data;
  if (!archive) return null;
  if (!archive.settings) {
    const begin = <Button icon="plus" label={t("archive.begin")} blocked={blocked} onClick={() => ask(keep_archive())} />;
    return <Card title={t("archive")}><Empty icon="backups" title={t("archive.none")} action={begin}>{t("archive.none.hint")}</Empty></Card>;
  }
  const { first_unix_s: first, last_unix_s: last, behind_s: behind, trouble } = archive;
  const late = trouble !== null || (behind ?? 0) >= 60;
  return (
    <Card padded title={t("archive")} tools={<Button slim kind="danger" label={t("archive.end")} blocked={blocked} onClick={() => ask(end_archive())} />}>
      <p>
        <Badge tone={late ? "bad" : "ok"}>{last === null ? t("archive.dumping") : t("archive.behind", { time: seconds(behind) })}</Badge>{" "}
        {last === null ? null : t("archive.moments", { first: moment(first), last: moment(last), size: bytes(archive.bytes) })}
      </p>
      {archive.gaps?.map((gap) => <p key={gap.after_unix_s}>{t("archive.gap", { after: moment(gap.after_unix_s), before: moment(gap.before_unix_s) })}</p>)}
      {trouble ? <Notice tone="bad">{trouble}</Notice> : null}
      {last === null ? null : <p class="after"><Button label={t("restore.point")} blocked={blocked} onClick={() => fill(recovery_form(last))} /></p>}
    </Card>
  );
}

function Schedules({ ask, blocked }: { ask: (change: Change) => void; blocked: string | undefined }): JSX.Element | null {
  const found = useResource<Listing<BackupSchedule>>("/backup-schedules", EVERY_MS);
  const all = found.data?.items;
  if (!all) return null;
  const add = <Button icon="plus" label={t("schedules.add")} blocked={blocked} onClick={() => ask(nightly())} />;
  const columns: Column<BackupSchedule>[] = [
    { key: "name", label: t("schedules.name"), cell: (one) => <b>{one.schedule.name}</b>, by: (one) => one.schedule.name },
    { key: "every", label: t("schedules.every"), end: true, cell: (one) => seconds(one.schedule.every_h * 3_600), by: (one) => one.schedule.every_h },
    { key: "next", label: t("schedules.next"), cell: (one) => <span class="nowrap">{moment(one.next_unix_s)}</span>, by: (one) => one.next_unix_s },
    { key: "keep", label: t("schedules.keep"), end: true, cell: (one) => number(one.schedule.keep), by: (one) => one.schedule.keep },
    { key: "last", label: t("schedules.last"), cell: (one) => one.last ?? "–" },
    { key: "late", label: t("table.state"), cell: (one) => one.overdue_s === null ? <Badge tone="ok">{t("schedules.well")}</Badge> : <Badge tone="bad">{t("schedules.late", { time: seconds(one.overdue_s) })}</Badge> },
    { key: "do", label: "", shrink: true, cell: (one) => <Button slim kind="danger" label={t("schedules.end")} blocked={blocked} onClick={() => ask(end(one.schedule.name))} /> },
  ];
  return (
    <Card title={t("schedules")}>
      <Grid caption={t("schedules")} columns={columns} rows={all} id={(one) => one.schedule.name}
        empty={<Empty icon="backups" title={t("schedules.none")} action={add}>{t("schedules.none.hint")}</Empty>} />
    </Card>
  );
}

export function Backups(): JSX.Element {
  const found = useResource<Listing<Backup>>("/backups", EVERY_MS);
  const [change, set_change] = useState<Change>();
  const [form, set_form] = useState<Form>();
  const planning = useWork();
  const restore = (backup: Backup): void => void planning.run(async () => set_form(await restore_form(backup)));
  const all = found.data?.items;
  const blocked = may("change") ? undefined : t("may.change");
  const take = <Button kind="primary" icon="plus" label={t("backups.create")} blocked={blocked} onClick={() => set_change(create())} />;
  const columns: Column<Backup>[] = [
    { key: "id", label: t("backup"), cell: (one) => <span class="stack"><b class="nowrap">{one.id}</b>{one.encrypted ? <span class="small">{t("backups.encrypted")}</span> : null}</span>, by: (one) => one.id },
    { key: "state", label: t("table.state"), cell: (one) => <Now backup={one} />, by: (one) => one.state },
    { key: "moment", label: t("backups.moment"), cell: (one) => <span class="nowrap">{moment(one.moment_unix_s)}</span>, by: (one) => one.moment_unix_s ?? 0 },
    { key: "age", label: t("backups.age"), end: true, cell: (one) => seconds(one.age_s), by: (one) => one.age_s ?? 0 },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows), by: (one) => one.rows },
    { key: "size", label: t("table.size"), end: true, cell: (one) => bytes(one.bytes), by: (one) => one.bytes },
    { key: "checked", label: t("backups.checked"), cell: (one) => <Checked backup={one} /> },
    { key: "do", label: "", shrink: true, cell: (one) => <Verbs backup={one} ask={set_change} restore={restore} /> },
  ];
  return (
    <Page title={t("nav.backups")} lead={t("backups.lead")} actions={take}
      commands={{ cli: "shardline backup list", http: { method: "GET", path: "/backups" } }}>
      {planning.error ? <Problem error={planning.error} /> : null}
      {found.error && !all ? <Problem error={found.error} /> : null}
      {!all ? found.error ? null : <Loading /> : (
        <Card>
          <Grid caption={t("nav.backups")} columns={columns} rows={all} id={(one) => one.id} sorted={{ key: "id", down: true }}
            empty={<Empty icon="backups" title={t("backups.none")} action={take}>{t("backups.none.hint")}</Empty>} />
        </Card>
      )}
      <Restores />
      <Schedules ask={set_change} blocked={blocked} />
      <Archive ask={set_change} fill={set_form} blocked={blocked} />
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); found.refresh(); }} /> : null}
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); found.refresh(); }} /> : null}
    </Page>
  );
}

/** Shows a backup's state, with its progress while running or its error if it failed. */
function Now({ backup }: { backup: Backup }): JSX.Element {
  const { state, progress, error } = backup;
  const share = progress && progress.rows_expected > 0 ? progress.rows / progress.rows_expected : 0;
  return (
    <span class="stack">
      <State name={state} />
      {progress ? <span class="with-meter"><Meter share={share} label={t("backups.progress")} /><span class="number">{t("backups.rows", { n: number(progress.rows) })}</span></span> : null}
      {error ? <span class="small">{error}</span> : null}
    </span>
  );
}

function Checked({ backup }: { backup: Backup }): JSX.Element {
  const check = backup.verification;
  if (!check) return <span class="muted">{t("backups.unchecked")}</span>;
  return (
    <span class="stack">
      <State name={check.state} />
      {check.recovery_ms === null ? null : <span class="small">{t("backups.recovery", { time: millis(check.recovery_ms) })}</span>}
      {check.findings.slice(0, 3).map((finding) => <span key={finding} class="small">{finding}</span>)}
    </span>
  );
}

function Verbs({ backup, ask, restore }: { backup: Backup; ask: (change: Change) => void; restore: (backup: Backup) => void }): JSX.Element {
  const busy = backup.progress || backup.state === "running" ? t("backups.busy") : undefined;
  const incomplete = backup.state === "complete" ? undefined : t("backups.incomplete");
  const checking = may("operate") ? (busy ?? incomplete) : t("may.operate");
  const removing = may("change") ? busy : t("may.change");
  return (
    <span class="row">
      <Button slim label={t("restore")} blocked={removing ?? incomplete} onClick={() => restore(backup)} />
      <Button slim label={t("backups.verify")} blocked={checking} onClick={() => ask(verify(backup.id, false))} />
      <Button slim label={t("backups.prove")} blocked={checking ?? (backup.encrypted ? t("backups.sealed") : undefined)} onClick={() => ask(verify(backup.id, true))} />
      <Button slim kind="danger" label={t("remove.button")} blocked={removing} onClick={() => ask(remove(backup.id))} />
    </span>
  );
}
