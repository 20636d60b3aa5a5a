// Starts a demo cluster under load from this checkout's binary, in its own directory and ports.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cp, mkdtemp, readFile, readdir, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

const BINARY = process.env.SHARDLINE_BINARY ?? new URL("../../target/debug/shardline", import.meta.url).pathname;
const LOGS = new URL("../../target/test-logs/console", import.meta.url).pathname;
const READY_MAX_MS = 180_000;
const STOP_MAX_MS = 30_000;
const OUTPUT_MAX = 64 * 1024;

/** Starts a cluster. `url` logs in, `command` runs a CLI command, `stop` stops and deletes it. */
export async function start({ demo = true } = {}) {
  const folder = await mkdtemp(join(tmpdir(), "shardline-console-"));
  // `up` picks free ports and reserves them, so concurrent clusters do not collide.
  const words = ["up", ...(demo ? ["--demo", "--load"] : []), "--dir", join(folder, "c")];
  const child = spawn(BINARY, words, { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (chunk) => { output = (output + chunk).slice(-OUTPUT_MAX); });
  }
  const stop = async () => {
    if (child.exitCode === null) {
      child.kill("SIGTERM");
      const timer = setTimeout(() => child.kill("SIGKILL"), STOP_MAX_MS);
      await once(child, "exit");
      clearTimeout(timer);
    }
    const logs = join(LOGS, basename(folder));
    await cp(folder, logs, { recursive: true, filter: (path) => !/\/(data|meta|tls|template|backups)$|\.sock$/.test(path) });
    await writeFile(join(logs, "up.log"), output);
    await rm(folder, { recursive: true, force: true });
  };
  const until = Date.now() + READY_MAX_MS;
  while (!output.includes("Ready in")) {
    if (child.exitCode !== null || Date.now() > until) {
      await stop();
      throw new Error(`the cluster does not start:\n${output}`);
    }
    await new Promise((done) => setTimeout(done, 100));
  }
  const { sql_port, console_port } = JSON.parse(await readFile(join(folder, "c", "run.json"), "utf8"));
  const origin = `http://127.0.0.1:${console_port}`;
  const link = /http:\/\/127\.0\.0\.1:\d+\/\?login=\S+/.exec(output);
  const command = async (...words) => {
    const child = spawn(BINARY, [...words, "--dir", join(folder, "c")], { stdio: "pipe" });
    let told = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => { told += chunk; });
    const [code] = await once(child, "exit");
    if (code !== 0) throw new Error(`${words.join(" ")}: ${told}`);
    return told;
  };
  /** Kills a server and prevents its restart until the returned function is called. */
  const lose = async (name) => {
    const data = join(folder, "c", "shards", name, "data");
    const numbers = (await readdir("/proc")).filter((one) => /^\d+$/.test(one));
    const lines = await Promise.all(numbers.map((pid) => readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "")));
    const pid = numbers.find((_, index) => lines[index].split("\0").includes(`--datadir=${data}`));
    if (!pid) throw new Error(`no server has ${data}`);
    await rename(data, `${data}.away`);
    process.kill(Number(pid), "SIGKILL");
    return () => rename(`${data}.away`, data);
  };
  return { origin, sql_port, command, lose, url: link ? link[0] : `${origin}/`, has_login: link !== null, stop };
}

/** Runs a statement with the mariadb client. `done` resolves to its exit code and output. */
export function sql(port, statement, database = "bank") {
  const child = spawn("mariadb", ["--no-defaults", "-h", "127.0.0.1", "-P", `${port}`, "-u", "root", "-N", "-B", database, "-e", statement]);
  let [answer, trouble] = ["", ""];
  child.stdout.on("data", (chunk) => { answer += chunk; });
  child.stderr.on("data", (chunk) => { trouble += chunk; });
  const done = once(child, "exit").then(([code]) => ({ code, answer: answer.trim(), trouble: trouble.trim() }));
  return { done, stop: () => child.kill("SIGTERM") };
}
