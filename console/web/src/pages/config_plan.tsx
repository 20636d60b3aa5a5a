// Shows a configuration plan as a coloured diff and applies it.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ApiError, fresh_key, post } from "../api/client";
import type { ConfigApplied, ConfigPlan, ConfigRequest, ConfigStep } from "../api/types";
import { bytes, known, number, seconds, t, type Key } from "../text";
import { Button, Card, Empty, Field, Input } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";

const GROUPS: { by: ConfigStep["by"]; title: Key }[] = [
  { by: "apply", title: "config.by.apply" },
  { by: "move", title: "config.by.move" },
  { by: "hand", title: "config.by.hand" },
];

interface PlanProps { request: ConfigRequest; plan: ConfigPlan; blocked: string | undefined; done: () => void }

export function PlanCard({ request, plan, blocked, done }: PlanProps): JSX.Element {
  const [move_data, set_move_data] = useState(false);
  const [message, set_message] = useState("");
  const [change, set_change] = useState<Change>();
  const mine = plan.steps.filter((step) => step.by === "apply" || (step.by === "move" && move_data));
  const title = request.version === undefined ? t("config.planned") : t("config.planned.back", { version: request.version });
  if (plan.steps.length === 0) {
    return <Card title={title}><Empty icon="check" title={t("config.nothing")}>{t("config.nothing.hint")}</Empty></Card>;
  }
  const flags = `${move_data ? " --move-data" : ""}${request.prune ? " --prune" : ""}`;
  const ask = (): void => set_change({
    title: t("config.apply.title"), button: t("config.apply"), effects: mine.map(line),
    ...(mine.some((step) => step.destroys) ? { danger: true, confirm: "apply" } : {}),
    commands: { cli: request.version === undefined ? `shardline apply -f cluster.yaml${flags}` : `shardline config rollback ${request.version}${flags}` },
    run: async () => {
      const made = await post<ConfigApplied>("/config:apply", { config: request, seen: plan.steps, move_data, message }, fresh_key());
      if (made.failed) {
        throw new ApiError(409, made.failed.error.code, t("config.partly", { n: made.done.length, line: line(made.failed.step), why: made.failed.error.message }), made.failed.error.hint);
      }
    },
    done: t("config.applied", { n: mine.length }), after: done,
  });
  return (
    <Card title={title} note={t("config.epoch", { epoch: number(plan.epoch) })}>
      {GROUPS.map(({ by, title }) => {
        const its = plan.steps.filter((step) => step.by === by);
        return its.length === 0 ? null : <section key={by}><h3 class="card-body">{t(title)}</h3><Steps steps={its} /></section>;
      })}
      <div class="card-body stack">
        {plan.steps.some((step) => step.by === "move") ? (
          <label class="row"><input type="checkbox" checked={move_data} onChange={(event) => set_move_data(event.currentTarget.checked)} />{t("config.move_data")}</label>
        ) : null}
        <Field id="config-message" label={t("config.message")}><Input id="config-message" value={message} onInput={set_message} /></Field>
        <div class="row"><Button kind="primary" label={t("config.apply")} blocked={blocked ?? (mine.length === 0 ? t("config.nothing") : undefined)} onClick={ask} /></div>
      </div>
      {change ? <ChangeDrawer change={change} close={() => set_change(undefined)} /> : null}
    </Card>
  );
}

/** Formats a plan step as one line of text. */
function line(step: ConfigStep): string {
  const texts = [step.before, step.after].filter((text) => text !== null && text !== "").join(" → ");
  return `${step.sign} ${known("config_kind", step.kind)} ${step.name}${texts === "" ? "" : `: ${texts}`}`;
}

/** Shows old values in red and new values in green, marked - and + for colour-blind users. */
export function Steps({ steps }: { steps: readonly ConfigStep[] }): JSX.Element {
  return (
    <div class="diff" tabIndex={0}>
      {steps.map((step) => (
        <div key={`${step.kind} ${step.name}`} class="step">
          <b>{step.sign} {known("config_kind", step.kind)} {step.name}</b>
          {step.before === null ? null : <div class="gone">- {step.before}</div>}
          {step.after === null ? null : <div class="come">+ {step.after}</div>}
          {step.cost ? <div class="muted">{t("config.cost", { rows: number(step.cost.rows), bytes: bytes(step.cost.bytes), time: seconds(step.cost.minutes * 60) })}</div> : null}
          {step.command ? <div class="muted">{step.command}</div> : null}
        </div>
      ))}
    </div>
  );
}
