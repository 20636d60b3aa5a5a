// Charts per shard and server, with marks for failovers, jobs and configuration changes.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, may } from "../api/client";
import type { LoadHistory, ServerPoint } from "../api/incidents";
import { useResource } from "../state/resource";
import { useWork } from "../state/work";
import { known, micros, moment, number, rate, seconds, t } from "../text";
import { Button, Card, Loading, Notice, Problem, Segments } from "../ui/basics";
import { download } from "../ui/download";
import { Lines, type Line } from "../ui/lines";
import { Page } from "../ui/page";

const EVERY_MS = 10_000;
const RANGES = [10, 60, 360, 1440, 10080] as const;
const COLOURS = 6;
const MARKS_LISTED = 20;

type Format = (value: number | null) => string;
const percent: Format = (value) => (value === null ? "–" : `${number(value, 1)} %`);

/** Puts series that are sampled at different times on one time axis. */
function aligned<P extends { unix_s: number }>(series: readonly { label: string; points: readonly P[] }[], value: (point: P) => number | null): { times: number[]; lines: Line[] } {
  const times = [...new Set(series.flatMap((one) => one.points.map((point) => point.unix_s)))].sort((a, b) => a - b);
  const lines = series.map(({ label, points }, index): Line => {
    const at = new Map(points.map((point) => [point.unix_s, value(point)]));
    return { label, colour: ((index % COLOURS) + 1) as Line["colour"], values: times.map((time) => at.get(time) ?? null) };
  });
  return { times, lines: lines.filter((line) => line.values.some((one) => one !== null)) };
}

export function Monitoring(): JSX.Element {
  const { busy, error, run } = useWork();
  const save = (): Promise<void> => run(async () => download("shardline-diagnose.json", JSON.stringify(await get("/support-bundle"), null, 2), "application/json"));
  return (
    <Page title={t("nav.monitoring")} lead={t("monitoring.lead")}
      actions={<Button icon="down" label={t("monitoring.bundle")} busy={busy} blocked={may("statements") ? undefined : t("may.statements")} onClick={() => void save()} />}
      commands={{ cli: "shardline cluster load\nshardline diagnose", http: { method: "GET", path: "/metrics/servers?minutes=60" } }}>
      {error ? <Problem error={error} /> : null}
      <LoadCharts />
    </Page>
  );
}

/** The charts of all shards, or of one. */
export function LoadCharts({ shard }: { shard?: string }): JSX.Element {
  const [minutes, choose] = useState("60");
  const found = useResource<LoadHistory>(`/metrics/servers?minutes=${minutes}${shard ? `&shard=${encodeURIComponent(shard)}` : ""}`, EVERY_MS);
  return (
    <>
      <div class="row"><Segments label={t("range.label")} value={minutes} options={RANGES.map((one) => ({ value: String(one), label: t(`range.${one}`) }))} choose={choose} /></div>
      {found.data ? <Charts history={found.data} /> : found.error ? <Problem error={found.error} /> : <Loading />}
    </>
  );
}

function Charts({ history }: { history: LoadHistory }): JSX.Element {
  const names = [...new Set(history.shards.filter((point) => point.statements_per_s > 0).map((point) => point.shard))].sort();
  const shards = names.map((label) => ({ label, points: history.shards.filter((point) => point.shard === label) }));
  const servers = history.servers.map((one) => ({ label: `${one.shard} ${one.address.replace("127.0.0.1", "")}`, points: one.points }));
  const common = { waiting: t("chart.waiting"), marks: history.marks.map((mark) => mark.unix_s), joined: true, height: 150 };
  const per_shard = t("monitoring.per_shard");
  const charts: [Exclude<keyof ServerPoint, "unix_s">, string, Format][] = [
    ["statements_per_s", t("monitoring.server_qps"), rate],
    ["connections", t("table.connections"), rate],
    ["lock_waits_per_s", t("monitoring.lock_waits"), rate],
    ["lag_s", t("monitoring.lag"), seconds],
    ["buffer_pool_used_percent", t("monitoring.pool_used"), percent],
    ["buffer_pool_hit_percent", t("monitoring.pool_hits"), percent],
    ["disk_used_percent", t("monitoring.disk"), percent],
  ];
  return (
    <>
      {history.missing.map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      <div class="two">
        <Lines {...common} {...aligned(shards, (point) => point.statements_per_s)} title="QPS" note={per_shard} format={rate} />
        <Lines {...common} {...aligned(shards, (point) => (point.statements_per_s > 0 ? point.mean_us : null))} title={t("chart.latency")} note={per_shard} format={micros} />
        {charts.map(([key, title, format]) => {
          const data = aligned(servers, (point) => point[key]);
          return key === "lag_s" && data.lines.length === 0 ? null : <Lines key={key} {...common} {...data} title={title} format={format} least={format === percent ? 100 : format === seconds ? 10 : 1} />;
        })}
      </div>
      {history.marks.length === 0 ? null : (
        <Card title={t("monitoring.marks")} note={t("monitoring.marks.note")} padded>
          <dl class="facts">
            {history.marks.slice(-MARKS_LISTED).reverse().flatMap((mark) => [<dt>{moment(mark.unix_s)}</dt>, <dd class="one-line" title={mark.text}><span class="tag">{known("mark", mark.kind)}</span> {mark.text}</dd>])}
          </dl>
        </Card>
      )}
    </>
  );
}
