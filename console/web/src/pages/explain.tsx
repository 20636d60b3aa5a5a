// The Explain tab, and the cards that show an execution plan.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError, may, post } from "../api/client";
import type { Plan, ServerPlan, Slow } from "../api/types";
import { link } from "../state/route";
import { t } from "../text";
import { Button, Card, Field, Input, Notice, Problem } from "../ui/basics";
import { Grid, type Column } from "../ui/grid";

/** The slow query that prefills the Explain tab the next time it opens. */
let asked: { database: string; text: string } | undefined;

export function explain_this(slow: Slow): void {
  asked = { database: slow.database ?? "", text: slow.sample ?? "" };
  location.hash = link("sql", "explain");
}

export function Explain(): JSX.Element {
  const [database, set_database] = useState(asked?.database ?? "");
  const [text, set_text] = useState(asked?.text ?? "");
  const [plan, set_plan] = useState<Plan>();
  const [error, set_error] = useState<ApiError>();
  const [busy, set_busy] = useState(false);
  const run = async (): Promise<void> => {
    set_busy(true);
    set_error(undefined);
    try {
      set_plan(await post<Plan>("/sql:explain", { database: database === "" ? null : database, sql: text, servers: true }));
    } catch (problem) {
      set_plan(undefined);
      set_error(problem instanceof ApiError ? problem : new ApiError(0, "", String(problem), null));
    }
    set_busy(false);
  };
  useEffect(() => {
    if (asked) void run();
    asked = undefined;
  }, []);
  const blocked = !may("statements") ? t("may.statements") : text.trim() === "" ? t("sql.explain.empty") : undefined;
  return (
    <>
      <Card title={t("sql.explain")} note={t("sql.explain.note")} padded>
        <form class="stack" onSubmit={(event) => { event.preventDefault(); if (!blocked) void run(); }}>
          <Field id="explain-database" label={t("database")}><Input id="explain-database" value={database} onInput={set_database} placeholder="bank" /></Field>
          <Field id="explain-sql" label={t("sql.statement")}>
            <textarea id="explain-sql" class="input" value={text} spellcheck={false} placeholder="SELECT * FROM account WHERE customer_id = 42" onInput={(event) => set_text(event.currentTarget.value)} />
          </Field>
          <div class="row"><Button submit kind="primary" label={t("sql.explain.run")} busy={busy} blocked={blocked} /></div>
        </form>
      </Card>
      {error ? <Problem error={error} /> : null}
      {plan ? <PlanCards plan={plan} /> : null}
    </>
  );
}

export function PlanCards({ plan, note }: { plan: Plan; note?: string }): JSX.Element {
  return (
    <>
      <Card title={t("sql.plan")} note={note}><pre class="diff" tabIndex={0}>{plan.plan.join("\n")}</pre></Card>
      {plan.servers.map((one, place) => <ServerPlanCard key={place} plan={one} />)}
    </>
  );
}

/** Shows one shard's EXPLAIN output for the statement that the proxy would send to it. */
function ServerPlanCard({ plan }: { plan: ServerPlan }): JSX.Element {
  const columns: Column<(string | null)[]>[] = plan.columns.map((name, place) => ({
    key: name, label: name, cell: (row) => row[place] ?? <span class="muted">–</span>,
  }));
  return (
    <Card title={t("sql.plan.of", { shard: plan.shard })}>
      <pre class="diff" tabIndex={0}>{plan.statement}</pre>
      {plan.problem ? <div class="card-body"><Notice tone="warn">{plan.problem}</Notice></div>
        : <Grid caption={t("sql.plan.of", { shard: plan.shard })} columns={columns} rows={plan.rows} id={(row) => row.join(" ")} empty={null} />}
    </Card>
  );
}
