
"use strict";

// The page is whole without this script. All it shows is made as text and elements, never as HTML from text.

const $ = (selector, root = document) => root.querySelector(selector);
const $$ = (selector, root = document) => [...root.querySelectorAll(selector)];

/** An element of this kind, with these properties and children. */
function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

/** The server that gave this page; nothing where it is a file, or stands on a server that is not the services' own. */
function liveServer() {
  const mount = location.pathname.match(/^(.*)\/_schema(?:\/public)?\/docs\/?$/)?.[1];
  if (!location.protocol.startsWith("http") || mount === undefined) return null;
  return location.origin + mount;
}

/** A choice of the reader from an earlier visit. Files may have no storage. */
function remembered(name) {
  try { return localStorage.getItem(name); } catch { return null; }
}

function remember(name, value) {
  try { localStorage.setItem(name, value); } catch { /* It holds until the page is left. */ }
}

// Light and dark.

function setUpTheme() {
  const button = $("#theme");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const chosen = remembered("theme");
  if (chosen === "dark" || chosen === "light") document.documentElement.dataset.theme = chosen;
  const current = () => document.documentElement.dataset.theme ?? (system.matches ? "dark" : "light");
  const show = () => {
    const other = current() === "dark" ? "light" : "dark";
    button.textContent = other === "dark" ? "Dark" : "Light";
    button.setAttribute("aria-label", `Switch to ${other} colours`);
  };
  button.addEventListener("click", () => {
    const theme = current() === "dark" ? "light" : "dark";
    document.documentElement.dataset.theme = theme;
    remember("theme", theme);
    show();
  });
  system.addEventListener("change", show);
  show();
  button.hidden = false;
}

// Search.

function setUpSearch() {
  const input = $("#search");
  const found = $("#found");
  const links = new Map($$("nav a[href]").map((link) => [link.hash.slice(1), link.parentElement]));
  const entries = $$("article[data-search]").map((article) => ({
    article,
    text: article.dataset.search,
    isMethod: article.classList.contains("method"),
    link: links.get(article.id),
    isShown: true,
  }));
  const sections = $$("section.service, #types").map((section) => ({
    section,
    folded: $("details.internal", section),
    entries: entries.filter((entry) => section.contains(entry.article)),
    link: links.get(section.id)?.closest("nav .contents > li"),
  }));

  const search = () => {
    const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
    const counts = { methods: 0, types: 0 };
    for (const entry of entries) {
      const isShown = words.every((word) => entry.text.includes(word));
      if (isShown) counts[entry.isMethod ? "methods" : "types"] += 1;
      if (isShown === entry.isShown) continue;
      entry.isShown = isShown;
      entry.article.hidden = !isShown;
      if (entry.link) entry.link.hidden = !isShown;
    }
    for (const { section, folded, entries, link } of sections) {
      const isShown = words.length === 0 || entries.some((entry) => entry.isShown);
      // What is found is shown, also in a service that is folded.
      for (const details of [folded, link && $("details.internal", link)]) {
        if (details) details.open = words.length > 0 && isShown;
      }
      section.hidden = !isShown;
      if (link) link.hidden = !isShown;
    }
    $("#errors").hidden = words.length > 0;
    const counted = (count, name) => `${count} ${name}${count === 1 ? "" : "s"}`;
    found.textContent = `${counted(counts.methods, "method")} and ${counted(counts.types, "type")} found`;
    found.hidden = words.length === 0;
  };
  const clear = () => {
    input.value = "";
    search();
  };

  input.addEventListener("input", search);
  input.addEventListener("keydown", (event) => {
    if (event.key === "Escape") {
      clear();
      input.blur();
    } else if (event.key === "Enter") {
      const first = entries.find((entry) => entry.isShown);
      unfold(first?.article);
      if (first) location.hash = first.article.id;
    }
  });
  document.addEventListener("keydown", (event) => {
    const isTyping = event.target.closest?.("input, textarea, select");
    if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    input.focus();
    input.select();
  });
  // A link may lead to what the search hides.
  document.addEventListener("click", (event) => {
    const link = event.target.closest?.('a[href^="#"]');
    const target = link && document.getElementById(decodeURIComponent(link.hash.slice(1)));
    if (target?.closest("[hidden]") || (target?.id === "main" && input.value !== "")) clear();
    unfold(target);
  });
  $(".search").hidden = false;
}

/** A page with more methods and types than this shows one line for each, until the reader opens it. */
const UNFOLDED_MAX = 12;

function setUpFolding() {
  const articles = $$("article");
  if (articles.length <= UNFOLDED_MAX) return;
  for (const article of articles) {
    const [head, ...rest] = article.children;
    const link = $("h3 a", article);
    link.replaceWith(...link.childNodes);
    const brief = element("span", { className: "brief", textContent: $(":scope > .prose > p", article)?.textContent ?? "" });
    const summary = element("summary", {}, head, brief);
    summary.addEventListener("click", () => history.replaceState(null, "", link.hash));
    article.append(element("details", {}, summary, ...rest));
    article.classList.add("folding");
  }
  addEventListener("beforeprint", () => articles.forEach(unfold));
}

/** Opens `target` and the service that holds it; true if one was closed. */
function unfold(target) {
  const own = target?.matches("article.folding") ? $("details", target) : null;
  const closed = [own, target?.closest("details.internal")].filter((details) => details && !details.open);
  for (const details of closed) details.open = true;
  return closed.length > 0;
}

/** Marks in the contents where the reader is. */
function setUpContents() {
  const details = $("nav > details");
  const narrow = matchMedia("(max-width: 60rem)");
  const fold = () => { details.open = !narrow.matches; };
  narrow.addEventListener("change", fold);
  fold();
  $("nav").addEventListener("click", (event) => {
    if (narrow.matches && event.target.closest("a")) details.open = false;
  });
  const mark = () => {
    // While the page loads, nothing is the `:target` yet.
    const target = $(":target") ?? document.getElementById(location.hash.slice(1));
    if (unfold(target)) target.scrollIntoView();
    for (const link of $$("nav a.here")) {
      link.classList.remove("here");
      link.removeAttribute("aria-current");
    }
    const link = $$("nav a[href]").find((link) => link.hash === location.hash && location.hash !== "");
    if (!link) return;
    unfold(link);
    link.classList.add("here");
    link.setAttribute("aria-current", "location");
  };
  addEventListener("hashchange", mark);
  mark();
}

// Copying.

async function copyText(text, node) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Without a clipboard to write to, what is to be copied is selected at least.
    const range = document.createRange();
    range.selectNodeContents(node);
    getSelection().removeAllRanges();
    getSelection().addRange(range);
    return document.execCommand("copy");
  }
}

// Samples.

/** Turns the samples of each method into tabs. A choice of language holds for the whole page, and for the next visit. */
function setUpSamples() {
  const choose = (language) => {
    for (const figure of $$(".samples figure")) figure.hidden = figure.dataset.language !== language;
    for (const tab of $$(".samples .tab")) tab.setAttribute("aria-pressed", tab.textContent === language);
  };
  for (const samples of $$(".samples")) {
    const tabs = element("div", { className: "tabs" });
    for (const figure of $$("figure", samples)) {
      const caption = $("figcaption", figure);
      const language = caption.textContent;
      figure.dataset.language = language;
      caption.hidden = true;
      const tab = element("button", { type: "button", className: "tab", textContent: language });
      tab.addEventListener("click", () => {
        // The samples above change their heights, and this one must stay under the pointer.
        const top = tab.getBoundingClientRect().top;
        choose(language);
        scrollBy({ top: tab.getBoundingClientRect().top - top, behavior: "instant" });
        remember("language", language);
      });
      tabs.append(tab);
    }
    tabs.append(copyButton(samples));
    samples.prepend(tabs);
  }
  const languages = $$(".samples figure").map((figure) => figure.dataset.language);
  choose(languages.includes(remembered("language")) ? remembered("language") : languages[0]);
}

function copyButton(samples) {
  const button = element("button", { type: "button", className: "copy", textContent: "Copy" });
  button.setAttribute("aria-label", "Copy the sample");
  button.addEventListener("click", async () => {
    const code = $("figure:not([hidden]) code", samples);
    button.textContent = (await copyText(code.textContent, code)) ? "Copied" : "Selected";
    setTimeout(() => { button.textContent = "Copy"; }, 1500);
  });
  return button;
}

// Types in place.

/** The parts of a type's article that say what its values look like. */
const SHAPE = ":is(.whole, .fields, .one-of, .branches)";

/** Lets each type that is named within `root` unfold below its name. It is copied only then, since types can be recursive. */
function addNestedTypes(root) {
  for (const text of $$(":is(dd, .whole, .branches > li) > .type-text", root)) {
    const names = new Set($$("a", text).map((link) => link.textContent));
    for (const name of names) {
      const article = document.getElementById(`type-${name}`);
      if (!article) continue;
      const details = element("details", { className: "nested" }, element("summary", { textContent: `Details of ${name}` }));
      details.addEventListener("toggle", () => fillNestedType(details, article), { once: true });
      // A message that is only a type would otherwise show nothing but a name.
      details.open = text.matches(".message > .whole > *, .message > .branches > li > *");
      text.parentElement.append(details);
    }
  }
}

function fillNestedType(details, article) {
  const parts = $$(`:scope > ${SHAPE}, :scope > details:not(.nested) > ${SHAPE}`, article);
  const copy = element("div", {}, ...parts.map((part) => part.cloneNode(true)));
  for (const nested of $$("details.nested", copy)) nested.remove();
  addNestedTypes(copy);
  details.append(copy);
}

// Calling the server.

/** JSON text with indentation, token by token: numbers stay as they were sent, however many digits they have. */
function indented(json) {
  let out = "";
  let depth = 0;
  const line = () => `\n${"  ".repeat(depth)}`;
  const tokens = json.match(/"(?:[^"\\]|\\.)*"|[^\s"{}[\],:]+|[{}[\],:]/g) ?? [];
  tokens.forEach((token, index) => {
    if (token === "{" || token === "[") {
      const isEmpty = tokens[index + 1] === "}" || tokens[index + 1] === "]";
      depth += 1;
      out += isEmpty ? token : token + line();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      out += tokens[index - 1] === "{" || tokens[index - 1] === "[" ? token : line() + token;
    } else if (token === ",") {
      out += token + line();
    } else {
      out += token === ":" ? ": " : token;
    }
  });
  return out;
}

/** The headers of a call, with the token if the server asks for one. */
function headersWith(more = {}) {
  const token = $("#token")?.value.trim();
  return { "Content-Type": "application/json", ...(token ? { Authorization: `Bearer ${token}` } : {}), ...more };
}

/** Shows the field for a token. Other pages of the server in this tab have the same one. */
function setUpToken() {
  const input = $("#token");
  if (!input) return;
  input.value = sessionStorage.getItem("token") ?? "";
  input.addEventListener("input", () => sessionStorage.setItem("token", input.value.trim()));
  input.parentElement.hidden = false;
}

/** Sends `body` to a method, with an idempotency key unless that is empty. */
async function send(url, body, key) {
  // A header has one byte for each character.
  const bytes = String.fromCharCode(...new TextEncoder().encode(key));
  const headers = headersWith(key ? { "Idempotency-Key": bytes } : {});
  const began = performance.now();
  const response = await fetch(url, { method: "POST", headers, body });
  const text = await response.text();
  const milliseconds = performance.now() - began;
  let isJson = true;
  try { JSON.parse(text); } catch { isJson = false; }
  return { response, milliseconds, text: isJson ? indented(text) : text };
}

/** The number of items of a stream that stay on the page. */
const ITEMS_MAX = 200;

/** Calls a method with a stream, and shows each item as it arrives. */
async function follow(url, body, signal, show) {
  const headers = headersWith({ Accept: "application/jsonl" });
  const response = await fetch(url, { method: "POST", headers, body, signal });
  if (!response.ok) return { response, text: indented(await response.text()) };
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  const items = [];
  let count = 0;
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) throw new Error("the connection has ended before the stream");
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      const { end } = JSON.parse(line);
      if (end) return { response, text: [...items, ...(end.error ? [indented(JSON.stringify(end))] : [])].join("\n"), count };
      // The text of the item itself, in which numbers keep all of their digits.
      const item = line.match(/^\{(?:"id":"(?:[^"\\]|\\.)*",)?"item":(.*)\}$/)?.[1];
      if (item === undefined) continue;
      count += 1;
      items.push(indented(item));
      if (items.length > ITEMS_MAX) items.shift();
    }
    show(count, items.join("\n"));
  }
}

/** What a reply gives as the reason why it refused what was asked for, as JSON; null where it did not. */
function refusal(article, text) {
  const field = article.dataset.refusal;
  if (field === undefined) return null;
  const reason = JSON.parse(text)?.[field] ?? null;
  return reason === null ? null : JSON.stringify(reason);
}

/** The ids that replies have given out, by the prefix of their methods: `lease.grant` answers with a `lease`. */
const givenIds = new Map();

/** Finds the number in the outermost field of indented JSON that has the name of the method's prefix. */
function idField(method) {
  const prefix = method.match(/^(\w+)\./)?.[1];
  return { prefix, pattern: prefix ? new RegExp(`(?<=^  "${prefix}": )\\d+`, "m") : /(?!)/ };
}

function form(server, article) {
  const { method } = article.dataset;
  const { prefix, pattern } = idField(method);
  const printed = $(".try", article).dataset.example;
  const example = printed.replace(pattern, (invented) => givenIds.get(prefix) ?? invented);
  const rows = Math.min(Math.max(example.split("\n").length, 3), 16);
  const input = element("textarea", { value: example, rows, spellcheck: false, name: "arguments" });
  const key = element("input", { name: "key", maxLength: 255, spellcheck: false, autocomplete: "off" });
  const button = element("button", { type: "submit", className: "primary", textContent: "Send" });
  const reset = element("button", { type: "button", textContent: "Reset" });
  const state = element("p", { className: "state" });
  state.setAttribute("role", "status");
  const reply = element("pre", { hidden: true, tabIndex: 0 });
  reply.setAttribute("aria-label", "The answer");

  const say = (className, text, time, body) => {
    state.replaceChildren(element("span", { className, textContent: text }));
    if (time !== undefined) state.append(element("span", { className: "time", textContent: time }));
    reply.textContent = body ?? "";
    reply.hidden = body === undefined;
  };
  let running = null;
  const items = (count) => `${count} item${count === 1 ? "" : "s"}`;
  const tail = async () => {
    running = new AbortController();
    button.textContent = "Stop";
    let seen = ["0 items", undefined];
    try {
      const show = (count, text) => {
        seen = [items(count), text || undefined];
        say("good", "Live", ...seen);
        reply.scrollTop = reply.scrollHeight;
      };
      const { response, text, count } = await follow(`${server}/${method}`, input.value, running.signal, show);
      const status = `${response.status} ${response.statusText}`.trim();
      say(response.ok ? "good" : "bad", response.ok ? "Ended" : status, response.ok ? items(count) : undefined, text || undefined);
    } catch (error) {
      if (running.signal.aborted) say("time", "Stopped", ...seen);
      else say("bad", `The stream has broken: ${error.message}`, ...seen);
    }
    button.textContent = "Send";
    running = null;
  };
  const submit = async (event) => {
    event.preventDefault();
    if (running) return running.abort();
    input.removeAttribute("aria-invalid");
    try {
      JSON.parse(input.value);
    } catch (error) {
      input.setAttribute("aria-invalid", "true");
      say("bad", `The arguments are not valid JSON: ${error.message}`);
      return;
    }
    if ("stream" in article.dataset) return tail();
    button.disabled = true;
    say("time", "Sending…");
    try {
      const { response, milliseconds, text } = await send(`${server}/${method}`, input.value, key.value.trim());
      const status = `${response.status} ${response.statusText}`.trim();
      const time = `${milliseconds.toFixed(1)} ms`;
      const reason = response.ok ? refusal(article, text) : null;
      if (reason === null) {
        const id = response.ok && text.match(pattern)?.[0];
        if (id) givenIds.set(prefix, id);
        say(response.ok ? "good" : "bad", status, time, text);
      } else {
        say("refused", `Refused: ${reason}`, `${status}, ${time}`, text);
      }
      if (response.headers.get("Idempotent-Replayed") === "true") {
        state.append(element("span", { className: "refused", textContent: "Replayed: the command did not run again" }));
      }
    } catch (error) {
      say("bad", `No answer: ${error.message}`);
    }
    button.disabled = false;
  };

  const made = element(
    "form",
    { noValidate: true },
    element("label", {}, "Arguments", input),
    ...("keyed" in article.dataset ? [element("label", {}, "Idempotency key (optional)", key)] : []),
    element("div", { className: "actions" }, button, reset, element("span", { className: "hint", textContent: "Ctrl+Enter sends." })),
    element("div", { className: "answer" }, state, reply),
  );
  made.addEventListener("submit", submit);
  reset.addEventListener("click", () => { input.value = example; key.value = ""; input.focus(); });
  input.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) made.requestSubmit();
  });
  return { made, input };
}

function setUpForms(server) {
  $("#mcp")?.replaceChildren(`${server}/mcp`);
  const placeholder = $(".samples code")?.textContent.match(/'(https?:\/\/[^/']+)\//)?.[1];
  for (const code of $$(".samples code")) code.textContent = code.textContent.replace(placeholder, () => server);
  for (const article of $$("article.method")) {
    const place = $(".try", article);
    // Internal methods have no form.
    if (!place) continue;
    const open = element("button", { type: "button", textContent: "Try it" });
    open.setAttribute("aria-label", `Try ${article.dataset.method}`);
    open.addEventListener("click", () => {
      const { made, input } = form(server, article);
      open.replaceWith(made);
      input.focus();
    });
    place.append(open);
    place.hidden = false;
  }
  $(".documents").hidden = false;
  setUpToken();
}

setUpTheme();
setUpFolding();
setUpSearch();
setUpContents();
setUpSamples();
addNestedTypes($("main"));
const server = liveServer();
if (server !== null) setUpForms(server);
