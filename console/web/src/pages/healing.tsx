// The failover policy, the supervisor's journal and manual switchover.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Failover, Listing, Note, Server, Switched } from "../api/types";
import { useResource } from "../state/resource";
import { known, millis, moment, t } from "../text";
import { Badge, Button, Card, Empty, Segments, type Tone } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 3_000;
const POLICIES = ["auto", "suggest", "off"] as const;
type Policy = (typeof POLICIES)[number];
const TONES: Record<string, Tone> = { seen: "info", decided: "info", done: "ok", refused: "warn" };

/** Shows the failover policy and the journal, filtered to `shard` if given. */
export function Healing({ shard }: { shard?: string }): JSX.Element {
  const notes = useResource<Listing<Note>>("/supervisor/journal", EVERY_MS);
  const failover = useResource<Failover>("/supervisor", EVERY_MS);
  const [change, set_change] = useState<Change>();
  const found = (notes.data?.items ?? []).filter((note) => shard === undefined || note.shard === shard);
  const columns: Column<Note>[] = [
    { key: "number", label: t("table.when"), cell: (one) => <span class="number nowrap">{moment(one.unix_s)}</span>, by: (one) => one.number },
    ...(shard === undefined ? [{ key: "shard", label: t("shard"), cell: (one: Note) => <b>{one.shard}</b>, by: (one: Note) => one.shard }] : []),
    { key: "kind", label: t("healing.kind"), cell: (one) => <Badge tone={TONES[one.kind] ?? "quiet"}>{known("note", one.kind)}</Badge>, by: (one) => one.kind },
    { key: "text", label: t("healing.what"), cell: (one) => one.text },
  ];
  const policy = failover.data ? (
    <Segments label={t("healing.policy")} value={failover.data.policy as Policy} options={POLICIES.map((value) => ({ value, label: known("policy", value) }))}
      choose={(wanted) => set_change(policy_change(wanted))} />
  ) : null;
  return (
    <Card title={t("healing.title")} note={t("healing.note")} tools={policy}>
      <Grid caption={t("healing.title")} columns={columns} rows={found} id={(one) => one.number} sorted={{ key: "number", down: true }}
        empty={<Empty icon="check" title={t("healing.none")}>{t("healing.none.hint")}</Empty>} />
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); failover.refresh(); }} /> : null}
    </Card>
  );
}

function policy_change(policy: Policy): Change {
  const path = "/supervisor:failover";
  return {
    title: t("healing.change", { policy: known("policy", policy) }), button: t("healing.button"), danger: policy === "off",
    effects: [t(`healing.effect.${policy}`)],
    commands: { cli: `shardline shard failover ${policy}`, http: { method: "POST", path, body: { policy } } },
    run: () => post(path, { policy }), done: t("healing.changed"),
  };
}

/** A button that promotes a replica to primary (a planned switchover). */
export function SwitchOver({ server, ask }: { server: Server; ask: (change: Change) => void }): JSX.Element | null {
  if (server.role === "primary") return null;
  const { shard, address } = server;
  const path = `/shards/${encodeURIComponent(shard)}:switchover`;
  const blocked = !may("change") ? t("may.change") : !server.up ? t("switch.down") : undefined;
  const change: Change = {
    title: t("switch.title", { address }), button: t("switch.button"),
    effects: [t("switch.effect.wait"), t("switch.effect.all"), t("switch.effect.back")],
    commands: { cli: `shardline shard switchover ${shard} --to ${address}`, http: { method: "POST", path, body: { to: address } } },
    run: async () => {
      const switched = await post<Switched>(path, { to: address });
      change.done = t("switch.done", { to: switched.to, pause: millis(switched.pause_ms) });
    },
  };
  return <Button slim label={t("switch.button")} blocked={blocked} onClick={() => ask(change)} />;
}
