// The Configuration page: edits, previews, applies and rolls back cluster.yaml.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import { has } from "../api/provided";
import type { Config, ConfigPlan, ConfigRequest } from "../api/types";
import { useResource } from "../state/resource";
import { useWork } from "../state/work";
import { number, t } from "../text";
import { Button, Card, Loading, Notice, Problem } from "../ui/basics";
import { Page } from "../ui/page";
import { History } from "./config_history";
import { PlanCard, Steps } from "./config_plan";

/** A configuration request and the plan that the server returned for it. */
interface Planned { request: ConfigRequest; plan: ConfigPlan }

export function ConfigPage(): JSX.Element {
  const found = useResource<Config>("/config", 0);
  const [edited, set_edited] = useState<string>();
  const [prune, set_prune] = useState(false);
  const [planned, set_planned] = useState<Planned>();
  const [applied, set_applied] = useState(0);
  const { busy, error, run } = useWork();
  const text = edited ?? found.data?.text ?? "";
  const blocked = may("change") ? undefined : t("may.change");
  const make = (request: ConfigRequest): Promise<void> => run(async () => {
    set_planned(undefined);
    set_planned({ request, plan: await post<ConfigPlan>("/config:plan", request) });
  });
  const edit = (next: string | undefined): void => { set_edited(next); set_planned(undefined); };
  const done = (): void => { edit(undefined); set_applied(applied + 1); found.refresh(); };
  return (
    <Page title={t("nav.config")} lead={t("config.lead")} commands={{ cli: "shardline export > cluster.yaml\nshardline plan -f cluster.yaml\nshardline apply -f cluster.yaml", http: { method: "GET", path: "/config" } }}>
      {found.error && !found.data ? <Problem error={found.error} /> : null}
      {!found.data ? found.error ? null : <Loading /> : (
        <Card title="cluster.yaml" note={t("config.epoch", { epoch: number(found.data.epoch) })}
          tools={edited === undefined ? null : <Button kind="plain" label={t("config.put_back")} onClick={() => edit(undefined)} />}>
          <Editor text={text} change={edit} />
          {has("/config:plan") ? (
            <div class="card-body stack">
              <label class="row"><input type="checkbox" checked={prune} onChange={(event) => { set_prune(event.currentTarget.checked); set_planned(undefined); }} />{t("config.prune")}</label>
              <div class="row"><Button kind="primary" label={t("config.plan")} busy={busy} blocked={blocked} onClick={() => void make({ yaml: text, prune })} /><span class="muted small">{t("config.plan.note")}</span></div>
            </div>
          ) : null}
        </Card>
      )}
      {error ? <Problem error={error} /> : null}
      {planned ? <PlanCard key={JSON.stringify(planned.request)} request={planned.request} plan={planned.plan} blocked={blocked} done={done} /> : null}
      {found.data?.drift && found.data.drift.length > 0 ? (
        <Card title={t("config.drift")} note={t("config.drift.note", { version: found.data.version ?? 0 })}><Steps steps={found.data.drift} /></Card>
      ) : null}
      {has("/config/history") ? <History key={applied} blocked={blocked} go_back={(version) => void make({ version })} /> : null}
      {found.error && found.data ? <Notice tone="warn">{found.error.message}</Notice> : null}
    </Page>
  );
}

/** A text editor with line numbers, because validation errors refer to lines. */
function Editor({ text, change }: { text: string; change: (text: string) => void }): JSX.Element {
  const lines = text.split("\n").length;
  return (
    <div class="editor">
      <pre aria-hidden="true">{Array.from({ length: lines }, (_, index) => index + 1).join("\n")}</pre>
      <textarea aria-label="cluster.yaml" rows={lines} wrap="off" spellcheck={false} autocomplete="off" readOnly={!may("change")} value={text} onInput={(event) => change(event.currentTarget.value)} />
    </div>
  );
}
