// The Upgrade page: versions per host, the staged upgrade, and the upgrade and rollback commands.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import { has } from "../api/provided";
import type { Listing, Proxy, Server } from "../api/types";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { t } from "../text";
import { Badge, Button, Card, Loading, Notice, Problem } from "../ui/basics";
import { ChangeDrawer, CommandList, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { StagedUpgrade } from "./staged_upgrade";

const EVERY_MS = 5_000;

interface Host { name: string; proxies: string[]; servers: string[] }

const host_of = (address: string): string => address.replace(/:\d+$/, "");
const distinct = (all: readonly (string | null)[]): string[] => [...new Set(all.filter((one): one is string => one !== null))].sort();

/** Groups proxy and database server versions by the host in their addresses. */
function hosts(proxies: readonly Proxy[], servers: readonly Server[]): Host[] {
  const names = distinct([...proxies, ...servers].map((one) => host_of(one.address)));
  return names.map((name) => ({
    name,
    proxies: distinct(proxies.filter((one) => host_of(one.address) === name).map((one) => one.version)),
    servers: distinct(servers.filter((one) => host_of(one.address) === name).map((one) => one.version)),
  }));
}

function finalize(cluster: string, version: number): Change {
  return {
    title: t("upgrade.finalize"), button: t("upgrade.finalize"), danger: true, confirm: cluster,
    effects: [t("upgrade.finalize.effect", { version })],
    commands: { cli: "shardline cluster finalize", http: { method: "POST", path: "/cluster:finalize" } }, run: () => post("/cluster:finalize"),
  };
}

export function Upgrade(): JSX.Element {
  const [change, set_change] = useState<Change>();
  const cluster = useCluster();
  const proxies = useResource<Listing<Proxy>>("/proxies", EVERY_MS);
  const servers = useResource<Listing<Server>>(has("/servers") ? "/servers" : null, EVERY_MS);
  const live = proxies.data?.items.filter((one) => one.state === "live") ?? [];
  const running = distinct([...live.map((one) => one.version), cluster?.version ?? null]);
  const columns: Column<Host>[] = [
    { key: "name", label: t("upgrade.host"), cell: (one) => <b class="mono">{one.name}</b>, by: (one) => one.name },
    { key: "proxies", label: "Shardline", cell: (one) => (one.proxies.length > 0 ? one.proxies.map((version) => <Badge key={version} tone={running.length > 1 ? "warn" : "ok"}>{version}</Badge>) : <span class="muted">–</span>) },
    { key: "servers", label: t("topology.servers"), cell: (one) => one.servers.join(", ") || "–" },
  ];
  const actions = cluster && cluster.cluster_version.active < cluster.cluster_version.supported ? (
    <Button kind="primary" label={t("upgrade.finalize")} blocked={may("change") ? undefined : t("may.change")} onClick={() => set_change(finalize(cluster.name, cluster.cluster_version.supported))} />
  ) : null;
  return (
    <Page title={t("nav.upgrade")} lead={t("upgrade.lead")} actions={actions} commands={{ cli: "shardline cluster proxies", http: { method: "GET", path: "/proxies" } }}>
      {proxies.error && !proxies.data ? <Problem error={proxies.error} /> : null}
      {!proxies.data ? proxies.error ? null : <Loading /> : (
        <>
          {running.length > 1 ? <Notice tone="warn"><b>{t("upgrade.mixed", { versions: running.join(", ") })}</b><div>{t("upgrade.mixed.hint")}</div></Notice>
            : <Notice tone="ok"><b>{t("upgrade.same", { version: running[0] ?? "–" })}</b></Notice>}
          <StagedUpgrade />
          <Card title={t("upgrade.hosts")}><Grid caption={t("upgrade.hosts")} columns={columns} rows={hosts(live, servers.data?.items ?? [])} id={(one) => one.name} sorted={{ key: "name", down: false }} /></Card>
          <Card title={t("upgrade.how")} padded>
            <div class="stack">
              <p>{t("upgrade.stage")}</p><CommandList commands={{ cli: "./shardline upgrade stage" }} />
              <p>{t("upgrade.new")}</p><CommandList commands={{ cli: "./shardline cluster upgrade" }} />
              <p>{t("upgrade.back")}</p><CommandList commands={{ cli: "shardline cluster rollback" }} />
              <p class="muted">{t("upgrade.keys")}</p>
            </div>
          </Card>
        </>
      )}
      {change ? <ChangeDrawer change={change} close={() => set_change(undefined)} /> : null}
    </Page>
  );
}
