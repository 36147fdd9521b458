// What is wrong with a panel, given the answers to its queries.
//
// Pure. `answers` has one entry for each target: an error, or series of labels, samples and values on the grid.

import { isInstantQuery } from './questions.mjs';

// These panels may have no values, each with the reason.
export const MAY_BE_EMPTY = {
  'Lag behind the source': 'only a standby has the series',
  'Hashes agree': 'only a standby has the series',
};

// A reader cannot tell more lines apart.
const LINES_MAX = 15;

export function faults(panel, answers) {
  const found = answers.flatMap((answer, at) => wrong(panel, answer).map((what) => `${what}\n    ${answer.query ?? panel.targets[at].expr}`));
  return [...found, ...unreadable(panel, answers)].map((what) => `${panel.title}: ${what}`);
}

function wrong(panel, { error, series = [] }) {
  if (error) return [`Prometheus refuses the query: ${error}`];
  if (panel.title in MAY_BE_EMPTY) return [];
  if (series.length === 0) return ['no series'];
  const isNumber = ({ values }) => values.some((value) => value !== null);
  return series.some(isNumber) ? [] : ['series without a single number'];
}

// Faults of several series in one panel, or of colours that Grafana would choose itself.
function unreadable(panel, answers) {
  const names = answers.flatMap(({ series = [] }) => series.map(({ name }) => name));
  const doubles = new Set(names.filter((name, at) => names.indexOf(name) !== at));
  const found = [];
  if (names.length > LINES_MAX) found.push(`${names.length} lines, and a reader cannot tell more than ${LINES_MAX} apart`);
  if (doubles.size > 0) found.push(`several lines are called ${[...doubles].join(', ')}`);
  const { thresholds, mappings = [] } = panel.fieldConfig.defaults;
  if (panel.type === 'stat' && !thresholds && mappings.length === 0) found.push('without thresholds Grafana shows whatever is above 80 in red');
  return found;
}

// How a panel could show a value of the past as that of the present.
//
// Only a time series panel pads a series that has ended with nulls, so only there does `last` of a range mean the present.
export function outdated({ title, type, targets, options = {} }) {
  const found = [];
  if (type !== 'timeseries' && !targets.every(isInstantQuery)) found.push('a range query keeps the last value of a dead member; use an instant query');
  if (type === 'timeseries' && options.legend?.calcs?.includes('lastNotNull')) found.push('lastNotNull keeps the last value of a series that has ended; use last');
  return found.map((what) => `${title}: ${what}`);
}

// Entries of the list above without a panel.
export function forgotten(panels) {
  return Object.keys(MAY_BE_EMPTY).filter((title) => !panels.some((panel) => panel.title === title));
}
