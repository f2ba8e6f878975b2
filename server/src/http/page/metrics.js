// Gauges, rates and percentiles from `/metrics`.

/** The upper bound of the first bucket of `request_wait_seconds`. */
const FASTEST_BUCKET_SECONDS = 0.0005;

/** One response of `/metrics`. Names are given without `trandb_`. */
class Scrape {
  time = performance.now() / 1000;
  /** The samples by name, then by the text of their labels. */
  #metrics = new Map();

  /** Each sample gets its `rate` per second since the scrape `previous`, or 0 without one. */
  constructor(text, previous) {
    for (const [, name, series = "", number] of text.matchAll(/^trandb_(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
      const labels = Object.fromEntries([...series.matchAll(/(\w+)="([^"]*)"/g)].map((pair) => pair.slice(1)));
      const value = Number(number);
      // A restart resets the counters.
      const increase = Math.max(0, value - (previous?.sample(name, series)?.value ?? 0));
      const rate = previous ? increase / (this.time - previous.time) : 0;
      if (!this.#metrics.has(name)) this.#metrics.set(name, new Map());
      this.#metrics.get(name).set(series, { ...labels, value, rate });
    }
  }

  sample(name, series = "") {
    return this.#metrics.get(name)?.get(series);
  }

  samples(name) {
    return [...(this.#metrics.get(name)?.values() ?? [])];
  }

  value(name) {
    return this.sample(name)?.value;
  }
}

/** Returns the rates and percentiles of requests for data. This page's own polling is not counted. */
function trafficOf(scrape) {
  const forData = (name) => scrape.samples(name).filter(({ route }) => /^\/(keys|transactions)/.test(route));
  const rateOf = (samples) => sum(samples.map(({ rate }) => rate));
  const requests = forData("requests_total");
  const failed = requests.filter(({ status, rate }) => status >= 500 && rate > 0);
  const served = (...methods) => rateOf(requests.filter(({ status, method }) => status < 500 && methods.includes(method)));

  // Requests that did not wait are not timed. They belong into the first bucket.
  const timed = rateOf(forData("request_wait_seconds_count"));
  const total = Math.max(rateOf(requests), timed);
  const buckets = new Map([[FASTEST_BUCKET_SECONDS, total - timed]]);
  for (const { le, rate } of forData("request_wait_seconds_bucket")) {
    if (le !== "+Inf") buckets.set(+le, (buckets.get(+le) ?? total - timed) + rate);
  }
  return {
    time: scrape.time,
    reads: served("GET", "HEAD"),
    writes: served("PUT", "DELETE"),
    transactions: served("POST"),
    failures: rateOf(failed),
    errors: failed.map(({ error }) => error),
    median: total > 0 ? valueAtRank(buckets, total * 0.5) : null,
    p99: total > 0 ? valueAtRank(buckets, total * 0.99) : null,
  };
}

/** Interpolates within ascending cumulative buckets, which map upper bounds to counts. */
function valueAtRank(buckets, rank) {
  let [lower, below] = [0, 0];
  for (const [upper, count] of buckets) {
    if (count >= rank) return lower + ((upper - lower) * (rank - below)) / (count - below);
    [lower, below] = [upper, count];
  }
  return lower;
}
