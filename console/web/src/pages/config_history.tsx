// The configuration's version history, with rollback to any version.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { ConfigVersion, Listing } from "../api/types";
import { useResource } from "../state/resource";
import { known, moment, number, t } from "../text";
import { Button, Card, Empty, Loading, Problem } from "../ui/basics";
import { Drawer } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Steps } from "./config_plan";

export function History({ blocked, go_back }: { blocked: string | undefined; go_back: (version: number) => void }): JSX.Element {
  const found = useResource<Listing<ConfigVersion>>("/config/history", 0);
  const [shown, set_shown] = useState<ConfigVersion>();
  const columns: Column<ConfigVersion>[] = [
    { key: "version", label: t("config.version"), cell: (one) => <b class="number">{one.version}</b>, by: (one) => one.version },
    { key: "when", label: t("config.when"), cell: (one) => <span class="number">{moment(one.unix_s)}</span>, by: (one) => one.unix_s },
    { key: "who", label: t("user"), cell: (one) => one.user || "–", by: (one) => one.user },
    { key: "state", label: t("table.state"), cell: (one) => known("config_state", one.state) },
    { key: "why", label: t("config.message"), cell: (one) => one.message || "–" },
    { key: "changes", label: t("config.changes"), end: true, cell: (one) => number(one.steps.length), by: (one) => one.steps.length },
    { key: "do", label: "", shrink: true, cell: (one) => (
      <span class="row">
        <Button slim label={t("audit.show")} onClick={() => set_shown(one)} />
        <Button slim label={t("config.back")} blocked={blocked} onClick={() => go_back(one.version)} />
      </span>
    ) },
  ];
  if (!found.data) return found.error ? <Problem error={found.error} /> : <Loading />;
  return (
    <Card title={t("config.history")} note={t("config.history.note")}>
      <Grid caption={t("config.history")} columns={columns} rows={found.data.items} id={(one) => one.version} sorted={{ key: "version", down: true }}
        empty={<Empty icon="config" title={t("config.history.none")}>{t("config.history.none.hint")}</Empty>} />
      {shown ? <VersionDrawer version={shown.version} close={() => set_shown(undefined)} /> : null}
    </Card>
  );
}

function VersionDrawer({ version, close }: { version: number; close: () => void }): JSX.Element {
  const found = useResource<ConfigVersion>(`/config/history/${version}`, 0);
  return (
    <Drawer title={t("config.version.n", { version })} close={close}>
      {found.error ? <Problem error={found.error} /> : null}
      {found.data ? (
        <>
          {found.data.steps.length > 0 ? <Steps steps={found.data.steps} /> : null}
          <pre class="diff" tabIndex={0}>{found.data.yaml ?? t("config.no_text")}</pre>
        </>
      ) : null}
    </Drawer>
  );
}
