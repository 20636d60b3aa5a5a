// Discovers the server's API paths from /openapi.json. Pages whose endpoints are missing are
// hidden from the navigation.
import { Store } from "../state/store";
import { get, post, session } from "./client";
import { return_from_provider } from "./single_sign_on";
import type { Session } from "./types";

/** Paths assumed to exist when /openapi.json is unavailable. */
const ALWAYS = ["/shards", "/jobs", "/rebalances"];

export const provided = new Store<ReadonlySet<string>>(new Set(ALWAYS));

export function has(path: string): boolean {
  return provided.get().has(path);
}

interface Description { paths?: Record<string, unknown> }

/** Loads the available API paths and the login session. */
export async function begin(): Promise<void> {
  let paths = ALWAYS;
  const response = await fetch("/openapi.json", { credentials: "same-origin" });
  if (response.ok) {
    const description = (await response.json()) as Description;
    paths = Object.keys(description.paths ?? {}).map((path) => path.replace(/^\/api\/v1/, ""));
  }
  provided.set(new Set(paths));
  if (!has("/session")) {
    // The server has no authentication, so every client has full access.
    session.set({ user: "local", role: "admin", scopes: [], csrf: "", via: "open", open: true });
    return;
  }
  await log_in_by_link();
  await return_from_provider();
  if (session.get()) return;
  try {
    session.set(await get<Session | null>("/session"));
  } catch {
    session.set(null);
  }
}

/** Logs in with the one-time token in a link printed by `shardline up`, if the URL has one. */
async function log_in_by_link(): Promise<void> {
  const link = new URLSearchParams(location.search).get("login");
  if (!link) return;
  history.replaceState(null, "", location.pathname + location.hash);
  try {
    session.set(await post<Session>("/login", { link }));
  } catch {
    // The link is invalid or expired; fall back to the login page.
  }
}
