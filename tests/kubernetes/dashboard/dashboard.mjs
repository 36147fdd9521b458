// The dashboard under test: the chart's, or the file that DASHBOARD names.
import { readFileSync } from 'node:fs';

export const dashboard = JSON.parse(readFileSync(process.env.DASHBOARD ?? new URL('../../../helm/metastore/files/dashboard.json', import.meta.url)));
