// The Approvals page: two-person approval requests and the approval policy.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post, session } from "../api/client";
import type { Approval, ApprovalPolicy, Listing } from "../api/types";
import { useResource } from "../state/resource";
import { known, moment, t } from "../text";
import { Badge, Button, Card, Empty, Loading, Problem, type Tone } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";

const EVERY_MS = 5_000;
const TONES: Record<string, Tone> = { waiting: "warn", approved: "info", refused: "bad", used: "ok", expired: "quiet" };

function answer(one: Approval, verb: "approve" | "refuse"): Change {
  const path = `/approvals/${one.id}:${verb}`;
  return {
    title: t(`approvals.${verb}.title`, { id: one.id, user: one.user }), button: t(`approvals.${verb}`), danger: verb === "refuse",
    effects: [`${one.operation} ${one.target}`, one.detail, t(`approvals.${verb}.effect`, { user: one.user })].filter((line) => line !== ""),
    commands: { cli: `shardline approval ${verb} ${one.id}`, http: { method: "POST", path } },
    run: () => post(path), done: t("approvals.answered"),
  };
}

function policy(required: boolean): Change {
  const body = { required };
  return {
    title: t(required ? "approvals.two" : "approvals.single"), button: t(required ? "approvals.two" : "approvals.single"), effects: [t(required ? "approvals.two.effect" : "approvals.single.effect")],
    commands: { cli: `shardline approval policy --required ${required}`, http: { method: "POST", path: "/approval-policy", body } },
    run: () => post("/approval-policy", body), done: t("approvals.answered"),
  };
}

export function Approvals(): JSX.Element {
  const found = useResource<Listing<Approval>>("/approvals", EVERY_MS);
  const now = useResource<ApprovalPolicy>("/approval-policy", EVERY_MS);
  const [change, set_change] = useState<Change>();
  const own = session.get()?.user;
  const blocked = (one: Approval): string | undefined => (one.user === own ? t("approvals.own") : may("change") || may("access") ? undefined : t("may.change"));
  const verbs = (one: Approval): JSX.Element | null => one.state !== "waiting" ? null : (
    <span class="row">
      <Button slim label={t("approvals.approve")} blocked={blocked(one)} onClick={() => set_change(answer(one, "approve"))} />
      <Button slim kind="danger" label={t("approvals.refuse")} blocked={blocked(one)} onClick={() => set_change(answer(one, "refuse"))} />
    </span>
  );
  const columns: Column<Approval>[] = [
    { key: "id", label: "#", cell: (one) => <span class="number">{one.id}</span>, by: (one) => one.id },
    { key: "when", label: t("table.when"), cell: (one) => <span class="number nowrap">{moment(one.asked_unix_s)}</span>, by: (one) => one.asked_unix_s },
    { key: "user", label: t("user"), cell: (one) => <b>{one.user}</b>, by: (one) => one.user },
    { key: "operation", label: t("audit.operation"), cell: (one) => <span class="mono small">{one.operation} {one.target}</span>, by: (one) => one.operation },
    { key: "state", label: t("table.state"), cell: (one) => <span><Badge tone={TONES[one.state] ?? "quiet"}>{known("approval_state", one.state)}</Badge> {one.by ? <span class="muted small">{one.by}</span> : null}</span>, by: (one) => one.state },
    { key: "verbs", label: "", end: true, cell: verbs },
  ];
  const required = now.data?.required;
  const actions = required === undefined ? null : <Button label={t(required ? "approvals.single" : "approvals.two")} blocked={may("access") ? undefined : t("may.access")} onClick={() => set_change(policy(!required))} />;
  return (
    <Page title={t("nav.approvals")} lead={t(required ? "approvals.lead.two" : "approvals.lead.single")} actions={actions} commands={{ cli: "shardline approval list", http: { method: "GET", path: "/approvals" } }}>
      {found.error && !found.data ? <Problem error={found.error} /> : null}
      {!found.data ? found.error ? null : <Loading /> : (
        <Card><Grid caption={t("nav.approvals")} columns={columns} rows={found.data.items} id={(one) => one.id} sorted={{ key: "id", down: true }}
          empty={<Empty icon="check" title={t("approvals.none")}>{t("approvals.none.hint")}</Empty>} /></Card>
      )}
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); found.refresh(); now.refresh(); }} /> : null}
    </Page>
  );
}
