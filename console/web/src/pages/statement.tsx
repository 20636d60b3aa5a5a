// A statement's text in a table cell, as a link to its digest's page.
import type { JSX } from "preact";
import { link } from "../state/route";
import { t } from "../text";

export function Statement({ text, digest }: { text: string | null; digest?: string | null | undefined }): JSX.Element {
  const shown = text === null ? <span class="muted">{t("sql.hidden")}</span> : <code class="statement" title={text}>{text}</code>;
  return digest ? <a class="statement-link" href={link("sql", "digest", digest)}>{shown}</a> : shown;
}
