// A real Prometheus on a free port of loopback that scrapes the pods of one release, and what is asked of it.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { until } from '../../e2e/page/browser.mjs';
import { freePort } from '../../e2e/page/pod.mjs';
import { writeRequest } from './remote-write.mjs';

// The sidecar fetches core's metrics every 5 seconds: more frequent scrapes would see them in stairs.
export const SCRAPE = 5;

// What Kubernetes tells Prometheus of each pod, and what the Prometheus operator makes of it for a PodMonitor:
// the labels by which dashboard and alerts choose.
const DISCOVERED = {
  __meta_kubernetes_namespace: 'shop',
  __meta_kubernetes_pod_container_name: 'sidecar',
};
const RELABELLED = [
  { source_labels: ['__meta_kubernetes_namespace'], target_label: 'namespace' },
  { source_labels: ['__meta_kubernetes_pod_container_name'], target_label: 'container' },
  { source_labels: ['__meta_kubernetes_pod_name'], target_label: 'pod' },
  { target_label: 'job', replacement: 'shop/store-metastore' },
  { target_label: 'endpoint', replacement: 'sidecar' },
];

export class Prometheus {
  // `targets` has the address of each pod's sidecar by the name of the pod.
  static async start(program, place, targets) {
    const prometheus = new Prometheus();
    prometheus.targets = targets.size;
    const address = `127.0.0.1:${await freePort()}`;
    const file = join(place, 'prometheus.json');
    prometheus.url = `http://${address}`;
    prometheus.log = join(place, 'prometheus.log');
    const pods = [...targets].map(([name, target]) => ({ targets: [target], labels: { ...DISCOVERED, __meta_kubernetes_pod_name: name } }));
    // YAML, of which JSON is a part.
    writeFileSync(file, JSON.stringify({
      global: { scrape_interval: `${SCRAPE}s`, scrape_timeout: `${SCRAPE}s` },
      scrape_configs: [{ job_name: 'pods', static_configs: pods, relabel_configs: RELABELLED }],
    }));
    const output = openSync(prometheus.log, 'a');
    const arguments_ = [`--config.file=${file}`, `--storage.tsdb.path=${join(place, 'series')}`, `--web.listen-address=${address}`,
      '--web.enable-remote-write-receiver'];
    prometheus.process = spawn(program, arguments_, { stdio: ['ignore', output, output] });
    await until('prometheus has scraped each sidecar', () => prometheus.hasScraped(), 30_000).catch(async (error) => {
      await prometheus.stop();
      throw new Error(`${error.message}\n${readFileSync(prometheus.log, 'utf8').split('\n').slice(-20).join('\n')}`);
    });
    return prometheus;
  }

  async hasScraped() {
    if (this.process.exitCode !== null) throw new Error(`prometheus ended with ${this.process.exitCode}`);
    const { result } = await this.ask('query', { query: 'up == 1' }).catch(() => ({}));
    return result?.length === this.targets;
  }

  // The answer's data; a refusal is an error with Prometheus' own words.
  async ask(path, parameters) {
    const answer = await fetch(`${this.url}/api/v1/${path}?${new URLSearchParams(parameters)}`);
    const { status, data, error, warnings } = await answer.json();
    if (status !== 'success') throw new Error(error);
    if (warnings) throw new Error(warnings.join('; '));
    return data;
  }

  labelValues({ selector, label }, { start, end }) {
    return this.ask(`label/${label}/values`, { 'match[]': selector, start, end });
  }

  async instant(query, time) {
    const { result } = await this.ask('query', { query, time });
    return result.map(({ metric, value }) => ({ labels: metric, samples: [value] }));
  }

  // Prometheus refuses samples that are much older than the first one that it has received.
  async write(series) {
    const body = writeRequest(series.toSorted((one, other) => one.samples[0][0] - other.samples[0][0]));
    const answer = await fetch(`${this.url}/api/v1/write`, { method: 'POST', body });
    if (!answer.ok) throw new Error(await answer.text());
  }

  async range(query, { start, end, step }) {
    const { result } = await this.ask('query_range', { query, start, end, step });
    return result.map(({ metric, values }) => ({ labels: metric, samples: values }));
  }

  async stop() {
    const isRunning = this.process.exitCode === null && this.process.signalCode === null;
    const ended = isRunning && once(this.process, 'exit');
    this.process.kill('SIGKILL');
    await ended;
  }
}
