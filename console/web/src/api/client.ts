// HTTP client for the API of the server that served this page.
import type { Session } from "./types";
import { language } from "../state/preferences";
import { Store } from "../state/store";

/** The login session: undefined while it loads, null when logged out. */
export const session = new Store<Session | null | undefined>(undefined);

/** An API error response. Status 0 means that no response was received. */
export class ApiError extends Error {
  constructor(readonly status: number, readonly code: string, message: string, readonly hint: string | null) {
    super(message);
  }
}

/** Pre-serialized JSON, sent verbatim. JavaScript numbers would round 64-bit integers. */
export class Raw {
  constructor(readonly text: string) {}
}

const ANSWER_MAX_MS = 30_000;
/** Timeout for POST requests. Adding a shard copies all broadcast tables, which can take hours. */
const LONG_ANSWER_MAX_MS = 6 * 3_600_000;

async function refusal(response: Response): Promise<ApiError> {
  try {
    const problem = await response.json();
    return new ApiError(response.status, String(problem.code ?? ""), String(problem.message ?? problem.detail ?? response.statusText), problem.hint ?? null);
  } catch {
    return new ApiError(response.status, "", `HTTP ${response.status} ${response.statusText}`, null);
  }
}

let reads = new AbortController();

/** Aborts all in-flight GET requests. */
export function abandon_reads(): void {
  reads.abort();
  reads = new AbortController();
}

async function exchange(method: string, path: string, body: unknown, key: string | undefined, limit_ms: number): Promise<Response> {
  const headers: Record<string, string> = { "Accept": "application/json", "Accept-Language": language.get() };
  const request: RequestInit = { method, headers, credentials: "same-origin", cache: "no-store", signal: AbortSignal.timeout(limit_ms) };
  if (method === "GET") request.signal = AbortSignal.any([AbortSignal.timeout(limit_ms), reads.signal]);
  if (method !== "GET") {
    headers["Content-Type"] = "application/json";
    const csrf = session.get()?.csrf;
    if (csrf) headers["X-CSRF-Token"] = csrf;
    if (key) headers["Idempotency-Key"] = key;
    request.body = body instanceof Raw ? body.text : JSON.stringify(body ?? {});
  }
  let response: Response;
  try {
    response = await fetch(path, request);
  } catch (error) {
    throw new ApiError(0, "unreachable", String((error as Error).message), null);
  }
  if (response.ok) return response;
  const refused = await refusal(response);
  if (response.status === 401 && session.get() && !path.endsWith("/login")) session.set(null);
  throw refused;
}

export async function get<T>(path: string): Promise<T> {
  return (await exchange("GET", `/api/v1${path}`, undefined, undefined, ANSWER_MAX_MS)).json() as Promise<T>;
}

/** Sends a POST request. `key` is an idempotency key that makes retries safe. */
export async function post<T>(path: string, body?: unknown, key?: string): Promise<T> {
  return (await exchange("POST", `/api/v1${path}`, body, key, LONG_ANSWER_MAX_MS)).json() as Promise<T>;
}

/** Sends a POST request and also returns the raw response body, so it can be resent unchanged. */
export async function post_with_text<T>(path: string, body: unknown): Promise<{ value: T; text: string }> {
  const answer = await (await exchange("POST", `/api/v1${path}`, body, undefined, LONG_ANSWER_MAX_MS)).text();
  return { value: JSON.parse(answer) as T, text: answer };
}

export async function text(path: string): Promise<string> {
  return (await exchange("GET", path, undefined, undefined, ANSWER_MAX_MS)).text();
}

/** Generates a random idempotency key. */
export function fresh_key(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Returns whether the logged-in user has `scope`. */
export function may(scope: string): boolean {
  const who = session.get();
  return !!who && (who.open === true || who.scopes.includes(scope));
}
