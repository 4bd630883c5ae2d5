
// The dialog that shows one row, field, timer or event in full.

/** How much of a value the dialog shows. */
const OPENED_BYTES = 256 * 1024;

/**
 * @typedef {object} Details
 * @property {string} title
 * @property {unknown} [value]
 * @property {string} [cut] The beginning of the JSON, in place of a value that is too long.
 * @property {string} [mistake] Why there is no value.
 * @property {Element[]} [facts] Paragraphs above the value.
 */

/** @type {Details | null} */
let details = null;
/** What the dialog shows of the value. It is written only when this changes, so that a selection stays. */
let shownValue = "";

/** @param {Details} wanted */
function showDetails(wanted) {
  details = wanted;
  const { title, value, mistake, facts = [] } = wanted;
  const json = JSON.stringify(value) ?? "";
  const cut = wanted.cut ?? (json.length > OPENED_BYTES ? json.slice(0, OPENED_BYTES) : undefined);
  const unfoldsTexts = $("#row-unfold").checked;
  $("#row-title").textContent = oneLine(title);
  update($("#row-facts"), facts);
  if (mistake !== undefined) announce($("#row-state"), "quiet bad", mistake);
  else
    announce(
      $("#row-state"),
      "quiet",
      cut === undefined ? "" : "This is only its beginning. The command `state` prints all of it.",
    );
  const shown = `${unfoldsTexts} ${cut ?? json}`;
  if (shown !== shownValue) {
    shownValue = shown;
    if (cut !== undefined || value === undefined) $("#row-value").textContent = escapeHidden(cut ?? "");
    else $("#row-value").replaceChildren(formatted(value, { unfoldsTexts }));
  }
  const unfoldLabel = /** @type {HTMLElement} */ ($("#row-unfold").parentElement);
  unfoldLabel.hidden = unfoldsTexts && $("#row-value .embedded") === null;
  // Browsers offer the clipboard only with TLS, or on the local machine.
  $("#row-copy").hidden = !navigator.clipboard || value === undefined || cut !== undefined;
  if ($("#row-dialog").open) return;
  $("#row-copy").textContent = "Copy JSON";
  $("#row-dialog").showModal();
}

const closeDetails = () => $("#row-dialog").close();

function setUpDetails() {
  $("#row-unfold").addEventListener("change", () => details && showDetails(details));
  $("#row-copy").addEventListener("click", async () => {
    const copied = navigator.clipboard.writeText(JSON.stringify(details?.value));
    $("#row-copy").textContent = await copied.then(
      () => "Copied",
      () => "Not copied",
    );
  });
  // Its form fills the dialog, so only a click beside it has this target.
  $("#row-dialog").addEventListener("mousedown", (event) => {
    if (event.target === $("#row-dialog")) closeDetails();
  });
}
