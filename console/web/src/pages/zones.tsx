// Lists zones with their members, and switches all primaries to one zone.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Listing, Zone, ZoneSwitched } from "../api/types";
import { useResource } from "../state/resource";
import { t } from "../text";
import { Button, Card } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 10_000;

/** Shows the zones table, or nothing if no host is assigned to a zone. */
export function Zones(): JSX.Element | null {
  const zones = useResource<Listing<Zone>>("/zones", EVERY_MS);
  const [change, set_change] = useState<Change>();
  const found = zones.data?.items ?? [];
  if (!found.some((one) => one.name)) return null;
  const names = (all: string[]) => (all.length > 0 ? all.join(", ") : <span class="muted">–</span>);
  const columns: Column<Zone>[] = [
    { key: "name", label: t("zones.name"), cell: (one) => (one.name ? <b>{one.name}</b> : <span class="muted">{t("zones.nowhere")}</span>), by: (one) => one.name ?? "~" },
    { key: "primaries", label: t("zones.primaries"), cell: (one) => names(one.primaries) },
    { key: "replicas", label: t("zones.replicas"), cell: (one) => names(one.replicas) },
    { key: "proxies", label: t("topology.proxies"), cell: (one) => <span class="mono">{names(one.proxies)}</span> },
    { key: "nodes", label: t("topology.nodes"), cell: (one) => <span class="mono">{names(one.meta_nodes)}</span> },
    { key: "verbs", label: "", end: true, cell: (one) => <TakeOver zone={one} ask={set_change} /> },
  ];
  return (
    <Card title={t("zones.title")} note={t("zones.note")}>
      <Grid caption={t("zones.title")} columns={columns} rows={found} id={(one) => one.name ?? ""} />
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); zones.refresh(); }} /> : null}
    </Card>
  );
}

function TakeOver({ zone, ask }: { zone: Zone; ask: (change: Change) => void }): JSX.Element | null {
  const name = zone.name;
  if (!name || zone.replicas.length === 0) return null;
  const path = `/zones/${encodeURIComponent(name)}:switchover`;
  const change: Change = {
    title: t("zones.switch.title", { zone: name }), button: t("zones.switch"),
    effects: [t("zones.switch.effect"), t("switch.effect.wait"), t("switch.effect.all")],
    commands: { cli: `shardline zone switchover ${name}`, http: { method: "POST", path } },
    run: async () => {
      const done = await post<ZoneSwitched>(path);
      const left = done.left.map((one) => `${one.shard}: ${one.reason}`);
      change.done = left.length > 0 ? t("zones.left", { why: left.join("; ") }) : t("zones.switched", { count: done.switched.length, zone: name });
    },
  };
  return <Button slim label={t("zones.switch")} blocked={may("change") ? undefined : t("may.change")} onClick={() => ask(change)} />;
}
