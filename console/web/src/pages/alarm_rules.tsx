// The alarm rules, and the form that changes a rule's threshold, duration and severity.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { AlarmRule, Listing } from "../api/types";
import { language } from "../state/preferences";
import { useResource } from "../state/resource";
import { known, number, t } from "../text";
import { Badge, Button, Card } from "../ui/basics";
import { FormDrawer, type Form, type FormField } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { command } from "../ui/shell";
import { LevelBadge } from "./inspection";

const LEVELS = ["high", "medium", "low"] as const;

function edit(rule: AlarmRule): Form {
  const path = `/alarm-rules/${rule.id}:set`;
  const limit: FormField[] = rule.unit === "" && rule.limit === 0 ? [] : [{ name: "limit", kind: "number", label: t("alarms.rule.limit"), note: rule.unit, required: true }];
  return {
    initial: { ...rule },
    fields: () => [
      ...limit,
      { name: "for_s", kind: "number", label: t("alarms.rule.for"), note: t("alarms.rule.for.note"), required: true },
      { name: "level", label: t("inspection.level"), options: LEVELS.map((one) => ({ value: one, label: known("level", one) })) },
      { name: "enabled", kind: "check", label: t("alarms.rule.is_on") },
    ],
    change: (value) => {
      const body = { enabled: value("enabled") !== "", level: value("level"), limit: limit.length > 0 ? Number(value("limit")) : undefined, for_s: Number(value("for_s")) };
      return {
        title: rule.title, button: t("action.save"),
        effects: [body.enabled ? t("alarms.rule.on.effect") : t("alarms.rule.off.effect")],
        commands: { cli: command(["alarm", "rule", "set", rule.id], { ...body, enabled: String(body.enabled) }), http: { method: "POST", path, body } },
        run: () => post(path, body),
      };
    },
  };
}

export function AlarmRules(): JSX.Element | null {
  const rules = useResource<Listing<AlarmRule>>(`/alarm-rules?lang=${language.get()}`);
  const [form, set_form] = useState<Form>();
  if (!rules.data) return null;
  const columns: Column<AlarmRule>[] = [
    { key: "level", label: t("inspection.level"), cell: (one) => <LevelBadge level={one.level} />, by: (one) => one.level },
    { key: "what", label: t("inspection.what"), cell: (one) => <div><b>{one.title}</b><div class="mono small muted">{one.id}</div></div>, by: (one) => one.title },
    { key: "limit", label: t("alarms.rule.limit"), end: true, cell: (one) => (one.limit === 0 ? <span class="muted">–</span> : `${number(one.limit)} ${one.unit}`), by: (one) => one.limit },
    { key: "for", label: t("alarms.rule.for"), end: true, cell: (one) => `${number(one.for_s)} s`, by: (one) => one.for_s },
    { key: "state", label: t("table.state"), cell: (one) => (one.enabled ? <Badge tone="ok">{t("alarms.rule.is_on")}</Badge> : <Badge tone="quiet" icon="stop">{t("alarms.rule.is_off")}</Badge>), by: (one) => Number(one.enabled) },
    { key: "do", label: "", shrink: true, cell: (one) => <Button slim label={t("action.edit")} blocked={may("change") ? undefined : t("may.change")} onClick={() => set_form(edit(one))} /> },
  ];
  return (
    <Card title={t("alarms.rules")}>
      <Grid caption={t("alarms.rules")} columns={columns} rows={rules.data.items} id={(one) => one.id} />
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); rules.refresh(); }} /> : null}
    </Card>
  );
}
