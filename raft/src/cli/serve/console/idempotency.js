
// Finds the commands that have used an idempotency key: `#idempotency=KEY`, and perhaps `&caller=NAME`.

const isFindingKey = () => address().has("idempotency");

/** The search that the form shows. It is written only when this changes, so that what is being typed stays. */
let searchInForm = "";

/**
 * @param {{caller: ?string, expires: ?string, method: ?string, reply: unknown, error: ?string}} use
 * @returns {Line}
 */
function useLine({ caller, expires, method, reply, error }) {
  const title = `${method ?? "A command"} with the key ${address().get("idempotency")}`;
  const mistake = error === null ? undefined : escapeHidden(error);
  return {
    cells: [
      method === null ? "unknown" : oneLine(method),
      caller === null ? element("span", { className: "aside", textContent: "no name" }) : oneLine(caller),
      expires === null ? "after the year 9999" : dateElement(expires),
      error === null ? briefElement(reply) : element("span", { className: "bad", textContent: oneLine(error) }),
    ],
    href: location.hash,
    open: () => showDetails({ title, mistake, value: error === null ? reply : undefined }),
  };
}

async function showUses() {
  const { idempotency: key, caller } = Object.fromEntries(address());
  const outline = knownOutline();
  $("#uses-facts").textContent = `${counted(outline.idempotency_keys, "key")}, ${size(outline.idempotency_key_bytes)}`;
  if (searchInForm !== JSON.stringify([key, caller])) {
    searchInForm = JSON.stringify([key, caller]);
    $("#use-key").value = key;
    $("#use-caller").value = caller ?? "";
  }
  const reply = key === "" ? {} : await readAddressed("key", { key, caller });
  if (reply === null) return;
  showGrid($("#uses"), ["Method", "Caller", "Expires", "Reply"], (reply.uses ?? []).map(useLine));
  const invitation = "Enter the idempotency key of a call to see whether it has run, and what it has returned.";
  explainEmpty("uses", reply.mistake, key === "" ? invitation : "No command has used this key, or it has expired.");
}

function setUpIdempotency() {
  setUpGrid($("#uses"));
  $("#find-use").addEventListener("submit", (event) => {
    event.preventDefault();
    // A header has no white space around its value, but a pasted key often does.
    go(newLink({ idempotency: $("#use-key").value.trim(), caller: $("#use-caller").value.trim() || null }));
  });
}
