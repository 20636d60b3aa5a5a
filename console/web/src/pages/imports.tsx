// Lists the imports, and leads to a new one.
import type { JSX } from "preact";
import { may } from "../api/client";
import type { Import } from "../api/imports";
import type { Listing } from "../api/types";
import { useResource } from "../state/resource";
import { go, link } from "../state/route";
import { moment, number, t } from "../text";
import { Button, Card, Empty, Loading, Problem } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { ImportBadge } from "./import";

const EVERY_MS = 3_000;

export function Imports(): JSX.Element {
  const all = useResource<Listing<Import>>("/imports", EVERY_MS);
  const start = <Button kind="primary" icon="plus" label={t("import.new")} blocked={may("change") ? undefined : t("may.change")} onClick={() => go("imports", "new")} />;
  const columns: Column<Import>[] = [
    { key: "id", label: t("import.databases"), cell: (one) => <a href={link("imports", one.id)}><b>{one.databases.join(", ")}</b></a> },
    { key: "from", label: t("import.from"), cell: (one) => <span class="mono small">{one.from}</span> },
    { key: "state", label: t("import.state"), cell: (one) => <ImportBadge job={one} /> },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows_done) },
    { key: "made", label: t("job.made"), end: true, cell: (one) => moment(one.created_unix_s) },
  ];
  return (
    <Page title={t("nav.imports")} lead={t("import.lead")} actions={all.data?.items.length ? start : null}
      commands={{ cli: "shardline import status", http: { method: "GET", path: "/imports" } }}>
      {all.error ? <Problem error={all.error} /> : null}
      {!all.data ? all.error ? null : <Loading /> : (
        <Card>
          <Grid caption={t("nav.imports")} columns={columns} rows={all.data.items} id={(one) => one.id}
            empty={<Empty icon="databases" title={t("import.none")} action={start}>{t("import.none.hint")}</Empty>} />
        </Card>
      )}
    </Page>
  );
}
