// A row of text filters and a time range, and the query string that they describe.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { t } from "../text";
import { Input, Segments } from "./basics";

const SETTLE_MS = 250;
const RANGES = [60, 1440, 10080] as const;

export interface Filters { values: Record<string, string>; query: string; bar: JSX.Element }

/** `labels` maps each query parameter to its label. The query follows once typing pauses. */
export function useFilters(labels: Record<string, string>): Filters {
  const [typed, set_typed] = useState<Record<string, string>>({});
  const [values, set_values] = useState(typed);
  const [range, set_range] = useState("");
  useEffect(() => {
    const timer = window.setTimeout(() => set_values(typed), SETTLE_MS);
    return () => window.clearTimeout(timer);
  }, [typed]);
  const set = (name: string, text: string): void => set_typed((now) => ({ ...now, [name]: text }));
  const choose = (minutes: string): void => {
    set_range(minutes);
    set("since", minutes === "" ? "" : String(Math.floor(Date.now() / 1_000) - Number(minutes) * 60));
  };
  const ranges = [...RANGES.map((one) => ({ value: String(one), label: t(`range.${one}`) })), { value: "", label: t("range.all") }];
  const bar = (
    <div class="card-body row">
      {Object.entries(labels).map(([name, label]) => (
        <span key={name}>
          <label class="hidden-label" for={`filter-${name}`}>{label}</label>
          <Input id={`filter-${name}`} value={typed[name] ?? ""} onInput={(text) => set(name, text)} placeholder={label} filter />
        </span>
      ))}
      <Segments label={t("range.label")} value={range} options={ranges} choose={choose} />
    </div>
  );
  const query = Object.entries(values).filter(([, text]) => text.trim() !== "").map(([name, text]) => `&${name}=${encodeURIComponent(text.trim())}`).join("");
  return { values, query, bar };
}
