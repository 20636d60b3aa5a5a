// The browser's part of the OpenID Connect login: the way to the provider, and the way back.
import { Store } from "../state/store";
import { ApiError, post, session } from "./client";
import type { Session } from "./types";

const KEPT = "shardline.oidc";

interface Started { url: string; state: string; verifier: string; hash?: string }

/** Why the last return from the provider did not log in. */
export const refusal = new Store<ApiError | undefined>(undefined);

export async function go_to_provider(): Promise<void> {
  const started = await post<Started>("/login:oidc");
  sessionStorage.setItem(KEPT, JSON.stringify({ ...started, hash: location.hash }));
  location.assign(started.url);
}

/** Logs in with the code in the URL, if this tab started the login that it belongs to. */
export async function return_from_provider(): Promise<void> {
  const query = new URLSearchParams(location.search);
  const started = JSON.parse(sessionStorage.getItem(KEPT) ?? "null") as Started | null;
  if (!started || query.get("state") !== started.state) return;
  sessionStorage.removeItem(KEPT);
  history.replaceState(null, "", location.pathname);
  location.hash = started.hash ?? "";
  const code = query.get("code");
  try {
    if (code === null) throw new ApiError(403, "identity_provider", query.get("error_description") ?? query.get("error") ?? "", null);
    session.set(await post<Session>("/login", { code, verifier: started.verifier }));
  } catch (error) {
    refusal.set(error as ApiError);
  }
}
