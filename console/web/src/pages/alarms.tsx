// The Alarms page: alarms, silences, rules and receivers.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Alarm, Listing, Silence } from "../api/types";
import { language } from "../state/preferences";
import { useResource } from "../state/resource";
import { link } from "../state/route";
import { moment, t } from "../text";
import { Badge, Button, Card, Empty, Loading, Problem, Segments } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { Page } from "../ui/page";
import { AlarmRules } from "./alarm_rules";
import { LevelBadge } from "./inspection";
import { Receivers } from "./receivers";

const EVERY_MS = 5_000;
const SILENCE_MINUTES = 60;
type Show = "open" | "all";

export function Alarms(): JSX.Element {
  const [show, set_show] = useState<Show>("open");
  const lang = language.get();
  const found = useResource<Listing<Alarm>>(`/alarms?state=${show}&lang=${lang}`, EVERY_MS);
  const silences = useResource<Listing<Silence>>("/silences", EVERY_MS);
  const [change, set_change] = useState<Change>();
  const tools = <Segments label={t("alarms.show")} value={show} options={[{ value: "open", label: t("alarms.open") }, { value: "all", label: t("alarms.all") }]} choose={set_show} />;
  const done = (): void => {
    set_change(undefined);
    found.refresh();
    silences.refresh();
  };
  return (
    <Page title={t("nav.alarms")} lead={t("alarms.lead")} actions={tools} commands={{ cli: "shardline alarm list", sql: "SELECT * FROM shardline.alarms", http: { method: "GET", path: "/alarms" } }}>
      {found.error && !found.data ? <Problem error={found.error} /> : null}
      {found.data ? <Card><Open alarms={found.data.items} ask={set_change} /></Card> : found.error ? null : <Loading />}
      {silences.data && silences.data.items.length > 0 ? <Silences silences={silences.data.items} ask={set_change} /> : null}
      <AlarmRules />
      <Receivers ask={set_change} changing={change !== undefined} />
      {change ? <ChangeDrawer change={change} close={done} /> : null}
    </Page>
  );
}

interface Asking { ask: (change: Change) => void }

/** Returns the page that explains an alarm: that of its digest, if it has one. */
function page_of(alarm: Alarm): string {
  const digest = /^digest (\w+)$/.exec(alarm.subject)?.[1];
  return digest ? link("sql", "digest", digest) : link(alarm.page || "overview");
}

function Open({ alarms, ask }: Asking & { alarms: readonly Alarm[] }): JSX.Element {
  const blocked = may("operate") ? undefined : t("may.operate");
  const columns: Column<Alarm>[] = [
    { key: "level", label: t("inspection.level"), cell: (one) => (one.resolved_unix_s === null ? <LevelBadge level={one.level} /> : <Badge tone="ok">{t("alarms.over")}</Badge>), by: (one) => one.level },
    { key: "what", label: t("inspection.what"), cell: (one) => <div><a href={page_of(one)}><b>{one.title}</b></a><div class="muted small">{one.advice}</div></div>, by: (one) => one.title ?? one.rule },
    { key: "where", label: t("inspection.where"), cell: (one) => <div>{one.subject}<div class="mono small muted">{one.evidence}</div></div>, by: (one) => one.subject },
    { key: "since", label: t("alarms.since"), cell: (one) => <span class="number nowrap">{moment(one.raised_unix_s)}</span>, by: (one) => one.raised_unix_s },
    { key: "owner", label: t("alarms.owner"), cell: (one) => (one.silenced ? <Badge tone="quiet">{t("alarms.silenced")}</Badge> : one.owner ?? <span class="muted">–</span>), by: (one) => one.owner ?? "" },
    { key: "do", label: "", shrink: true, cell: (one) => (one.resolved_unix_s !== null ? null : (
      <span class="row">
        <Button slim label={t("alarms.ack")} blocked={blocked} onClick={() => ask(acknowledge(one))} />
        <Button slim label={t("alarms.silence")} blocked={blocked} onClick={() => ask(silence(one))} />
      </span>
    )) },
  ];
  return <Grid caption={t("nav.alarms")} columns={columns} rows={alarms} id={(one) => one.id} sorted={{ key: "since", down: true }} empty={<Empty icon="check" title={t("alarms.none")}>{t("alarms.none.hint")}</Empty>} />;
}

function acknowledge(alarm: Alarm): Change {
  const path = `/alarms/${alarm.id}:ack`;
  return {
    title: t("alarms.ack.title", { id: alarm.id }), button: t("alarms.ack"), effects: [t("alarms.ack.effect")],
    commands: { cli: `shardline alarm ack ${alarm.id}`, http: { method: "POST", path, body: {} } },
    run: () => post(path), done: t("alarms.ack.done", { id: alarm.id }),
  };
}

function silence(alarm: Alarm): Change {
  const body = { rule: alarm.rule, subject: alarm.subject, minutes: SILENCE_MINUTES };
  return {
    title: t("alarms.silence.title", { id: alarm.id }), button: t("alarms.silence"), effects: [t("alarms.silence.effect", { n: SILENCE_MINUTES, where: alarm.subject })],
    commands: { cli: `shardline alarm silence add --rule ${alarm.rule} --subject '${alarm.subject}' --minutes ${SILENCE_MINUTES}`, http: { method: "POST", path: "/silences", body } },
    run: () => post("/silences", body), done: t("alarms.silence.done"),
  };
}

function Silences({ silences, ask }: Asking & { silences: readonly Silence[] }): JSX.Element {
  const end = (one: Silence): Change => ({
    title: t("alarms.unsilence.title", { id: one.id }), button: t("alarms.unsilence"), effects: [t("alarms.unsilence.effect")],
    commands: { cli: `shardline alarm silence end ${one.id}`, http: { method: "POST", path: `/silences/${one.id}:end` } },
    run: () => post(`/silences/${one.id}:end`),
  });
  const columns: Column<Silence>[] = [
    { key: "rule", label: t("alarms.rule"), cell: (one) => one.rule ?? t("alarms.any"), by: (one) => one.rule ?? "" },
    { key: "where", label: t("inspection.where"), cell: (one) => one.subject ?? t("alarms.any"), by: (one) => one.subject ?? "" },
    { key: "until", label: t("alarms.until"), cell: (one) => <span class="number nowrap">{moment(one.until_unix_s)}</span>, by: (one) => one.until_unix_s },
    { key: "owner", label: t("user"), cell: (one) => one.owner, by: (one) => one.owner },
    { key: "do", label: "", shrink: true, cell: (one) => <Button slim label={t("alarms.unsilence")} blocked={may("operate") ? undefined : t("may.operate")} onClick={() => ask(end(one))} /> },
  ];
  return <Card title={t("alarms.silences")}><Grid caption={t("alarms.silences")} columns={columns} rows={silences} id={(one) => one.id} /></Card>;
}
