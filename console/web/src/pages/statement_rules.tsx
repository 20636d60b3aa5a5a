// Statement rules: the list, and the form that adds or changes one.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Policies, RuleAction, RuleView, StatementRule } from "../api/incidents";
import type { Listing } from "../api/types";
import { useResource } from "../state/resource";
import { link } from "../state/route";
import { known, moment, number, t } from "../text";
import { Badge, Button, Card, Empty, LoadingLines, Problem } from "../ui/basics";
import { FormDrawer, type Form, type FormField } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { command } from "../ui/shell";
import { statement_time_form } from "./policy_forms";

export const RULES_EVERY_MS = 3_000;
const ACTIONS: readonly RuleAction[] = ["timeout", "limit_concurrency", "limit_rate", "block", "refuse_scatter", "refuse_table_copy", "warn"];
const LIMITED = ["timeout", "limit_concurrency", "limit_rate", "refuse_table_copy"] as const;
const SCOPES = ["digest", "account", "database", "table"] as const;
const EXPIRIES = [10, 60, 1440, 10080] as const;

/** `scoped` hides the fields that choose the statements. `minutes` is the initial expiry. */
export function rule_form(name: string, rule: StatementRule, { scoped = false, minutes = "" } = {}): Form {
  const expiries = [
    ...(rule.expires_unix_s ? [{ value: "keep", label: moment(rule.expires_unix_s) }] : []),
    ...EXPIRIES.map((one) => ({ value: String(one), label: t(`range.${one}`) })), { value: "", label: t("tokens.never") },
  ];
  return {
    initial: { ...rule, name, minutes: rule.expires_unix_s ? "keep" : minutes },
    fields: (value) => {
      const limited = LIMITED.find((one) => one === value("action"));
      const limit: FormField[] = limited ? [{ name: "limit", kind: "number", label: t(`rule_limit.${limited}`), required: limited !== "refuse_table_copy" }] : [];
      return [
        { name: "name", label: t("rules.name"), required: true },
        ...(scoped ? [] : SCOPES.map((scope) => ({ name: scope, label: t(scope) }))),
        { name: "action", label: t("rules.action"), options: ACTIONS.map((one) => ({ value: one, label: t(`rule_action.${one}`) })) },
        ...limit,
        { name: "minutes", label: t("rules.expires"), options: expiries },
        { name: "dry_run", kind: "check", label: t("rule_state.dry_run"), note: t("rules.dry_run.note") },
      ];
    },
    change: (value) => {
      const action = value("action") as RuleAction;
      const expiry = value("minutes");
      const options = {
        ...Object.fromEntries(SCOPES.filter((scope) => value(scope) !== "").map((scope) => [scope, value(scope)])), action,
        limit: LIMITED.some((one) => one === action) && value("limit") !== "" ? Number(value("limit")) : undefined, dry_run: value("dry_run") !== "", note: rule.note,
      };
      const now_s = (): number => Math.floor(Date.now() / 1_000);
      const expires = (): number | undefined => (expiry === "keep" ? rule.expires_unix_s : expiry === "" ? undefined : now_s() + Number(expiry) * 60);
      const left_s = expires() === undefined ? undefined : `${Math.max((expires() ?? 0) - now_s(), 1)}s`;
      const path = `/statement-rules/${encodeURIComponent(value("name"))}:set`;
      return {
        title: t("rules.form"), button: t("rules.apply"),
        effects: [t(`rule_effect.${action}`), t("rules.effect")],
        commands: { cli: command(["rule", "set", value("name")], { ...options, for: left_s }), http: { method: "POST", path, body: { ...options, expires_unix_s: expires() } } },
        run: () => post(path, { ...options, expires_unix_s: expires() }), done: t("rules.saved", { name: value("name") }),
      };
    },
  };
}

function remove(name: string): Form {
  const path = `/statement-rules/${encodeURIComponent(name)}:remove`;
  return {
    fields: () => [],
    change: () => ({
      title: t("rules.remove", { name }), button: t("remove.button"), effects: [t("rules.remove.effect")],
      commands: { cli: command(["rule", "remove", name]), http: { method: "POST", path } }, run: () => post(path),
    }),
  };
}

export function RuleTable({ rules, ask, empty }: { rules: readonly RuleView[]; ask: (form: Form) => void; empty?: JSX.Element }): JSX.Element {
  const blocked = may("operate") ? undefined : t("may.operate");
  const scope = ({ rule }: RuleView): JSX.Element[] => SCOPES.flatMap((name) => {
    const value = rule[name];
    return value ? [<div key={name}><span class="muted">{t(name)}</span> {name === "digest" ? <a class="mono" href={link("sql", "digest", value)}>{value}</a> : <span class="mono">{value}</span>}</div>] : [];
  });
  const limit = ({ rule }: RuleView): string | null => (rule.limit === undefined ? null : `${known("rule_limit", rule.action)}: ${number(rule.limit)}`);
  const columns: Column<RuleView>[] = [
    { key: "name", label: t("alarms.rule"), cell: (one) => <><b>{one.name}</b><div class="small muted">{one.rule.note}</div></>, by: (one) => one.name },
    { key: "scope", label: t("rules.scope"), cell: scope },
    { key: "action", label: t("rules.action"), cell: (one) => <>{t(`rule_action.${one.rule.action}`)}<div class="small muted">{limit(one)}</div></> },
    { key: "state", label: t("table.state"), cell: (one) => <Badge tone={one.state === "active" ? "ok" : one.state === "expired" ? "quiet" : "info"}>{known("rule_state", one.state)}</Badge>, by: (one) => one.state },
    { key: "expires", label: t("rules.expires"), cell: (one) => <span class="number">{moment(one.rule.expires_unix_s)}</span> },
    { key: "matched", label: t("rules.matched"), end: true, cell: (one) => number(one.matched), by: (one) => one.matched },
    { key: "stopped", label: t("rules.stopped"), end: true, cell: (one) => number(one.stopped), by: (one) => one.stopped },
    { key: "do", label: "", shrink: true, cell: (one) => (
      <span class="row">
        <Button slim label={t("action.edit")} blocked={blocked} onClick={() => ask(rule_form(one.name, one.rule))} />
        <Button slim kind="danger" label={t("remove.button")} blocked={blocked} onClick={() => ask(remove(one.name))} />
      </span>
    ) },
  ];
  return <Grid caption={t("rules")} columns={columns} rows={rules} id={(one) => one.name} empty={empty} />;
}

export function StatementRules(): JSX.Element {
  const found = useResource<Listing<RuleView>>("/statement-rules", RULES_EVERY_MS);
  const policies = useResource<Policies>("/policies");
  const [form, set_form] = useState<Form>();
  const limits = policies.data?.statement_time;
  const tools = (
    <>
      {limits ? <Button slim label={t("policies.time")} blocked={may("change") ? undefined : t("may.change")} onClick={() => set_form(statement_time_form(limits))} /> : null}
      <Button slim icon="plus" label={t("rules.add")} blocked={may("operate") ? undefined : t("may.operate")} onClick={() => set_form(rule_form("", { action: "timeout" }))} />
    </>
  );
  const empty = <Empty icon="sql" title={t("rules.none")}>{t("rules.none.hint")}</Empty>;
  return (
    <Card title={t("rules")} note={t("rules.note")} tools={tools}>
      {found.data ? <RuleTable rules={found.data.items} ask={set_form} empty={empty} /> : found.error ? <div class="card-body"><Problem error={found.error} /></div> : <LoadingLines />}
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); found.refresh(); policies.refresh(); }} /> : null}
    </Card>
  );
}
