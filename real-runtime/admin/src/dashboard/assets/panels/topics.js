// The topic tree, beside the last values and the plots of the selected topics.

import { make } from "../dom.js";
import { adminButton } from "../login.js";
import { button } from "../tables.js";
import { searchField } from "../toolbar.js";
import { TopicSelection } from "../topics/selection.js";
import { TopicTree } from "../topics/tree.js";
import { publish } from "./publish.js";
import { setSilenceRule } from "./silence.js";
import { setValueRule } from "./values.js";

const VIEW = "#topics";

/** `trace({ topic })` starts a trace. */
export function topicsPanel(panel, trace) {
  const actions = (topic, field) => [
    button("Trace", () => trace({ topic })),
    adminButton("Publish here", () => publish(topic)),
    adminButton("Alert on silence", () => setSilenceRule(topic)),
    adminButton("Alert on value", () => setValueRule({ filter: topic, field: field() })),
  ];
  const tree = new TopicTree(topic => selection.select(topic), topic => selection.focus(topic));
  const selection = new TopicSelection(actions, topics => (tree.highlight(topics), updateLink()));
  const updateLink = () => {
    const query = selection.query();
    if (location.hash.split("?")[0] === VIEW) history.replaceState(null, "", query ? `${VIEW}?${query}` : VIEW);
  };
  const followLink = () => location.hash.startsWith(`${VIEW}?`) && selection.restore(location.hash.slice(VIEW.length));
  selection.element.addEventListener("change", updateLink);
  addEventListener("hashchange", followLink);
  const search = searchField("Search topics", text => tree.search(text));
  const buttons = make("span", { class: "buttons" }, adminButton("Publish", () => publish()));
  const toolbar = make("div", { class: "tools" }, search, tree.note, buttons);
  panel.append(make("div", toolbar, tree.table, tree.placeholder), selection.element);
  followLink();
  return { every: 2, refresh: () => (updateLink(), tree.refresh()), sample: () => selection.refresh() };
}
