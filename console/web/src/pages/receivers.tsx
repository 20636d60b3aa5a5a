// Lists, adds, tests and removes alarm receivers (webhooks, chat bots and email).
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { Listing, Receiver } from "../api/types";
import { language } from "../state/preferences";
import { useResource } from "../state/resource";
import { useWork } from "../state/work";
import { known, t } from "../text";
import { Button, Card, Choices, Empty, Field, Input, Problem } from "../ui/basics";
import { Drawer, type Change } from "../ui/drawer";
import { Grid, type Column } from "../ui/grid";
import { toast } from "../ui/toasts";

const FORMS = ["json", "dingtalk", "wecom", "feishu"] as const;

export function Receivers({ ask, changing }: { ask: (change: Change) => void; changing: boolean }): JSX.Element | null {
  const found = useResource<Listing<Receiver>>("/alarm-receivers", 0);
  const [adding, set_adding] = useState(false);
  const { busy, error, run } = useWork();
  useEffect(() => { if (!changing) found.refresh(); }, [changing]);
  const blocked = may("change") ? undefined : t("may.change");
  const path = (one: Receiver): string => `/alarm-receivers/${encodeURIComponent(one.name)}`;
  const test = (one: Receiver): Promise<void> => run(async () => {
    await post(`${path(one)}:test`);
    toast("ok", t("receivers.tested", { name: one.name }));
  });
  const remove = (one: Receiver): Change => ({
    title: t("receivers.remove.title", { name: one.name }), button: t("remove.button"), danger: true, effects: [t("receivers.remove.effect", { name: one.name })],
    commands: { cli: `shardline alarm receiver remove ${one.name}`, http: { method: "POST", path: `${path(one)}:remove` } },
    run: () => post(`${path(one)}:remove`),
  });
  const columns: Column<Receiver>[] = [
    { key: "name", label: t("receivers.name"), cell: (one) => <b>{one.name}</b>, by: (one) => one.name },
    { key: "form", label: t("receivers.form"), cell: (one) => known("receivers.form", one.form), by: (one) => one.form },
    { key: "url", label: t("table.address"), cell: (one) => <span class="mono small">{one.url}</span> },
    { key: "do", label: "", shrink: true, cell: (one) => (
      <span class="row">
        <Button slim label={t("receivers.test")} busy={busy} blocked={blocked} onClick={() => void test(one)} />
        <Button slim kind="danger" label={t("remove.button")} blocked={blocked} onClick={() => ask(remove(one))} />
      </span>
    ) },
  ];
  if (!found.data) return null;
  const add = <Button icon="plus" label={t("receivers.add")} blocked={blocked} onClick={() => set_adding(true)} />;
  return (
    <Card title={t("receivers.title")} tools={found.data.items.length > 0 ? add : undefined}>
      {error ? <Problem error={error} /> : null}
      <Grid caption={t("receivers.title")} columns={columns} rows={found.data.items} id={(one) => one.name} empty={<Empty icon="alarm" title={t("receivers.none")} action={add}>{t("receivers.none.hint")}</Empty>} />
      {adding ? <AddReceiver close={() => { set_adding(false); found.refresh(); }} /> : null}
    </Card>
  );
}

function AddReceiver({ close }: { close: () => void }): JSX.Element {
  const [name, set_name] = useState("");
  const [url, set_url] = useState("");
  const [to, set_to] = useState("");
  const mail = url.startsWith("smtp");
  const [form, set_form] = useState<(typeof FORMS)[number]>("json");
  const { busy, error, run } = useWork();
  const add = (): Promise<void> => run(async () => { await post("/alarm-receivers", { name, url, form, lang: language.get(), ...(mail ? { to } : {}) }); close(); });
  return (
    <Drawer title={t("receivers.add")} close={close} foot={<><Button label={t("action.back")} onClick={close} /><Button kind="primary" label={t("receivers.add")} busy={busy} onClick={() => void add()} /></>}>
      <Field id="receiver-name" label={t("receivers.name")}><Input id="receiver-name" value={name} onInput={set_name} required /></Field>
      <Field id="receiver-url" label={t("table.address")} note={t("receivers.url.note")}><Input id="receiver-url" value={url} onInput={set_url} noted required /></Field>
      {mail ? <Field id="receiver-to" label={t("receivers.to")}><Input id="receiver-to" value={to} onInput={set_to} noted required /></Field> : (
        <Choices legend={t("receivers.form")} name="receiver-form" value={form} options={FORMS.map((one) => ({ value: one, label: known("receivers.form", one) }))} choose={set_form} />
      )}
      {error ? <Problem error={error} /> : null}
    </Drawer>
  );
}
