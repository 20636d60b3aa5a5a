// A step indicator for a job's completed, current and remaining phases.
import type { JSX } from "preact";
import type { Job } from "../api/types";
import { known, t } from "../text";
import { Icon } from "../ui/icon";

const PHASES = ["planned", "preparing", "copying", "catching up", "verifying", "ready", "cutover", "watching", "finished"];

/** Returns the index of the job's phase. For a paused or failed job, infers it from progress. */
export function reached(job: Job): number {
  const at = PHASES.indexOf(job.phase);
  if (at >= 0) return at;
  if (job.phase === "rolled back" || job.phase === "cancelled") return 0;
  if (job.moves.length > 0 && job.moves.every((move) => move.copied)) return PHASES.indexOf("catching up");
  return job.rows_copied > 0 ? PHASES.indexOf("copying") : PHASES.indexOf("preparing");
}

export function Stepper({ job }: { job: Job }): JSX.Element {
  const none = job.phase === "rolled back" || job.phase === "cancelled";
  const now = none ? -1 : job.phase === "finished" ? PHASES.length : reached(job);
  return <Steps phases={PHASES} now={now} stopped={job.phase === "paused" ? "pause" : job.phase === "failed" ? "bad" : undefined} />;
}

/** Shows the phases before `now` as done. `stopped` is the icon of a current phase that does not advance. */
export function Steps({ phases, now, stopped }: { phases: readonly string[]; now: number; stopped: "pause" | "bad" | undefined }): JSX.Element {
  return (
    <ol class="steps" tabIndex={0} aria-label={t("job.phases")}>
      {phases.map((phase, index) => {
        const [done, here] = [index < now, index === now];
        return (
          <li key={phase} class={here ? (stopped ? "stopped" : "now") : done ? "done" : ""} aria-current={here ? "step" : undefined}>
            <span class="dot">{done ? <Icon name="check" size={14} /> : here && stopped ? <Icon name={stopped} size={14} /> : index + 1}</span>
            {known("phase", phase)}
            {done ? <span class="hidden-label"> {t("step.done")}</span> : null}
          </li>
        );
      })}
    </ol>
  );
}
