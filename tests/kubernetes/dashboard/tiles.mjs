// What a stat panel shows, given the answers to its queries.
//
// Pure. It follows getFieldDisplayValues and getDisplayProcessor of @grafana/data, but does not format numbers. An option
// that is not known here is an error.

// Grafana's thresholds for a panel that has none.
const DEFAULT_STEPS = [{ color: 'green', value: null }, { color: 'red', value: 80 }];

// A stat panel does not pad a series that has ended, so `last` is its last sample, however old that is.
const REDUCERS = {
  last: ({ last }) => last,
  lastNotNull: ({ values }) => values.findLast((value) => value !== null) ?? null,
};

// One `NAME: COLOUR TEXT` for each series, sorted. Without a series, Grafana shows the value null in a single tile.
export function tiles({ title, options, fieldConfig, transformations }, answers) {
  const { calcs, values } = options.reduceOptions;
  const reduce = REDUCERS[calcs.join()];
  if (!reduce || values || transformations || fieldConfig.overrides?.length || fieldConfig.defaults.color) {
    throw new Error(`${title}: its reducer, transformations, overrides or colour scheme are not known here`);
  }
  const refused = answers.find(({ error }) => error);
  if (refused) throw new Error(`${title}: ${refused.error}`);
  const shown = answers.flatMap(({ series }) => series).map((line) => `${line.name}: ${display(fieldConfig.defaults, reduce(line))}`);
  return shown.length > 0 ? shown.sort() : [display(fieldConfig.defaults, null)];
}

function display({ mappings = [], thresholds, noValue = 'No data' }, value) {
  const mapped = mappings.map((mapping) => match(mapping, value)).find(Boolean);
  const steps = thresholds?.steps ?? DEFAULT_STEPS;
  const step = steps.findLast((it, at) => at === 0 || (value !== null && value >= it.value));
  return `${mapped?.color ?? step.color} ${mapped?.text ?? value ?? noValue}`;
}

function match({ type, options }, value) {
  if (type === 'value') return value === null ? undefined : options[value];
  if (type === 'special' && options.match === 'null+nan') return value === null || Number.isNaN(value) ? options.result : undefined;
  throw new Error(`the mapping ${JSON.stringify(options)} is not known here`);
}

// How the tiles differ from `expected`, which contains for each pod a pattern of `COLOUR TEXT` by the title of each panel.
// No other pod may have a tile.
export function differences(shown, expected) {
  return Object.entries(shown).flatMap(([title, found]) => {
    const wanted = Object.entries(expected).map(([pod, member]) => `${pod}: ${member[title]}`).sort();
    const isRight = found.length === wanted.length && wanted.every((pattern, at) => new RegExp(`^${pattern}$`).test(found[at]));
    return isRight ? [] : [`${title}: shows [${found.join(', ')}] instead of [${wanted.join(', ')}]`];
  });
}

export const SERVING = {
  Ready: 'green yes',
  Live: 'green yes',
  'Core answers': 'green yes',
  'Has a leader': 'green yes',
  'Disk is full in': '(green not filling|\\w+ [\\d.]+)',
  'Newest revision': 'blue \\d+',
  Role: '(green follows|blue leads)',
};

export const UNREACHABLE = Object.fromEntries(Object.keys(SERVING).map((title) => [title, 'red unreachable']));

// The sidecar still measures the disk, and liveness passes during its window.
export const CORE_DOWN = {
  ...SERVING,
  Ready: 'red no',
  'Core answers': 'red no',
  'Has a leader': 'red core is down',
  'Newest revision': 'red core is down',
  Role: 'red core is down',
};
