// The recent past that the server keeps: samples for the charts, and the events of the cluster.

const TRAFFIC_SECONDS_MAX = 600;

/** @type {object[]} The samples of `/activity`. Each has its `time` in seconds, too. */
let samples = [];
/** The present on the clock of the samples, in seconds. */
let serverTime = 0;

/**
 * Fetches the new samples.
 * @param {object} options Of the request.
 * @returns {Promise<{events: object[], errors: string[]}>} The events, and the error codes of the last seconds.
 */
export async function readActivity(options) {
  const FAILURE_SECONDS = 5;
  const afterMs = samples.at(-1)?.time_ms ?? 0;
  const { time_ms: timeMs, traffic, events } = await (await request(`/activity?after_ms=${afterMs}`, options)).json();
  serverTime = timeMs / 1000;
  // The clock of a restarted server may be behind.
  if (timeMs < afterMs) samples = [];
  samples.push(...traffic.map((sample) => ({ ...sample, time: sample.time_ms / 1000 })));
  samples = samplesOf(TRAFFIC_SECONDS_MAX);
  return { events, errors: [...new Set(samplesOf(FAILURE_SECONDS).flatMap(({ errors }) => errors))].sort() };
}

/** @type {(seconds: number) => object[]} Returns the samples of the last seconds. */
const samplesOf = (seconds) => samples.filter(({ time }) => time >= serverTime - seconds);

export function showTraffic() {
  const seconds = Number(byId("span").querySelector('[aria-pressed="true"]').value);
  const points = samples.filter(({ time }) => time >= samples.at(-1).time - seconds);
  drawChart("requests", points, {
    seconds,
    lines: [["reads", "Reads", "blue"], ["writes", "Writes", "teal"], ["transactions", "Transactions", "violet"], ["failures", "Failed", "problem"]],
    scaleMin: 10,
    formatScale: formatCount,
  });
  drawChart("latency", points, {
    seconds,
    lines: [["median_seconds", "Median", "blue"], ["p99_seconds", "99th percentile", "violet"]],
    scaleMin: 0.01,
    formatScale: formatSeconds,
    formatValue: (wait) => (wait < FASTEST_BUCKET_SECONDS ? `< ${formatSeconds(FASTEST_BUCKET_SECONDS)}` : formatSeconds(wait)),
  });
}

/** @type {(cluster: object, events: object[]) => void} Lists the events, the latest first. */
export function showEvents(cluster, events) {
  byId("events").hidden = !cluster.clustered;
  const items = events.toReversed().map(({ time_ms: timeMs, level, text }) => {
    const time = new Date(timeMs);
    const isToday = time.toDateString() === new Date().toDateString();
    return element("li", { class: level === "INFO" ? "" : "warning" },
      element("time", { class: "dot", datetime: time.toISOString() }, isToday ? time.toLocaleTimeString() : time.toLocaleString()),
      element("span", {}, ...withCode(visible(text))));
  });
  update("event-list", items.length > 0 ? items : [element("li", { class: "muted" }, "None since the start of this node.")]);
}

byId("span").onclick = ({ target }) => {
  if (!target.matches("button")) return;
  for (const button of byId("span").children) button.setAttribute("aria-pressed", button === target);
  showTraffic();
};
