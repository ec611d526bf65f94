// Tabs: one panel at a time, chosen by pointer or arrow keys.

/** `list` holds a button for each panel, whose identifier is in `aria-controls`. `chosen(name)` is told of a change. */
export class Tabs {
  constructor(list, chosen) {
    this.tabs = [...list.children];
    this.chosen = chosen;
    this.tabs.forEach((tab, i) => {
      tab.addEventListener("click", () => this.choose(tab.id));
      tab.addEventListener("keydown", ({ key }) => {
        const step = { ArrowRight: 1, ArrowLeft: -1 }[key];
        if (!step) return;
        const next = this.tabs.at((i + step) % this.tabs.length);
        next.focus();
        this.choose(next.id);
      });
    });
  }

  choose(id) {
    for (const tab of this.tabs) {
      const isChosen = tab.id === id;
      tab.setAttribute("aria-selected", isChosen);
      tab.tabIndex = isChosen ? 0 : -1;
      document.getElementById(tab.getAttribute("aria-controls")).hidden = !isChosen;
    }
    this.name = id.replace("tab-", "");
    this.chosen(this.name);
  }
}
