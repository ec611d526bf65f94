// The active alerts, above every view.

import { make, setText, untrusted } from "./dom.js";
import { count, duration, listed, since, withLocalTimes } from "./numbers.js";

/**
 * An alert as the page shows it. `nodes` are the nodes whose alerts it combines.
 * @typedef {{ alert: string, about: string, text: string, since_ms: number, nodes?: number[] }} Banner
 */

/**
 * The alerts about topics, most urgent first, each with the summary of its folded list. They precede the alerts
 * about the cluster, which scroll on their own, so that no alert can push them out of view.
 * @type {Record<string, string>}
 */
const TOPIC_ALERTS = {
  value_out_of_range: "values are out of range",
  value_unreadable: "values are unreadable",
  topic_silent: "topics are silent",
};
/** More topic alerts of one kind than this are folded into one line, so that they cannot hide other alerts. */
const UNFOLDED_MAX = 2;

/** The alerts that each node raises for its own share of one cause. Their texts have a `COUNT`. */
const COUNTED_ALERTS = ["messages_dropped", "publishes_refused", "bridge_messages_dropped", "clients_refused", "failed_logins"];
const COUNT = /\d+(?=\D* in the last minute)/;

/** @type {WeakMap<Element, string>} The texts that each list shows. */
const shapes = new WeakMap();

export class AlertBanners {
  #topics = Object.keys(TOPIC_ALERTS).map(kind => new TopicBanners(kind));
  #cluster = make("ul", { class: "cluster" });

  /** @param {HTMLElement} container */
  constructor(container) {
    container.append(...this.#topics.flatMap(banners => banners.elements), this.#cluster);
  }

  /** @param {{ alerts: Banner[], time_ms: number }} response */
  show({ alerts, time_ms }) {
    const banners = combineNodes(alerts).sort((a, b) => b.since_ms - a.since_ms);
    for (const topics of this.#topics) topics.show(banners, time_ms);
    fill(this.#cluster, banners.filter(({ alert }) => !(alert in TOPIC_ALERTS)), time_ms);
  }
}

/** The banners of one kind of topic alert. */
class TopicBanners {
  #kind;
  #list = make("ul");
  #summary = make("summary");
  #folded = make("ul");
  #fold = make("details", { hidden: true }, this.#summary, this.#folded);
  elements = [this.#list, this.#fold];

  /** @param {string} kind */
  constructor(kind) {
    this.#kind = kind;
    this.#fold.className = kind;
  }

  /**
   * @param {Banner[]} all
   * @param {number} now
   */
  show(all, now) {
    const banners = all.filter(({ alert }) => alert === this.#kind);
    const isFolded = banners.length > UNFOLDED_MAX;
    this.#fold.hidden = !isFolded;
    fill(this.#list, isFolded ? [] : banners, now);
    setText(this.#summary, `${count(banners.length)} ${TOPIC_ALERTS[this.#kind]}`);
    // There may be thousands, so they are rendered only on request.
    const fillFold = () => fill(this.#folded, isFolded && this.#fold.open ? banners : [], now);
    this.#fold.ontoggle = fillFold;
    fillFold();
  }
}

/**
 * Combines the alerts that several nodes raise for one cause, and adds up their counts.
 * @param {Banner[]} alerts
 */
function combineNodes(alerts) {
  /** @type {Map<string, Banner>} */
  const banners = new Map();
  for (const alert of alerts) {
    const isCounted = COUNTED_ALERTS.includes(alert.alert) && COUNT.test(alert.text);
    const [, node, cause = alert.about] = (isCounted && alert.about.match(/^node (\d+)(.*)/)) || [];
    const key = `${alert.alert} ${cause}`;
    const other = banners.get(key);
    const earlier = Number(other?.text.match(COUNT) ?? 0);
    banners.set(key, {
      ...alert,
      text: other ? alert.text.replace(COUNT, own => `${Number(own) + earlier}`) : alert.text,
      since_ms: Math.min(alert.since_ms, other?.since_ms ?? Infinity),
      nodes: [...(other?.nodes ?? []), ...(node ? [Number(node)] : [])].sort((a, b) => a - b),
    });
  }
  return [...banners.values()];
}

/**
 * @param {Element} list
 * @param {Banner[]} banners
 * @param {number} now
 */
function fill(list, banners, now) {
  const shape = JSON.stringify(banners.map(banner => banner.text));
  if (shapes.get(list) !== shape) {
    shapes.set(list, shape);
    list.replaceChildren(...banners.map(render));
  }
  list.querySelectorAll("small").forEach((note, i) => banners[i] && setText(note, describeOrigin(banners[i], now)));
}

/** @param {Banner} banner */
const render = ({ alert, text }) => make("li", { class: alert }, untrusted(withLocalTimes(text)), make("small"));

/**
 * @param {Banner} banner
 * @param {number} now
 */
function describeOrigin({ alert, since_ms, nodes = [] }, now) {
  // The text of a topic alert says when its condition began, which is earlier than the alert.
  if (alert in TOPIC_ALERTS) return `alert since ${since(since_ms)}`;
  const where = nodes.length ? `, on ${nodes.length > 1 ? "nodes" : "node"} ${listed(nodes)}` : "";
  return `since ${since(since_ms)}, for ${duration((now - since_ms) / 1000)}${where}`;
}
