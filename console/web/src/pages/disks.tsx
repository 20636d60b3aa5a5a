// Disk usage per database server, with a forecast of the days until each disk is full.
import type { JSX } from "preact";
import type { Disk, Listing } from "../api/types";
import { useResource } from "../state/resource";
import { bytes, number, t } from "../text";
import { Badge, Card, type Tone } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 60_000;
const DAYS_SOON = 14;

export function useDisks(): Disk[] | undefined {
  return useResource<Listing<Disk>>("/capacity", EVERY_MS).data?.items;
}

function Days({ left }: { left: number | null }): JSX.Element {
  if (left === null) return <span class="muted">–</span>;
  const tone: Tone = left <= DAYS_SOON ? "warn" : "ok";
  return <Badge tone={tone}>{number(left)}</Badge>;
}

export function Disks(): JSX.Element | null {
  const disks = useDisks();
  if (!disks) return null;
  const columns: Column<Disk>[] = [
    { key: "shard", label: t("shard"), cell: (one) => one.shard, by: (one) => one.shard },
    { key: "address", label: t("table.address"), cell: (one) => <span class="mono">{one.address}</span>, by: (one) => one.address },
    { key: "size", label: t("table.size"), end: true, cell: (one) => bytes(one.size), by: (one) => one.size ?? -1 },
    { key: "free", label: t("disks.free"), end: true, cell: (one) => bytes(one.free), by: (one) => one.free ?? -1 },
    { key: "grows", label: t("disks.grows"), end: true, cell: (one) => (one.per_day === null ? "–" : `${one.per_day < 0 ? "−" : ""}${bytes(Math.abs(one.per_day))}`), by: (one) => one.per_day ?? 0 },
    { key: "left", label: t("disks.days"), end: true, cell: (one) => <Days left={one.days_left} />, by: (one) => one.days_left ?? Number.MAX_SAFE_INTEGER },
  ];
  return <Card title={t("disks")} note={t("disks.note")}><Grid caption={t("disks")} columns={columns} rows={disks} id={(one) => `${one.shard} ${one.address}`} sorted={{ key: "left", down: false }} /></Card>;
}
