// The forms that change the cluster's policies.
import { post } from "../api/client";
import type { Policies } from "../api/incidents";
import { t } from "../text";
import type { Change } from "../ui/drawer";
import { list, type Form, type FormField } from "../ui/form";
import { command } from "../ui/shell";

function replace(name: keyof Policies, title: string, body: object, effect: string): Change {
  const path = `/policies/${name}:set`;
  const options = Object.entries(body).filter(([, value]) => value !== undefined).map(([key, value]) => `${key}=${JSON.stringify(value)}`);
  return {
    title, button: t("action.save"), effects: [effect],
    commands: { cli: command(["policy", "set", name, ...options]), http: { method: "POST", path, body } },
    run: () => post(path, body), done: t("policies.saved"),
  };
}

/** A form for a policy whose options are all numbers. */
function numbers(name: keyof Policies, title: string, effect: string, initial: Record<string, number>, labels: Record<string, string>): Form {
  const fields = Object.entries(labels).map(([key, label]): FormField => ({ name: key, label, kind: "number", required: true }));
  return { initial, fields: () => fields, change: (value) => replace(name, title, Object.fromEntries(fields.map((one) => [one.name, Number(value(one.name))])), effect) };
}

export function slow_sql_form(now: Policies["slow_sql"]): Form {
  return numbers("slow_sql", t("policies.slow"), t("policies.slow.effect"), now, {
    threshold_ms: t("policies.slow.threshold"), history_max: t("policies.slow.history"),
  });
}

export function statement_time_form(now: Policies["statement_time"]): Form {
  return numbers("statement_time", t("policies.time"), t("policies.time.effect"), now, {
    statement_ms: t("policies.time.statement"), select_ms: t("policies.time.select"),
  });
}

export function passwords_form(now: Policies["passwords"]): Form {
  return numbers("passwords", t("policies.passwords"), t("policies.passwords.effect"), now, {
    length_min: t("policies.passwords.length"), character_classes_min: t("policies.passwords.classes"),
    lifetime_days: t("policies.passwords.lifetime"), failed_logins_max: t("policies.passwords.failures"),
    lockout_s: t("policies.passwords.lockout"),
  });
}

/** Edits the first statement filter; further filters are kept. */
export function sql_audit_form(now: Policies["sql_audit"]): Form {
  const [first, ...others] = now.statements;
  const all = t("policies.audit.all");
  const filter: FormField[] = [
    { name: "accounts", label: t("accounts"), note: all },
    { name: "tables", label: t("nav.tables"), note: all },
    { name: "classes", label: t("policies.audit.classes"), note: all },
    { name: "values", kind: "check", label: t("policies.audit.values") },
  ];
  return {
    initial: { ...now, statements: first !== undefined, accounts: first?.accounts?.join(", "), tables: first?.tables?.join(", "), classes: first?.classes?.join(", ") },
    fields: (value) => [
      { name: "logins", kind: "check", label: t("policies.audit.logins") },
      { name: "statements", kind: "check", label: t("policies.audit.statements") },
      ...(value("statements") ? filter : []),
      { name: "keep_days", kind: "number", required: true, label: t("policies.audit.days") },
      { name: "max_mib", kind: "number", required: true, label: t("policies.audit.size") },
      { name: "on_failure", label: t("policies.audit.failure"), options: [
        { value: "continue", label: t("policies.audit.continue") },
        { value: "refuse", label: t("policies.audit.refuse") },
      ] },
    ],
    change: (value) => replace("sql_audit", t("policies.audit"), {
      ...now, logins: value("logins") !== "", values: value("values") !== "", on_failure: value("on_failure"),
      keep_days: Number(value("keep_days")), max_mib: Number(value("max_mib")),
      statements: value("statements") ? [{ accounts: list(value("accounts")), tables: list(value("tables")), classes: list(value("classes")) }, ...others] : [],
    }, t("policies.audit.effect")),
  };
}
