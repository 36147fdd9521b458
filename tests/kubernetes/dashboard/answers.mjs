// Asks a Prometheus everything that a dashboard asks, and says what is wrong with the answers.
import { faults, forgotten } from './faults.mjs';
import { SCRAPE } from './prometheus.mjs';
import { called, chosen, extracted, intervals, isInstantQuery, onGrid, panels, substitute, variables } from './questions.mjs';
import { tiles } from './tiles.mjs';

// Pixels of a row of panels.
const WIDTH = 1280;

// `span` is {from, to} in seconds since 1970. Returns the faults found.
export async function askAll(dashboard, prometheus, span) {
  const found = forgotten(panels(dashboard)).map((title) => `${title}: may be empty, but there is no such panel`);
  const { words } = await choose(dashboard, prometheus, span);
  for (const panel of panels(dashboard)) {
    found.push(...faults(panel, await ask(prometheus, panel, span, words)));
  }
  return found;
}

// What a reader sees: `offered` contains the values of each variable, `findings` the tiles of that panel, and `shown` the
// tiles of each other stat panel by its title.
// `selected` contains the values that the reader has selected for some variables.
export async function look(dashboard, prometheus, span, selected = {}) {
  const { offered, words } = await choose(dashboard, prometheus, span, selected);
  const stats = panels(dashboard).filter(({ type }) => type === 'stat');
  const shown = await Promise.all(stats.map(async (panel) => [panel.title, tiles(panel, await ask(prometheus, panel, span, words))]));
  const { Findings: findings, ...ofMembers } = Object.fromEntries(shown);
  return { offered, findings, shown: ofMembers };
}

// The values that each variable offers, and what stands for it in a query.
async function choose(dashboard, prometheus, span, selected = {}) {
  const [offered, words] = [{}, {}];
  const { __range } = intervals({ ...span, width: WIDTH, scrape: SCRAPE }).words;
  for (const variable of variables(dashboard)) {
    const { name, selector, label, query, pattern } = variable;
    offered[name] = query
      ? extracted(pattern, await prometheus.instant(substitute(query, { ...words, __range }), span.to))
      : await prometheus.labelValues({ selector: substitute(selector, words), label }, { start: span.from, end: span.to });
    const values = selected[name] ?? offered[name];
    words[name] = chosen(variable, values.length > 0 ? values : ['']);
  }
  return { offered, words };
}

// An instant query is evaluated at the end of the span, which Grafana does not round to a step.
function ask(prometheus, panel, span, words) {
  const range = intervals({ ...span, width: (WIDTH * panel.gridPos.w) / 24, scrape: SCRAPE });
  return Promise.all(panel.targets.map(async (target) => {
    const query = substitute(target.expr, { ...words, ...range.words });
    const isInstant = isInstantQuery(target);
    const grid = isInstant ? { start: span.to, end: span.to, step: range.step } : range;
    try {
      const series = await (isInstant ? prometheus.instant(query, span.to) : prometheus.range(query, range));
      return { query, series: series.map(({ labels, samples }) => line(called(target.legendFormat, labels), samples, grid)) };
    } catch (error) {
      return { query, error: error.message };
    }
  }));
}

function line(name, samples, grid) {
  return { name, values: onGrid(samples, grid), last: Number(samples.at(-1)[1]) };
}
