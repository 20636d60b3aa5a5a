// The Sharding advice page: takes a dump, and shows the proposed cluster.yaml and what it costs.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ApiError, post } from "../api/client";
import type { Advice } from "../api/types";
import { useWork } from "../state/work";
import { bytes, t } from "../text";
import { Button, Card, Field, Input, Problem, Segments } from "../ui/basics";
import { Page } from "../ui/page";
import { AdviceReport } from "./advise_report";

/** The most input that fits into a request of 16 MiB, after Base64 adds a third. */
const INPUT_BYTES_MAX = 11 << 20;
const COMMANDS = {
  cli: "shardline advise dump.sql --output cluster.yaml",
  http: { method: "POST", path: "/schema:advise", body: { dump: "CREATE TABLE ..." } },
} as const;

/** Reads a file as Base64, which keeps compressed and UTF-16 files intact. */
function base64(file: Blob): Promise<string> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result).split(";base64,")[1] ?? "");
    reader.onerror = () => reject(new ApiError(400, "usage", t("advise.unreadable"), null));
    reader.readAsDataURL(file);
  });
}

export function AdvisePage(): JSX.Element {
  const [source, set_source] = useState<"file" | "text">("file");
  const [file, set_file] = useState<File>();
  const [text, set_text] = useState("");
  const [log, set_log] = useState<File>();
  const [database, set_database] = useState("");
  const [advice, set_advice] = useState<Advice>();
  const { busy, error, run } = useWork();
  const has_input = source === "file" ? file !== undefined : text.trim() !== "";
  const submit = (): Promise<void> => run(async () => {
    set_advice(undefined);
    const dump = source === "file" && file ? file : new Blob([text]);
    const size = dump.size + (log?.size ?? 0);
    if (size > INPUT_BYTES_MAX) {
      throw new ApiError(400, "usage", t("advise.too_large", { size: bytes(size), limit: bytes(INPUT_BYTES_MAX) }), t("advise.too_large.hint"));
    }
    set_advice(await post<Advice>("/schema:advise", {
      dump_base64: await base64(dump),
      slow_log_base64: log ? await base64(log) : undefined,
      database: database.trim() || undefined,
    }));
  });
  const sources = [{ value: "file", label: t("advise.upload") }, { value: "text", label: t("advise.paste") }] as const;
  const note = t("advise.dump.note", { limit: bytes(INPUT_BYTES_MAX) });
  return (
    <Page title={t("nav.advise")} lead={t("advise.lead")} commands={COMMANDS}>
      <Card title={t("advise.input")} tools={<Segments label={t("advise.input")} value={source} options={sources} choose={(next) => { set_source(next); set_file(undefined); }} />}>
        <div class="card-body stack">
          <Field id="advise-dump" label={t("advise.dump")} note={note}>
            {source === "file" ? <FileInput id="advise-dump" choose={set_file} /> : (
              <textarea id="advise-dump" class="input" rows={8} wrap="off" spellcheck={false} aria-describedby="advise-dump-note" value={text} onInput={(event) => set_text(event.currentTarget.value)} />
            )}
          </Field>
          <div class="two">
            <Field id="advise-log" label={t("advise.log")} note={t("advise.log.note")}><FileInput id="advise-log" choose={set_log} /></Field>
            <Field id="advise-database" label={t("advise.database")} note={t("advise.database.note")}>
              <Input id="advise-database" value={database} onInput={set_database} noted />
            </Field>
          </div>
          <div class="row">
            <Button kind="primary" label={t("advise.run")} busy={busy} blocked={has_input ? undefined : t("advise.no_input")} onClick={() => void submit()} />
            <span class="muted small">{t("advise.run.note")}</span>
          </div>
        </div>
      </Card>
      {error ? <Problem error={error} /> : null}
      {advice ? <AdviceReport advice={advice} /> : null}
    </Page>
  );
}

function FileInput({ id, choose }: { id: string; choose: (file: File | undefined) => void }): JSX.Element {
  return <input id={id} class="input" type="file" aria-describedby={`${id}-note`} onChange={(event) => choose(event.currentTarget.files?.[0])} />;
}
