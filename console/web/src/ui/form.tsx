// A drawer that asks for values, and then confirms the change that they describe.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { t } from "../text";
import { Field, Input } from "./basics";
import { ChangeDrawer, type Change } from "./drawer";

export interface FormField {
  name: string;
  label: string;
  note?: string;
  kind?: "text" | "number" | "password" | "lines" | "check" | "datetime-local";
  options?: readonly { value: string; label: string }[];
  required?: boolean;
}

/** Returns a field's text. A checkbox is "true" or empty. */
export type Values = (name: string) => string;

export interface Form {
  initial?: Record<string, string | number | boolean | undefined>;
  fields: (value: Values) => FormField[];
  change: (value: Values) => Change;
}

function mistake(field: FormField, text: string): string | undefined {
  if (field.required && text.trim() === "") return t("form.required", { label: field.label });
  if (field.kind === "number" && !/^\d{0,15}$/.test(text.trim())) return t("form.number", { label: field.label });
  return undefined;
}

export function FormDrawer({ form, close }: { form: Form; close: () => void }): JSX.Element {
  const [typed, set_typed] = useState<Record<string, string>>({});
  const value: Values = (name) => typed[name] ?? (form.initial?.[name] === false ? "" : String(form.initial?.[name] ?? ""));
  const fields = form.fields(value);
  const blocked = fields.map((field) => mistake(field, value(field.name))).find(Boolean);
  return (
    <ChangeDrawer change={form.change(value)} close={close} blocked={blocked}>
      <div class="stack">
        {fields.map((field) => <Control key={field.name} field={field} value={value(field.name)} set={(text) => set_typed((now) => ({ ...now, [field.name]: text }))} />)}
      </div>
    </ChangeDrawer>
  );
}

function Control({ field, value, set }: { field: FormField; value: string; set: (text: string) => void }): JSX.Element {
  const { label, note, kind = "text", options } = field;
  const id = `form-${field.name}`;
  if (kind === "check") {
    return (
      <label class="choice">
        <input type="checkbox" checked={value !== ""} onChange={(event) => set(event.currentTarget.checked ? "true" : "")} />
        <div><b>{label}</b>{note ? <span>{note}</span> : null}</div>
      </label>
    );
  }
  return (
    <Field id={id} label={label} note={note} wrong={value === "" ? undefined : mistake(field, value)}>
      {options ? (
        <select id={id} class="input" value={value} onChange={(event) => set(event.currentTarget.value)}>
          {options.map((one) => <option key={one.value} value={one.value}>{one.label}</option>)}
        </select>
      ) : kind === "lines" ? <textarea id={id} class="input" value={value} spellcheck={false} onInput={(event) => set(event.currentTarget.value)} />
        : <Input id={id} value={value} onInput={set} noted={note !== undefined} {...(kind === "number" ? { inputmode: "numeric" } : { type: kind })} />}
    </Field>
  );
}

/** Splits a comma-separated list. */
export function list(text: string): string[] {
  return text.split(",").map((one) => one.trim()).filter((one) => one !== "");
}
