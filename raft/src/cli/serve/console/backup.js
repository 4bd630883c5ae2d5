
// Shows the last backup and the archives, and downloads a backup.
// The browser holds it until it is complete, so an incomplete one never becomes a file.

const BACKUP_BYTES_MAX = 2 ** 30;
/** An archiver reports every 5 s, so one that is further behind has a fault. */
const ARCHIVE_LAG_S_MAX = 60;

/**
 * @typedef {{ name: string, revision: ?number, lag_s: number, is_stopped: boolean, problem: ?string }} ArchiveStatus
 * @typedef {{ backup_age_s: ?number, archives: ArchiveStatus[] }} BackupStatus
 * @typedef {{ cluster: string, revision: number, node: number }} BackupHeader
 * @typedef {{ header: BackupHeader, state_check?: ?{ agreement: string } }} BackupHead
 */

/** @param {number} seconds @returns {string} The time in its largest unit. */
function inLargestUnit(seconds) {
  /** @type {[string, number][]} */
  const units = [["day", 86400], ["hour", 3600], ["minute", 60]];
  const [unit, length] = units.find(([, size]) => seconds >= size) ?? ["second", 1];
  return counted(Math.floor(seconds / length), unit);
}

/** @param {ArchiveStatus} archive @returns {string} */
function describeArchive({ name, revision, lag_s: lag, is_stopped: isStopped, problem }) {
  const reach = revision === null ? "has never had all calls" : `has all calls up to ${inLargestUnit(lag)} ago`;
  const stopped = isStopped ? ", when its archiver was stopped" : "";
  return `The archive ${name} ${reach}${stopped}${problem ? `: ${escapeHidden(problem)}` : ""}.`;
}

/** @param {BackupStatus | undefined} status What the chosen node was told. Missing if the node does not answer. */
function showBackups(status) {
  if (!status) return announce($("#backups"), "quiet", "");
  const { backup_age_s: age, archives } = status;
  const backup = age === null ? "This node knows of no backup since its start."
    : `The last backup was taken ${inLargestUnit(age)} ago.`;
  const isBehind = archives.some((archive) => !archive.is_stopped && archive.lag_s > ARCHIVE_LAG_S_MAX);
  announce($("#backups"), isBehind ? "quiet bad" : "quiet", [backup, ...archives.map(describeArchive)].join(" "));
}

/** @param {string} text */
function fromBase64(text) {
  const letters = atob(text);
  return new Uint8Array(letters.length).map((_, place) => letters.charCodeAt(place));
}

async function downloadBackup() {
  /** @param {string} text */
  const say = (text, className = "quiet") => announce($("#backup-state"), className, text);
  /** @type {Blob[]} */
  const pieces = [];
  let [begun, bytes] = /** @type {[BackupHead | null, number]} */ ([null, 0]);
  $("#backup").disabled = true;
  say("Starting…");
  try {
    await follow("backup.download", ({ head, data = "" }) => {
      begun ??= head;
      pieces.push(new Blob([fromBase64(data)]));
      bytes += pieces[pieces.length - 1].size;
      if (Math.max(bytes, head?.state_bytes_estimate ?? 0) > BACKUP_BYTES_MAX) {
        throw new Error(`it has more than ${size(BACKUP_BYTES_MAX)}, so use the backup command`);
      }
      say(`${size(bytes)} so far…`);
    });
    const { header, state_check: check } = /** @type {BackupHead} */ (begun);
    saveFile(`${header.cluster}-${header.revision}.backup`, "application/octet-stream", pieces);
    const done = `Downloaded revision ${header.revision} from node ${header.node}, ${size(bytes)}.`;
    if (check && check.agreement !== "agreed") say(`${done} No majority shares the state of that node.`, "quiet bad");
    else say(done);
  } catch (error) {
    say(`No backup: ${/** @type {Failure} */ (error).message}`, "quiet bad");
  }
  $("#backup").disabled = false;
}
