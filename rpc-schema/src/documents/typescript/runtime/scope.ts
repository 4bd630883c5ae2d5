// Deadlines and cancellation.

/** The longest delay that `setTimeout` accepts. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Starts to measure milliseconds. One clock can be set back and the other stops in sleep, so the faster one counts. */
function stopwatch(): () => number {
  const [date, ticks] = [Date.now(), performance.now()];
  return () => Math.max(Date.now() - date, performance.now() - ticks);
}

/** What waits for each signal. They share one listener, since Node warns of more than ten. */
const $watchers = new WeakMap<AbortSignal, { all: globalThis.Set<() => void>; listener: () => void }>();

/** Calls `watcher` when the signal is aborted. Returns a function that ends this. */
function watchSignal(signal: AbortSignal, watcher: () => void): () => void {
  const all = $watchers.get(signal)?.all ?? new Set();
  const listener = $watchers.get(signal)?.listener ?? (() => all.forEach((each) => each()));
  $watchers.set(signal, { all, listener });
  if (all.size === 0) signal.addEventListener("abort", listener);
  all.add(watcher);
  return () => {
    all.delete(watcher);
    if (all.size === 0) signal.removeEventListener("abort", listener);
  };
}

/** A call or an attempt, which is over at its deadline or when its parent is aborted. It must be closed. */
class $Scope {
  readonly elapsedMs = stopwatch();
  /** From the start of the scope. */
  deadlineMs = Infinity;
  private readonly controller = new AbortController();
  readonly signal = this.controller.signal;
  private stopTimer = () => {};
  private leaveParent = () => {};

  constructor(parent: AbortSignal | undefined) {
    if (parent?.aborted) this.close();
    else if (parent !== undefined) this.leaveParent = watchSignal(parent, this.close);
  }

  readonly close = (): void => {
    this.stopTimer();
    this.leaveParent();
    this.controller.abort();
  };

  get leftMs(): number {
    return this.deadlineMs - this.elapsedMs();
  }

  get isOver(): boolean {
    return this.signal.aborted || !(this.leftMs > 0);
  }

  /** Replaces the deadline. */
  expireIn(ms: number): void {
    this.stopTimer();
    this.deadlineMs = this.elapsedMs() + ms;
    if (ms === Infinity) return;
    const timer = setTimeout(this.close, Math.min(Math.max(ms, 0), TIMER_MS_MAX));
    this.stopTimer = () => clearTimeout(timer);
  }

  /** Waits for `work`, and rejects when the scope is over, even if the work ignores the signal. */
  race<T>(work: T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const abort = () => reject(new Error("the server is silent"));
      this.signal.addEventListener("abort", abort);
      if (this.signal.aborted) abort();
      const forget = () => this.signal.removeEventListener("abort", abort);
      Promise.resolve(work).then(resolve, reject).then(forget);
    });
  }

  /** Waits for `ms`, or until the scope is over. */
  async sleep(ms: number): Promise<void> {
    const pause = new $Scope(this.signal);
    if (pause.isOver) return;
    pause.expireIn(ms);
    await new Promise((resolve) => pause.signal.addEventListener("abort", resolve));
  }
}
