
// Downloads a backup. The browser holds it until it is complete, so an incomplete one never becomes a file.

const BACKUP_BYTES_MAX = 2 ** 30;

function fromBase64(text) {
  const letters = atob(text);
  return new Uint8Array(letters.length).map((_, place) => letters.charCodeAt(place));
}

async function downloadBackup() {
  const say = (text, className = "quiet") => announce($("#backup-state"), className, text);
  const pieces = [];
  let [begun, bytes] = [null, 0];
  $("#backup").disabled = true;
  say("Starting…");
  try {
    await follow("backup.download", ({ head, data = "" }) => {
      begun ??= head;
      pieces.push(new Blob([fromBase64(data)]));
      bytes += pieces.at(-1).size;
      if (Math.max(bytes, head?.state_bytes_estimate ?? 0) > BACKUP_BYTES_MAX) {
        throw new Error(`it has more than ${size(BACKUP_BYTES_MAX)}, so use the backup command`);
      }
      say(`${size(bytes)} so far…`);
    });
    const { header, state_check: check } = begun;
    saveFile(`${header.cluster}-${header.revision}.backup`, "application/octet-stream", pieces);
    const done = `Downloaded revision ${header.revision} from node ${header.node}, ${size(bytes)}.`;
    if (check && check.agreement !== "agreed") say(`${done} No majority shares the state of that node.`, "quiet bad");
    else say(done);
  } catch (error) {
    say(`No backup: ${error.message}`, "quiet bad");
  }
  $("#backup").disabled = false;
}
