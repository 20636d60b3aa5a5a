// SQL accounts: their privileges and limits.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Account, Policies } from "../api/incidents";
import type { Listing } from "../api/types";
import { useResource } from "../state/resource";
import { known, number, t } from "../text";
import { Badge, Button, Card, Loading, Problem } from "../ui/basics";
import { FormDrawer, type Form } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { command } from "../ui/shell";
import { passwords_form } from "./policy_forms";

const LIMITS = ["connections_max", "statement_ms_max", "rows_max"] as const;

const name_of = (account: Account): string => `${account.user}@${account.host}`;

function edit(account?: Account): Form {
  const privileges = account?.privileges.join("\n") ?? "";
  return {
    initial: { host: "%", ...account, privileges, locked: account?.state === "locked" },
    fields: () => [
      ...(account ? [] : [
        { name: "user", label: t("user"), required: true },
        { name: "host", label: t("accounts.host"), note: t("accounts.host.note"), required: true },
      ]),
      { name: "password", kind: "password", label: t(account ? "password.new" : "login.password"), required: !account },
      { name: "privileges", kind: "lines", label: t("accounts.privileges"), note: t("accounts.privileges.note") },
      ...LIMITS.map((name) => ({ name, kind: "number" as const, label: t(`account_limit.${name}`) })),
      { name: "locked", kind: "check", label: t("account_state.locked") },
    ],
    change: (value) => {
      const [user, host, locked] = [value("user"), value("host"), value("locked") !== ""];
      const grant = value("privileges") === privileges ? undefined : value("privileges").split("\n").map((line) => line.trim()).filter((line) => line !== "");
      const limits = Object.fromEntries(LIMITS.map((name) => [name, Number(value(name))]));
      const body = { host, privileges: grant, locked, ...limits };
      const path = `/accounts/${encodeURIComponent(user)}:set`;
      const password = value("password") || undefined;
      return {
        title: account ? name_of(account) : t("accounts.add"), button: t("action.save"),
        effects: [t("accounts.effect")],
        commands: {
          cli: command(["account", "set", user], { host, password_file: password && "FILE", grant, locked: String(locked), ...limits }),
          http: { method: "POST", path, body: { ...body, password: password && "PASSWORD" } },
        },
        run: () => post(path, { ...body, password }), done: t("accounts.saved", { name: `${user}@${host}` }),
      };
    },
  };
}

function drop(account: Account): Form {
  const [path, body] = [`/accounts/${encodeURIComponent(account.user)}:drop`, { host: account.host }];
  return {
    fields: () => [],
    change: () => ({
      title: t("accounts.drop", { name: name_of(account) }), button: t("remove.button"), danger: true, confirm: account.user,
      effects: [t("accounts.drop.effect")],
      commands: { cli: command(["account", "drop", account.user], body), http: { method: "POST", path, body } }, run: () => post(path, body),
    }),
  };
}

export function Accounts(): JSX.Element {
  const found = useResource<Listing<Account>>("/accounts");
  const policies = useResource<Policies>("/policies");
  const [form, set_form] = useState<Form>();
  const blocked = may("access") ? undefined : t("may.access");
  const passwords = policies.data?.passwords;
  const columns: Column<Account>[] = [
    { key: "name", label: t("account"), cell: (one) => <span><b>{one.user}</b><span class="muted">@{one.host}</span></span>, by: name_of },
    { key: "state", label: t("table.state"), cell: (one) => <Badge tone={one.state === "open" ? "ok" : one.state === "role" ? "info" : "warn"}>{known("account_state", one.state)}</Badge>, by: (one) => one.state },
    { key: "privileges", label: t("accounts.privileges"), cell: (one) => one.privileges.map((line) => <div key={line} class="mono small">{line}</div>) },
    { key: "limits", label: t("accounts.limits"), cell: (one) => LIMITS.filter((name) => one[name] > 0).map((name) => <div key={name} class="small">{t(`account_limit.${name}`)}: {number(one[name])}</div>) },
    { key: "do", label: "", shrink: true, cell: (one) => (one.state === "role" ? null : (
      <span class="row">
        <Button slim label={t("action.edit")} blocked={blocked} onClick={() => set_form(edit(one))} />
        <Button slim kind="danger" label={t("remove.button")} blocked={blocked} onClick={() => set_form(drop(one))} />
      </span>
    )) },
  ];
  const actions = (
    <>
      {passwords ? <Button icon="key" label={t("policies.passwords")} blocked={blocked} onClick={() => set_form(passwords_form(passwords))} /> : null}
      <Button kind="primary" icon="plus" label={t("accounts.add")} blocked={blocked} onClick={() => set_form(edit())} />
    </>
  );
  return (
    <Page title={t("accounts")} lead={t("accounts.lead")} actions={actions}
      commands={{ cli: "shardline account list", http: { method: "GET", path: "/accounts" } }}>
      {found.data ? <Card><Grid caption={t("accounts")} columns={columns} rows={found.data.items} id={name_of} sorted={{ key: "name", down: false }} /></Card> : found.error ? <Problem error={found.error} /> : <Loading />}
      {form ? <FormDrawer form={form} close={() => { set_form(undefined); found.refresh(); policies.refresh(); }} /> : null}
    </Page>
  );
}
