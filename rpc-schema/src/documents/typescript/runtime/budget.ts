// What an answer that is not a node's own says about another attempt, and the budget for such attempts.

/** How many retries a client makes at once after refusals, and how soon it gets another if those were refused too. */
const BUDGET_RETRIES_MAX = 5;
const BUDGET_REFILL_MS = 2_000;

/**
 * - `down`: no node is behind the proxy, which is like a refused connection.
 * - `busy`: a later attempt may pass, and adds to the load.
 * - `final`: this URL would answer the same again.
 */
type $Refusal = "down" | "busy" | "final";

function refusalOf(status: number): $Refusal {
  if (status === 502 || status === 504) return "down";
  return status === 408 || status === 429 || status >= 500 ? "busy" : "final";
}

/** The wait that a response asks for. The header has seconds, or a date. */
function retryAfterMs(response: Response | undefined): number {
  const value = response?.headers?.get("Retry-After")?.trim() ?? "";
  const ms = /^\d+$/.test(value) ? Number(value) * 1_000 : Date.parse(value) - Date.now();
  return ms > 0 ? ms : 0;
}

/** All calls of a client share it. A retry that gets through gives its share back, so an outage ends for all soon. */
class $Budget {
  private retries = BUDGET_RETRIES_MAX;
  private sinceRefillMs = stopwatch();

  take(): boolean {
    this.add(this.sinceRefillMs() / BUDGET_REFILL_MS);
    this.sinceRefillMs = stopwatch();
    if (this.retries < 1) return false;
    this.retries -= 1;
    return true;
  }

  giveBack(): void {
    this.add(1);
  }

  private add(retries: number): void {
    this.retries = Math.min(this.retries + retries, BUDGET_RETRIES_MAX);
  }
}
