// Shows, enables and disables the inspection schedule.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { may, post } from "../api/client";
import type { InspectionSchedule } from "../api/types";
import { useResource } from "../state/resource";
import { moment, seconds, t } from "../text";
import { Button, Card } from "../ui/basics";
import { ChangeDrawer, type Change } from "../ui/drawer";

const PATH = "/inspection-schedule";

function begin(): Change {
  const body = { every_h: 24, at_minute: 180 };
  return {
    title: t("inspection.nightly"), button: t("inspection.nightly"), effects: [t("inspection.nightly.effect")],
    commands: { cli: "shardline inspect schedule set --every-h 24 --at 03:00", http: { method: "POST", path: PATH, body } },
    run: () => post(PATH, body), done: t("inspection.nightly.done"),
  };
}

function end(): Change {
  return {
    title: t("inspection.by_hand"), button: t("inspection.by_hand"), effects: [t("inspection.by_hand.effect")],
    commands: { cli: "shardline inspect schedule remove", http: { method: "POST", path: `${PATH}:remove` } },
    run: () => post(`${PATH}:remove`), done: t("inspection.by_hand.done"),
  };
}

export function InspectionTimes(): JSX.Element | null {
  const found = useResource<InspectionSchedule>(PATH, 0);
  const [change, set_change] = useState<Change>();
  if (!found.data) return null;
  const { schedule, next_unix_s } = found.data;
  const text = schedule && next_unix_s ? t("inspection.next", { time: seconds(schedule.every_h * 3_600), next: moment(next_unix_s) }) : t("inspection.never");
  const blocked = may("operate") ? undefined : t("may.operate");
  return (
    <Card padded title={t("inspection.schedule")} tools={<Button slim label={schedule ? t("inspection.by_hand") : t("inspection.nightly")} blocked={blocked} onClick={() => set_change(schedule ? end() : begin())} />}>
      <p class="muted">{text}</p>
      {change ? <ChangeDrawer change={change} close={() => { set_change(undefined); found.refresh(); }} /> : null}
    </Card>
  );
}
