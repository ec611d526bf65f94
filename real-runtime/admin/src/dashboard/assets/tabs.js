// Tabs: one panel at a time, chosen by pointer or arrow keys.

/** `list` holds one button per panel, with the panel's ID in `aria-controls`. `onSelect(name)` reports a change. */
export class Tabs {
  constructor(list, onSelect) {
    this.tabs = [...list.children];
    this.onSelect = onSelect;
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
    this.onSelect(this.name);
  }
}
