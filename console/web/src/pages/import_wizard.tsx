// The import wizard: takes the old server's login, shows the check, and starts the import.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { fresh_key, post } from "../api/client";
import type { CheckedTable, Import, ImportCheck, ImportFinding, ImportRequest } from "../api/imports";
import { go, link } from "../state/route";
import { useWork } from "../state/work";
import { bytes, number, t } from "../text";
import { Badge, Button, Card, Field, Input, Notice, Problem } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";

interface Form { from: string; user: string; password: string; databases: string; primary: string; tls_ca: string; accounts: boolean; advise: boolean }

const EMPTY: Form = { from: "", user: "", password: "", databases: "", primary: "", tls_ca: "", accounts: true, advise: false };

function request_of(form: Form): ImportRequest {
  const [primary, tls_ca] = [form.primary.trim(), form.tls_ca.trim()];
  return {
    from: form.from.trim(), user: form.user.trim(), password: form.password, accounts: form.accounts, advise: form.advise,
    databases: form.databases.split(",").map((name) => name.trim()).filter((name) => name !== ""),
    ...(primary ? { primary } : {}), ...(tls_ca ? { tls_ca } : {}),
  };
}

/** The equivalent command. It never shows the password. */
function command({ from, user, databases, primary, tls_ca, accounts, advise }: ImportRequest): string {
  const quoted = (text: string): string => (/^[\w.:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);
  return [
    `shardline import start --from ${quoted(from || "HOST:3306")} --user ${quoted(user || "NAME")} --password-file FILE`,
    ...databases.map((name) => `--database ${quoted(name)}`),
    primary ? `--primary ${quoted(primary)}` : "", tls_ca ? "--tls-ca FILE" : "", accounts ? "--accounts" : "", advise ? "--advise" : "",
  ].filter(Boolean).join(" ");
}

export function ImportWizard(): JSX.Element {
  const [form, set_form] = useState(EMPTY);
  const [checked, set_checked] = useState<{ form: Form; report: ImportCheck }>();
  const [checking, starting] = [useWork(), useWork()];
  const change = (part: Partial<Form>): void => set_form((now) => ({ ...now, ...part }));
  const request = request_of(form);
  // A report describes only the form that it was made for.
  const report = checked?.form === form ? checked.report : undefined;
  const incomplete = request.from === "" || request.user === "" || request.databases.length === 0;
  const check = (): Promise<void> => checking.run(async () => set_checked({ form, report: await post<ImportCheck>("/imports:check", request) }));
  const start = (): Promise<void> => starting.run(async () => go("imports", (await post<Import>("/imports:start", request, fresh_key())).id));
  const field = (name: "from" | "user" | "password" | "databases" | "primary", label: string, note?: string): JSX.Element => (
    <Field id={`import-${name}`} label={label} note={note}>
      <Input id={`import-${name}`} type={name === "password" ? "password" : "text"} value={form[name]} noted={note !== undefined} onInput={(value) => change({ [name]: value })} />
    </Field>
  );
  return (
    <Page title={t("import.new")} lead={t("import.lead")} above={<a href={link("imports")}>{t("nav.imports")}</a>} commands={{ cli: command(request) }}>
      <Card title={t("import.step.source")}>
        <div class="card-body stack">
          <div class="two">{field("from", t("import.from"), t("import.from.note"))}{field("databases", t("import.databases"), t("import.databases.note"))}</div>
          <div class="two">{field("user", t("import.user"), t("import.user.note"))}{field("password", t("import.password"), t("import.password.note"))}</div>
          <div class="two">
            {field("primary", t("import.primary"), t("import.primary.note"))}
            <Field id="import-ca" label={t("import.ca")} note={t("import.ca.note")}>
              <textarea id="import-ca" class="input" rows={1} wrap="off" spellcheck={false} aria-describedby="import-ca-note" value={form.tls_ca} onInput={(event) => change({ tls_ca: event.currentTarget.value })} />
            </Field>
          </div>
          <label class="row"><input type="checkbox" checked={form.accounts} onChange={(event) => change({ accounts: event.currentTarget.checked })} />{t("import.accounts")}</label>
          <label class="row"><input type="checkbox" checked={form.advise} onChange={(event) => change({ advise: event.currentTarget.checked })} />{t("import.advise")}</label>
          {checking.error ? <Problem error={checking.error} /> : null}
          <div class="row">
            <Button kind={report ? "normal" : "primary"} label={t("import.check")} busy={checking.busy} blocked={incomplete ? t("import.incomplete") : undefined} onClick={() => void check()} />
            <span class="muted small">{t("import.check.note")}</span>
          </div>
        </div>
      </Card>
      {report ? <Report report={report} /> : null}
      {report && report.findings.every((one) => one.severity !== "obstacle") ? (
        <Card title={t("import.step.start")}>
          <div class="card-body stack">
            <ul class="bullets"><li>{t("import.start.1")}</li><li>{t("import.start.2")}</li></ul>
            {starting.error ? <Problem error={starting.error} /> : null}
            <div class="row"><Button kind="primary" icon="play" label={t("import.start")} busy={starting.busy} onClick={() => void start()} /></div>
          </div>
        </Card>
      ) : null}
    </Page>
  );
}

function Report({ report }: { report: ImportCheck }): JSX.Element {
  const obstacles = report.findings.filter((one) => one.severity === "obstacle").length;
  const findings: Column<ImportFinding>[] = [
    { key: "severity", label: t("import.severity"), shrink: true, cell: (one) => (one.severity === "obstacle" ? <Badge tone="bad">{t("import.obstacle")}</Badge> : <Badge tone="warn">{t("import.warning")}</Badge>) },
    { key: "message", label: t("import.finding"), cell: (one) => one.message },
    { key: "fix", label: t("import.fix"), cell: (one) => one.fix },
  ];
  const tables: Column<CheckedTable>[] = [
    { key: "name", label: t("table"), cell: (one) => <b>{one.name}</b>, by: (one) => one.name },
    { key: "sharding", label: t("import.sharding"), cell: (one) => <span class="mono small">{one.sharding}</span> },
    { key: "rows", label: t("table.rows"), end: true, cell: (one) => number(one.rows), by: (one) => one.rows },
    { key: "bytes", label: t("table.size"), end: true, cell: (one) => bytes(one.bytes), by: (one) => one.bytes },
  ];
  return (
    <Card title={t("import.step.check")} note={t("import.found", { version: report.version, tables: report.tables.length, objects: report.objects })}>
      <div class="card-body"><Notice tone={obstacles > 0 ? "bad" : "ok"} role="status">{obstacles > 0 ? t("import.obstacles") : t("import.no_obstacles")}</Notice></div>
      {report.findings.length > 0 ? <Grid caption={t("import.finding")} columns={findings} rows={report.findings} id={(one) => one.message} /> : null}
      {report.tables.length > 0 ? <Grid caption={t("table")} columns={tables} rows={report.tables} id={(one) => one.name} sorted={{ key: "bytes", down: true }} /> : null}
    </Card>
  );
}
