// The forms that add a replica to a shard and remove one.
import { fresh_key, post } from "../api/client";
import type { Server } from "../api/types";
import { t } from "../text";
import type { Form } from "../ui/form";
import { command } from "../ui/shell";

export function add_replica(shard: string): Form {
  const path = `/shards/${encodeURIComponent(shard)}:add-replica`;
  return {
    fields: (value) => [
      { name: "local", kind: "check", label: t("replicas.local"), note: t("replicas.local.note") },
      ...(value("local") ? [] : [{ name: "server", label: t("table.address"), note: t("replicas.server.note"), required: true }]),
    ],
    change: (value) => {
      const body = value("local") ? { local: true } : { server: value("server").trim() };
      return {
        title: t("replicas.add.title", { shard }), button: t("replicas.add"),
        effects: [t("replicas.add.effect")],
        commands: { cli: command(["shard", "add-replica", shard], body), http: { method: "POST", path, body } },
        run: () => post(path, body, fresh_key()), done: t("replicas.added"),
      };
    },
  };
}

export function remove_replica(shard: string, replicas: readonly Server[]): Form {
  const path = `/shards/${encodeURIComponent(shard)}:remove-replica`;
  return {
    initial: { replica: replicas[0]?.address },
    fields: () => [
      { name: "replica", label: t("table.address"), options: replicas.map((one) => ({ value: one.address, label: one.address })) },
      { name: "force", kind: "check", label: t("replicas.force"), note: t("replicas.force.note") },
    ],
    change: (value) => {
      const body = { replica: value("replica"), force: value("force") !== "" };
      return {
        title: t("replicas.remove.title", { shard }), button: t("replicas.remove"), danger: true,
        effects: [replicas.length > 1 ? t("replicas.remove.effect") : t("replicas.remove.last")],
        commands: { cli: command(["shard", "remove-replica", shard, body.replica], { force: body.force }), http: { method: "POST", path, body } },
        run: () => post(path, body), done: t("replicas.removed"),
      };
    },
  };
}
