// One import: its progress, its verification, its rehearsal, and the steps that are possible now.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { DifferingRow, Import, ImportState, RehearsedDigest } from "../api/imports";
import { useResource } from "../state/resource";
import { link } from "../state/route";
import { known, micros, millis, moment, number, seconds, t, type Key } from "../text";
import { Badge, Button, Card, Empty, Figure, Loading, Notice, Problem } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { Steps } from "./stepper";

const EVERY_MS = 1_000;
const PHASES: ImportState[] = ["preparing", "copying", "catching_up", "verifying", "ready", "cut_over", "finished"];

interface Step { verb: string; label: Key; effects: Key[]; states: ImportState[]; kind?: "primary" | "danger"; repair?: boolean }

const STEPS: Step[] = [
  { verb: "verify", label: "verb.verify", effects: ["import.verify.1"], states: ["ready", "cut_over"] },
  { verb: "verify", label: "import.repair", effects: ["import.repair.1"], states: ["ready", "cut_over"], repair: true },
  { verb: "rollback", label: "verb.rollback", effects: ["import.hold", "import.rollback.1"], states: ["cut_over"] },
  { verb: "cancel", label: "import.cancel", effects: ["import.cancel.1"], states: PHASES.slice(0, 5), kind: "danger" },
  { verb: "cutover", label: "verb.cutover", effects: ["import.hold", "import.cutover.1", "import.cutover.2"], states: ["ready"], kind: "primary" },
  { verb: "finish", label: "verb.finish", effects: ["import.finish.1"], states: ["cut_over"], kind: "primary" },
];

export function ImportBadge({ job }: { job: Import }): JSX.Element {
  const waits = job.state === "ready" || job.state === "cut_over" || job.state === "finished";
  return <Badge tone={job.problem ? "bad" : job.state === "cancelled" ? "quiet" : waits ? "ok" : "info"}>{known("phase", job.state)}</Badge>;
}

function change_of(job: Import, step: Step, after: () => void): Change {
  const [path, body] = [`/imports/${job.id}:${step.verb}`, step.repair ? { repair: true } : {}];
  const is_final = step.verb === "cancel" || step.verb === "finish";
  return {
    title: `${t(step.label)}: ${job.databases.join(", ")}`, button: t(step.label), effects: step.effects.map((key) => t(key)),
    danger: is_final, ...(is_final ? { confirm: job.databases[0] ?? "" } : {}),
    commands: { cli: `shardline import ${step.verb} ${job.id}${step.repair ? " --repair" : ""}`, http: { method: "POST", path, body } },
    run: () => post(path, body), after,
  };
}

export function ImportPage({ id }: { id: string }): JSX.Element {
  const asked = useResource<Import>(`/imports/${encodeURIComponent(id)}`, EVERY_MS);
  const [change, set_change] = useState<Change>();
  const job = asked.data;
  const steps = STEPS.filter((step) => job && step.states.includes(job.state) && (!step.repair || (job.verification?.differing ?? 0) > 0));
  const actions = job && steps.map((step) => {
    const blocked = !may("change") ? t("may.change") : job.pending && step.verb !== "cancel" ? t("import.pending") : undefined;
    return <Button key={step.label} kind={step.kind} label={t(step.label)} blocked={blocked} busy={job.pending === step.verb} onClick={() => set_change(change_of(job, step, asked.refresh))} />;
  });
  return (
    <Page title={job ? t("import.title", { databases: job.databases.join(", "), from: job.from }) : t("nav.imports")} above={<a href={link("imports")}>{t("nav.imports")}</a>}
      beside={job ? <ImportBadge job={job} /> : null} actions={actions} commands={{ cli: `shardline import status ${id}`, http: { method: "GET", path: `/imports/${id}` } }}>
      {asked.error ? <Problem error={asked.error} /> : null}
      {!job ? asked.error ? null : <Loading /> : (
        <>
          {job.failure ? <Notice tone="bad" role="alert"><b>{t("import.failure")}</b><div>{job.failure}</div></Notice> : null}
          {job.problem ? <Notice tone="warn" role="alert"><b>{t("import.problem")}</b><div>{job.problem}</div></Notice> : null}
          <Progress job={job} />
          <Differences job={job} />
          {job.state === "ready" || job.rehearsal.digests.length > 0 ? <Rehearsal job={job} /> : null}
        </>
      )}
      {change ? <ChangeDrawer change={change} close={() => set_change(undefined)} /> : null}
    </Page>
  );
}

function Progress({ job }: { job: Import }): JSX.Element {
  const serves = job.state === "cut_over" || job.state === "finished";
  const note = job.state === "cancelled" ? undefined : serves ? t("import.serves.cluster") : job.passes_through ? t("import.serves.source") : t("import.serves.copy");
  return (
    <Card title={t("job.progress")} note={job.made_read_only ? `${note} ${t("import.read_only")}` : note}>
      <Steps phases={PHASES} now={job.state === "finished" ? PHASES.length : PHASES.indexOf(job.state)} stopped={job.problem ? "bad" : undefined} />
      <div class="figures">
        <Figure label={t("import.tables")} value={`${number(job.tables_done)} / ${number(job.tables)}`} note={job.table} />
        <Figure label={t("table.rows")} value={number(job.rows_done)} note={job.state === "copying" ? t("job.of_about", { rows: number(job.rows) }) : ""} />
        <Figure label={t("job.lag")} value={job.position ? seconds(job.lag_s) : "–"} note={job.position} />
        <Figure label={t("import.differing")} value={number(job.verification?.differing)} note={job.verification ? moment(job.verification.at_unix_s) : ""} />
        <Figure label={t("job.pause")} value={millis(job.pause_ms)} note={t("job.pause.note")} />
      </div>
    </Card>
  );
}

function Differences({ job }: { job: Import }): JSX.Element | null {
  const rows = job.verification?.differing ? job.verification.examples : [];
  const columns: Column<DifferingRow>[] = [
    { key: "table", label: t("table"), cell: (one) => <b>{one.table}</b> },
    { key: "key", label: t("import.row"), cell: (one) => <span class="mono small">{one.key}</span> },
    { key: "difference", label: t("import.finding"), cell: (one) => known("import_row", one.difference) },
  ];
  const lines = [...job.left_out.map((one) => t("import.left_out", one)), ...job.notes];
  if (rows.length + lines.length === 0) return null;
  return (
    <Card title={t("import.differences")}>
      {rows.length > 0 ? <Grid caption={t("import.differing")} columns={columns} rows={rows} id={(one) => `${one.table} ${one.key}`} /> : null}
      {lines.length > 0 ? <div class="card-body"><ul class="bullets">{lines.map((line) => <li key={line}>{line}</li>)}</ul></div> : null}
    </Card>
  );
}

function Result({ digest }: { digest: RehearsedDigest }): JSX.Element {
  if (digest.error !== null) return <Badge tone="bad">{digest.error ? t("import.result.error", { number: digest.error }) : t("import.result.unsupported")}</Badge>;
  if (digest.is_write) return digest.cross_shard > 0 ? <Badge tone="warn">{t("import.result.cross_shard")}</Badge> : <Badge tone="ok">{t("import.result.one_shard")}</Badge>;
  if (digest.different > 0) return <Badge tone="bad">{t("import.result.different")}</Badge>;
  return digest.equal > 0 ? <Badge tone="ok">{t("import.result.equal")}</Badge> : <Badge tone="quiet">{t("import.result.unstable")}</Badge>;
}

function Rehearsal({ job }: { job: Import }): JSX.Element {
  const mean = (one: RehearsedDigest, total_us: number): string => (one.is_write ? "–" : micros(total_us / one.samples));
  const columns: Column<RehearsedDigest>[] = [
    { key: "result", label: t("import.result"), shrink: true, cell: (one) => <Result digest={one} /> },
    { key: "digest", label: t("bin.statement"), cell: (one) => <span class="mono small">{one.digest}</span> },
    { key: "samples", label: t("import.samples"), end: true, cell: (one) => number(one.samples), by: (one) => one.samples },
    { key: "source", label: t("import.from"), end: true, cell: (one) => mean(one, one.source_us), by: (one) => one.source_us / one.samples },
    { key: "cluster", label: t("import.cluster"), end: true, cell: (one) => mean(one, one.cluster_us), by: (one) => one.cluster_us / one.samples },
    { key: "shards", label: t("import.shards"), end: true, cell: (one) => number(one.shards_max), by: (one) => one.shards_max },
  ];
  return (
    <Card title={t("import.rehearsal")} note={t("import.rehearsal.note", { count: number(job.rehearsal.passed) })}>
      <Grid caption={t("import.rehearsal")} columns={columns} rows={job.rehearsal.digests} id={(one) => one.digest}
        empty={<Empty icon="sql" title={t("import.rehearsal.none")}>{t("import.rehearsal.hint")}</Empty>} />
    </Card>
  );
}
