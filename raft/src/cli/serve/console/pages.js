
// The pages and their addresses. An address is a fragment, which no server or proxy logs: `#table=jobs.open&row=17`.

/**
 * @typedef {object} Page A tab and what it shows, which is the element `#NAME-page`.
 * @property {string} name
 * @property {string} title
 * @property {(address: URLSearchParams) => boolean} claims Whether an address without `page` is one of its own.
 * @property {() => void} setUp
 * @property {() => Promise<void>} [open] Shows what the address names.
 * @property {() => Promise<void>} [refresh] Reads that again.
 * @property {() => void} [leave]
 * @property {() => void} [onToken] Forgets what depends on the caller.
 * @property {() => boolean} [isClosed] Whether the node would refuse all that it reads. It then has no tab.
 */

/** @typedef {Record<string, string | string[] | null>} Changes Parameters of an address. `null` removes one. */

/** @type {Page[]} The first one is shown if the address names no other. */
let pages = [];
/** @type {Page | undefined} */
let openPage;

const address = () => new URLSearchParams(location.hash.slice(1));

/**
 * An address with these changes: by default the present one.
 * @param {Changes} changes
 */
function linkTo(changes, parameters = address()) {
  for (const [name, values] of Object.entries(changes)) {
    parameters.delete(name);
    for (const value of [values ?? []].flat()) parameters.append(name, value);
  }
  return `#${parameters}`;
}

/** @param {Changes} parameters */
const newLink = (parameters) => linkTo(parameters, new URLSearchParams());

/**
 * Goes to an address of the open page. `state` stays with its entry in the history.
 * @param {string} link
 * @param {object | null} state
 */
function go(link, state = null) {
  if (link === location.hash) history.replaceState(state, "", link);
  else history.pushState(state, "", link);
  return followAddress();
}

function showTabs() {
  for (const page of pages) {
    const tab = $(`#${page.name}-tab`);
    tab.hidden = page !== openPage && Boolean(page.isClosed?.());
    tab.ariaCurrent = page === openPage ? "page" : null;
  }
}

function showTitle() {
  const warning = $("#cluster-tab").matches(".warn, .bad") ? "! " : "";
  const page = openPage === undefined || openPage === pages[0] ? "" : `${openPage.title} · `;
  document.title = `${warning}${page}${cluster?.cluster ?? TITLE}`;
}

/** @param {HashChangeEvent} [change] */
async function followAddress(change) {
  const parameters = address();
  const named = pages.find(({ name }) => name === parameters.get("page"));
  const page = named ?? pages.find(({ claims }) => claims(parameters)) ?? pages[0];
  if (page !== openPage) {
    // A tab leads back to where its page was left.
    if (change && openPage)
      $(`#${openPage.name}-tab`).href = new URL(change.oldURL).hash || newLink({ page: openPage.name });
    $(`#${page.name}-tab`).href = newLink({ page: page.name });
    openPage?.leave?.();
    openPage = page;
    for (const other of pages) $(`#${other.name}-page`).hidden = other !== page;
    announce($("#state-note"), "", "");
    showTabs();
    showTitle();
  }
  await page.open?.();
}

/**
 * Starts the console. The part for the service calls this.
 * @param {Page[]} all
 */
async function start(all) {
  pages = all;
  /** @param {Page} page */
  const tab = ({ name, title }) =>
    element("a", { id: `${name}-tab`, href: newLink({ page: name }), textContent: title });
  $("#tabs").append(...pages.map(tab));
  setUpTheme();
  setUpDetails();
  setUpToken(() => {
    forgetState();
    for (const page of pages) page.onToken?.();
    // Opening the page again would close its dialog, with all that has been typed there.
    if ($("dialog[open]") === null) followAddress();
    else openPage?.refresh?.();
  });
  for (const page of pages) page.setUp();
  addEventListener("hashchange", followAddress);
  followPermission();
  await followAddress();
  for (;;) {
    await pauseAbout(LOOK_EVERY_MS);
    // A page that nobody looks at costs the node nothing.
    if (!document.hidden) await openPage?.refresh?.();
  }
}
