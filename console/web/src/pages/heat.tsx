// A table's key heatmap: key ranges from top to bottom, time from left to right.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Heat, HeatPart } from "../api/types";
import { useResource } from "../state/resource";
import { clock, number, rate, t } from "../text";
import { Button, Card, LoadingLines, Notice, Problem, Segments } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 30_000;
const RANGES = [60, 240] as const;
/** Minimum opacity of a non-zero cell, so that it is distinguishable from an idle one. */
const FAINTEST = 0.12;

const peak = (rates: readonly number[]): number => Math.max(0, ...rates);
const mean = (rates: readonly number[]): number => rates.reduce((sum, one) => sum + one, 0) / Math.max(1, rates.length);

export function HeatCard({ path }: { path: string }): JSX.Element {
  const [minutes, choose] = useState<number>(60);
  const [as_table, set_as_table] = useState(false);
  const found = useResource<Heat>(`${path}/heat?minutes=${minutes}`, EVERY_MS);
  const heat = found.data;
  const options = RANGES.map((range) => ({ value: String(range), label: t(`range.${range}`) }));
  const tools = (
    <div class="row">
      <Segments label={t("range.label")} value={String(minutes)} options={options} choose={(value) => choose(Number(value))} />
      <Button kind="plain" slim icon={as_table ? "chart" : "table"} icon_only pressed={as_table} label={t("chart.as_table", { title: t("heat") })} onClick={() => set_as_table(!as_table)} />
    </div>
  );
  return (
    <Card title={t("heat")} note={t("heat.note")} tools={tools}>
      {found.error && !heat ? <div class="card-body"><Problem error={found.error} /></div> : null}
      {heat?.missing.map((why) => <Notice key={why} tone="warn">{why}</Notice>)}
      {!heat ? found.error ? null : <LoadingLines /> : as_table ? <Figures heat={heat} /> : <Map heat={heat} />}
    </Card>
  );
}

function Map({ heat }: { heat: Heat }): JSX.Element {
  const most = peak(heat.parts.map((part) => peak(part.per_s)));
  const hottest = heat.parts.find((part) => peak(part.per_s) === most);
  if (most === 0 || !hottest) return <div class="empty"><p>{t("heat.none")}</p></div>;
  const time = (step: number): string => clock(heat.from_unix_s + step * heat.step_s, false);
  const shade = (one: number): number => (one === 0 ? 0 : FAINTEST + (1 - FAINTEST) * (one / most));
  const steps = hottest.per_s.length;
  const hot = t("heat.hottest", { what: hottest.what, shard: hottest.shards.join(", "), rate: rate(most) });
  return (
    <div class="heat">
      <p class="muted small">{hot}</p>
      <div class="heat-rows" role="img" aria-label={`${t("heat")}: ${hot}`}>
        {heat.parts.map((part) => (
          <div key={part.what}>
            <span class="mono small" title={part.shards.join(", ")}>{part.what}</span>
            <span class="heat-cells">
              {part.per_s.map((one, step) => <i key={step} title={`${time(step)} · ${rate(one)} ${t("unit.per_s")}`}><b style={{ opacity: shade(one) }} /></i>)}
            </span>
          </div>
        ))}
      </div>
      <div class="heat-times" aria-hidden="true"><span>{time(0)}</span><span>{time(steps)}</span></div>
    </div>
  );
}

function Figures({ heat }: { heat: Heat }): JSX.Element {
  const columns: Column<HeatPart>[] = [
    { key: "what", label: t("heat.keys"), cell: (one) => <span class="mono">{one.what}</span> },
    { key: "shards", label: t("nav.shards"), cell: (one) => one.shards.join(", "), by: (one) => one.shards.join() },
    { key: "mean", label: t("heat.mean"), end: true, cell: (one) => number(mean(one.per_s), 1), by: (one) => mean(one.per_s) },
    { key: "peak", label: t("heat.peak"), end: true, cell: (one) => number(peak(one.per_s), 1), by: (one) => peak(one.per_s) },
  ];
  return <Grid caption={t("heat")} columns={columns} rows={heat.parts} id={(one) => one.what} sorted={{ key: "peak", down: true }} />;
}
