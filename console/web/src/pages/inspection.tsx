// The Inspection page: health check findings with their severity and suggested fixes.
import type { JSX } from "preact";
import { get, may, post } from "../api/client";
import { has } from "../api/provided";
import type { Difference, Finding, Inspection, InspectionLine, Level, Listing, ReportDocument } from "../api/types";
import { language } from "../state/preferences";
import { useResource } from "../state/resource";
import { go, link } from "../state/route";
import { useWork } from "../state/work";
import { known, moment, number, t } from "../text";
import { Badge, Button, Card, Empty, Figure, Loading, Notice, Problem, type Tone } from "../ui/basics";
import { download } from "../ui/download";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { InspectionTimes } from "./inspection_schedule";

export const LEVEL_TONES: Record<Level, Tone> = { high: "bad", medium: "warn", low: "info" };
const RANKS: Record<Level, number> = { high: 3, medium: 2, low: 1 };
const LEVELS: readonly Level[] = ["high", "medium", "low"];

export function LevelBadge({ level }: { level: Level }): JSX.Element {
  return <Badge tone={LEVEL_TONES[level]}>{known("level", level)}</Badge>;
}

/** Downloads a report as a self-contained HTML file. */
async function save(id: number): Promise<void> {
  const report = await get<ReportDocument>(`/inspections/${id}/document?lang=${language.get()}`);
  download(report.name, report.html, "text/html");
}

export function InspectionPage({ id }: { id: string | undefined }): JSX.Element {
  const all = useResource<Listing<InspectionLine>>("/inspections", 0);
  const lines = all.data?.items ?? [];
  const wanted = id ?? lines[0]?.id;
  const report = useResource<Inspection>(wanted === undefined ? null : `/inspections/${wanted}?lang=${language.get()}`, 0);
  const { busy, error, run } = useWork();
  const inspect = (): Promise<void> => run(async () => {
    const made = await post<Inspection>(`/inspections?lang=${language.get()}`);
    all.refresh();
    go("inspection", made.id);
  });
  const blocked = may("operate") ? undefined : t("may.operate");
  const start = <Button kind="primary" icon="play" label={t(busy ? "inspection.running" : "inspection.run")} busy={busy} blocked={blocked} onClick={() => void inspect()} />;
  const found = report.data;
  const actions = <>{found ? <Button icon="down" label={t("inspection.save")} onClick={() => void run(() => save(found.id))} /> : null}{start}</>;
  const problem = error ?? all.error ?? report.error;
  return (
    <Page title={t("nav.inspection")} lead={t("inspection.lead")} actions={actions} commands={{ cli: "shardline inspect run", http: { method: "POST", path: "/inspections", body: {} } }}>
      {problem ? <Problem error={problem} /> : null}
      {found ? <Report report={found} before={lines.some((one) => one.id < found.id)} /> : lines.length > 0 || !all.data ? (problem ? null : <Loading />) : (
        <Card><Empty icon="inspection" title={t("inspection.none")} action={start}>{t("inspection.none.hint")}</Empty></Card>
      )}
      {has("/inspection-schedule") ? <InspectionTimes /> : null}
      {lines.length > 0 ? <Earlier lines={lines} shown={found?.id} /> : null}
    </Page>
  );
}

function Report({ report, before }: { report: Inspection; before: boolean }): JSX.Element {
  const difference = useResource<Difference>(before ? `/inspections:diff?to=${report.id}` : null, 0).data;
  const count = (level: Level): number =>
    report.findings.filter((one) => one.level === level).length;
  const columns: Column<Finding>[] = [
    { key: "level", label: t("inspection.level"), cell: (one) => <LevelBadge level={one.level} />, by: (one) => RANKS[one.level] },
    { key: "what", label: t("inspection.what"), cell: (one) => <div><b>{one.title}</b><div class="muted small">{one.impact}</div></div>, by: (one) => one.title ?? one.check },
    { key: "where", label: t("inspection.where"), cell: (one) => <div>{one.subject}<div class="mono small muted">{one.evidence}</div></div>, by: (one) => one.subject },
    { key: "fix", label: t("inspection.fix"), cell: (one) => <div><div class="muted small">{known("fix", one.fix.place)}</div><code>{one.fix.text}</code></div> },
  ];
  const more = Object.values(report.left_out).reduce((sum, left) => sum + left, 0);
  return (
    <>
      <section class="card" aria-label={t("inspection.summary")}>
        <div class="figures">
          {LEVELS.map((level) => <Figure key={level} label={known("level", level)} value={number(count(level))} note={t(`inspection.note.${level}`)} />)}
          <Figure label={t("inspection.checks")} value={number(report.checks)} note={`${moment(report.unix_s)} · ${t("inspection.servers", { n: report.servers })}`} />
        </div>
      </section>
      {difference ? <p class="muted">{t("inspection.difference", { id: difference.from, appeared: difference.appeared.length, gone: difference.gone.length })}</p> : null}
      {report.unseen.map((why) => <Notice key={why} tone="warn">{why}</Notice>)}
      <Card title={t("inspection.findings")} note={more > 0 ? t("inspection.left_out", { n: more }) : undefined}>
        <Grid caption={t("inspection.findings")} columns={columns} rows={report.findings} id={(one) => `${one.check} ${one.subject}`} sorted={{ key: "level", down: true }}
          empty={<Empty icon="check" title={t("inspection.clean")}>{t("inspection.clean.hint")}</Empty>} />
      </Card>
    </>
  );
}

function Earlier({ lines, shown }: { lines: readonly InspectionLine[]; shown: number | undefined }): JSX.Element {
  const columns: Column<InspectionLine>[] = [
    { key: "id", label: "#", cell: (one) => (one.id === shown ? <b>{one.id}</b> : <a href={link("inspection", one.id)}>{one.id}</a>), by: (one) => one.id },
    { key: "when", label: t("table.when"), cell: (one) => <span class="number nowrap">{moment(one.unix_s)}</span>, by: (one) => one.unix_s },
    { key: "checks", label: t("inspection.checks"), end: true, cell: (one) => number(one.checks), by: (one) => one.checks },
    ...LEVELS.map((level) => ({ key: level, label: known("level", level), end: true, cell: (one: InspectionLine) => number(one[level]), by: (one: InspectionLine) => one[level] })),
  ];
  return (
    <Card title={t("inspection.reports")} note={t("inspection.reports.note")}>
      <Grid caption={t("inspection.reports")} columns={columns} rows={lines} id={(one) => one.id} sorted={{ key: "id", down: true }} />
    </Card>
  );
}
