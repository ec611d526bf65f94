// The header's counts of device problems, and of users with no known login.

import { fetchJson, RequestError } from "./api.js";
import { setText } from "./dom.js";
import { plural } from "./numbers.js";
import { button } from "./tables.js";

export class ProblemCounts {
  /**
   * @param {HTMLElement} container
   * @param {{ showProblems: () => void, showUnusedUsers: () => void }} links
   */
  constructor(container, { showProblems, showUnusedUsers }) {
    this.problems = button("", showProblems);
    this.unused = button("", showUnusedUsers);
    container.append(this.problems, this.unused);
  }

  /** Resolves to the number of problems, or to null if the node cannot tell. */
  async refresh() {
    try {
      const { problems, unused_users } = await fetchJson("devices/summary");
      setText(this.problems, problems ? plural(problems, "device problem") : "No device problems");
      setText(this.unused, unused_users ? `${plural(unused_users, "user")} with no known login` : "");
      this.problems.classList.toggle("has-problems", problems > 0);
      return problems;
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      setText(this.problems, "Device problems unknown");
      setText(this.unused, "");
      return null;
    }
  }
}
