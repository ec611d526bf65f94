// Mock API responses for the cluster states that the dashboard must display.

/** Bounds of the histograms, in microseconds. */
const BOUNDS_US = [
  50, 100, 250, 500, 1000, 2500, 5000, 10000, 25000, 50000, 100000, 250000, 500000, 1000000, 2500000,
];

/** Client identifiers, topics and messages that must appear as text, and break nothing. */
export const HOSTILE = [
  "<img src=x onerror=alert(1)>",
  "</script><script>alert(2)</script>",
  "abc\u202egpj.exe\u202c",
  "\u200f\u200fשלום-1",
  "👩‍👩‍👧‍👦🏳️‍🌈".repeat(20),
  "Z͑ͫ̓ͪ̂ͫ̽͏̴̙̤̞͉͚̯̞̠͍A̴̵̜̰͔ͫ͗͢L̠ͨͧͩ͘G̴̻͈͍͔̹̑͗̎̅͛́Ǫ̵̹̻̝̳͂̌̌͘!͖̬̰̙̗̿̋ͥͥ̂ͣ̐́́͜͞",
  "line\nbreak\tand\u0007bell",
  "' OR 1=1; --",
  "W".repeat(65535),
  " ",
];

const TEN_NAMES = [
  "sensor",
  "gateway",
  "logger",
  "camera",
  "pump",
  "scale",
  "valve",
  "oven",
  "probe",
  "panel",
];

/** Each scene lists its differences from a healthy three-node cluster. */
export const SCENES = {
  healthy: {},
  "node-down": { down: { 2: 2520 } },
  "no-quorum": { down: { 2: 95, 3: 42 } },
  "some-without-quorum": { nodes: 5, down: { 2: 95, 4: 42 } },
  uneven: { share: { 1: 8, 2: 1, 3: 1 }, led: [1, 1, 1, 1, 2, 1, 1, 3], behind: { 3: 4210 } },
  large: { nodes: 16, shards: 64, share: { 3: 4, 11: 0.3 }, behind: { 7: 930 }, clients: 40000 },
  "large-down": { nodes: 16, shards: 64, down: { 5: 3700, 12: 42 }, clients: 40000 },
  hostile: { hostile: true },
  single: { nodes: 1, shards: 1, alone: true },
  drained: { drained: [3] },
  /** A node has just failed, and its shards have no new leader yet. */
  electing: { down: { 2: 1 }, electing: [2, 5, 7] },
  /** A node runs, but the others refuse it. */
  broken: { broken: [3] },
  "missing-link": { missingLinks: [[1, 3]] },
  flooding: { shards: 3, copies: 1, architecture: "flooding", down: { 3: 42 } },
  "silent-topics": { silentTopics: 40, down: { 2: 17 } },
  token: { token: "correct horse" },
};

/** The statistics of a mock cluster. Each call of `tick` advances them by one second. */
export class Scene {
  constructor(name) {
    const scene = SCENES[name];
    if (!scene) throw new Error(`no scene ${name}; there are ${Object.keys(SCENES).join(", ")}`);
    Object.assign(this, {
      nodes: 3,
      shards: 16,
      copies: 3,
      down: {},
      share: {},
      behind: {},
      led: [],
      drained: [],
      electing: [],
      broken: [],
      missingLinks: [],
      silentTopics: 0,
      moreAlerts: [],
      clients: 3000,
      ...scene,
    });
    this.started = this.now = Date.now();
    this.seed = 1;
    this.counts = new Map();
    for (let node = 1; node <= this.nodes; node++)
      this.counts.set(node, { in: 5e6, out: 2e7, cpu: 1.2e7, latency: {} });
    this.tick();
  }

  /** Deterministic random numbers, so that screenshots of two versions of the page can be compared. */
  random() {
    this.seed = (this.seed * 48271) % 2147483647;
    return this.seed / 2147483647;
  }

  isUp(node) {
    return !(node in this.down);
  }
  works(node) {
    return this.isUp(node) && !this.broken.includes(node);
  }
  up() {
    return [...this.counts.keys()].filter(node => this.isUp(node));
  }
  part(node) {
    const share = node => (this.drained.includes(node) ? 0.02 : (this.share[node] ?? 1));
    return share(node) / this.up().reduce((sum, node) => sum + share(node), 0);
  }

  tick() {
    this.now += 1000;
    const swing = 1 + 0.25 * Math.sin(this.now / 40000) + 0.1 * this.random();
    for (const node of this.up()) {
      const counts = this.counts.get(node);
      const received = Math.round(this.clients * 0.8 * swing * this.part(node));
      counts.in += received;
      counts.out += Math.round(received * 2.6);
      counts.cpu += Math.round(received * 0.25) + 12;
      counts.now = { received, connections: Math.round(this.clients * this.part(node)) };
      const typical = { acknowledged: 1900, delivered: 2300, replicated: 900, synced: 420 };
      for (const name in typical) {
        const kept = (counts.latency[name] ??= {
          bounds_us: BOUNDS_US,
          counts: BOUNDS_US.map(() => 0).concat(0),
          sum_us: 0,
        });
        for (let i = 0; i < 60; i++) {
          const us =
            typical[name] *
            swing *
            Math.exp((this.random() + this.random() + this.random() - 1.5) * 1.6) *
            (this.random() < 0.012 ? 9 : 1);
          const bucket = BOUNDS_US.findIndex(bound => us <= bound);
          kept.counts[bucket < 0 ? BOUNDS_US.length : bucket] += Math.round(received / 60);
          kept.sum_us += (us * received) / 60;
        }
      }
    }
  }

  /** The replicas of a shard: three neighbours on the ring, or all nodes of a smaller cluster. */
  replicas(shard) {
    const first = this.led[shard % Math.max(this.led.length, 1)] ?? ((shard * 7) % this.nodes) + 1;
    const step = (Math.floor(shard / this.nodes) % 2) + 1;
    const count = Math.min(this.copies, this.nodes);
    return Array.from(
      { length: count },
      (_, i) => ((first - 1 + i * (count === this.nodes ? 1 : step)) % this.nodes) + 1,
    );
  }

  cluster() {
    const shards = Array.from({ length: this.shards }, (_, shard) => {
      const holders = this.replicas(shard);
      const alive = holders.filter(node => this.works(node));
      const hasQuorum = alive.length * 2 > holders.length;
      const able = alive.filter(node => !this.drained.includes(node));
      const leader = hasQuorum && !this.electing.includes(shard) ? (able[0] ?? alive[0]) : null;
      const behind = node =>
        leader === null || !this.works(node)
          ? null
          : node === leader
            ? 0
            : (this.behind[node] ?? Math.floor(this.random() * 6));
      const known = number => (leader === null ? null : number);
      return {
        shard,
        state: leader !== null ? "led" : hasQuorum ? "no_leader" : "no_quorum",
        leader,
        term: 7,
        has_quorum: hasQuorum,
        replicas: holders.map(node => ({ node, behind: behind(node) })),
        sessions: known(Math.round((this.clients * 1.3) / this.shards)),
        messages: known((shard * 13) % 50),
        bytes: known(shard * 1300),
        retained: known((shard * 7) % 40),
      };
    });
    const nodes = [...this.counts].map(([node, counts]) => {
      const up = this.isUp(node);
      const standing = this.drained.includes(node) ? "drained" : "serves";
      const known = {
        node,
        address: `192.0.2.${node}:7001`,
        state: this.works(node) ? "up" : "down",
        is_broken: this.broken.includes(node),
        standing,
        weight: 1,
        domain: "",
      };
      return {
        ...known,
        silent_s: up ? null : this.silent(node),
        report: up ? this.report(node, counts, shards) : null,
      };
    });
    return {
      asked: 1,
      time_ms: this.now,
      cluster: this.alone ? null : "lab",
      architecture: this.alone ? "centralized" : (this.architecture ?? "ownership"),
      nodes,
      shards,
      health: this.health(shards),
      alerts: this.alerts(shards),
    };
  }

  /** The samples of the last hour that are newer than `afterMs`. */
  history(afterMs) {
    const samples = Array.from({ length: 360 }, (_, i) => {
      const time_ms = this.now - (this.now % 10000) - (359 - i) * 10000;
      const received = this.clients * 0.8 * (1 + 0.25 * Math.sin(time_ms / 40000));
      const latency = { p50: 2000, p99: 9000 };
      const drops = i < 10 ? { dropped: 0.8, dropped_by_reason: { not_authorized: 0.8 } } : { dropped: 0 };
      return { time_ms, nodes: [], received, sent: received * 2.6, ...drops, acknowledgements: received, acknowledged: latency, delivered: latency, replicated: latency, synced: latency };
    });
    return { interval_ms: 10000, samples: samples.filter(sample => sample.time_ms > afterMs) };
  }

  hasQuorums() {
    return !this.alone && !this.architecture;
  }

  health(shards) {
    const spare = (shard, works) => shard.replicas.filter(({ node }) => works(node)).length - (this.copies >> 1) - 1;
    const least = works => Math.max(0, Math.min(...shards.map(shard => spare(shard, works))));
    return {
      has_quorums: this.hasQuorums(),
      tolerated_failures: this.hasQuorums() ? { configured: least(() => true), now: least(node => this.works(node)) } : null,
      meta_group: this.hasQuorums() ? shards[0].state : null,
      problems: this.broken.map(node => ({ node, kind: "data_lost", text: `it has lost ${HOSTILE[0]}` })),
      missing_links: this.missingLinks,
      is_complete: shards.every(shard => shard.leader !== null),
    };
  }

  silent(node) {
    return this.down[node] + Math.round((this.now - this.started) / 1000);
  }

  report(node, counts, shards) {
    const received = counts.in;
    const led = shards.filter(shard => shard.leader === node);
    return {
      time_ms: this.now,
      version: "0.1.0",
      uptime_s: 86400 * 3 + (this.now - this.started) / 1000,
      connections: counts.now.connections,
      connections_max: 100000,
      shards_led: led.length,
      sessions: led.reduce((sum, shard) => sum + shard.sessions, 0),
      subscriptions: counts.now.connections * 2,
      retained: 300,
      messages_stored: led.length * 75,
      counters: {
        messages_received: received,
        messages_sent: counts.out,
        messages_dropped: 0,
        bytes_received: received * 90,
        bytes_sent: counts.out * 90,
        packets_received: received * 2,
        packets_sent: counts.out * 2,
        connects: 9000,
        refused: 3,
      },
      latency: structuredClone(counts.latency),
      memory_bytes: 60e6 + counts.now.connections * 9000,
      cpu_ms: counts.cpu,
      disk_free_bytes: 310e9,
      disk_total_bytes: 500e9,
      disk_used_bytes: 2.4e9,
      dashboards: ["http://127.0.0.1:9883/", `https://192.0.2.${node}:9883/`],
    };
  }

  alerts(shards) {
    const alerts = Object.keys(this.down).map(node => ({
      alert: "node_down",
      about: `node ${node}`,
      text: `node ${node} is unreachable`,
      since_ms: this.now - Math.max(this.silent(node) - 4, 0) * 1000, // an alert fires after a delay
      node: 1,
    }));
    const lost = shards.filter(shard => !shard.has_quorum);
    if (lost.length && this.hasQuorums())
      alerts.push({
        alert: "no_quorum",
        about: "shards",
        text: `${lost.length} of ${shards.length} shards have no quorum`,
        since_ms: this.now - 42000,
        node: 1,
      });
    if (this.hostile)
      alerts.push({
        alert: "queue_full",
        about: HOSTILE[0],
        text: `the queue of ${HOSTILE[0]} is full`,
        since_ms: this.now - 5000,
        node: 1,
      });
    for (let i = 0; i < this.silentTopics; i++) {
      const about = `lab/room${i}/freezer`;
      alerts.push({ alert: "topic_silent", about, text: `no message on ${about} for 10 min`, since_ms: this.started, node: 1 });
    }
    return [...alerts, ...this.moreAlerts.map(alert => ({ about: "", since_ms: this.started, node: 1, ...alert }))];
  }

  names() {
    const usual = Array.from(
      { length: 400 },
      (_, i) => `${TEN_NAMES[i % 10]}-${String((i * 37) % 1000).padStart(3, "0")}`,
    );
    return this.hostile ? [...HOSTILE, ...usual] : usual;
  }

  clientsOf({ search, sort }) {
    const found = this.names().map((client, i) => ({
      node: this.up()[i % this.up().length],
      client,
      user: this.hostile ? HOSTILE[i % HOSTILE.length] : i % 3 ? "lab" : null,
      address: `192.0.2.${i % 250}:${50000 + i}`,
      protocol: i % 4 ? "5.0" : "3.1.1",
      connected_s: i * i * 7 + 12,
      clean: i % 2 === 0,
      keep_alive_s: 60,
      subscriptions: i % 5,
      messages_received: (i * 7919) % 100000,
      published: (i * 7919) % 100000,
      denied: 0,
      messages_sent: (i * 104729) % 1000000,
      bytes_received: i * 500,
      bytes_sent: i * 700,
      bytes_waiting: i % 11 ? 0 : i * 977,
    }));
    const matching = found.filter(row => row.client.includes(search));
    if (sort) matching.sort((a, b) => b[sort] - a[sort]);
    return matching;
  }

  sessionsOf({ search }) {
    return this.names()
      .filter(client => client.includes(search))
      .map((client, i) => ({
        shard: i % this.shards,
        client,
        user: null,
        connected_to: i % 4 ? this.up()[i % this.up().length] : null,
        messages: Math.floor(9000 / (i + 1)),
        bytes: Math.floor(900000 / (i + 1)),
        subscriptions: (i % 5) + 1,
        expires_in_s: i % 4 ? null : 3600 * (i + 1),
      }));
  }

  retainedOf({ search }) {
    return this.names()
      .filter(name => name.includes(search))
      .map((name, i) => ({
        topic: this.hostile ? name : `lab/room${(i % 9) + 1}/${name}`,
        bytes: 4 + i,
        text: this.hostile ? name : `${(20 + ((i * 0.37) % 9)).toFixed(1)}`,
        publisher: name,
        ...(i % 5 < 4 && { arrived_ms: this.now - 7200e3, age_s: 7200 }),
      }));
  }

  /** A remote broker chooses the reason string in a bridge's error. */
  bridges() {
    return (this.hostile ? HOSTILE : [null]).map((error, i) => ({
      name: `site${i + 1}`,
      state: error ? "connecting" : "connected",
      node: 1,
      address: "central.example:8883",
      queued_messages: 12,
      queued_bytes: 1200,
      sent: 3400,
      received: 56,
      dropped: 0,
      error,
    }));
  }

  subscriptionsOf({ search }) {
    return this.names()
      .slice(0, 40)
      .map((name, i) => ({ filter: this.hostile ? `${name}/#` : `lab/room${i + 1}/+`, subscribers: 40 - i }))
      .filter(({ filter }) => filter.includes(search));
  }

  /** The log: sixty initial lines, and an occasional new one. */
  eventsAfter(after) {
    const texts = [
      ["info", "connected", 'client connected client="logger" address=192.0.2.77:50211'],
      ["info", "client_refused", 'client refused peer="192.0.2.9:50" client="pump why=\\"x\\"" code=134 why="wrong password"'],
      ["warn", "limit_reached", "limit reached limit=connections_max"],
      ["info", "leader", "leads a shard shard=7 term=8"],
      ["error", "disk", "the disk is full free=12 MiB"],
    ];
    const last = 60 + Math.floor((this.now - this.started) / 4000);
    const known = new Map(after.split(",").map(pair => pair.split(":").map(Number)));
    const events = this.up().flatMap(node =>
      Array.from({ length: last - (known.get(node) ?? 0) }, (_, i) => {
        const seq = last - i;
        const [level, event, text] =
          texts[(seq * 3 + node) % 23 === 0 ? 4 : (seq + node) % 7 === 0 ? 2 : (seq % 2) + (seq % 5 ? 0 : 2)];
        return {
          node,
          seq,
          time_ms: this.started + (seq - 60) * 4000 - node * 700,
          level,
          event,
          text: this.hostile && seq % 2 ? HOSTILE[seq % HOSTILE.length] : text,
        };
      }),
    );
    return {
      events: events.sort((a, b) => a.time_ms - b.time_ms),
      last: Object.fromEntries(this.up().map(node => [node, last])),
    };
  }

  /** The `i`-th line of a trace. */
  packet(i, client, topic) {
    if (i % 40 === 39) return { left_out: 120 };
    const names = this.names();
    const name = names[i % names.length];
    const packet = {
      node: this.up()[0],
      time_ms: Date.now(),
      client: client ?? name,
      direction: i % 2 ? "out" : "in",
    };
    if (i === 0) return { ...packet, packet: "CONNECT", bytes: 30, detail: this.hostile ? name : "MQTT 5.0" };
    if (i === 2) return { ...packet, packet: "PUBLISH", topic: "a", bytes: 9, reason: 135, detail: "denied: no rule matches" };
    return i % 2
      ? { ...packet, packet: "PUBACK", id: i >> 1, bytes: 4 }
      : {
          ...packet,
          packet: "PUBLISH",
          topic: topic ?? `lab/${name}`,
          qos: 1,
          retain: i % 8 === 0,
          id: i >> 1,
          bytes: 40,
          text: this.hostile ? name : "21.5",
        };
  }
}
