// The Transactions page: who blocks whom, and unfinished distributed transactions.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { LockParty, LockWait, Transaction } from "../api/incidents";
import type { Listing } from "../api/types";
import { useResource } from "../state/resource";
import { known, millis, number, seconds, t } from "../text";
import { Badge, Button, Card, Empty, LoadingLines, Notice, Problem } from "../ui/basics";
import { FormDrawer, type Form } from "../ui/form";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { command } from "../ui/shell";
import { kill } from "./sessions";
import { Statement } from "./statement";

const EVERY_MS = 2_000;
const CHOICES = ["merge", "keep", "restore"] as const;

interface Asking { ask: (form: Form) => void }

export function Transactions(): JSX.Element {
  const [form, set_form] = useState<Form>();
  return (
    <Page title={t("nav.transactions")} lead={t("transactions.lead")}
      commands={{ cli: "shardline txn waits\nshardline txn list", sql: "SHOW TRANSACTIONS", http: { method: "GET", path: "/lock-waits" } }}>
      <LockWaits ask={set_form} />
      <Unfinished ask={set_form} />
      {form ? <FormDrawer form={form} close={() => set_form(undefined)} /> : null}
    </Page>
  );
}

function Party({ party: { thread, session }, note }: { party: LockParty; note?: JSX.Element | null }): JSX.Element {
  if (!session) return <span class="muted">{t("locks.outside", { id: thread })}</span>;
  return (
    <div>
      <div class="row"><b>{t("session")} {session.id}</b><span class="muted">{session.user} · {session.host}</span>{note}</div>
      {session.command === "Sleep" ? <span class="small muted">{t("locks.idle", { time: millis(session.elapsed_ms) })}</span>
        : <Statement text={session.statement} digest={session.digest} />}
    </div>
  );
}

function LockWaits({ ask }: Asking): JSX.Element {
  const found = useResource<Listing<LockWait>>("/lock-waits", EVERY_MS);
  const blocked = may("operate") ? undefined : t("may.operate");
  const head = <Badge tone="bad">{t("locks.head")}</Badge>;
  const columns: Column<LockWait>[] = [
    { key: "blocker", label: t("locks.blocker"), cell: (one) => <Party party={one.blocker} note={one.is_head ? head : null} /> },
    { key: "waiter", label: t("locks.waiter"), cell: (one) => <Party party={one.waiter} /> },
    { key: "shard", label: t("shard"), cell: (one) => one.shard, by: (one) => one.shard },
    { key: "for", label: t("session.for"), end: true, cell: (one) => millis(one.waiter.session?.elapsed_ms) },
    { key: "blocked", label: t("locks.blocked"), end: true, cell: (one) => number(one.blocked), by: (one) => one.blocked },
    { key: "do", label: "", shrink: true, cell: ({ blocker: { session }, is_head }) => (
      session ? <Button slim kind={is_head ? "danger primary" : "danger"} label={t("locks.kill")} blocked={blocked} onClick={() => ask({ fields: () => [], change: () => kill(session, false) })} /> : null
    ) },
  ];
  return (
    <Card title={t("locks")}>
      {found.data?.missing?.map((reason) => <Notice tone="warn" key={reason}>{reason}</Notice>)}
      {!found.data ? found.error ? <div class="card-body"><Problem error={found.error} /></div> : <LoadingLines /> : (
        <Grid caption={t("locks")} columns={columns} rows={found.data.items} id={(one) => `${one.shard} ${one.waiter.thread} ${one.blocker.thread}`} sorted={{ key: "blocked", down: true }}
          empty={<Empty icon="check" title={t("locks.none")} />} />
      )}
    </Card>
  );
}

function resolve(xid: string): Form {
  const path = `/transactions/${encodeURIComponent(xid)}:resolve`;
  return {
    initial: { choice: "merge" },
    fields: () => [{ name: "choice", label: t("transactions.choice"), options: CHOICES.map((one) => ({ value: one, label: t(`resolution.${one}`) })) }],
    change: (value) => {
      const body = { choice: value("choice") };
      return {
        title: t("transactions.resolve.title", { xid }), button: t("transactions.resolve"), danger: true,
        effects: [known("resolution", body.choice), t("transactions.resolve.effect")],
        commands: { cli: command(["txn", "resolve", xid, body.choice]), sql: `CALL shardline.txn_resolve('${xid}', '${body.choice}')`, http: { method: "POST", path, body } },
        run: () => post(path, body), done: t("transactions.resolved", { xid }),
      };
    },
  };
}

function Unfinished({ ask }: Asking): JSX.Element {
  const found = useResource<Listing<Transaction>>("/transactions", EVERY_MS);
  const is_stuck = (one: Transaction): boolean => one.state.includes("stuck");
  const columns: Column<Transaction>[] = [
    { key: "xid", label: "XID", cell: (one) => <code>{one.xid}</code>, by: (one) => one.xid },
    { key: "state", label: t("table.state"), cell: (one) => <Badge tone={is_stuck(one) ? "bad" : "info"}>{one.state}</Badge>, by: (one) => one.state },
    { key: "shards", label: t("nav.shards"), cell: (one) => one.shards ?? "–" },
    { key: "anchor", label: t("transactions.anchor"), cell: (one) => one.anchor ?? "–" },
    { key: "age", label: t("backups.age"), end: true, cell: (one) => seconds(Number(one.age)), by: (one) => Number(one.age) },
    { key: "waits", label: t("transactions.waits"), cell: (one) => one.waits_for || "–" },
    { key: "do", label: "", shrink: true, cell: (one) => (is_stuck(one) ? <Button slim label={t("transactions.resolve")} blocked={may("change") ? undefined : t("may.change")} onClick={() => ask(resolve(one.xid))} /> : null) },
  ];
  const title = t("transactions.distributed");
  return (
    <Card title={title}>
      {!found.data ? found.error ? <div class="card-body"><Problem error={found.error} /></div> : <LoadingLines /> : (
        <Grid caption={title} columns={columns} rows={found.data.items} id={(one) => `${one.xid} ${one.shards}`} sorted={{ key: "age", down: true }}
          empty={<Empty icon="check" title={t("transactions.none")}>{t("transactions.none.hint")}</Empty>} />
      )}
    </Card>
  );
}
