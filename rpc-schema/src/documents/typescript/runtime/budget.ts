// What an answer that is not a node's own says about another attempt, and the budget for such attempts.

/** While all retries are refused, the time between two of them doubles from the first of these to the second. */
const PROBE_INTERVAL_MS_MIN = 100;
const PROBE_INTERVAL_MS_MAX = 2_000;
/** After this long without a probe, the next refusal belongs to another outage. */
const CALM_MS = 10_000;
/** What a retry earns by getting through, so that waiting calls return in waves that double with each round trip. */
const SHARES_PER_ADMISSION = 2;
/** How many of the earned shares outlast a refusal. */
const SHARES_KEPT_MAX = 5;
/** A call that waits for the budget looks at it at least this often. That sends nothing, so the pause does not grow. */
const LOOK_INTERVAL_MS = 100;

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

/** All calls of a client share it. A retry needs a share that another has earned, or else is the next probe. */
class $Budget {
  private shares = 0;
  private sinceProbeMs = stopwatch();
  /** How long after the last probe the next one may begin. */
  private probeIntervalMs = 0;

  take(): boolean {
    if (this.shares > 0) {
      this.shares -= 1;
      return true;
    }
    const overdueMs = this.sinceProbeMs() - this.probeIntervalMs;
    if (overdueMs < 0) return false;
    const doubledMs = overdueMs >= CALM_MS ? 0 : 2 * this.probeIntervalMs;
    this.probeIntervalMs = Math.min(Math.max(doubledMs, PROBE_INTERVAL_MS_MIN), PROBE_INTERVAL_MS_MAX);
    this.sinceProbeMs = stopwatch();
    return true;
  }

  noteAdmission(): void {
    this.shares += SHARES_PER_ADMISSION;
  }

  noteRefusal(): void {
    this.shares = Math.min(this.shares, SHARES_KEPT_MAX);
  }
}
