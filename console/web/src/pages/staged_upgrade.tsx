// The staged upgrade on the Upgrade page: its progress per host, and the buttons to start and cancel it.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import { has } from "../api/provided";
import { useResource } from "../state/resource";
import { t } from "../text";
import { Badge, Button, Card, type Tone } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";

const EVERY_MS = 2_000;

type State = "staged" | "running" | "reverting" | "finished" | "failed" | "pending" | "upgrading" | "upgraded" | "reverted";
interface Host { name: string; previous: string; state: State; error: string | null }
interface Upgrade { build: string; state: State; hosts: Host[] }

function badge(state: State): JSX.Element {
  const looks: Record<State, [Tone, string]> = {
    staged: ["info", t("upgrade.state.staged")],
    running: ["info", t("upgrade.state.running")],
    reverting: ["warn", t("upgrade.state.reverting")],
    finished: ["ok", t("upgrade.state.finished")],
    failed: ["bad", t("upgrade.state.failed")],
    pending: ["quiet", t("upgrade.state.pending")],
    upgrading: ["info", t("upgrade.state.upgrading")],
    upgraded: ["ok", t("upgrade.state.upgraded")],
    reverted: ["warn", t("upgrade.state.reverted")],
  };
  return <Badge tone={looks[state][0]}>{looks[state][1]}</Badge>;
}

function start({ build, hosts }: Upgrade): Change {
  return {
    title: t("upgrade.start"), button: t("upgrade.start"),
    effects: [
      t("upgrade.start.restarts", { build, hosts: hosts.map((one) => one.name).join(", ") }),
      t("upgrade.start.clients"),
      t("upgrade.start.reverts"),
    ],
    commands: { cli: "shardline upgrade start", http: { method: "POST", path: "/upgrade:start", body: { build } } }, run: () => post("/upgrade:start", { build }),
  };
}

function cancel(): Change {
  return {
    title: t("upgrade.cancel"), button: t("upgrade.cancel"), danger: true,
    effects: [t("upgrade.cancel.effect")],
    commands: { cli: "shardline upgrade cancel", http: { method: "POST", path: "/upgrade:cancel" } }, run: () => post("/upgrade:cancel"),
  };
}

export function StagedUpgrade(): JSX.Element | null {
  const [change, set_change] = useState<Change>();
  const status = useResource<{ upgrade: Upgrade | null }>(has("/upgrade") ? "/upgrade" : null, EVERY_MS);
  const upgrade = status.data?.upgrade;
  if (!upgrade) return null;
  const blocked = may("change") ? undefined : t("may.change");
  const columns: Column<Host>[] = [
    { key: "name", label: t("upgrade.host"), cell: (one) => <b class="mono">{one.name}</b> },
    { key: "previous", label: t("upgrade.previous"), cell: (one) => <span class="mono">{one.previous}</span> },
    { key: "state", label: t("upgrade.progress"), cell: (one) => <>{badge(one.state)} {one.error}</> },
  ];
  const title = t("upgrade.to", { build: upgrade.build });
  const actions = (
    <>
      {badge(upgrade.state)}
      {upgrade.state === "finished" || upgrade.state === "failed" ? null : <Button label={t("upgrade.cancel")} blocked={blocked} onClick={() => set_change(cancel())} />}
      {upgrade.state === "staged" ? <Button kind="primary" label={t("upgrade.start")} blocked={blocked} onClick={() => set_change(start(upgrade))} /> : null}
    </>
  );
  return (
    <Card title={title} tools={actions}>
      <Grid caption={title} columns={columns} rows={upgrade.hosts} id={(one) => one.name} />
      {change ? <ChangeDrawer change={change} close={() => set_change(undefined)} /> : null}
    </Card>
  );
}
