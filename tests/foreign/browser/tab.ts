// The page in a Chromium of its own.
import { setTimeout as sleep } from "node:timers/promises";
import { type Browser, chromium, type Page } from "playwright-core";
import { WAIT_MS_MAX, waitUntil } from "./cluster.ts";

/** What page/App.tsx reads from its address. */
export interface Settings {
  urls: string[];
  streams: number;
  resumeMs?: number;
  attemptTimeoutMs?: number;
}

/** The outputs of the page: the query, the mutation, and two for each live query. */
type Output = "open" | "added" | "live" | "retries";

export class Tab {
  private readonly browser: Browser;
  private readonly page: Page;
  private readonly errors: Error[] = [];

  private constructor(browser: Browser, page: Page) {
    this.browser = browser;
    this.page = page;
    page.setDefaultTimeout(WAIT_MS_MAX);
    page.on("pageerror", (error) => this.errors.push(error));
  }

  /** Opens the page for `work`. An error that the page has not caught fails it. */
  static async with<T>(origin: string, settings: Settings, work: (tab: Tab) => Promise<T>): Promise<T> {
    const query = new URLSearchParams(settings.urls.map((url) => ["url", url]));
    query.set("streams", String(settings.streams));
    query.set("resumeMs", String(settings.resumeMs ?? Infinity));
    query.set("attemptTimeoutMs", String(settings.attemptTimeoutMs ?? WAIT_MS_MAX));
    const browser = await chromium.launch({
      executablePath: process.env["CHROMIUM"] ?? "chromium",
      // Chromium's sandbox does not start as root. Without this option, Playwright turns it off for every user.
      chromiumSandbox: process.getuid?.() !== 0,
      args: ["--disable-gpu", "--disable-quic", "--no-proxy-server"],
    });
    try {
      const tab = new Tab(browser, await browser.newPage());
      await tab.page.goto(`${origin}/?${query}`);
      const result = await work(tab);
      if (tab.errors.length > 0) throw new AggregateError(tab.errors, "the page has not caught these errors");
      return result;
    } finally {
      await browser.close();
    }
  }

  texts(output: Output): Promise<string[]> {
    return this.page.locator(`output.${output}`).allTextContents();
  }

  async hasFailed(output: Output): Promise<boolean> {
    const texts = await this.texts(output);
    return texts.some((text) => text.startsWith("failed"));
  }

  /** Waits until the outputs of a kind show these values in any order, and fails if one shows another failure. */
  async shows(output: Output, ...values: unknown[]): Promise<void> {
    const wanted = values.map(String).sort();
    let texts: string[] = [];
    try {
      await waitUntil("the page shows them", async () => {
        texts = (await this.texts(output)).sort();
        if (texts.some((text) => text.startsWith("failed") && !wanted.includes(text))) throw new Error("it has failed");
        return texts.join() === wanted.join();
      });
    } catch (cause) {
      throw new Error(`\`${output}\` shows ${JSON.stringify(texts)}, and not ${JSON.stringify(wanted)}`, { cause });
    }
  }

  async clickAdd(): Promise<void> {
    await this.page.getByRole("button", { name: "Add" }).click();
  }

  async setOffline(isOffline: boolean): Promise<void> {
    await this.page.context().setOffline(isOffline);
    await waitUntil("the page knows", async () => (await this.page.evaluate(() => navigator.onLine)) !== isOffline);
  }

  /** Stops the page's process. `Page.setWebLifecycleState` has no effect, since Playwright keeps the page visible. */
  async freeze(ms: number): Promise<void> {
    const session = await this.browser.newBrowserCDPSession();
    const { processInfo } = await session.send("SystemInfo.getProcessInfo");
    const renderers = processInfo.filter((it) => it.type === "renderer");
    if (renderers.length === 0) throw new Error("Chromium names no process of a page");
    for (const { id } of renderers) signal(id, "SIGSTOP");
    await sleep(ms);
    for (const { id } of renderers) signal(id, "SIGCONT");
  }
}

function signal(id: number, name: NodeJS.Signals): void {
  try {
    process.kill(id, name);
  } catch (error) {
    // Chromium ends its spare processes at any time.
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}
