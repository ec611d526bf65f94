// The download of the plotted readings, with a note on what the file can lack.

import { RequestError } from "../api.js";
import { saveCsv } from "../csv.js";
import { make, sentence, setText } from "../dom.js";
import { bytes, plural } from "../numbers.js";
import { button } from "../tables.js";
import { gapsOf } from "./gaps.js";
import { fixedTimes } from "./link.js";
import { fetchGaps, fetchReadings, hasStatus } from "./queries.js";

/** The end of the node's refusal if no copy can confirm that it has all readings. */
const PARTIAL_ADVICE = /; try again later, or accept that with `partial=true`.*/;

export class Download {
  /** @type {AbortController | null} */
  #running = null;
  /** @type {HTMLButtonElement} */
  button = make("button", { type: "button" }, "Download CSV");

  /**
   * @param {import("./plots.js").Plots} plots
   * @param {{ note: (kind: string, ...parts: (string | Node)[]) => void, failed: (error: RequestError) => void }}
   *   listeners
   */
  constructor(plots, listeners) {
    this.plots = plots;
    this.listeners = listeners;
    this.button.addEventListener("click", ({ detail: clicks }) => {
      if (clicks > 1) return; // the second click of a double click
      if (this.#running) this.#running.abort();
      else this.#save(false);
    });
  }

  get isRunning() {
    return this.#running !== null;
  }

  render() {
    const { period, isLoading, topics } = this.plots;
    this.button.disabled = !this.#running && (!period || isLoading || !topics.length);
    setText(this.button, this.#running ? "Cancel download" : "Download CSV");
  }

  /** @param {boolean} partial whether to accept a copy that may lack readings */
  async #save(partial) {
    const { period, topics, arrivalTime, gaps, hasUnarchived } = this.plots;
    if (!period) return;
    const { note, failed } = this.listeners;
    const { signal } = (this.#running = new AbortController());
    const times = fixedTimes(period);
    note("", "Downloading …");
    this.render();
    try {
      const file = await fetchReadings(topics, times, { arrivalTime, partial }, signal);
      // A gap can be newer than the plots, which in turn know the gaps that affect late readings.
      const gapCount = gapsOf([{ gaps }, ...(partial ? [] : [await fetchGaps(times, signal)])]).length;
      saveCsv(topics.length > 1 ? "readings" : topics[0], file);
      const causes = [
        partial && "no copy could confirm that it is complete",
        gapCount && `its period has ${plural(gapCount, "gap")}`,
        hasUnarchived && "a part of its period was not archived",
      ].filter(Boolean);
      const done = `Downloaded ${bytes(file.size)}.`;
      if (causes.length) note("caution", `${done} The file can lack readings, because ${causes.join(", and ")}.`);
      else note("good", done);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      const cause = signal.aborted ? "the download was cancelled" : error.message.replace(PARTIAL_ADVICE, "");
      const canAccept = !partial && hasStatus(error, 503);
      const offer = canAccept ? [" ", button("Download anyway", () => this.#save(true))] : [];
      note("error", `${sentence(cause)} No file was saved.`, ...offer);
      failed(error);
    } finally {
      this.#running = null;
      this.render();
    }
  }
}
